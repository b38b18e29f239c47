//! Situations from the issue trackers of other tools for PostgreSQL. `archive.rs` and `modes.rs`
//! have one more each.

use std::path::PathBuf;
use std::time::Duration;

use tenure_client::FailoverOptions;
use tenure_core::records::Cause;
use tenure_core::values::Millis;
use testkit::failover::moment::Moment;
use testkit::postgres::link;
use tokio::task::JoinSet;
use tokio_postgres::Client;

use super::deployment::{Deployment, Load, Plan};
use super::sessions::{Frozen, others};
use crate::stores::deployment::node;

const REPLAY_WAITS_FOR: &str =
    "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";

/// The senders go on, so the standbys' links never end by themselves
/// (cloudnative-pg/cloudnative-pg#10591).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_that_hangs_except_for_its_senders_is_replaced() {
    let mut deployment = Deployment::of(Plan::default().production_timing()).await;
    let load = deployment.busy().await;
    let (_, epoch) = deployment.primary().await;
    let mut hanging = deployment.processes(1, "backend_type <> 'walsender'").await;
    hanging.extend(deployment.stores[&1].pid());
    let frozen = Frozen::of(hanging);
    let receipt = deployment.moved(epoch, Cause::Stuck).await;
    load.acknowledged(100).await;
    drop(frozen);
    deployment.rejoined(&receipt).await;
    deployment.finish(load).await;
}

impl Deployment {
    /// Gives a standby a `restore_command` that hangs until the returned file is removed. The
    /// standby's agent must be away, because it would remove the setting.
    async fn set_hanging_restore_command(&self, standby: u64) -> PathBuf {
        let file = self.owners_directory("archive").join("away");
        std::fs::write(&file, "").expect("written");
        let command = format!("while [ -e {} ]; do sleep 0.1; done; false", file.display());
        self.set(standby, "restore_command", &command).await;
        file
    }
}

/// Such a standby answers queries, and looks healthy (cloudnative-pg/cloudnative-pg#10419).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_that_hangs_in_its_restore_command_is_named_and_not_in_sync() {
    let mut deployment = Deployment::with_short_replica_grace().await;
    let load = deployment.busy().await;
    deployment.stop_agent(3).await;
    let away = deployment.set_hanging_restore_command(3).await;
    let end_link = format!(
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '{}'",
        deployment.slot_of(3)
    );
    deployment.tell(1, &[&end_link]).await;
    deployment
        .shows(3, REPLAY_WAITS_FOR, "RestoreCommand")
        .await;
    deployment.start_agent(3).await;
    deployment.named("restore_command").await;
    deployment.in_sync(&[1, 2]).await;
    load.acknowledged(50).await;
    std::fs::remove_file(away).expect("removed");
    deployment.all_stream_from(1).await;
    deployment.finish(load).await;
}

/// The preferred standby has every commit, but could not end its recovery (patroni/patroni#3603).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_restore_command_that_hangs_does_not_hold_up_a_failover() {
    let mut deployment = Deployment::start().await;
    let mut load = deployment.busy().await;
    deployment.prefer(3, 200).await;
    load.rest().await;
    let (_, epoch) = deployment.primary().await;
    deployment.stop_agent(3).await;
    let away = deployment.set_hanging_restore_command(3).await;
    // A fast shutdown leaves both standbys at the same position.
    deployment.stores[&1].terminate();
    deployment
        .shows(3, REPLAY_WAITS_FOR, "RestoreCommand")
        .await;
    deployment.start_agent(3).await;
    let (primary, _) = deployment.serves_after(epoch).await;
    assert_eq!(primary, 2);
    deployment.start_store(1);
    let after = deployment.busy().await;
    std::fs::remove_file(away).expect("removed");
    deployment.all_stream_from(2).await;
    deployment.nothing_lost(load).await;
    deployment.finish(after).await;
}

impl Deployment {
    /// Opens a transaction at each of these standbys for which their replay waits. Only the replay
    /// acts on a new `primary_conninfo`.
    async fn hold_up_replay(&self, primary: u64, standbys: &[u64]) -> Vec<Client> {
        self.tell(primary, &["CREATE TABLE report ()"]).await;
        let mut readers = Vec::new();
        for standby in standbys {
            self.shows(*standby, "SELECT count(*) FROM report", "0")
                .await;
            let reader = self.operator(*standby).await;
            let read = reader.batch_execute("BEGIN; TABLE report").await;
            read.expect("a lock");
            readers.push(reader);
        }
        self.tell(primary, &["DROP TABLE report"]).await;
        for standby in standbys {
            self.shows(*standby, REPLAY_WAITS_FOR, "relation").await;
        }
        readers
    }
}

/// The old primary runs on without its agent. So a receiver that stays or comes back would let it
/// acknowledge commits that its successor lacks (EnterpriseDB/repmgr#855).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_failover_ends_receivers_that_come_back_or_ignore_a_reload() {
    let settings = "wal_retrieve_retry_interval = 10ms\nmax_standby_streaming_delay = -1";
    let mut deployment = Deployment::of(Plan::with(settings).production_timing()).await;
    deployment
        .decide_by(|automation| automation.agent_grace = Millis(2_000))
        .await;
    let load = deployment.busy().await;
    for is_replay_held_up in [false, true] {
        deployment.settled().await;
        let (primary, epoch) = deployment.primary().await;
        let (address, mut task) = (deployment.address(primary), JoinSet::new());
        let beside = Load::at(address);
        beside.acknowledged(50).await;
        let _readers = match is_replay_held_up {
            true => deployment.hold_up_replay(primary, &others(primary)).await,
            false => Vec::new(),
        };
        deployment.drop_agent(primary);
        if !is_replay_held_up {
            task.spawn(async move {
                let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication";
                while link::ask(address, end).await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
        }
        let receipt = deployment.moved(epoch, Cause::AgentLost).await;
        let deposed = Moment::now();
        load.acknowledged(100).await;
        deployment.start_agent(primary).await;
        deployment.rejoined(&receipt).await;
        assert_eq!(beside.accepted_since(deposed), 0);
        deployment.nothing_lost(beside).await;
    }
    deployment.finish(load).await;
}

/// The stale standby is the only server that runs (sorintlab/stolon#783).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_that_was_away_for_long_is_not_promoted() {
    let mut deployment = Deployment::with_short_replica_grace().await;
    let mut load = deployment.busy().await;
    deployment.kill(3);
    deployment.in_sync(&[1, 2]).await;
    load.acknowledged(100).await;
    load.rest().await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(2);
    deployment.kill(1);
    deployment.start_store(3);
    deployment.is_up(3).await;
    let why = deployment.blocked_without_proof().await;
    assert!(why.contains("db-2"), "{why}");
    let admin = deployment.client.admin();
    let options = FailoverOptions::default();
    let options = options.with_to(Some(node(3)));
    let forced = admin.failover(&deployment.service, options).await;
    let refused = forced.expect_err("it would lose commits");
    assert!(refused.blocked().is_some(), "{refused}");
    assert_eq!(deployment.ask(3, "SELECT pg_is_in_recovery()").await, "t");

    deployment.start_store(2);
    deployment.start_store(1);
    let (primary, _) = deployment.serves_after(epoch).await;
    assert_ne!(primary, 3);
    deployment.all_stream_from(primary).await;
    deployment.finish(load).await;
}

/// The sessions that exist go on working, and so do the standbys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_whose_postmaster_hangs_is_replaced() {
    let mut deployment = Deployment::of(Plan::default().production_timing()).await;
    let (load, (_, epoch)) = (deployment.busy().await, deployment.primary().await);
    let _frozen = Frozen::of(deployment.stores[&1].pid());
    let (next, _) = deployment.serves_after(epoch).await;
    load.acknowledged(100).await;
    deployment.all_stream_from(next).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_whose_files_were_removed_is_replaced() {
    let mut deployment = Deployment::of(Plan::default().production_timing()).await;
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    for directory in ["base", "global"] {
        let path = deployment.data(1).join(directory);
        std::fs::rename(&path, deployment.directory.path().join(directory)).expect("a directory");
    }
    let (next, _) = deployment.serves_after(epoch).await;
    deployment.kill(1);
    deployment.stores[&1].empty().expect("new data");
    deployment.start_store(1);
    deployment.all_stream_from(next).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_with_an_encrypted_link_is_not_taken_over_without_tls() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    let link = "host=127.0.0.1 port=1 sslmode=verify-full";
    deployment.set(2, "primary_conninfo", link).await;
    deployment.restart_agents(&super::deployment::ALL).await;
    deployment.choose_first().await;
    deployment.named("sslmode=verify-full").await;
    deployment.in_sync_at_least(&[1, 3]).await;
    assert_eq!(deployment.ask(2, "SHOW primary_conninfo").await, link);
    deployment.stop().await;
}
