//! How an old primary returns, and which servers are kept out.

use std::os::unix::fs::MetadataExt as _;

use tenure_client::{FailoverOptions, ReseedOptions};
use tenure_core::records::{Cause, Health, Receipt, Rejoin};
use testkit::postgres::link;

use super::deployment::{ALL, Deployment, Load, Plan};
use super::sessions::output_of;
use crate::stores::deployment::node;

const OWN_ROWS: &str = "SELECT count(*) FROM writes WHERE writer = 'alone'";

impl Deployment {
    /// Kills the primary with a commit that no standby has received. Returns the id of that
    /// transaction, and the receipt of the failover.
    pub async fn dies_with_a_commit_of_its_own(&mut self, load: &Load) -> (String, Receipt) {
        let (primary, epoch) = self.primary().await;
        let _frozen = self.freeze_senders(primary).await;
        let write = "SET synchronous_commit = local;
            INSERT INTO writes (writer, number) VALUES ('alone', 1) RETURNING xmin";
        let transaction = self.ask(primary, write).await;
        self.kill(primary);
        let receipt = self.moved(epoch, Cause::Exited).await;
        load.acknowledged(100).await;
        (transaction, receipt)
    }

    /// Changes whenever a copy replaces the data. None while they are being moved.
    pub fn data_id(&self, node: u64) -> Option<u64> {
        let directory = self.data(node).join("base").metadata();
        directory.ok().map(|found| found.ino())
    }

    /// What `pg_waldump` shows of one transaction in the WAL that a node's agent has saved.
    async fn saved_records(&self, node: u64, remark: &str, transaction: &str) -> String {
        let is_named = |path: &std::path::Path| remark.contains(&path.display().to_string());
        let saved = self.agent_files(node, is_named).pop().expect(remark);
        let directory = tempfile::tempdir().expect("a directory");
        let mut tar = tokio::process::Command::new("tar");
        tar.arg("-xvf").arg(saved).arg("-C").arg(directory.path());
        let names = output_of(tar).await;
        let mut dump = tokio::process::Command::new(self.program("pg_waldump"));
        dump.current_dir(directory.path())
            .args(["--xid", transaction])
            .args(names.lines().next())
            .args(names.lines().last());
        // The program ends with an error at the end of the WAL.
        let ended = dump.output().await.expect("it is installed");
        String::from_utf8_lossy(&ended.stdout).into_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_old_primary_is_rewound_after_its_own_wal_was_saved() {
    let mut deployment = Deployment::start().await;
    let (load, directory) = (deployment.busy().await, deployment.data_id(1));
    let (transaction, receipt) = deployment.dies_with_a_commit_of_its_own(&load).await;
    deployment.start_store(1);
    let said = deployment.rejoined(&receipt).await;
    assert_eq!(said.rejoin, Rejoin::Diverged, "{said}");
    assert_eq!(deployment.data_id(1), directory, "no copy was needed");
    let records = deployment.saved_records(1, said.tail.as_str(), &transaction);
    let records = records.await;
    assert!(
        records.contains("INSERT") && records.contains("COMMIT"),
        "{records}"
    );
    assert_eq!(deployment.ask(1, OWN_ROWS).await, "0");
    deployment.switchover_when_possible(Some(1)).await;
    load.acknowledged(100).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_old_primary_is_copied_if_its_rewind_fails() {
    let mut deployment = Deployment::start().await;
    let (load, directory) = (deployment.busy().await, deployment.data_id(1));
    // `pg_rewind` gives up at a name that is a directory on one side and a file on the other.
    for node in ALL {
        let command = if node == 1 { "mkdir" } else { "touch" };
        let create = format!("COPY (SELECT WHERE false) TO PROGRAM '{command} base/notes'");
        deployment.tell(node, &[&create]).await;
    }
    let (transaction, receipt) = deployment.dies_with_a_commit_of_its_own(&load).await;
    deployment.start_store(1);
    let said = deployment.rejoined(&receipt).await;
    assert_eq!(said.rejoin, Rejoin::Diverged, "{said}");
    assert_ne!(deployment.data_id(1), directory, "it is a copy");
    let records = deployment.saved_records(1, said.tail.as_str(), &transaction);
    assert!(records.await.contains("COMMIT"));
    let is_healthy =
        async || (deployment.instance(1).await.report.health == Health::Healthy).then_some(());
    deployment
        .until("no word of the failed rewind", is_healthy)
        .await;
    assert_eq!(deployment.ask(1, OWN_ROWS).await, "0");
    deployment.switchover_when_possible(Some(1)).await;
    load.acknowledged(100).await;
    deployment.finish(load).await;
}

/// `pg_upgrade` gives a server a new system identifier too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_data_of_another_cluster_stay_until_an_operator_gives_them_up() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment.stop_agent(3).await;
    deployment.kill(3);
    deployment.stores[&3].empty().expect("new data");
    deployment.start_store(3);
    deployment.is_up(3).await;
    deployment
        .tell(3, &["CREATE TABLE precious AS SELECT 7"])
        .await;
    deployment.start_agent(3).await;
    deployment.named("the data of another cluster").await;
    deployment.switchover_refused(3).await;
    assert_eq!(deployment.ask(3, "TABLE precious").await, "7");
    let senders = "SELECT count(*) FROM pg_stat_replication";
    assert_eq!(deployment.ask(1, senders).await, "1");

    let mut options = ReseedOptions::default();
    options.only = Some(node(3));
    let admin = deployment.client.admin();
    let ordered = admin.reseed(&deployment.service, &node(1), options).await;
    ordered.expect("the order is accepted");
    deployment.all_stream_from(1).await;
    deployment.settled().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_server_with_an_unsupported_setting_is_refused_before_anything_is_changed() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    deployment.set(1, "max_slot_wal_keep_size", "-1").await;
    let state = "SELECT concat_ws(' ', pg_postmaster_start_time(), pg_is_in_recovery(),
        pg_read_file('postgresql.auto.conf'), (pg_stat_file('standby.signal', true)).size,
        (SELECT count(*) FROM pg_replication_slots))";
    let before = deployment.ask(1, state).await;
    deployment.restart_agents(&ALL).await;
    let refusal = async || {
        let options = FailoverOptions::default().with_to(Some(node(1)));
        let admin = deployment.client.admin();
        let answer = admin.failover(&deployment.service, options).await;
        let why = answer.expect_err("refused").to_string();
        why.contains("max_slot_wal_keep_size is not set")
            .then_some(())
    };
    deployment.until("the reason", refusal).await;
    assert_eq!(deployment.ask(1, state).await, before);

    deployment.set(1, "max_slot_wal_keep_size", "1GB").await;
    deployment.serving().await;
    deployment.stop().await;
}

/// The agent is away each time, as after a reboot in which the database starts first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_server_takes_no_writes_after_a_restart() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    for _ in 0..2 {
        let (primary, epoch) = deployment.primary().await;
        deployment.drop_agent(primary);
        for _ in 0..2 {
            deployment.restart_store(primary);
            deployment.is_up(primary).await;
            let write = "SET synchronous_commit = local; SET default_transaction_read_only = off;
                INSERT INTO writes (writer, number) VALUES ('alone', 1)";
            let refused = link::ask(deployment.address(primary), write).await;
            let refused = refused.expect_err("a fence").to_string();
            assert!(refused.contains("in a read-only transaction"), "{refused}");
        }
        deployment.start_agent(primary).await;
        let (next, _) = deployment.serves_after(epoch).await;
        load.acknowledged(100).await;
        deployment.all_stream_from(next).await;
        deployment.settled().await;
    }
    deployment.finish(load).await;
}

/// Such a standby goes on acknowledging, but exits when it is promoted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_with_a_lower_max_connections_is_named_and_not_chosen() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    // The setting takes effect when a server starts, and an old primary starts anew.
    for raised in [1, 3] {
        let raise = ["ALTER SYSTEM SET max_connections = 120"];
        deployment.tell(raised, &raise).await;
    }
    deployment.restart_store(3);
    deployment.is_up(3).await;
    deployment.settled().await;
    deployment.switchover_when_possible(Some(3)).await;
    deployment.all_stream_from(3).await;
    deployment
        .named("max_connections is 100 here and 120 on the primary")
        .await;
    deployment.prefer(2, 200).await;
    let (_, why) = deployment.switchover_refused(2).await;
    assert!(why.contains("db-2"), "{why}");

    let (_, epoch) = deployment.primary().await;
    // A fast shutdown leaves both standbys at the same position.
    deployment.stores[&3].terminate();
    let (next, now) = deployment.serves_after(epoch).await;
    assert_eq!((next, now), (1, epoch.next()));
    deployment.start_store(3);
    load.acknowledged(100).await;
    let raise = ["ALTER SYSTEM SET max_connections = 120"];
    deployment.tell(2, &raise).await;
    deployment.restart_store(2);
    deployment.all_stream_from(1).await;
    deployment.finish(load).await;
}
