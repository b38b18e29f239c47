//! The evidence table: each symptom of a primary, and the leader's response.

use super::{begun, done, seamless, world};
use crate::failover::world::{Place, Setup, World, policy, service};
use crate::fixture::node_name;
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::health::Severity;
use tenure_core::records::{Cause, Completeness, FenceProof, Health, InstanceRole, Mode, Phase};
use tenure_core::values::{Epoch, Millis, NodeId};

#[test]
fn a_primary_that_exits_is_replaced_at_once() {
    let mut world = world(1);
    world.kill_store(1);
    let took = world.run_until(Millis(100), |world| world.moved_to(2));
    println!("exited to serving: {took}");
    assert!(took <= Millis(20), "{took}");
    let receipt = world.receipt();
    assert_eq!(receipt.account.cause, Cause::Exited);
    assert_eq!(receipt.account.fence, FenceProof::Exited);
    let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
    assert!(proven, "{:?}", receipt.account.completeness);
    world.run(Millis(300));
    let timeline = world.receipt().account.timeline;
    assert!(timeline.contains_key(&Phase::Confirmed), "{timeline:?}");
    world.restart_store(1);
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_silent_node_is_replaced_when_its_lease_expires() {
    let mut world = world(2);
    world.stall_node(1, Millis(5_000));
    let took = world.run_until(Millis(2_000), |world| world.moved_to(2));
    println!("frozen to serving: {took}");
    assert!(took >= Millis(900), "{took}");
    assert_eq!(world.cause(), Cause::NodeLost);
    world.run(Millis(5_000));
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_node_that_is_cut_off_is_replaced_and_stops_by_itself() {
    let mut world = world(3);
    world.isolate(1);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert!(!world.store(1).takes_writes(world.now));
    world.heal();
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_primary_stays_if_only_the_leader_cannot_hear_it() {
    let mut world = world(4);
    world.net.cut_both(Place::Node(1), Place::Server(1));
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1);
    seamless(&world);
    done(world);
}

#[test]
fn a_primary_that_is_cut_off_with_one_replica_stops_in_time() {
    let mut world = world(8);
    for node in [1, 2] {
        world.cut_from_servers(node);
        world.net.cut_both(Place::Node(node), Place::Node(3));
    }
    world.run(Millis(1_100));
    assert!(!world.store(1).takes_writes(world.now));
    world.run(Millis(3_000));
    assert_eq!(world.epoch(), 1, "one of two was heard: nothing is proven");
    super::assert_missing(&world, "n2", super::Unusable::NoAnswer);
    world.heal();
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

#[test]
fn a_killed_agent_gets_a_grace_period() {
    let mut world = world(9);
    world.kill_agent(1);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1);
    let blocked = world.blocked().unwrap();
    let Blocker::AgentSilent { replicas, .. } = blocked else {
        panic!("{blocked}")
    };
    assert_eq!(replicas, ["n2", "n3"].map(node_name));
    let message = |world: &World| {
        world
            .state
            .instances(&service())
            .find(|instance| instance.node == NodeId(1))
            .and_then(|instance| instance.report.role)
    };
    let role = Some((InstanceRole::Primary, Epoch(1)));
    assert_eq!(message(&world), role, "clients are not sent away");
    seamless(&world);
    world.start_agent(1);
    world.run(Millis(2_000));
    assert_eq!(world.epoch(), 1);
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_primary_whose_agent_never_returns_is_replaced() {
    let mut world = world(10);
    world.kill_agent(1);
    world.run_until(Millis(15_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::AgentLost);
    world.start_agent(1);
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

#[test]
fn an_agent_that_is_upgraded_is_not_noticed() {
    let mut world = world(11);
    world.kill_agent(1);
    world.run(Millis(400));
    world.start_agent(1);
    world.run(Millis(3_000));
    assert_eq!(world.epoch(), 1);
    seamless(&world);
    done(world);
}

/// A fence would cut off the clients, with no other instance to serve them.
#[test]
fn a_stuck_primary_is_left_alone_until_another_instance_could_take_over() {
    let mut world = world(16);
    world.freeze_store(2);
    world.freeze_store(3);
    world.jam_store(1);
    let fenced = world.comes(Millis(10_000), |world| world.store(1).fenced);
    assert!(!fenced, "{}", world.describe());
    assert_eq!(
        world.blocked().map(|blocker| blocker.kind()),
        Some(BlockerKind::NoCandidate)
    );
    world.thaw_store(2);
    world.thaw_store(3);
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    done(world);
}

#[test]
fn a_primary_whose_writes_are_stuck_is_moved() {
    let mut world = world(12);
    world.jam_store(1);
    world.run_until(Millis(6_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::Stuck);
    assert_eq!(world.receipt().account.completeness, Completeness::Equal);
    done(world);
}

#[test]
fn a_primary_that_refuses_its_agents_login_stays() {
    let mut world = world(20);
    world.bar_agent(1);
    world.run(Millis(8_000));
    world.kill_agent(1);
    world.start_agent(1);
    world.run(Millis(8_000));
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    seamless(&world);
    world.let_agent_in(1);
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_replica_that_refuses_its_agents_login_is_passed_over() {
    let mut world = world(21);
    world.bar_agent(2);
    let counts = |world: &World| {
        let assignment = world.state.assignment(&service());
        assignment.is_some_and(|assignment| assignment.in_sync.contains(&NodeId(2)))
    };
    world.run_until(Millis(20_000), |world| !counts(world));
    world.kill_store(1);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 3);
    world.let_agent_in(2);
    world.restart_store(1);
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

#[test]
fn a_node_that_hears_nothing_is_replaced_though_it_is_heard() {
    let mut world = world(14);
    for server in 1..=3 {
        world.net.cut(Place::Server(server), Place::Node(1));
    }
    for other in [2, 3] {
        world.net.cut(Place::Node(other), Place::Node(1));
    }
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::OneWayPartition);
    world.heal();
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

/// A follower that has lost its connection with the first agent relays the second one to the
/// leader.
#[test]
fn a_second_agent_moves_nothing_while_the_first_is_heard() {
    let mut world = world(125);
    for _ in 0..20 {
        world.join_again(1);
        world.impersonate(1, 2);
        world.run(Millis(70));
    }
    let tried = [
        "second agent refused",
        "second agent relayed",
        "second agent may not join",
    ];
    for what in tried {
        assert!(world.counts.contains_key(what), "{what}: never");
    }
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    seamless(&world);
    done(world);
}

#[test]
fn stalls_of_half_a_second_move_nothing() {
    let mut world = begun(&Setup::new(19, Mode::STRICT));
    for round in 0..40 {
        match round % 4 {
            0 => world.stall_server(1, Millis(500)),
            1 => world.stall_node(1, Millis(500)),
            2 => world.stall_node(2, Millis(500)),
            _ => {}
        }
        world.run(Millis(700));
    }
    assert_eq!(world.epoch(), 1, "{}", world.describe());
    done(world);
}

/// Promise 10. The agent's last act may have been to repair the store that it had reported as
/// failing.
#[test]
fn the_last_report_of_a_failure_holds_until_replicas_receive_writes() {
    for (is_repaired, expected) in [(false, Severity::Critical), (true, Severity::Unknown)] {
        let available = policy(Mode::ASYNCHRONOUS);
        let mut world = begun(&Setup::of(530, 3, available));
        let store = world.store_mut(1);
        (store.is_broken, store.fenced) = (true, true);
        world.run_until(Millis(1_000), |world| {
            let primary = world.state.instance(&service(), NodeId(1));
            primary.is_some_and(|primary| primary.report.health == Health::Failing)
        });
        world.kill_agent(1);
        world.run(Millis(50));
        world.store_mut(1).fenced = !is_repaired;
        world.run(Millis(2_500));
        let found = world.findings_of(0).expect("there is a leader");
        assert_eq!(Severity::worst(&found), expected, "{found:?}");
    }
}
