//! Replication slots across changes of primary: the agents' own, the operator's, and logical ones.

use std::collections::BTreeSet;

use tenure_core::health::Severity;
use tenure_core::records::Cause;
use testkit::postgres::config::Version;

use super::deployment::{ALL, Deployment, Plan};
use super::sessions::others;

const LOGICAL: &str = "wal_level = logical";

impl Deployment {
    /// Waits until a node has exactly these slots beside the ones of the two other nodes.
    async fn has_slots(&self, node: u64, more: &[&str]) {
        let mut names = BTreeSet::from(others(node).map(|other| self.slot_of(other)));
        names.extend(more.iter().map(ToString::to_string));
        let query = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name COLLATE \"C\") FROM pg_replication_slots
            WHERE restart_lsn IS NOT NULL";
        self.shows(node, query, &Vec::from_iter(names).join(" "))
            .await;
    }

    /// Plays the consumer of the slot `backup`, and waits until no node keeps the WAL that all have
    /// read.
    async fn all_slots_move_on(&self, primary: u64) {
        self.next_segment(primary).await;
        let place = self.ask(primary, "SELECT pg_current_wal_lsn()").await;
        let advance = format!("SELECT pg_replication_slot_advance('backup', '{place}')");
        self.tell(primary, &[&advance, "CHECKPOINT"]).await;
        let behind = format!(
            "SELECT count(*) FROM pg_replication_slots
             WHERE restart_lsn < '{place}'::pg_lsn
                - ('{place}'::pg_lsn - '0/0') % pg_size_bytes(current_setting('wal_segment_size'))"
        );
        for node in ALL {
            self.shows(node, &behind, "0").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn physical_slots_are_on_every_member_and_survive_a_failover() {
    let plan = Plan {
        agent: "slots = [\"backup\"]\n".to_owned(),
        ..Plan::default()
    };
    let mut deployment = Deployment::of(plan).await;
    let load = deployment.busy().await;
    for node in ALL {
        deployment.has_slots(node, &["backup"]).await;
    }
    deployment.all_slots_move_on(1).await;

    // The consumer stays behind, so the successor must keep WAL that it has replayed long ago.
    let place = "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'backup'";
    let needed = deployment.ask(1, place).await;
    deployment.next_segment(1).await;
    deployment.next_segment(1).await;
    deployment.survives_a_kill(&load).await;
    let (primary, _) = deployment.primary().await;
    let is_kept = format!("SELECT ({place}) <= '{needed}'");
    assert_eq!(deployment.ask(primary, &is_kept).await, "t");
    for node in ALL {
        deployment.has_slots(node, &["backup"]).await;
    }
    deployment.all_slots_move_on(primary).await;

    deployment.servers.stop_all().await;
    deployment.all_slots_move_on(primary).await;
    deployment.servers.start_all().await;
    deployment.finish(load).await;
}

/// Reads the slot `changes`, and remembers the writers' rows.
#[derive(Default)]
struct Consumer(BTreeSet<String>);

impl Consumer {
    async fn read(&mut self, deployment: &Deployment, primary: u64) {
        let query = r"SELECT regexp_replace(data, '.*writer\[.*\]:''(.*)'' number\[\w+\]:(\d+).*', '\1 \2')
            FROM pg_logical_slot_get_changes('changes', NULL, NULL) WHERE data LIKE '%INSERT%'";
        self.0.extend(deployment.rows(primary, query).await);
    }

    /// Reads on until both standbys have a copy that outlasts their promotion.
    async fn read_until_copied(&mut self, deployment: &Deployment, primary: u64) {
        let copies = "SELECT count(*) FROM pg_replication_slots
            WHERE slot_name = 'changes' AND synced AND NOT temporary AND invalidation_reason IS NULL";
        for standby in others(primary) {
            let is_copied = async || {
                // A slot moves on only at this record, which the server writes every 15 s.
                let snapshot = ["SELECT pg_log_standby_snapshot()"];
                deployment.tell(primary, &snapshot).await;
                self.read(deployment, primary).await;
                (deployment.ask(standby, copies).await == "1").then_some(())
            };
            deployment.until("a copy of the slot", is_copied).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn the_consumer_of_a_failover_slot_misses_no_commit() {
    let mut deployment = Deployment::of(Plan {
        postgres: Version::V18,
        ..Plan::with(LOGICAL)
    })
    .await;
    let create =
        "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)";
    deployment.tell(1, &[create]).await;
    let (mut load, mut consumer) = (deployment.busy().await, Consumer::default());
    consumer.read_until_copied(&deployment, 1).await;

    // The old primary's own slot has the name that its copy needs.
    deployment.switchover_when_possible(Some(2)).await;
    deployment.whole().await;
    consumer.read_until_copied(&deployment, 2).await;
    deployment.judged(Severity::Ok).await;

    // An absent standby must not stop the consumer, and keeps its copy across the restart.
    deployment.kill(3);
    let waits_for = "SHOW synchronized_standby_slots";
    deployment.shows(2, waits_for, &deployment.slot_of(1)).await;
    load.acknowledged(50).await;
    consumer.read(&deployment, 2).await;
    deployment.start_store(3);
    deployment.is_up(3).await;
    deployment.settled().await;
    consumer.read_until_copied(&deployment, 2).await;

    load.acknowledged(50).await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(2);
    deployment.moved(epoch, Cause::Exited).await;
    let (primary, _) = deployment.primary().await;
    load.acknowledged(50).await;
    deployment.start_store(2);
    deployment.whole().await;
    consumer.read_until_copied(&deployment, primary).await;

    load.rest().await;
    consumer.read(&deployment, primary).await;
    let rows = "SELECT writer || ' ' || number FROM writes";
    let rows = deployment.rows(primary, rows).await;
    assert_eq!(consumer.0, BTreeSet::from_iter(rows));
    deployment.finish(load).await;
}

/// With feedback from its standbys, a primary's slots keep the rows that their queries may need.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_slots_of_a_former_primary_keep_no_dead_rows() {
    let plan = Plan {
        settings: "hot_standby_feedback = on\nwal_receiver_status_interval = 1s",
        ..Plan::default()
    };
    let deployment = Deployment::of(plan).await;
    let load = deployment.busy().await;
    let keeping = "SELECT count(xmin) FROM pg_replication_slots";
    deployment.shows(1, keeping, "2").await;
    deployment.switchover_when_possible(Some(2)).await;
    deployment.all_stream_from(2).await;
    let now = deployment.ask(2, "SELECT pg_current_xact_id()").await;
    let have_moved_on =
        format!("SELECT count(*) FROM pg_replication_slots WHERE xmin::text::bigint > {now}");
    deployment.shows(2, &have_moved_on, "2").await;
    deployment.finish(load).await;
}
