//! What operators forbid: pins, pauses, and the window after a failover.

use super::{begun, done, note, pin, world};
use crate::failover::world::{Setup, World, policy, service};
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::records::{Mode, PassedOver, PinKind, PrimaryPolicy, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId};

fn blocker_kind(world: &World) -> Option<BlockerKind> {
    world.blocked().map(|blocker| blocker.kind())
}

#[test]
fn a_node_that_is_pinned_down_is_passed_over() {
    let mut world = world(23);
    world.must(pin(2, PinKind::Down));
    world.run(Millis(100));
    world.kill_store(1);
    world.run_until(Millis(100), |world| world.moved_to(2));
    assert_eq!(world.primary(), 3, "n2 comes first by its name");
    let receipt = world.receipt();
    let second = receipt
        .account
        .considered
        .iter()
        .find(|row| row.node == NodeId(2));
    let reason = note("bad fan");
    assert_eq!(
        second.unwrap().passed_over,
        Some(PassedOver::PinnedDown { reason })
    );
    done(world);
}

#[test]
fn a_node_that_is_pinned_up_keeps_its_primary() {
    let mut world = world(24);
    world.must(pin(1, PinKind::Up));
    world.kill_store(1);
    world.run(Millis(2_000));
    assert_eq!(world.epoch(), 1);
    assert_eq!(blocker_kind(&world), Some(BlockerKind::Pinned));
    // An operator may still fail over.
    let ask = world.failover(None, false, false);
    assert_eq!(world.answer(ask, Millis(500)).unwrap().epoch, Epoch(2));
    done(world);
}

#[test]
fn a_pin_ends_by_its_removal_and_not_by_the_wall_clock() {
    let mut world = world(25);
    let until = Some(tenure_core::values::Timestamp(world.wall().0 + 1_000));
    let Command::SetPin {
        node,
        expected,
        kind,
        reason,
        ..
    } = pin(1, PinKind::Up)
    else {
        unreachable!("it is a pin");
    };
    world.must(Command::SetPin {
        node,
        expected,
        kind,
        until,
        reason,
    });
    world.kill_store(1);
    world.run(Millis(2_000));
    assert_eq!(world.epoch(), 1);
    let node = tenure_core::values::NodeId(1);
    let expected = world.state.pins()[&node].modified;
    let node = node.into();
    world.must(Command::RemovePin { node, expected });
    world.run_until(Millis(700), |world| world.moved_to(2));
    done(world);
}

#[test]
fn no_automatic_change_happens_while_automation_is_paused() {
    for scope in [
        Scope::Cluster,
        Scope::Service(service()),
        Scope::Node(NodeId(1)),
    ] {
        let mut world = world(26);
        world.must(Command::SetPause {
            scope: scope.clone(),
            expected: None,
            until: None,
            reason: note("a test"),
        });
        world.kill_store(1);
        world.run(Millis(2_000));
        assert_eq!(world.epoch(), 1, "{scope}");
        let blocked = world.blocked().unwrap();
        assert_eq!(blocked.kind(), BlockerKind::Paused, "{blocked}");
        let paused = Blocker::Paused {
            scope: tenure_core::records::Subject::of_scope(&world.state, &scope),
            reason: note("a test"),
        };
        assert_eq!(blocked, paused);
        let expected = world.state.pauses()[&scope].modified;
        world.must(Command::RemovePause { scope, expected });
        world.run_until(Millis(700), |world| world.moved_to(2));
        done(world);
    }
}

#[test]
fn a_paused_node_is_not_promoted() {
    let mut world = world(27);
    world.must(Command::SetPause {
        scope: Scope::Node(NodeId(2)),
        expected: None,
        until: None,
        reason: note("a test"),
    });
    world.kill_store(1);
    world.run_until(Millis(100), |world| world.moved_to(2));
    assert_eq!(world.primary(), 3);
    done(world);
}

#[test]
fn a_series_of_failovers_backs_off_until_an_operator_reviews_it() {
    let careful = PrimaryPolicy {
        anti_flap_ms: Millis(60_000),
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup::of(28, 3, careful));
    let mut starts = Vec::new();
    for epoch in 2..=9 {
        let primary = world.primary();
        world.kill_store(primary);
        world.run_until(Millis(61_000), |world| world.moved_to(epoch));
        starts.push(world.now);
        world.restart_store(primary);
        world.run_until(Millis(3_000), World::is_whole);
    }
    let pauses = starts
        .windows(2)
        .map(|pair| pair[1].since(pair[0]).0 / 1_000);
    assert_eq!(Vec::from_iter(pauses), [1, 2, 4, 8, 16, 32, 60]);
    world.kill_store(world.primary());
    world.run(Millis(5_000));
    let blocked = world.blocked().unwrap();
    assert_eq!(blocked.kind(), BlockerKind::AntiFlap, "{blocked}");
    assert!(
        matches!(&blocked, Blocker::AntiFlap { service, .. } if *service == world.services[0]),
        "{blocked}"
    );
    world.must(Command::Review {
        service: world.services[0].clone(),
        epoch: Epoch(9),
    });
    world.run_until(Millis(700), |world| world.moved_to(10));
    done(world);
}

#[test]
fn a_second_machine_that_is_lost_within_a_minute_is_replaced_like_the_first() {
    let careful = PrimaryPolicy {
        anti_flap_ms: Millis(60_000),
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup::of(29, 4, careful));
    for epoch in [2, 3] {
        world.power_off(world.primary());
        world.run_until(Millis(1_600), |world| world.moved_to(epoch));
        world.run(Millis(1_000));
    }
    done(world);
}
