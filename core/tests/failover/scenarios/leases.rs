//! A service with a longer lease than the cluster's.

use super::{begun, done, seamless, world};
use crate::failover::world::{Place, Setup, World, policy, service};
use tenure_core::health::Severity;
use tenure_core::records::{ControlLoss, Mode, Policy, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, ServiceName};

const LONG: Millis = Millis(6_000);

fn lengthen(world: &mut World, service: &ServiceName) {
    world.set_lease(service, LONG);
    world.run(Millis(500));
}

/// Five nodes. The first service runs on n1 to n3, and a service with a long lease on `nodes`.
fn beside_a_slow_service(seed: u64, nodes: &[u64]) -> World {
    let slow = PrimaryPolicy {
        replicas: 1,
        ..policy(Mode::STRICT)
    };
    let mut setup = Setup::of(seed, 5, policy(Mode::STRICT));
    setup.services[0].2.truncate(3);
    let mut world = World::new(&setup.with("slow", Policy::Primary(slow), nodes));
    world.run_until(Millis(3_000), |world| {
        world.serves() && world.assignment().in_sync.len() == 3
    });
    world.writing = true;
    let slow = world.services[1].clone();
    lengthen(&mut world, &slow);
    world
}

/// Checks that the primary, which was cut off just now, is replaced only after the long lease.
fn is_replaced_late(mut world: World) {
    let took = world.run_until(Millis(15_000), |world| world.epoch() > 1);
    assert!(took > Millis(5_500), "{took}");
    done(world);
}

#[test]
fn a_new_leader_does_not_wait_for_the_long_lease_of_another_service() {
    let mut world = beside_a_slow_service(520, &[4, 5]);
    world.kill_server(world.leader().expect("a leader"));
    world.isolate(1);
    world.run_until(Millis(1_500), |world| world.epoch() > 1 && world.serves());
    done(world);
}

#[test]
fn a_stall_within_the_lease_causes_no_failover() {
    let mut world = world(501);
    lengthen(&mut world, &service());
    world.isolate(1);
    world.run(Millis(4_000));
    world.heal();
    world.run(Millis(4_000));
    assert_eq!(world.epoch(), 1);
    let (least, _) = world.what_if_lost(1)[0].outage_ms.expect("it fails over");
    assert!(least > 5_500, "{least}");
    done(world);
}

#[test]
fn a_failover_waits_for_a_lease_that_was_removed() {
    let mut world = world(502);
    lengthen(&mut world, &service());
    world.isolate(1);
    world.set_lease(&service(), Millis(0));
    is_replaced_late(world);
}

#[test]
fn a_new_leader_waits_for_a_lease_that_was_removed() {
    let mut setup = Setup::new(503, Mode::STRICT);
    setup.automation.control_loss = ControlLoss::Fence;
    let mut world = begun(&setup);
    lengthen(&mut world, &service());
    world.isolate(1);
    world.set_lease(&service(), Millis(0));
    world.kill_server(world.leader().expect("a leader"));
    is_replaced_late(world);
}

/// Promise 1. A primary without members renews its own lease. The leader does not know of that
/// time, and the members that join later have pledged nothing.
#[test]
fn a_new_member_does_not_replace_a_primary_that_has_renewed_a_long_lease_alone() {
    for restarts_agent in [false, true] {
        let alone = policy(Mode::ASYNCHRONOUS);
        let mut world = World::new(&Setup::of(510, 3, alone));
        world.kill_agent(2);
        world.kill_agent(3);
        world.run_until(Millis(3_000), World::serves);
        lengthen(&mut world, &service());
        world.cut_from_servers(1);
        world.set_lease(&service(), Millis(0));
        world.run(Millis(3_500));
        if restarts_agent {
            world.kill_agent(1);
            world.start_agent(1);
        }
        world.heal();
        world.start_agent(2);
        world.start_agent(3);
        world.run_until(Millis(7_000), |world| world.assignment().in_sync.len() == 3);
        assert_eq!(world.epoch(), 1);
        world.isolate(1);
        world.run_until(Millis(15_000), |world| world.epoch() > 1 && world.serves());
        done(world);
    }
}

#[test]
fn the_lease_of_a_removed_service_is_remembered() {
    let mut world = world(504);
    let name = ServiceName::new("slow").expect("a name");
    let slow = PrimaryPolicy {
        lease_ms: LONG,
        ..PrimaryPolicy::default()
    };
    world.must(Command::AddService {
        name: name.clone(),
        policy: Policy::Primary(slow),
    });
    let expected = world.state.services()[&name].modified;
    world.must(Command::RemoveService {
        name: name.clone(),
        expected,
    });
    assert_eq!(world.assignment_of(&name).lease_limit.own, LONG);
}

#[test]
fn a_restore_from_before_the_lease_was_set_keeps_one_primary() {
    let mut world = world(505);
    let backup = world.state.clone();
    lengthen(&mut world, &service());
    world.restore(backup);
    world.run_until(Millis(5_000), |world| {
        world.state.era().0 == 1 && world.is_whole()
    });
    world.isolate(1);
    world.run_until(Millis(10_000), |world| world.epoch() > 1 && world.serves());
    done(world);
}

/// Promise 7. The primary has not heard of the shorter lease, so it goes on asking for long
/// pledges.
#[test]
fn replicas_that_hear_of_a_shorter_lease_first_go_on_pledging() {
    let mut world = world(511);
    let backup = world.state.clone();
    lengthen(&mut world, &service());
    world.cut_from_servers(1);
    (1..=3).for_each(|server| world.kill_server(server));
    world.run(Millis(4_000));
    world.restore(backup);
    world.cut_from_servers(1);
    world.run(Millis(15_000));
    assert_eq!(world.believes(1, 0), Some(Epoch(1)));
    world.heal();
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

#[test]
fn another_service_fails_over_as_fast_as_before_even_on_the_same_node() {
    for nodes in [[4, 5], [4, 1]] {
        let mut world = beside_a_slow_service(506, &nodes);
        world.isolate(1);
        world.run_until(Millis(1_500), |world| world.moved_to(2));
        done(world);
    }
}

#[test]
fn replicas_with_a_short_lease_pledge_to_a_primary_with_a_long_one() {
    let mut world = beside_a_slow_service(508, &[4, 1]);
    world.checks.longest_gap = Millis(0);
    for server in [3, 2, 1] {
        world.kill_server(server);
    }
    world.run(Millis(15_000));
    assert!(world.serves());
    seamless(&world);
    done(world);
}

#[test]
fn a_primary_counts_as_stuck_only_after_the_time_of_its_service() {
    let patient = PrimaryPolicy {
        stuck_after_ms: Millis(10_000),
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup::of(509, 3, patient));
    world.jam_store(1);
    let took = world.run_until(Millis(15_000), |world| world.moved_to(2));
    assert!(took >= Millis(10_000), "{took}");
    done(world);
}

/// Promise 10: a long lease delays the failover, but old heartbeats are no evidence meanwhile.
#[test]
fn the_health_does_not_wait_for_a_long_lease() {
    for lost in [&[1][..], &[1, 2, 3], &[2, 3]] {
        let mut world = world(520);
        lengthen(&mut world, &service());
        for node in lost {
            world.power_off(*node);
        }
        world.run(Millis(2_000));
        let found = world.findings_of(0).expect("there is a leader");
        let severity = Severity::worst(&found);
        assert!(
            matches!(severity, Severity::Unknown | Severity::Critical),
            "{lost:?}: {found:?}"
        );
    }
}

/// Promise 7. A grant that is slower than its lease is of no use to any node, so a successor could
/// not serve either.
#[test]
fn slow_servers_move_no_primary() {
    for control_loss in [ControlLoss::Fence, ControlLoss::Pledge] {
        for queue in [300, 700, 950, 1_100, 1_500, 3_000].map(Millis) {
            let mut setup = Setup::new(queue.0, Mode::STRICT);
            setup.automation.control_loss = control_loss;
            let mut world = begun(&setup);
            world.net.server_queue = queue;
            world.run(Millis(10_000));
            world.net.server_queue = Millis(0);
            world.run(Millis(3_000));
            assert!(world.serves(), "{queue}\n{}", world.describe());
            assert_eq!(world.epoch(), 1, "{queue}, {control_loss:?}");
            done(world);
        }
    }
}

/// Promise 7. The leader notices the silence of one node first, and hears one of them first
/// afterwards.
#[test]
fn a_silence_of_all_nodes_moves_no_primary() {
    for silence in [700, 900, 1_100, 1_500, 3_000, 15_000].map(Millis) {
        let mut world = world(silence.0);
        for node in [1, 2, 3] {
            world.cut_from_servers(node);
            world.run(Millis(100));
        }
        world.run(silence);
        world.heal();
        world.cut_from_servers(1);
        world.run(Millis(200));
        world.heal();
        world.run(Millis(3_000));
        assert_eq!(world.epoch(), 1, "{silence}");
        seamless(&world);
    }
}

/// Promise 7. Agents reconnect to restarted servers after pauses of their own, so the primary's may
/// be the last.
#[test]
fn a_slow_return_to_restarted_servers_moves_no_primary() {
    for late in [700, 1_000, 1_100, 1_500, 3_000, 15_000].map(Millis) {
        let mut world = world(late.0);
        for id in [1, 2, 3] {
            world.cut_from_servers(id);
            world.kill_server(id);
        }
        world.run(Millis(2_000));
        (1..=3).for_each(|id| world.start_server(id));
        world.run_until(Millis(5_000), |world| world.leader().is_some());
        world.run(late);
        world.heal();
        world.cut_from_servers(1);
        world.run(Millis(200));
        world.heal();
        world.run(Millis(3_000));
        assert_eq!(world.epoch(), 1, "{late}");
        seamless(&world);
    }
}

/// Promise 7. The nodes and their stores work and reach each other, and the faults end within the
/// agent's grace.
#[test]
fn faults_of_the_servers_alone_move_no_primary() {
    // In seed 96, the only agent that the leader heard got no grants.
    for seed in (1..=8).chain([96]) {
        let mut world = world(seed);
        for _ in 0..10 {
            disturb_servers(&mut world);
            let span = Millis(world.dice.below(900));
            world.run(span);
        }
        world.heal();
        start_servers(&mut world);
        world.run(Millis(3_000));
        assert_eq!(world.epoch(), 1, "seed {seed}\n{}", world.describe());
        seamless(&world);
    }
}

fn disturb_servers(world: &mut World) {
    let (node, server) = (1 + world.dice.below(3), 1 + world.dice.below(3));
    match world.dice.below(9) {
        0 => world.kill_server(server),
        1 => (1..=3).for_each(|server| world.kill_server(server)),
        2 => world.cut_server(server),
        3 => world.cut_from_servers(node),
        4 => (1..=3).for_each(|node| world.cut_from_servers(node)),
        5 => (1..=3).for_each(|server| world.net.cut(Place::Server(server), Place::Node(node))),
        6 => start_servers(world),
        _ => {
            let node = Place::Node(node);
            world.net.cuts.retain(|cut| cut.0 != node && cut.1 != node);
        }
    }
}

fn start_servers(world: &mut World) {
    for server in 1..=3 {
        if !world.server(server).up {
            world.start_server(server);
        }
    }
}
