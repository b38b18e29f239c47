//! Agents, processes and machines that return.

use super::{begun, done, seamless, world};
use crate::failover::{
    store::{Flavor, Process},
    world::{Place, Setup, World, policy},
};
use crate::fixture::node_name;
use tenure_core::failover::decision::BlockerKind;
use tenure_core::failover::store::FenceKind;
use tenure_core::records::{Cause, Evidence, FenceProof, Mode, PrimaryPolicy, Rejoin};
use tenure_core::values::{Incarnation, Millis, NodeId};

/// The lease expired while no agent ran. So the new agent fences first.
#[test]
fn an_agent_that_starts_after_its_lease_expired_fences_first() {
    let mut world = world(90);
    world.kill_agent(1);
    world.run(Millis(3_000));
    assert!(
        world.store(1).takes_writes(world.now),
        "no agent has fenced it"
    );
    world.start_agent(1);
    world.run_until(Millis(5), |world| world.store(1).fenced);
    assert_eq!(world.believes(1, 0), None);
    world.run_until(Millis(500), |world| world.moved_to(1));
    done(world);
}

/// The agent restarts on an isolated node after its lease expired. The instance stays fenced.
#[test]
fn an_agent_that_starts_on_an_isolated_node_does_not_serve() {
    let mut world = world(91);
    world.kill_agent(1);
    world.isolate(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    world.start_agent(1);
    world.run_until(Millis(5), |world| world.store(1).fenced);
    world.run(Millis(5_000));
    assert!(!world.store(1).takes_writes(world.now));
    world.heal();
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

/// The agent recovers from a kill at any step of a switchover.
#[test]
fn an_agent_may_be_killed_at_any_moment() {
    for after in 0..60 {
        let mut world = world(100 + after);
        world.switchover(Some(2));
        world.run(Millis(after / 4));
        for node in [1, 2] {
            world.kill_agent(node);
        }
        world.run(Millis(20));
        for node in [1, 2] {
            world.start_agent(node);
        }
        world.run_until(Millis(5_000), World::is_whole);
        done(world);
    }
}

#[test]
fn a_machine_that_is_rebooted_at_once_is_replaced_at_once() {
    let mut world = world(92);
    world.power_off(1);
    world.run(Millis(300));
    world.power_on(1).unwrap();
    let took = world.run_until(Millis(200), |world| world.moved_to(2));
    println!("rebooted to serving: {took}");
    let account = world.receipt().account;
    assert_eq!(
        (account.cause, account.fence),
        (Cause::Exited, FenceProof::Exited)
    );
    let rebooted = Evidence::Rebooted {
        node: node_name("n1"),
        incarnation: Incarnation(2),
        primary_in: Incarnation(1),
    };
    assert_eq!(account.evidence[0], rebooted);
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

/// The service has no other instance. The rebooted one serves if loss is allowed; otherwise the
/// service is held.
#[test]
fn the_only_instance_serves_again_after_its_machine_was_rebooted() {
    for (best_survivor, serves) in [(true, true), (false, false)] {
        let policy = PrimaryPolicy {
            best_survivor,
            ..policy(Mode::STRICT)
        };
        let mut world = World::new(&Setup::of(94, 1, policy));
        world.run_until(Millis(3_000), |world| world.moved_to(1));
        world.power_off(1);
        world.run(Millis(3_000));
        world.power_on(1).unwrap();
        assert_eq!(
            world.comes(Millis(5_000), |world| world.moved_to(2)),
            serves,
            "{}",
            world.describe()
        );
        if !serves {
            assert_eq!(
                world.blocked().map(|blocker| blocker.kind()),
                Some(BlockerKind::NotProven)
            );
        }
        done(world);
    }
}

#[test]
fn a_machine_that_is_off_comes_back_as_a_replica() {
    let mut world = world(93);
    world.power_off(1);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::NodeLost);
    world.run(Millis(10_000));
    world.power_on(1).unwrap();
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

/// A restarted replica may have lost what it acknowledged. While it counts as an acknowledger and
/// never links, no other instance can be proven complete.
#[test]
fn a_replica_that_cannot_reach_the_primary_blocks_no_failover() {
    let mut world = world(95);
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.restart_store(3);
    let counts = |world: &World| {
        let assignment = world.state.assignment(&world.services[0]).unwrap();
        assignment.acknowledgers().any(|node| node == NodeId(3))
    };
    world.run_until(Millis(15_000), |world| !counts(world));
    // The leader adds the replica again to retry, with a growing backoff.
    world.run(Millis(30_000));
    world.run_until(Millis(15_000), |world| !counts(world));
    world.run(Millis(2_000));
    assert!(!counts(&world), "the replica was added again at once");
    world.kill_store(1);
    world.run_until(Millis(1_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 2);
    world.heal();
    world.restart_store(1);
    world.run_until(Millis(60_000), World::is_whole);
    done(world);
}

/// The old primary had unacknowledged writes. The receipt says so.
#[test]
fn a_return_is_noted_in_the_receipt() {
    let mut world = world(94);
    for node in [2, 3] {
        world.net.cut_both(Place::Node(1), Place::Node(node));
    }
    world.run(Millis(200));
    world.isolate(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    world.heal();
    world.run_until(Millis(3_000), World::is_whole);
    assert_eq!(
        world.receipt_of(2).returned.map(|returned| returned.rejoin),
        Some(Rejoin::Diverged)
    );
    done(world);
}

/// A replica may be the most advanced only in an outdated history. The leader must not choose that
/// replica. This holds even if the last primary returns with the outdated history, under a new
/// leader.
#[test]
fn the_history_of_a_primary_is_what_it_wrote_as_primary() {
    for seed in 130..134 {
        let mut world = world(seed);
        for node in [2, 3] {
            world.net.cut_both(Place::Node(1), Place::Node(node));
        }
        world.run(Millis(200));
        world.isolate(1);
        world.run_until(Millis(3_000), |world| world.moved_to(2));
        let (second, third) = (world.primary(), 5 - world.primary());
        world.heal();
        world.net.cut_both(Place::Node(1), Place::Node(second));
        world.run_until(Millis(2_000), |world| {
            world.store(third).linked && world.store(1).follows.is_some()
        });
        world.run(Millis(500));
        world.power_off(second);
        world.kill_server(world.leader().unwrap());
        world.run_until(Millis(1_000), |world| world.leader().is_some());
        world.run(Millis(100));
        world.power_on(second).unwrap();
        world.store_mut(second).restart(usize::MAX);
        world.run(Millis(3_000));
        assert_ne!(world.primary(), 1, "{}", world.describe());
    }
}

/// The candidate was chosen for its data, but lost some before it became primary.
#[test]
fn a_candidate_that_restarts_before_its_promotion_does_not_serve() {
    let mut world = world(95);
    world.net.weather.slow_driver = (100, 80);
    world.kill_store(1);
    world.run_until(Millis(300), |world| world.epoch() == 2);
    let chosen = world.primary();
    world.net.weather.slow_driver = (0, 0);
    world.store_mut(chosen).restart(30);
    world.run_until(Millis(5_000), |world| world.moved_to(3));
    assert_ne!(world.primary(), chosen);
    done(world);
}

/// The only candidate restarts before its promotion. The leader holds the service until an operator
/// decides.
#[test]
fn the_last_candidate_waits_for_the_former_members_after_a_restart() {
    let mut tried = 0;
    for seed in 140..150 {
        let mut world = world(seed);
        world.power_off(3);
        world.run_until(Millis(8_000), |world| world.assignment().in_sync.len() == 2);
        world.net.weather.slow_log = (100, 300);
        world.kill_store(1);
        // The candidate has reported its position, and its promotion is proposed.
        world.run(Millis(40));
        if world.epoch() == 2 {
            continue;
        }
        tried += 1;
        world.store_mut(2).restart(30);
        world.run_until(Millis(1_000), |world| world.epoch() == 2);
        world.net.weather.slow_log = (0, 0);
        world.run(Millis(5_000));
        assert!(!world.serves(), "{}", world.describe());
        assert_eq!(world.epoch(), 2);
        world.store_mut(1).restart(0);
        world.power_on(3).expect("a leader");
        world.run_until(Millis(5_000), World::is_whole);
        done(world);
    }
    assert!(tried > 0);
}

/// A replica restarts with less data, and the primary dies before the replica catches up. That
/// replica proves nothing.
#[test]
fn a_replica_that_has_not_caught_up_again_does_not_count() {
    for seed in 96..100 {
        let mut world = world(seed);
        world.net.cut_both(Place::Node(1), Place::Node(3));
        world.run(Millis(400));
        // n2 loses writes that only n2 has acknowledged.
        world.store_mut(2).restart(60);
        world.net.weather.lag = 100;
        world.run_until(Millis(2_000), |world| world.store(2).linked);
        world.run(Millis(60));
        world.heal();
        world.kill_store(1);
        world.run(Millis(3_000));
        assert_eq!(world.epoch(), 1, "{}", world.describe());
        super::assert_missing(&world, "n2", super::Unusable::Restarted);
    }
}

/// An agent restarts. A new leader hears the new process first, and then late heartbeats of the old
/// process.
#[test]
fn an_earlier_session_is_not_mistaken_for_a_later_one() {
    let mut world = world(110);
    world.net.weather.late = (60, 300);
    for _ in 0..6 {
        world.kill_agent(3);
        world.start_agent(3);
        world.run(Millis(120));
        let leader = world.leader();
        if let Some(leader) = leader {
            world.kill_server(leader);
            world.run(Millis(200));
            world.start_server(leader);
        }
    }
    world.net.weather.late = (0, 0);
    world.run_until(Millis(3_000), World::is_whole);
    seamless(&world);
    assert_eq!(world.store(3).process, Process::Running);
    done(world);
}

/// Under steady load a replica always lags a little. It must still get in sync, and a lost replica
/// must still be removed.
#[test]
fn members_come_and_go_under_load() {
    let mut world = world(111);
    for round in 0..3 {
        world.kill_store(3);
        world.run_until(Millis(8_000), |world| world.assignment().in_sync.len() == 2);
        world.restart_store(3);
        world.run_until(Millis(2_000), World::is_whole);
        assert_eq!(world.epoch(), 1, "round {round}");
    }
    seamless(&world);
    done(world);
}

/// The primary must not repeat a refused request in a tight loop.
#[test]
fn pledges_are_asked_for_once_a_heartbeat() {
    let mut world = world(112);
    world.cut_from_servers(1);
    world.run_until(Millis(3_000), |world| {
        world.epoch() == 2 || world.blocked().is_some()
    });
    world.run(Millis(12_000));
    let asked = world.node(1).asked;
    assert!(asked > 0 && asked < 2 * 200, "{asked}");
    world.heal();
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

/// Each attempt to replace a primary that is cut off ends with a new replication ID, while the
/// replicas stay in the first.
#[test]
fn replicas_stay_comparable_however_often_their_primary_has_resumed() {
    let policy = PrimaryPolicy {
        replicas: 3,
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup {
        flavor: Flavor::Redis,
        ..Setup::of(90, 4, policy)
    });
    world.cut_from_nodes(1);
    world.freeze_store(4);
    for _ in 0..2 * tenure_core::values::limits::ANCESTRY_MAX {
        let history = world.store(1).history;
        world.run_until(Millis(10_000), |world| world.store(1).history != history);
    }
    assert_eq!(world.epoch(), 1);
    world.thaw_store(4);
    world.run_until(Millis(10_000), |world| world.moved_to(2));
    assert_eq!(world.lost(), Vec::<u64>::new());
}

/// A promotion that fails halfway begins a history too, and the primary names it only while it is
/// fenced.
#[test]
fn replicas_stay_comparable_after_a_history_that_never_served() {
    let policy = PrimaryPolicy {
        replicas: 3,
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup {
        flavor: Flavor::Redis,
        ..Setup::of(91, 4, policy)
    });
    world.cut_from_nodes(1);
    world.freeze_store(4);
    let is_fenced = |world: &World| world.store(1).fenced && world.believes(1, 0).is_none();
    world.run_until(Millis(10_000), is_fenced);
    let (history, epoch) = (world.new_history(), world.store(1).epoch);
    world.store_mut(1).promote(epoch, 1, history);
    world.store_mut(1).fence(FenceKind::Full);
    world.run_until(Millis(10_000), |world| world.store(1).history != history);
    world.run(Millis(300));
    world.power_off(1);
    world.thaw_store(4);
    world.run_until(Millis(10_000), |world| world.moved_to(2));
    assert_eq!(world.lost(), Vec::<u64>::new());
}
