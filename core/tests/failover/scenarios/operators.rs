//! What operators ask for, and what they forbid.

use super::{begun, done, note, pin, seamless, world};
use crate::failover::world::{Place, Setup, World, policy};
use crate::fixture::node_name;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::decision::{Blocker, BlockerKind, Excluded};
use tenure_core::records::{
    Cause, Completeness, FenceProof, Lifecycle, Mode, NodeRef, PassedOver, PinKind, Policy,
    PrimaryPolicy,
};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId};

fn blocker_kind(world: &World) -> Option<BlockerKind> {
    world.blocked().map(|blocker| blocker.kind())
}

#[test]
fn a_switchover_moves_the_primary_and_fails_no_write() {
    let mut world = world(15);
    let ask = world.switchover(Some(3));
    let took = world.run_until(Millis(200), |world| world.moved_to(2));
    println!(
        "switchover: {took}, longest gap {}",
        world.checks.longest_gap
    );
    assert_eq!(world.primary(), 3);
    assert!(world.answers[&ask].is_ok());
    assert_eq!(world.receipt().account.completeness, Completeness::Equal);
    world.run_until(Millis(3_000), World::is_whole);
    let gap = world.checks.longest_gap;
    assert!(gap <= Millis(50), "{gap}");
    done(world);
}

#[test]
fn a_switchover_is_rolled_back_when_the_candidate_stalls() {
    let mut world = world(16);
    let ask = world.switchover(Some(2));
    world.stall_node(2, Millis(1_900));
    let blocker = world.answer(ask, Millis(1_500)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::Aborted, "{blocker}");
    world.run(Millis(200));
    assert!(world.moved_to(1));
    done(world);
}

#[test]
fn a_switchover_to_an_unfit_instance_is_refused_with_the_reason() {
    let mut world = world(20);
    let mut refused = |to: Option<u64>| {
        let ask = world.switchover(to);
        world.answer(ask, Millis(10)).unwrap_err().to_string()
    };
    let itself = refused(Some(1));
    assert!(itself.contains("n1 is the primary already"), "{itself}");
    let unknown = refused(Some(9));
    assert!(unknown.contains("There is no node 9"), "{unknown}");
    seamless(&world);
    done(world);
}

#[test]
fn one_change_at_a_time() {
    let mut world = world(21);
    let first = world.switchover(Some(2));
    let second = world.switchover(Some(3));
    let blocker = world.answer(second, Millis(10)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::Busy, "{blocker}");
    assert_eq!(world.answer(first, Millis(300)).unwrap().to, NodeId(2));
    done(world);
}

#[test]
fn a_node_that_leaves_hands_over_first() {
    let mut world = world(18);
    world.tell_agent(1, AgentInput::Leave);
    let left = |world: &World| world.notes.iter().any(|note| note.ends_with("n1 left"));
    world.run_until(Millis(500), |world| left(world) && world.moved_to(2));
    assert_eq!(world.cause(), Cause::Drain);
    done(world);
}

#[test]
fn a_node_that_leaves_waits_until_its_former_primary_follows() {
    let mut world = world(18);
    world.tell_agent(1, AgentInput::Leave);
    let left = |world: &World| world.notes.iter().any(|note| note.ends_with("n1 left"));
    world.run_until(Millis(500), left);
    assert!(world.store(1).linked);
    done(world);
}

#[test]
fn a_node_that_leaves_gets_no_role_from_another_that_leaves() {
    let mut world = while_n2_leaves();
    world.tell_agent(1, AgentInput::Leave);
    world.run_until(Millis(500), |world| world.epoch() > 1);
    assert_eq!((world.primary(), world.epoch()), (3, 2));
    done(world);
}

#[test]
fn a_failover_prefers_a_node_that_stays() {
    let mut world = while_n2_leaves();
    world.writing = false;
    world.run(Millis(100));
    world.kill_store(1);
    world.run_until(Millis(500), |world| world.epoch() > 1);
    assert_eq!((world.primary(), world.epoch()), (3, 2));
    done(world);
}

#[test]
fn a_node_that_leaves_is_no_spare() {
    let world = while_n2_leaves();
    assert_eq!([1, 3].map(|node| world.may_stop(node)), [Some(false); 2]);
}

fn while_n2_leaves() -> World {
    let mut setup = Setup::new(19, Mode::STRICT);
    // Both nodes would prefer each other to n3.
    setup.services[0].2[2].1 = 1;
    // As the only instance of this service, n2 cannot hand it over, so its agent stays.
    let alone = PrimaryPolicy::stateless();
    let alone = PrimaryPolicy {
        replicas: 0,
        ..alone
    };
    let mut world = begun(&setup.with("alone", Policy::Primary(alone), &[2]));
    world.tell_agent(2, AgentInput::Leave);
    world.run(Millis(200));
    world
}

#[test]
fn a_node_in_drain_or_maintenance_hands_over_and_gets_no_role() {
    for lifecycle in [Lifecycle::Draining, Lifecycle::Maintenance] {
        let mut world = world(22);
        world.must(set_lifecycle(&world, Lifecycle::Draining));
        world.run_until(Millis(500), |world| world.moved_to(2));
        assert_eq!(world.cause(), Cause::Drain);
        let gap = world.checks.longest_gap;
        assert!(gap <= Millis(50), "{gap}");
        if lifecycle != Lifecycle::Draining {
            world.must(set_lifecycle(&world, lifecycle));
        }
        // The other instances die. The leader does not promote n1, although it has every write.
        let (second, third) = (world.primary(), 5 - world.primary());
        world.run_until(Millis(2_000), World::is_whole);
        world.kill_store(third);
        world.kill_store(second);
        world.run(Millis(1_000));
        assert_eq!(world.epoch(), 2);
        let Some(Blocker::NoCandidate { excluded }) = world.blocked() else {
            panic!("{:?}", world.blocked())
        };
        let (node, why) = (node_name("n1"), PassedOver::NodeNotActive { lifecycle });
        assert!(excluded.contains(&Excluded { node, why }), "{excluded:?}");
    }
}

#[test]
fn a_drain_that_cannot_succeed_does_not_pause_the_writes_again_and_again() {
    let mut world = world(22);
    world.store_mut(1).is_mute = true;
    world.run(Millis(200));
    world.must(set_lifecycle(&world, Lifecycle::Draining));
    world.run(Millis(5_000));
    assert_eq!(blocker_kind(&world), Some(BlockerKind::Aborted));

    world.checks.longest_gap = Millis(0);
    world.run(Millis(20_000));
    seamless(&world);

    world.store_mut(1).is_mute = false;
    world.run_until(Millis(1_000), |world| world.moved_to(2));
    done(world);
}

fn set_lifecycle(world: &World, to: Lifecycle) -> Command {
    Command::SetLifecycle {
        node: NodeRef::Id(NodeId(1)),
        expected: world.revision_of(1),
        to,
        reason: note("new disks"),
        accept_loss: false,
    }
}

#[test]
fn two_failovers_in_quick_succession_lose_nothing() {
    let mut world = world(29);
    world.kill_store(1);
    world.run_until(Millis(100), |world| world.moved_to(2));
    let second = world.primary();
    world.restart_store(1);
    world.run_until(Millis(3_000), World::is_whole);
    world.kill_store(second);
    world.run_until(Millis(100), |world| world.moved_to(3));
    done(world);
}

/// The second primary dies before any replica follows it, so it cannot have acknowledged a write.
#[test]
fn a_primary_that_dies_before_a_replica_follows_it_is_replaced() {
    let mut world = world(30);
    world.kill_store(1);
    world.run_until(Millis(100), |world| world.epoch() == 2);
    let second = world.primary();
    world.run_until(Millis(20), |world| world.store(second).writable);
    world.kill_store(second);
    world.run_until(Millis(1_000), |world| world.moved_to(3));
    let completeness = world.receipt().account.completeness;
    assert!(completeness.is_lossless(), "{completeness}");
    done(world);
}

#[test]
fn an_operator_replaces_a_primary_whose_failover_is_blocked() {
    let mut world = world(31);
    let ask = world.failover(Some(3), false, false);
    let moved = world.answer(ask, Millis(500)).unwrap();
    assert_eq!((moved.to, moved.epoch), (NodeId(3), Epoch(2)));
    let receipt = world.receipt();
    assert_eq!(receipt.account.cause, Cause::Operator);
    assert_eq!(receipt.account.fence, FenceProof::Confirmed);
    world.run_until(Millis(2_000), World::is_whole);
    done(world);
}

#[test]
fn an_invalid_failover_is_refused_before_any_fence() {
    let mut world = world(32);
    let itself = world.failover(Some(1), false, false);
    let blocker = world.answer(itself, Millis(10)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::NotThatOne);
    let node = node_name("n1");
    assert_eq!(blocker, Blocker::AlreadyPrimary { node });
    world.must(pin(2, PinKind::Down));
    let pinned = world.failover(Some(2), false, false);
    let blocker = world.answer(pinned, Millis(10)).unwrap_err();
    let (node, reason) = (node_name("n2"), note("bad fan"));
    let why = PassedOver::PinnedDown { reason };
    assert_eq!(blocker, Blocker::Unfit { node, why });
    seamless(&world);
    done(world);
}

/// The primary's node and a replica are both off. The replica cannot confirm that it has stopped
/// pledging.
#[test]
fn an_operator_vouches_for_a_node_that_is_off() {
    let two = PrimaryPolicy {
        replicas: 1,
        ..policy(Mode::ASYNCHRONOUS)
    };
    let mut world = World::new(&Setup::of(33, 3, two));
    world.run_until(Millis(3_000), World::is_whole);
    world.writing = true;
    world.kill_store(3);
    world.run_until(Millis(10_000), |world| {
        world.assignment().in_sync.len() == 2
    });
    world.power_off(2);
    world.power_off(1);
    world.restart_store(3);
    world.run(Millis(15_000));
    assert_eq!(world.epoch(), 1);
    assert_eq!(
        blocker_kind(&world),
        Some(BlockerKind::NotFenced),
        "{}",
        world.describe()
    );
    let ask = world.failover(Some(3), true, false);
    let blocker = world.answer(ask, Millis(5_000)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::NotFenced, "{blocker}");
    let ask = world.failover(Some(3), true, true);
    assert_eq!(world.answer(ask, Millis(5_000)).unwrap().epoch, Epoch(2));
    assert_eq!(world.receipt().account.fence, FenceProof::Operator);
    assert!(world.assignment().loss.0 == 1, "it was not in sync");
    world.run_until(Millis(500), World::serves);
}

/// Vouching wrongly costs one lease of waiting. The successor gets no lease while the old primary
/// may hold one, even if the fence is slow.
#[test]
fn an_operator_who_vouches_wrongly_makes_no_second_primary() {
    let mut world = world(34);
    for server in 1..=3 {
        world.net.cut(Place::Server(server), Place::Node(1));
    }
    let ask = world.failover(Some(2), false, true);
    assert_eq!(world.answer(ask, Millis(100)).unwrap().epoch, Epoch(2));
    assert_eq!(world.believes(1, 0), Some(Epoch(1)));
    let took = world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert!(took > Millis(700), "{took}");
    world.heal();
    done(world);
}

#[test]
fn the_first_primary_is_named_by_an_operator() {
    let setup = Setup::new(35, Mode::STRICT).unassigned();
    let mut world = World::new(&setup);
    world.run(Millis(500));
    assert_eq!(blocker_kind(&world), Some(BlockerKind::NoPrimary));
    let nameless = world.failover(None, false, false);
    let blocker = world.answer(nameless, Millis(10)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::NoPrimary, "{blocker}");
    let ask = world.failover(Some(2), false, false);
    assert_eq!(world.answer(ask, Millis(100)).unwrap().to, NodeId(2));
    world.run_until(Millis(3_000), World::is_whole);
    let account = world.receipt().account;
    assert_eq!(account.fence, FenceProof::Nobody);
    assert_eq!(account.completeness, Completeness::First);
    assert!(matches!(
        world.state.services()[&world.services[0]].policy,
        Policy::Primary(_)
    ));
    done(world);
}
