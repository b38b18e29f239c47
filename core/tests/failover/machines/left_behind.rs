//! What a move cannot carry needs consent, and is in the receipt. The order to restart.

use super::controller::serving;
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::service;
use tenure_core::failover::controller::OperatorRequest;
use tenure_core::failover::decision::Blocker;
use tenure_core::failover::{InstanceStatus, OperatorOrder};
use tenure_core::records::{RestartNeed, StopReason, Uncarried};
use tenure_core::values::{NodeId, Note};

fn listing(mut status: InstanceStatus, kind: Uncarried) -> InstanceStatus {
    status.report.facts.left_behind = Some([(kind, Note::truncated("the thing"))].into());
    status
}

fn switchover(to: u64, discard: &str) -> OperatorRequest {
    OperatorRequest::Switchover {
        service: service(),
        to: Some(NodeId(to).into()),
        discard: discard.parse().expect("known kinds"),
        reason: Note::default(),
    }
}

fn restart(node: u64) -> OperatorRequest {
    OperatorRequest::Restart {
        service: service(),
        node: NodeId(node).into(),
        discard: "".parse().expect("no kinds"),
    }
}

fn would_lose(blocker: Option<Blocker>) -> Vec<Uncarried> {
    let Some(Blocker::WouldLose { lost, .. }) = blocker else {
        panic!("{blocker:?}");
    };
    lost.into_keys().collect()
}

#[test]
fn a_switchover_needs_consent_for_each_kind_of_loss() {
    let mut scene = Scene::steady(&strict());
    scene.says(1, listing(serving(1), Uncarried::UnloggedTables));
    scene.says(2, listing(following(), Uncarried::Slots));
    assert_eq!(
        would_lose(scene.ask(switchover(2, ""))),
        [Uncarried::UnloggedTables, Uncarried::Slots]
    );
    let refusal = scene.ask(switchover(2, "unlogged_tables"));
    assert_eq!(would_lose(refusal), [Uncarried::Slots]);
    assert_eq!(scene.ask(switchover(3, "unlogged_tables")), None);
}

#[test]
fn a_loss_that_appears_before_the_fence_cancels_the_switchover() {
    let mut scene = Scene::steady(&strict());
    assert_eq!(scene.ask(switchover(2, "")), None);
    scene.answer(0);
    scene.bench.pass_log_check();
    scene.run(20);
    assert!(scene.says(1, serving(1)).quiesce.is_some());
    let late = listing(serving(1), Uncarried::UnloggedTables);
    scene.says(1, late.clone());
    scene.run(20);
    assert_eq!(scene.says(1, late).quiesce, None);
}

#[test]
fn a_failover_goes_ahead_and_names_what_the_primary_had_before_its_crash() {
    let mut scene = Scene::steady(&strict());
    scene.settle();
    scene.says(1, listing(serving(1), Uncarried::UnarchivedWal));
    scene.run(200);
    scene.settle();
    scene.says(1, exited());
    scene.run(1_100);
    scene.answer(0);
    scene.run(200);
    let kinds = scene.account().left_behind().map(|(kind, _)| kind);
    assert_eq!(Vec::from_iter(kinds), [Uncarried::UnarchivedWal]);
    let said = scene.account().safe_writes();
    assert!(said.starts_with("The change has lost the thing."), "{said}");
}

#[test]
fn a_receipt_says_that_the_agent_has_stopped_the_primary() {
    let (mut scene, mut status) = (Scene::steady(&strict()), exited());
    status.report.facts.stopped_for = Some(StopReason::Lease);
    scene.says(1, status);
    scene.run(1_100);
    scene.answer(0);
    scene.run(200);
    assert_eq!(
        scene.account().clause(),
        "the agent stopped the primary when its lease had run out"
    );
}

#[test]
fn a_replica_restarts_only_while_another_acknowledges() {
    let mut scene = Scene::steady(&strict());
    let unlinked = InstanceStatus {
        linked: false,
        ..following()
    };
    scene.says(3, unlinked);
    assert!(matches!(
        scene.ask(restart(2)),
        Some(Blocker::NotSpare { .. })
    ));
    scene.says(3, following());
    assert_eq!(scene.ask(restart(2)), None);
    let order = scene.says(2, following()).operator_order;
    assert!(matches!(order, Some(OperatorOrder::Restart(_))));
    assert_eq!(scene.says(3, following()).operator_order, None);
}

#[test]
fn a_primary_restarts_in_its_role_only_for_a_lower_limit_and_without_a_loss() {
    let (mut scene, mut status) = (Scene::steady(&strict()), serving(1));
    assert!(matches!(
        scene.ask(restart(1)),
        Some(Blocker::AlreadyPrimary { .. })
    ));
    status.report.facts.restart = Some(RestartNeed::PrimaryFirst);
    scene.says(1, listing(status.clone(), Uncarried::UnloggedTables));
    assert_eq!(
        would_lose(scene.ask(restart(1))),
        [Uncarried::UnloggedTables]
    );
    scene.says(1, listing(status, Uncarried::Slots));
    assert_eq!(scene.ask(restart(1)), None);
}
