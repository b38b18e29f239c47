//! Programs that are slow to stop, that keep crashing, and that never come back.

use super::{done, pin};
use crate::failover::world::{Setup, World};
use tenure_core::failover::decision::Blocker;
use tenure_core::health::Severity;
use tenure_core::records::{FenceProof, NodeRecord, PinKind, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

const SOON: Millis = Millis(3_000);
const STOP_TIME: Millis = Millis(8_000);

fn begun(nodes: u64) -> World {
    let mut world = World::new(&Setup::of(1, nodes, PrimaryPolicy::stateless()));
    world.run_programs(STOP_TIME);
    world.run_until(SOON, World::is_whole);
    world.run(Millis(300));
    world
}

/// A world in which the program was asked to stop a second ago, and the node that is to succeed it.
fn winding_down() -> (World, u64) {
    let mut world = begun(3);
    let successor = world.primary() % 3 + 1;
    world.switchover(Some(successor));
    world.run(Millis(1_000));
    (world, successor)
}

#[test]
fn a_program_gets_its_time_to_stop_whatever_happens_to_the_others() {
    type Fault = fn(&mut World, u64);
    let faults: [(&str, Fault); 5] = [
        ("nothing", |_, _| {}),
        ("the leader dies", |world, _| {
            world.kill_server(world.leader().unwrap())
        }),
        ("all servers stall", |world, _| {
            (1..=3).for_each(|server| world.stall_server(server, SOON))
        }),
        ("the successor dies", World::power_off),
        ("the successor is pinned", |world, node| {
            world.must(pin(node, PinKind::Down))
        }),
    ];
    for (name, fault) in faults {
        let (mut world, successor) = winding_down();
        let old = world.primary();
        fault(&mut world, successor);
        let is_fenced_early = world.comes(Millis(STOP_TIME.0 - 1_100), |world| {
            !world.store(old).is_open()
        });
        assert!(!is_fenced_early, "{name}\n{}", world.describe());
        assert!(
            world.comes(SOON, |world| world.moved_to(2)),
            "{name}\n{}",
            world.describe()
        );
        assert!(!world.receipt().is_open(), "{name}: {:?}", world.receipt());
        done(world);
    }
}

#[test]
fn a_program_that_is_stopping_is_not_said_to_serve() {
    let (world, _) = winding_down();
    assert_eq!(
        Severity::worst(&world.findings_of(0).unwrap()),
        Severity::Unknown
    );
}

#[test]
fn a_machine_that_fails_while_its_program_stops_is_not_waited_for() {
    for fault in [World::isolate, World::power_off] {
        let (mut world, _) = winding_down();
        let old = world.primary();
        fault(&mut world, old);
        world.run_until(SOON, |world| world.moved_to(2));
        assert!(matches!(
            world.receipt().account.fence,
            FenceProof::LeaseOver { .. }
        ));
        done(world);
    }
}

#[test]
fn the_pauses_of_a_crash_loop_double_up_to_a_limit_and_an_acknowledgement_ends_them() {
    let mut world = begun(1);
    let seconds = Vec::from_iter((2..=11).map(|epoch| {
        world.restart_store(1);
        (world
            .run_until(Millis(20_000), |world| world.moved_to(epoch))
            .0
            + 100)
            / 1_000
    }));
    assert_eq!(seconds, [0, 0, 0, 0, 1, 2, 4, 8, 15, 15]);

    world.restart_store(1);
    world.run_until(SOON, |world| {
        matches!(world.blocked(), Some(Blocker::CrashLoop { .. }))
    });
    world.must(Command::Review {
        service: world.services[0].clone(),
        epoch: world.assignment().epoch,
    });
    world.run_until(SOON, |world| world.moved_to(12));
    done(world);
}

#[test]
fn a_silent_node_is_removed_after_five_minutes_only_if_it_is_ephemeral_and_not_pinned() {
    let mut world = begun(4);
    let [ephemeral, pinned, lasting] = [0, 1, 2].map(|offset| (world.primary() + offset) % 4 + 1);
    for node in [ephemeral, pinned] {
        world.must(Command::UpdateNode {
            node: NodeId(node).into(),
            expected: world.revision_of(node),
            zone: None,
            labels: NodeRecord::ephemeral_labels(),
            weight: 100,
        });
    }
    world.must(pin(pinned, PinKind::Down));
    for node in [ephemeral, pinned, lasting] {
        world.power_off(node);
    }
    let is_present = |world: &World, node| world.state.nodes()[&NodeId(node)].is_present();
    let waited = world.run_until(Millis(305_000), |world| !is_present(world, ephemeral));
    assert!(waited > Millis(299_000), "{waited}");
    world.run(SOON);
    assert!(is_present(&world, pinned) && is_present(&world, lasting) && world.moved_to(1));
    done(world);
}

fn make_ephemeral(world: &World, node: u64) -> Command {
    Command::UpdateNode {
        node: NodeId(node).into(),
        expected: world.revision_of(node),
        zone: None,
        labels: NodeRecord::ephemeral_labels(),
        weight: 100,
    }
}

/// A world in which an ephemeral node has become the primary, in epoch 2.
fn with_ephemeral_primary() -> World {
    let mut world = begun(3);
    let successor = world.primary() % 3 + 1;
    world.must(make_ephemeral(&world, successor));
    world.switchover(Some(successor));
    world.run_until(STOP_TIME.plus(SOON), |world| world.moved_to(2));
    world.run_until(SOON, World::is_whole);
    world
}

#[test]
fn an_ephemeral_primary_asks_for_no_pledges() {
    let mut world = with_ephemeral_primary();
    let primary = world.primary();
    (1..=3).for_each(|server| world.stall_server(server, STOP_TIME));
    let stops = world.comes(SOON, |world| !world.store(primary).is_open());
    assert!(stops, "{}", world.describe());
}

#[test]
fn an_ephemeral_primary_is_replaced_without_a_witness() {
    let mut world = with_ephemeral_primary();
    (1..=3).for_each(|node| world.power_off(node));
    world.run(Millis(15_000));
    let other = world.primary() % 3 + 1;
    world.power_on(other);
    let moves = world.comes(STOP_TIME, |world| world.moved_to(3));
    assert!(moves, "{}", world.describe());
}

#[test]
fn a_node_cannot_become_ephemeral_while_it_may_live_on_pledges() {
    let mut world = begun(3);
    let outcome = world.commit(make_ephemeral(&world, world.primary()));
    let tenure_core::state::Outcome::Rejected(reject) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(
        reject.code,
        tenure_core::state::RejectCode::NodeHoldsPrimary
    );
}
