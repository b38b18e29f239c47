//! How the leader maintains `in_sync` and `syncing` under steady load. A replica's report is always
//! slightly behind the primary's latest report.

use super::controller::{Bench, beat, idle, position, serving};
use super::scene::{Scene, exited, strict};
use crate::failover::world::service;
use std::collections::BTreeSet;
use tenure_core::failover::controller::{ControllerInput, OperatorRequest};
use tenure_core::failover::{Directive, InstanceStatus, OperatorOrder, OrderAnswer, Surveyed};
use tenure_core::records::{Health, InstanceRole, Policy, PrimaryPolicy};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Epoch, HistoryId, Millis, NodeId, Position};

fn nodes(of: &[u64]) -> BTreeSet<NodeId> {
    of.iter().copied().map(NodeId).collect()
}

/// A leader that hears all nodes.
struct Reckoning {
    bench: Bench,
    sequence: u64,
}

impl Reckoning {
    fn new(in_sync: &[u64], syncing: &[u64]) -> Self {
        let mut bench = Bench::new();
        bench.set_members(in_sync, syncing);
        bench.pass(20);
        Self { bench, sequence: 0 }
    }

    /// Reports the primary's position, also as a barrier if the leader asks for one.
    fn primary(&mut self, offset: u64) {
        self.primary_at(position(offset));
    }

    fn primary_at(&mut self, position: Position) {
        let mut status = serving(1);
        status.report.position = position.clone();
        if let Some(survey_id) = self.says(1, status.clone()).survey {
            let pledged = Millis(0);
            status.surveyed = Some(Surveyed {
                survey_id,
                position,
                pledged,
            });
            self.says(1, status);
        }
    }

    fn replica(&mut self, node: u64, offset: u64) {
        self.says(node, following(offset));
    }

    fn says(&mut self, node: u64, status: InstanceStatus) -> Directive {
        self.sequence += 1;
        let heartbeat = beat(7, self.sequence, (5, u64::MAX), status);
        self.bench.answer(node, heartbeat).directives.remove(0)
    }

    /// Commits the pending proposals. Returns the new `in_sync` and `syncing`, if any.
    fn stated(&mut self) -> Option<(BTreeSet<NodeId>, BTreeSet<NodeId>)> {
        let mut stated = None;
        for (proposal, command) in std::mem::take(&mut self.bench.proposed) {
            if let Command::SetMembers { members, .. } = &command {
                stated = Some((members.in_sync.clone(), members.syncing.clone()));
            }
            let outcome = Some(self.bench.state.commit(command));
            assert!(matches!(outcome, Some(Outcome::Done(_))), "{outcome:?}");
            self.bench
                .tell(ControllerInput::Outcome { proposal, outcome });
        }
        stated
    }
}

fn following(offset: u64) -> InstanceStatus {
    let mut status = idle();
    status.linked = true;
    status.report.role = Some((InstanceRole::Replica, Epoch(1)));
    status.report.position = position(offset);
    status
}

#[test]
fn a_replica_is_in_sync_once_it_reaches_an_earlier_position_of_the_primary() {
    let mut of = Reckoning::new(&[1, 2], &[3]);
    for at in [100, 200, 300] {
        of.primary(at);
        of.replica(2, at);
        of.replica(3, at - 1);
        if let Some(stated) = of.stated() {
            assert_eq!(stated, (nodes(&[1, 2, 3]), nodes(&[])));
            return assert!(at > 100);
        }
    }
    panic!("a lagging replica never got in sync");
}

#[test]
fn a_replica_without_progress_does_not_get_in_sync() {
    let mut of = Reckoning::new(&[1, 2], &[3]);
    for at in [100, 200, 300] {
        of.replica(2, at);
        of.replica(3, 99);
        of.primary(at);
        assert_eq!(of.stated(), None);
    }
}

/// A replica that was removed meanwhile may have acknowledged writes that the syncing replica
/// lacks.
#[test]
fn a_change_of_the_members_resets_the_target_position() {
    let mut of = Reckoning::new(&[1, 2], &[3]);
    of.replica(3, 50);
    of.primary(100);
    assert_eq!(of.stated(), None);
    of.bench.set_members(&[1], &[2, 3]);
    of.bench.pass(20);
    of.primary(150);
    of.replica(3, 120);
    assert_eq!(of.stated(), None, "it has reached 100, not 150");
    of.replica(3, 150);
    assert_eq!(of.stated(), Some((nodes(&[1, 3]), nodes(&[2]))));
}

/// Lets six seconds pass in which n3 is silent, while the primary and n2 advance. The primary reads
/// no barrier yet.
fn without_n3(of: &mut Reckoning) {
    let mut at = 100;
    for _ in 0..60 {
        of.bench.pass(100);
        of.replica(2, at - 1);
        let mut unanswering = serving(1);
        unanswering.report.position = position(at);
        of.says(1, unanswering);
        at += 10;
    }
}

#[test]
fn a_lost_replica_is_removed_once_the_others_have_all_it_may_have_acknowledged() {
    let mut of = Reckoning::new(&[1, 2, 3], &[]);
    without_n3(&mut of);
    assert_eq!(
        of.stated(),
        None,
        "the primary may still let it acknowledge"
    );
    of.primary(1_000);
    of.replica(2, 999);
    assert_eq!(of.stated(), None, "n2 may lack what n3 has acknowledged");
    of.primary(1_100);
    of.replica(2, 1_050);
    assert_eq!(
        of.stated(),
        Some((nodes(&[1, 2]), nodes(&[]))),
        "n2 has reached that position"
    );
}

#[test]
fn a_lost_replica_stays_while_too_few_would_remain() {
    let mut of = Reckoning::new(&[1, 3], &[2]);
    without_n3(&mut of);
    // n2 is not in sync before it has caught up.
    of.primary(1_000);
    let first = of.stated();
    assert!(first.is_none_or(|(in_sync, _)| in_sync.contains(&NodeId(3))));
    let mut alone = Reckoning::new(&[1, 3], &[]);
    for _ in 0..60 {
        alone.bench.pass(100);
        alone.primary(100);
    }
    assert_eq!(alone.stated(), None);
}

/// Only a barrier from after the restart covers all that the replica acknowledged before.
#[test]
fn a_restarted_replica_must_reach_a_later_position() {
    let mut of = Reckoning::new(&[1, 2], &[3]);
    let restarted = |offset| InstanceStatus {
        data: Some(crate::fixture::OTHER_DATA),
        ..following(offset)
    };
    of.replica(2, 80);
    of.replica(3, 80);
    of.primary(90);
    of.says(3, restarted(95));
    assert_eq!(of.stated(), None);
    of.primary(100);
    of.says(3, restarted(99));
    assert_eq!(of.stated(), None);
    of.says(3, restarted(100));
    assert_eq!(of.stated(), Some((nodes(&[1, 2, 3]), nodes(&[]))));
    assert!(
        of.bench
            .state
            .assignment()
            .names(NodeId(3), restarted(100).data)
    );
}

/// Promise 1: a member in sync that has pledged nothing would be taken to prove a fence.
#[test]
fn no_member_is_confirmed_while_the_primary_has_pledges_for_which_it_was_not_asked() {
    let mut scene = Scene::steady(&strict());
    scene.set_members(&[1, 2], &[3]);
    for (has_uncovered_pledges, syncing) in [(true, &[3][..]), (false, &[])] {
        scene.says(
            1,
            InstanceStatus {
                has_uncovered_pledges,
                ..serving(1)
            },
        );
        scene.run(100);
        scene.answer(0);
        scene.settle();
        assert_eq!(scene.bench.state.assignment().syncing, nodes(syncing));
    }
}

/// The replica would never reach a position in a history that it does not name.
#[test]
fn a_new_history_of_the_primary_sets_a_new_goal() {
    let mut of = Reckoning::new(&[1, 2], &[3]);
    of.replica(2, 100);
    for _ in 0..2 {
        of.primary(100);
        of.replica(3, 50);
    }
    assert_eq!(of.stated(), None);
    let later = Position::at(HistoryId::new("h2").unwrap(), 10);
    of.primary_at(later.clone());
    let mut status = following(0);
    status.report.position = later;
    of.says(3, status);
    assert_eq!(of.stated(), Some((nodes(&[1, 2, 3]), nodes(&[]))));
}

/// A scene in which n3 has just become a syncing member, and reports `status`. It has no link to
/// the primary.
fn with_unlinked_n3(status: InstanceStatus) -> Scene {
    let mut scene = Scene::steady(&strict());
    scene.says(3, status);
    scene.set_members(&[1, 2], &[3]);

    scene
}

fn is_member(scene: &Scene) -> bool {
    let assignment = scene.bench.state.assignment();
    assignment.acknowledgers().any(|node| node == NodeId(3))
}

/// Runs until n3 joins or leaves the members. Returns how many whole seconds that took.
fn seconds_until_change(scene: &mut Scene) -> u64 {
    let (before, began) = (is_member(scene), scene.bench.now);
    for _ in 0..1_000 {
        scene.run(100);
        scene.answer(0);
        scene.settle();
        if is_member(scene) != before {
            return scene.bench.now.since(began).0 / 1_000;
        }
    }
    panic!("the members have not changed for 100 seconds");
}

#[test]
fn a_replica_that_does_not_link_stays_out_for_longer_each_time() {
    let mut scene = with_unlinked_n3(idle());
    for pause in [10, 20, 40, 80, 80] {
        assert_eq!(seconds_until_change(&mut scene), 5);
        assert_eq!(seconds_until_change(&mut scene), pause);
    }
}

/// A store restarts after it has been copied, and needs a moment to link. The grace may end at any
/// point of that.
#[test]
fn a_replica_that_was_down_during_its_grace_may_try_again_at_once() {
    for down_for in [1_000, 4_000, 4_900] {
        let mut scene = with_unlinked_n3(exited());
        scene.run(down_for);
        scene.says(3, idle());
        seconds_until_change(&mut scene);
        assert_eq!(seconds_until_change(&mut scene), 0, "down for {down_for}");
    }
}

/// It would otherwise be a member all the time, and block every failover.
#[test]
fn a_replica_that_keeps_restarting_may_try_again_at_once_only_the_first_time() {
    let mut scene = with_unlinked_n3(idle());
    for pause in [0, 10, 20] {
        scene.says(3, exited());
        scene.run(4_000);
        scene.says(3, idle());
        seconds_until_change(&mut scene);
        assert_eq!(seconds_until_change(&mut scene), pause);
    }
}

#[test]
fn a_replica_that_is_down_whenever_its_grace_ends_stays_out_for_longer_each_time() {
    let mut scene = with_unlinked_n3(idle());
    for pause in [0, 10, 20] {
        scene.says(3, exited());
        seconds_until_change(&mut scene);
        scene.says(3, idle());
        assert_eq!(seconds_until_change(&mut scene), pause);
    }
}

fn copying() -> InstanceStatus {
    let mut status = idle();
    status.report.health = Health::Starting;
    status
}

/// A store that runs out of memory while it loads is never down for a whole grace at a time.
#[test]
fn a_replica_that_crashes_in_three_synchronisations_is_dropped() {
    let mut scene = with_unlinked_n3(idle());
    for _ in 0..2 {
        scene.says(3, exited());
        scene.run(1_000);
        scene.says(3, copying());
        scene.run(20_000);
        scene.answer(0);
        scene.settle();
        assert!(is_member(&scene));
    }
    scene.says(3, exited());
    scene.run(500);
    scene.says(3, copying());
    assert_eq!(seconds_until_change(&mut scene), 4);
}

/// Redis does not answer while it flushes a large copy to the disk.
#[test]
fn short_stalls_do_not_end_a_long_synchronisation() {
    let mut stalled = idle();
    stalled.report.health = Health::Failing;
    let mut scene = with_unlinked_n3(idle());
    for _ in 0..5 {
        for status in [stalled.clone(), copying()] {
            scene.says(3, status);
            scene.run(3_000);
            scene.answer(0);
            scene.settle();
            assert!(is_member(&scene));
        }
    }
}

#[test]
fn a_synchronisation_that_ends_without_a_link_does_not_reset_the_delay() {
    let mut scene = with_unlinked_n3(idle());
    for pause in [0, 10, 20] {
        for status in [copying(), exited()] {
            scene.says(3, status);
            scene.run(1_000);
        }
        scene.says(3, idle());
        seconds_until_change(&mut scene);
        assert_eq!(seconds_until_change(&mut scene), pause);
    }
}

#[test]
fn a_replica_that_did_not_link_may_try_again_at_once_after_a_rebuild() {
    let mut scene = with_unlinked_n3(idle());
    for span in [5_200, 100] {
        scene.run(span);
        scene.answer(0);
        scene.settle();
    }
    assert!(!is_member(&scene));

    let request = OperatorRequest::Rebuild {
        service: service(),
        from: NodeId(1).into(),
        replica: NodeId(3).into(),
    };
    assert_eq!(scene.ask(request), None);
    let Some(OperatorOrder::Rebuild(order)) = scene.says(3, idle()).operator_order else {
        panic!("no order to rebuild");
    };
    let operator_order = Some(OrderAnswer {
        order,
        refusal: None,
    });
    scene.says(
        3,
        InstanceStatus {
            operator_order,
            ..idle()
        },
    );
    scene.run(20);
    scene.settle();
    assert!(is_member(&scene));
}

/// Should the primary die, only the word of an in-sync standby can prove that it has stopped.
#[test]
fn standbys_that_have_left_are_dropped_at_once_except_for_the_last_witness() {
    let standard = PrimaryPolicy::stateless();
    for (policy, left, in_sync) in [
        (standard, &[3][..], &[1, 2][..]),
        (standard, &[2, 3], &[1, 2]),
        (
            PrimaryPolicy {
                needs_quorum: true,
                ..standard
            },
            &[2, 3],
            &[1],
        ),
        (
            PrimaryPolicy {
                replicas: 0,
                ..standard
            },
            &[2, 3],
            &[1],
        ),
    ] {
        let mut setup = strict().unassigned();
        setup.services[0].1 = Policy::Primary(policy);
        let mut scene = Scene::elected(&setup);
        scene
            .bench
            .commit(crate::fixture::set_primary(service().as_str(), 1, 0));
        scene.set_members(&[1, 2, 3], &[]);
        let mut last = exited().report;
        (last.facts.ended, last.facts.resigned) = (true, true);
        for &node in left {
            let member = super::controller::member(node);
            scene.bench.commit(crate::fixture::report(
                service().as_str(),
                member,
                None,
                last.clone(),
            ));
            scene.statuses.remove(&node);
        }
        scene.run(20);
        scene.settle();
        assert_eq!(
            scene.bench.state.assignment().in_sync,
            nodes(in_sync),
            "{policy:?}, {left:?}"
        );
    }
}
