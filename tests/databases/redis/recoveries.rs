//! Outages that end by themselves (promise 12), and those that one command of an operator ends.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;

use redis::Value;
use tenure_client::ReseedOptions;
use tenure_client::ops::{End, Scoped};
use tenure_core::failover::decision::{Blocker, ProofGap};
use tenure_core::records::Cause;
use tenure_core::values::{DataId, NodeId, Note};
use testkit::redis::link::Info;
use testkit::store::Store as _;
use testkit::wait::Wait;

use super::deployment::{DURABLE, Deployment, Load, Plan, SNAPSHOTS, ask, ask_all, node, service};
use crate::stores::deployment::ALL;

/// The primary comes last, so that no replica can take over.
const REPLICAS_FIRST: [u64; 3] = [3, 2, 1];

impl Deployment {
    async fn shut_down(&mut self, order: [u64; 3]) {
        for id in order {
            self.store(id).shut_down().await;
        }
    }

    fn start_stores(&mut self) {
        for id in ALL {
            self.start_store(id);
        }
    }

    async fn full_resyncs(&self, id: u64) -> String {
        let stats = Info::of(self.address(id), "stats").await;
        stats.expect("it answers").get("sync_full").to_owned()
    }

    async fn tell(&self, id: u64, words: &[&str]) -> Value {
        ask(self.port(id), words).await.expect("it agrees")
    }

    /// Kills the primary on node 1 while it sends all its data to node 3, and leaves it down.
    async fn survives_a_kill_during_the_copy(mut self, load: Load, old: DataId) {
        let (_, epoch) = self.primary().await;
        // The leader needs a few heartbeats to replace the identity of the replica's data.
        let is_copying = async || {
            let has_joined = self.logged_data(3).await.is_some_and(|data| data != old);
            let info = Info::of(self.address(3), "replication").await.ok()?;
            (has_joined && info.get("master_sync_in_progress") == "1").then_some(())
        };
        self.until("the copy", is_copying).await;
        self.kill(1);
        self.moved(epoch, Cause::Exited).await;
        load.acknowledged(100).await;
        self.nothing_lost(load).await;
        self.stop().await;
    }

    async fn logged_data(&self, id: u64) -> Option<DataId> {
        Some(self.assignment().await.identities.get(&NodeId(id))?.data)
    }

    /// Returns the identity of the data on node 3, which a copy will replace.
    async fn slow_down_copies(&self) -> DataId {
        self.tell(1, &["CONFIG", "SET", "rdb-key-save-delay", "10000"])
            .await;
        self.logged_data(3).await.expect("a member")
    }

    fn snapshot(&self, id: u64) -> PathBuf {
        self.directory.path().join(format!("store-{id}/dump.rdb"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_orderly_restart_that_begins_with_the_primary_needs_no_operator() {
    let mut deployment = Deployment::of(Plan::with(SNAPSHOTS)).await;
    let load = deployment.busy().await;
    deployment.settled().await;
    deployment.shut_down(ALL).await;
    deployment.start_stores();
    load.acknowledged(100).await;
    deployment.whole().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_second_restart_right_after_the_first_needs_no_operator() {
    let mut deployment = Deployment::of(Plan::with(SNAPSHOTS)).await;
    let load = deployment.busy().await;
    for _ in 0..4 {
        deployment.shut_down(REPLICAS_FIRST).await;
        deployment.start_stores();
        for id in ALL {
            deployment
                .store(id)
                .wait_until_up(Wait::DEFAULT)
                .await
                .expect("it answers");
        }
    }
    load.acknowledged(100).await;
    deployment.whole().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn equal_snapshots_are_not_copied_after_a_restart_of_all() {
    let mut deployment = Deployment::of(Plan::with(SNAPSHOTS)).await;
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    let ops = deployment.client.ops();
    let scope = Scoped::Service(service());
    let paused = ops.pause(&scope, End::Never, Note::default(), None).await;
    paused.expect("paused, so that the replicas stop with the primary's data");
    deployment.shut_down(ALL).await;
    deployment.start_stores();
    let (primary, _) = deployment.serves_after(epoch).await;
    deployment.whole().await;
    assert_eq!(deployment.full_resyncs(primary).await, "0");
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn without_a_best_survivor_a_restored_backup_counts_only_once_an_operator_says_so() {
    let mut deployment = Deployment::of(Plan::with(SNAPSHOTS)).await;
    deployment
        .policy(|policy| policy.best_survivor = false)
        .await;
    deployment.tell(1, &["SET", "key", "of the backup"]).await;
    // Redis refuses this until it has reaped the process that sent its data to the replicas.
    let save = async || ask(deployment.port(1), &["SAVE"]).await.ok();
    deployment.until("a snapshot", save).await;
    let backup = std::fs::read(deployment.snapshot(1)).expect("a snapshot");
    deployment.tell(1, &["SET", "key", "a mistake"]).await;
    deployment.settled().await;
    deployment.shut_down(REPLICAS_FIRST).await;
    for id in ALL {
        std::fs::write(deployment.snapshot(id), &backup).expect("restored");
    }
    deployment.start_stores();
    let is_left_to_operator = |blocker: &Blocker| matches!(blocker, Blocker::NotProven { gap, .. } if matches!(gap, ProofGap::Restarted { .. }));
    deployment.blocked(is_left_to_operator).await;

    let admin = deployment.client.admin();
    let moved = admin
        .reseed(&service(), &node(2), ReseedOptions::default())
        .await;
    let receipt = deployment.receipt(moved.expect("accepted").epoch).await;
    assert!(!receipt.account.completeness.is_lossless());
    deployment.whole().await;
    for id in ALL {
        let value = deployment.tell(id, &["GET", "key"]).await;
        assert_eq!(value, Value::BulkString(b"of the backup".into()));
    }
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_that_looks_healthy_is_rebuilt_on_an_order() {
    let deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let unreplicated = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 'unreplicated', 1)";
    deployment.tell(1, &["EVAL", unreplicated, "0"]).await;
    let only = ReseedOptions::default().with_only(Some(node(3)));
    let ordered = deployment
        .client
        .admin()
        .reseed(&service(), &node(1), only)
        .await;
    ordered.expect("accepted");
    let has_it = async |id| {
        let count = ask(deployment.port(id), &["EXISTS", "unreplicated"]).await;
        count.ok().filter(|count| *count == Value::Int(1))
    };
    deployment.until("the copy", async || has_it(3).await).await;
    deployment.settled().await;
    assert_eq!(has_it(2).await, None);
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_primary_that_dies_during_a_rebuild_is_replaced() {
    let deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let old = deployment.slow_down_copies().await;
    let only = ReseedOptions::default().with_only(Some(node(3)));
    let ordered = deployment
        .client
        .admin()
        .reseed(&service(), &node(1), only)
        .await;
    ordered.expect("accepted");
    deployment.survives_a_kill_during_the_copy(load, old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_restarted_replica_that_is_being_copied_blocks_no_failover() {
    for settings in ["", DURABLE] {
        let mut deployment = Deployment::of(Plan::with(settings)).await;
        let load = deployment.busy().await;
        let old = deployment.slow_down_copies().await;
        deployment.store(3).shut_down().await;
        // Without it, the replica could continue from the snapshot of its first resync.
        let _absent_with_an_append_only_file = std::fs::remove_file(deployment.snapshot(3));
        deployment.start_store(3);
        deployment.survives_a_kill_during_the_copy(load, old).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_that_is_being_copied_for_want_of_a_backlog_blocks_no_failover() {
    let deployment = Deployment::of(Plan::with("repl-backlog-size 512kb")).await;
    let load = deployment.busy().await;
    let old = deployment.slow_down_copies().await;
    deployment.freeze(3);
    let users = deployment.tell(1, &["ACL", "USERS"]).await;
    let users: Vec<String> = redis::from_redis_value(users).expect("a list");
    let own = format!("@{}/", deployment.address(3));
    let account = users.iter().find(|user| user.contains(&own));
    let cut = ["CLIENT", "KILL", "USER", account.expect("an account")];
    deployment.tell(1, &cut).await;
    for _ in 0..16 {
        let large: [&[&str]; 2] = [&["SET", "large", &"x".repeat(1 << 17)], &["WAIT", "1", "0"]];
        ask_all(deployment.port(1), &large).await.expect("written");
    }
    deployment.thaw(3);
    deployment.survives_a_kill_during_the_copy(load, old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_primary_in_an_endless_script_is_replaced() {
    let mut deployment = Deployment::of(Plan::with("repl-timeout 20").production_timing()).await;
    let (_, epoch) = deployment.primary().await;
    let mut client = TcpStream::connect(deployment.address(1)).expect("connected");
    let endless = "EVAL \"redis.call('SET', 'key', 1) while true do end\" 0\r\n";
    client.write_all(endless.as_bytes()).expect("sent");
    // The agent grants a busy Redis one minute. By then the links have timed out, and Redis replies
    // NOREPLICAS.
    let has_moved = async || (deployment.assignment().await.epoch > epoch).then_some(());
    Wait::seconds(90)
        .every_ms(500)
        .eventually("a failover", has_moved)
        .await;
    deployment.moved(epoch, Cause::Stuck).await;
    let load = deployment.load().await;
    load.acknowledged(100).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_that_lags_by_16_megabytes_needs_no_copy_after_a_failover() {
    let mut deployment = Deployment::with_production_timing().await;
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    deployment.freeze(3);
    let megabyte = "x".repeat(1 << 20);
    for _ in 0..16 {
        deployment.tell(1, &["SET", "large", &megabyte]).await;
    }
    let last: [&[&str]; 2] = [&["SET", "last", "1"], &["WAIT", "1", "0"]];
    ask_all(deployment.port(1), &last)
        .await
        .expect("replicated");
    deployment.kill(1);
    deployment.thaw(3);
    let (primary, _) = deployment.serves_after(epoch).await;
    deployment.load().await.acknowledged(10).await;
    assert_eq!(deployment.full_resyncs(primary).await, "0");
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn the_backlog_gives_its_room_back_to_a_memory_limit() {
    let deployment = Deployment::start().await;
    let has_backlog = async |mebibytes: u64| {
        let info = Info::of(deployment.address(2), "replication").await.ok()?;
        (info.get("repl_backlog_size").parse() == Ok(mebibytes << 20)).then_some(())
    };
    deployment
        .until("a larger backlog", async || has_backlog(32).await)
        .await;
    deployment
        .tell(2, &["CONFIG", "SET", "maxmemory", "1gb"])
        .await;
    deployment
        .until("the default backlog", async || has_backlog(1).await)
        .await;
    deployment.stop().await;
}
