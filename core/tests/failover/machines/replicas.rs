//! Which replicas the leader counts as in sync, and which ones the primary must detach.

use super::controller::{idle, serving};
use super::scene::{Scene, exited, following, strict, with};
use crate::promotions::nodes;
use tenure_core::{DesiredRole, Directive, Health, InstanceStatus, NodeId, Presence};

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

/// The primary may still get the grant that withdrew the first detach. n3 could then acknowledge
/// writes again.
#[test]
fn a_report_of_an_earlier_detach_drops_no_replica() {
    let mut scene = without_n3();
    scene.says(2, idle());
    scene.run(5_000);
    scene.settle();
    let mut earlier = serving(1);
    earlier.permits = vec![NodeId(2)];
    scene.says_with(1, earlier.clone(), (5, 1));
    scene.statuses.remove(&1);
    scene.says(2, following());
    scene.run(40);
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2, 3]));

    scene.says(1, earlier);
    scene.run(40);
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
    let permits = vec![NodeId(2)];
    scene.says(
        1,
        InstanceStatus {
            permits,
            ..serving(1)
        },
    );
    scene.settle();
    assert_eq!(scene.bench.state.assignment().in_sync, nodes(&[1, 2]));
    scene.settle();
    assert_eq!(scene.bench.state.assignment().syncing, nodes(&[3]));
}
