//! Which replicas the leader counts as in sync, and which ones the primary must detach.

use super::controller::{answering, idle, serving};
use super::scene::{Scene, exited, following, strict, with};
use crate::failover::world::Setup;
use crate::promotions::nodes;
use tenure_core::failover::store::{Acks, ReplicaKind};
use tenure_core::failover::{DesiredRole, Directive, InstanceStatus, Presence, Writes};
use tenure_core::records::{AckControl, CopyNeed, Health, Mode};
use tenure_core::values::NodeId;

fn detached(directive: Directive) -> Vec<u64> {
    let DesiredRole::Primary { detached, .. } = directive.wanted else {
        panic!("not a primary: {directive:?}");
    };
    detached.iter().map(|node| node.0).collect()
}

/// n3 has had no link for longer than the replica grace.
fn without_n3() -> Scene {
    let mut scene = Scene::steady(&strict());
    scene.says(3, idle());
    scene.run(5_000);
    assert_eq!(detached(scene.says(1, serving(1))), [3]);
    scene
}

#[test]
fn a_replica_gets_in_sync_only_with_a_link_and_the_role() {
    for (status, linked, counts) in [
        (following(), true, true),
        (following(), false, false),
        (idle(), true, false),
    ] {
        let mut scene = Scene::elected(&strict());
        scene.set_members(&[1, 2], &[3]);
        scene.says(3, InstanceStatus { linked, ..status });
        scene.run(100);
        scene.answer(0);
        scene.settle();
        let now = scene.bench.state.assignment();
        assert_eq!(now.in_sync.contains(&NodeId(3)), counts);
    }
}

/// Either replica may return first, and the primary needs that replica to acknowledge writes.
#[test]
fn the_primary_detaches_neither_of_two_lost_replicas() {
    let mut scene = without_n3();
    scene.says(2, idle());
    scene.run(5_000);
    assert!(detached(scene.says(1, serving(1))).is_empty());
}

/// The primary may have got the grant that withdrew the first detach. n3 could then have
/// acknowledged writes again.
#[test]
fn the_barrier_of_an_earlier_detach_drops_no_replica() {
    let mut scene = without_n3();
    let survey_id = scene
        .says(1, serving(1))
        .survey
        .expect("a barrier is asked for");
    scene.says(2, idle());
    scene.run(5_000);
    scene.says(2, following());
    scene.says(
        1,
        InstanceStatus {
            surveyed: answering(survey_id, 0).surveyed,
            ..serving(1)
        },
    );
    scene.run(40);
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2, 3]));

    scene.answer(0);
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2]));
}

#[test]
fn a_first_synchronisation_may_outlast_the_grace() {
    let mut scene = Scene::elected(&strict());
    scene.set_members(&[1, 2], &[3]);
    scene.says(3, with(idle(), Presence::Running, Health::Starting));
    scene.run(5_100);
    assert!(detached(scene.says(1, serving(1))).is_empty());
}

#[test]
fn a_new_primary_gives_a_detached_replica_a_new_grace() {
    let mut scene = without_n3();
    scene.says(1, exited());
    scene.answer(0);
    scene.settle();
    assert!(detached(scene.says(2, idle())).is_empty());
}

#[test]
fn a_dropped_replica_that_was_in_sync_may_sync_again_at_once() {
    let mut scene = without_n3();
    scene.answer(0);
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2]));
    scene.settle();
    assert_eq!(scene.bench.state.assignment().syncing, nodes(&[3]));
}

/// For how many replicas the primary is told to wait, and what the log says.
fn acks(scene: &mut Scene) -> (Acks, u32) {
    let wanted = scene.says(1, scene.statuses[&1].clone()).wanted;
    let DesiredRole::Primary { acks, .. } = wanted else {
        panic!("not a primary: {wanted:?}");
    };
    (acks, scene.bench.state.assignment().acks)
}

/// P2, in both directions.
#[test]
fn acks_fall_in_the_log_first_and_rise_at_the_primary_first() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::SYNCHRONOUS));
    let failing = InstanceStatus {
        writes: Writes::Failing,
        ..serving(1)
    };
    scene.statuses = [(1, failing), (2, exited()), (3, exited())].into();
    scene.run(20);
    assert_eq!(acks(&mut scene), (Acks::WaitFor(1), 1));
    scene.settle();
    assert_eq!(acks(&mut scene), (Acks::WaitFor(0), 0));

    scene.statuses.extend([(1, serving(1)), (2, following())]);
    scene.run(20);
    assert_eq!(acks(&mut scene), (Acks::WaitFor(0), 0));
    for logged in [0, 1] {
        scene.answer(0);
        scene.settle();
        assert_eq!(acks(&mut scene), (Acks::WaitFor(1), logged));
    }
}

#[test]
fn acks_fall_neither_in_the_strict_mode_nor_while_writes_succeed() {
    for (mode, writes) in [
        (Mode::STRICT, Writes::Failing),
        (Mode::SYNCHRONOUS, Writes::Confirmed),
    ] {
        let mut scene = Scene::steady(&Setup::new(1, mode));
        scene.statuses = [(
            1,
            InstanceStatus {
                writes,
                ..serving(1)
            },
        )]
        .into();
        scene.run(6_000);
        scene.settle();
        assert_eq!(acks(&mut scene), (Acks::WaitFor(1), 1), "{mode}");
    }
}

#[test]
fn a_replica_that_is_detached_for_its_copy_keeps_its_turn() {
    let mut scene = Scene::steady(&strict());
    let mut status = following();
    status.report.facts.ack_control = Some(AckControl::PerReplica);
    status.report.facts.needs_copy = Some(CopyNeed::Soon);
    for node in [3, 2] {
        scene.says(node, status.clone());
        scene.run(100);
    }
    scene.answer(0);
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2]));
}

#[test]
fn of_two_replicas_that_need_a_copy_one_stays_a_member_and_the_other_copies_after_its_removal() {
    let mut scene = Scene::steady(&strict());
    let mut status = following();
    status.report.facts.ack_control = Some(AckControl::PerReplica);
    status.report.facts.needs_copy = Some(CopyNeed::Soon);
    status.linked = false;
    let readers = |scene: &mut Scene| {
        [2, 3].map(|node| {
            matches!(
                scene.says(node, status.clone()).wanted,
                DesiredRole::Replica {
                    kind: ReplicaKind::Reader,
                    ..
                }
            )
        })
    };
    assert_eq!(readers(&mut scene), [false, false]);
    // Both are without a link for longer than the grace before the primary gives a barrier.
    scene.run(6_000);
    for _ in 0..3 {
        scene.run(100);
        scene.answer(0);
        scene.settle();
        assert_eq!(readers(&mut scene), [true, false]);
    }
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 3]));
}
