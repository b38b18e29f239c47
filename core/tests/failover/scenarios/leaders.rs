//! New leaders, deposed leaders that have not noticed, and changes by operators in between.

use super::{begun, done, seamless, world};
use crate::failover::world::{Place, Setup, World};
use tenure_core::records::{Automation, Cause, ControlLoss, Mode};
use tenure_core::state::{Command, Outcome, RejectCode};
use tenure_core::values::Millis;

fn fencing(seed: u64) -> Setup {
    let mut setup = Setup::new(seed, Mode::STRICT);
    setup.automation = Automation {
        control_loss: ControlLoss::Fence,
        ..Automation::default()
    };
    setup
}

fn is_elected(world: &World, term: u64) -> bool {
    world.term == term && world.leader().is_some()
}

#[test]
fn a_new_leader_declares_no_member_dead_before_it_has_listened() {
    let mut world = world(40);
    world.stall_node(1, Millis(10_000));
    world.run(Millis(800));
    world.kill_server(1);
    let election = world.run_until(Millis(500), |world| is_elected(world, 2));
    // The node has been silent for over a lease. But for all that this leader knows, the old one
    // has renewed it to the end.
    world.run(Millis(1_000 - election.0));
    assert_eq!(world.epoch(), 1);
    world.run_until(Millis(500), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::NodeLost);
    world.run(Millis(8_000));
    done(world);
}

/// Naming a primary has no fence proof: n2 would serve while n1 holds its lease.
#[test]
fn a_primary_cannot_be_named_by_hand_while_agents_manage_it() {
    let mut world = begun(&fencing(41));
    let Outcome::Rejected(reject) = world.set_primary(2, true) else {
        panic!("n1 serves");
    };
    assert_eq!(reject.code, RejectCode::KeptByAgents);
    world.run(Millis(3_000));
    assert_eq!(world.epoch(), 1);
    seamless(&world);
    done(world);
}

/// The deposed leader still believes that it leads, and hears every member. Without a quorum it
/// grants nothing.
#[test]
fn a_deposed_leader_that_is_heard_by_everybody_moves_nothing() {
    let mut world = world(44);
    world.cut_server(1);
    world.run_until(Millis(500), |world| is_elected(world, 2));
    world.run(Millis(5_000));
    assert_eq!(world.server(1).leads, Some(1));
    assert_eq!(world.epoch(), 1);
    seamless(&world);
    world.heal();
    world.run(Millis(500));
    assert_eq!(world.server(1).leads, None);
    done(world);
}

/// The primary hears only the deposed leader, which grants no lease. The replicas hear the new
/// leader.
#[test]
fn a_primary_that_only_a_deposed_leader_hears_is_replaced() {
    for seed in 45..50 {
        let mut world = begun(&fencing(seed));
        world.cut_server(1);
        for server in [2, 3] {
            world.net.cut_both(Place::Node(1), Place::Server(server));
        }
        for node in [2, 3] {
            world.net.cut_both(Place::Node(node), Place::Node(1));
            world.net.cut_both(Place::Node(node), Place::Server(1));
        }
        world.run_until(Millis(4_000), |world| world.moved_to(2));
        assert_eq!(world.server(1).leads, Some(1));
        world.heal();
        world.run_until(Millis(3_000), World::is_whole);
        done(world);
    }
}

/// The old leader cannot commit, so its failover has no effect.
#[test]
fn a_deposed_leader_commits_nothing() {
    let mut world = world(50);
    world.cut_server(1);
    world.net.cut_both(Place::Node(1), Place::Server(1));
    world.run_until(Millis(500), |world| is_elected(world, 2));
    world.run(Millis(6_000));
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    seamless(&world);
    world.heal();
    world.run(Millis(2_000));
    assert_eq!(world.epoch(), 1);
    done(world);
}

#[test]
fn the_leader_finds_the_outcome_of_an_unanswered_proposal_in_the_state() {
    let mut world = world(51);
    world.net.weather.untold = 100;
    world.kill_store(1);
    world.run_until(Millis(1_500), |world| world.moved_to(2));
    world.net.weather.untold = 0;
    world.restart_store(1);
    world.run_until(Millis(15_000), World::is_whole);
    done(world);
}

/// Messages are late, duplicated, lost and reordered. Clocks drift as far as allowed.
#[test]
fn a_bad_network_moves_nothing() {
    let mut world = world(52);
    for (node, drift) in [(1, -5), (2, 5), (3, 5)] {
        world.node_mut(node).drift = drift;
    }
    world.net.weather.late = (20, 150);
    world.net.weather.lost = 10;
    world.net.weather.doubled = 20;
    world.run(Millis(60_000));
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    world.net.weather = Default::default();
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

/// The lease setting is shortened while the primary holds a longer lease. Then the leader dies.
#[test]
fn a_granted_lease_outlasts_a_shorter_setting() {
    let mut setup = fencing(90);
    setup.automation.fast_lease = Millis(2_500);
    let mut world = begun(&setup);
    let beyond = [2, 3].map(Place::Server);
    for other in beyond.into_iter().chain([2, 3].map(Place::Node)) {
        world.net.cut_both(Place::Node(1), other);
    }
    world.run(Millis(100));
    let known = **world.state.automation();
    world.must(Command::SetAutomation {
        expected: known.modified,
        automation: Automation {
            fast_lease: Millis(300),
            ..known
        },
    });
    world.kill_server(1);
    // The world panics if a second lease begins before the first has ended.
    world.run(Millis(4_000));
}
