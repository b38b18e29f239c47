//! Changes of the acknowledging replicas or of `acks`. Writes acknowledged under the old rule
//! matter until every replica has them.

use super::{begun, done, world};
use crate::failover::world::{Place, Setup, World, service};
use tenure_core::failover::decision::BlockerKind;
use tenure_core::records::{Health, Mode, NodeRef};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

fn require(world: &mut World, acks: u32) {
    world.set_mode(Mode::Strict { acks });
}

/// With `acks` 2, both replicas have every new write. An earlier write, under `acks` 1,
/// may be on only one replica.
#[test]
fn a_higher_number_of_acknowledgements_proves_nothing_about_earlier_writes() {
    let mut world = world(60);
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(300));
    require(&mut world, 2);
    world.kill_store(1);
    world.kill_store(2);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    assert_eq!(
        world.blocked().map(|blocker| blocker.kind()),
        Some(BlockerKind::NotProven)
    );
    done(world);
}

/// The new number counts in proofs once every replica has the writes from before the change.
#[test]
fn a_higher_number_of_acknowledgements_counts_once_all_replicas_caught_up() {
    let mut world = world(61);
    require(&mut world, 2);
    assert_eq!(world.assignment().acks, 1);
    world.run_until(Millis(2_000), |world| world.assignment().acks == 2);
    world.run(Millis(300));
    world.kill_store(1);
    world.kill_store(2);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 3);
    done(world);
}

/// The removed replica may have been the only one to acknowledge a write.
#[test]
fn removing_a_replica_does_not_prove_the_others_complete() {
    let mut world = begun(&Setup::new(62, Mode::STRICT));
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(300));
    let removed = world
        .state
        .instance(&service(), NodeId(2))
        .expect("the instance exists");
    let expected = removed.modified;
    world.must(Command::RemoveInstance {
        service: service(),
        node: NodeRef::Id(NodeId(2)),
        expected,
    });
    world.kill_store(1);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    done(world);
}

/// The leader does not add a running replica that reports a failure, such as a stopped applier.
/// That replica would be removed and added in a loop, and would block failovers while it counts.
#[test]
fn a_failing_replica_is_added_only_once_it_is_healthy() {
    let mut world = world(63);
    let counts = |world: &World| {
        world
            .assignment()
            .acknowledgers()
            .any(|node| node == NodeId(3))
    };
    world.kill_store(3);
    world.run_until(Millis(10_000), |world| !counts(world));
    world.store_mut(3).health = Health::Failing;
    world.restart_store(3);
    for _ in 0..300 {
        world.run(Millis(10));
        assert!(!counts(&world), "{}", world.describe());
    }
    world.kill_store(1);
    world.run_until(Millis(100), |world| world.moved_to(2));
    assert_eq!(world.primary(), 2);
    world.restart_store(1);
    world.store_mut(3).health = Health::Healthy;
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}
