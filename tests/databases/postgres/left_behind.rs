//! What a move of the primary cannot carry is named beforehand, and lost only with consent.

use tenure_core::health::Severity;
use tenure_core::records::{Cause, Receipt, Uncarried};
use tenure_core::values::Note;

use super::deployment::{Deployment, Plan, WAIT};
use crate::stores::deployment::node;

impl Deployment {
    /// Moves the primary with consent to lose these kinds.
    pub async fn switchover_discarding(&self, to: u64, kinds: &str) -> Receipt {
        let (admin, discard) = (self.client.admin(), kinds.parse().expect("known kinds"));
        let ask = async || {
            let moved = admin.switchover_discarding(
                &self.service,
                Some(node(to)),
                discard,
                Note::default(),
            );
            moved.await.map_err(|why| why.to_string())
        };
        let moved = WAIT.until("a switchover", ask).await;
        self.receipt(moved.expect("it is accepted").epoch).await
    }
}

pub fn kinds(receipt: &Receipt) -> Vec<Uncarried> {
    Vec::from_iter(receipt.account.left_behind().map(|(kind, _)| kind))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_unlogged_table_stops_a_switchover_from_its_first_row_on() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let create = r#"CREATE UNLOGGED TABLE "Odd; name" (n int)"#;
    deployment.tell(1, &[create]).await;
    deployment.switchover_when_possible(Some(2)).await;
    deployment.all_stream_from(2).await;
    deployment.settled().await;

    // No regular look has seen this row yet.
    deployment
        .tell(2, &[r#"INSERT INTO "Odd; name" VALUES (7)"#])
        .await;
    let (_, why) = deployment.switchover_refused(3).await;
    assert!(why.contains(r#"postgres.public."Odd; name""#), "{why}");
    assert!(why.contains("--discard unlogged_tables"), "{why}");
    assert_eq!(deployment.ask(2, r#"TABLE "Odd; name""#).await, "7");
    load.acknowledged(50).await;

    let receipt = deployment.switchover_discarding(3, "unlogged_tables").await;
    let said = receipt.account.safe_writes();
    assert!(
        said.contains("Odd; name") && !said.contains("No write"),
        "{said}"
    );
    deployment.all_stream_from(3).await;

    deployment
        .tell(3, &[r#"INSERT INTO "Odd; name" VALUES (8)"#])
        .await;
    deployment
        .named("would lose the rows of the unlogged table")
        .await;
    let accepted = "unlogged_tables".parse().ok();
    deployment.policy(|policy| policy.discard = accepted).await;
    deployment.judged(Severity::Ok).await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(3);
    let receipt = deployment.moved(epoch, Cause::Exited).await;
    assert_eq!(kinds(&receipt), [Uncarried::UnloggedTables]);
    deployment.start_store(3);
    deployment.rejoined(&receipt).await;
    deployment.finish(load).await;
}

/// A logical slot that is created anew would make its consumer skip changes without noticing. One
/// that stays on a standby keeps the successor from removing dead rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_slot_that_cannot_move_needs_consent_and_leaves_no_orphan() {
    let deployment =
        Deployment::of(Plan::with("wal_level = logical\nhot_standby_feedback = on")).await;
    let create = "SELECT pg_create_logical_replication_slot('changes', 'test_decoding')";
    deployment.tell(1, &[create]).await;
    let load = deployment.busy().await;
    deployment.named("would lose the slot changes").await;
    let (_, why) = deployment.switchover_refused(2).await;
    assert!(why.contains("--discard slots"), "{why}");

    let receipt = deployment.switchover_discarding(2, "slots").await;
    assert_eq!(kinds(&receipt), [Uncarried::Slots]);
    deployment.all_stream_from(2).await;
    let logical = "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'";
    deployment.shows(1, logical, "0").await;
    assert_eq!(deployment.ask(2, logical).await, "0");
    deployment.judged(Severity::Ok).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_idle_physical_slot_and_an_unlogged_sequence_are_on_the_list() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    let create = [
        "SELECT pg_create_physical_replication_slot('barman', true)",
        "CREATE UNLOGGED SEQUENCE tickets",
        "SELECT nextval('tickets')",
    ];
    deployment.tell(1, &create).await;
    deployment.named("the slot barman").await;
    deployment
        .named("the unlogged sequence postgres.public.tickets")
        .await;
    deployment.stop().await;
}
