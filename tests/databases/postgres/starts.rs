//! Every start is that of a standby. These tests cover what could keep such a start from working.

use std::io::Write as _;

use tenure_client::ReseedOptions;
use tenure_core::health::Severity;
use tenure_core::records::{Cause, Health};
use testkit::postgres::config::Version;
use testkit::postgres::server::Postgres;
use tokio_postgres::Client;

use super::deployment::{ALL, Deployment, Plan};
use crate::stores::conformance::a_first_primary_keeps_its_position_through_an_early_fence;
use crate::stores::deployment::node;

impl Deployment {
    /// Begins a transaction with too many subtransactions for the list in the WAL, and makes sure
    /// that each server's next start begins after that.
    async fn overflow(&self, primary: u64) -> Client {
        self.tell(primary, &["CREATE TABLE IF NOT EXISTS batch (n int)"])
            .await;
        let session = self.operator(primary).await;
        let writes = "SAVEPOINT one; INSERT INTO batch VALUES (1);".repeat(100);
        let begun = session.batch_execute(&format!("BEGIN; {writes}")).await;
        begun.expect("a transaction");
        self.tell(primary, &["CHECKPOINT"]).await;
        let end = self.ask(primary, "SELECT pg_current_wal_flush_lsn()").await;
        for standby in super::sessions::others(primary) {
            let has_replayed = format!("SELECT (pg_last_wal_replay_lsn() >= '{end}')::int");
            self.shows(standby, &has_replayed, "1").await;
            self.tell(standby, &["CHECKPOINT"]).await;
        }
        session
    }

    /// Adds a line to a server's configuration, and returns the text that it had.
    pub fn add_line(&self, node: u64, line: &str) -> String {
        let path = self.data(node).join("postgresql.conf");
        let before = std::fs::read_to_string(&path).expect("a file");
        let mut file = std::fs::File::options()
            .append(true)
            .open(path)
            .expect("a file");
        writeln!(file, "{line}").expect("room");
        before
    }

    fn restore_configuration(&self, node: u64, text: &str) {
        std::fs::write(self.data(node).join("postgresql.conf"), text).expect("room");
    }

    pub async fn order_copy(&self, of: u64, onto: u64) {
        let mut options = ReseedOptions::default();
        options.only = Some(node(onto));
        let admin = self.client.admin();
        let ordered = admin.reseed(&self.service, &node(of), options).await;
        ordered.expect("the order is accepted");
    }
}

async fn returns_despite_many_subtransactions(postgres: Version) {
    let mut deployment = Deployment::of(Plan {
        postgres,
        ..Plan::default()
    })
    .await;
    let (load, (_, epoch)) = (deployment.busy().await, deployment.primary().await);
    let _open = deployment.overflow(1).await;
    deployment.kill(1);
    let receipt = deployment.moved(epoch, Cause::Exited).await;
    deployment.start_store(1);
    deployment.rejoined(&receipt).await;
    let (primary, epoch) = deployment.primary().await;
    deployment.all_stream_from(primary).await;
    deployment.settled().await;

    let _open = deployment.overflow(primary).await;
    for node in ALL {
        deployment.drop_agent(node);
    }
    for node in ALL {
        deployment.kill(node);
    }
    for node in ALL {
        deployment.start_store(node);
        deployment.start_agent(node).await;
    }
    let (primary, _) = deployment.serves_after(epoch).await;
    load.acknowledged(100).await;
    deployment.all_stream_from(primary).await;
    assert_eq!(
        deployment.ask(primary, "SELECT count(*) FROM batch").await,
        "0"
    );
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn servers_return_from_a_crash_during_a_transaction_with_many_subtransactions() {
    returns_despite_many_subtransactions(Plan::default().postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn servers_of_version_18_return_from_such_a_crash_too() {
    returns_despite_many_subtransactions(Version::V18).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_copy_opens_although_it_was_made_during_such_a_transaction() {
    let deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let open = deployment.overflow(1).await;
    deployment.order_copy(1, 3).await;
    deployment.named("the server is still starting").await;
    open.batch_execute("COMMIT").await.expect("a commit");
    deployment.tell(1, &["CHECKPOINT"]).await;
    deployment.all_stream_from(1).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_that_never_opens_gets_the_copy_that_an_operator_orders() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let open = deployment.overflow(1).await;
    deployment.stop_agent(3).await;
    deployment.set(3, "primary_conninfo", "").await;
    deployment.restart_store(3);
    open.batch_execute("COMMIT").await.expect("a commit");
    deployment.start_agent(3).await;
    deployment.named("tenure service reseed --only").await;
    deployment.order_copy(1, 3).await;
    deployment.all_stream_from(1).await;
    deployment.finish(load).await;
}

/// PostgreSQL ignores a whole reload for one unknown name, and says so only in its log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_error_in_the_configuration_is_named_and_stops_no_write() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let texts = ALL.map(|node| deployment.add_line(node, "work_memm = 1MB"));
    deployment.named("the agent can change no setting").await;
    for standby in [2, 3] {
        let is_failing = async || {
            (deployment.instance(standby).await.report.health == Health::Failing).then_some(())
        };
        deployment.until("a failing standby", is_failing).await;
    }
    deployment.switchover_refused(2).await;
    load.acknowledged(100).await;

    // One standby with the error must not hold up a failover to the other.
    deployment.restore_configuration(1, &texts[0]);
    deployment.restore_configuration(2, &texts[1]);
    deployment.in_sync(&[1, 2]).await;
    deployment.guarded().await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    assert_eq!(deployment.serves_after(epoch).await.0, 2);
    deployment.restore_configuration(3, &texts[2]);
    deployment.start_store(1);
    deployment.all_stream_from(2).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_change_of_the_files_is_named_until_it_is_undone() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    for (node, line, words) in [
        (
            1,
            "max_locks_per_transaction = 32",
            "a restart is pending for max_locks_per_transaction",
        ),
        (
            2,
            "max_worker_processes = 2",
            "a restart is pending for max_worker_processes",
        ),
        (
            3,
            "work_mem = plenty",
            "so the server would not start again. Correct it",
        ),
    ] {
        let before = deployment.add_line(node, line);
        deployment.named(words).await;
        deployment.restore_configuration(node, &before);
        deployment.judged(Severity::Ok).await;
    }
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_first_primary_whose_first_lease_is_late_returns_with_its_position() {
    let opening = ["SELECT pg_promote()", "CREATE TABLE earlier (n int)"];
    a_first_primary_keeps_its_position_through_an_early_fence::<Postgres>(&opening).await;
}
