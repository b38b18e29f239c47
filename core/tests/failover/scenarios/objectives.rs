//! Leases that fit an outage objective.

use super::{begun, done, seamless};
use crate::failover::world::{Setup, World, service};
use tenure_core::decision::{Fact, LeaseLimit};
use tenure_core::{Command, ControlLoss, Endpoint, LossPolicy, Millis, Outcome, ServerId};

const OBJECTIVE: Millis = Millis(400);

fn fitted(seed: u64, control_loss: ControlLoss) -> World {
    let mut setup = Setup::new(seed, LossPolicy::Never);
    setup.automation.control_loss = control_loss;
    let mut world = begun(&setup);
    world.set_objective(OBJECTIVE);
    world.run(Millis(500));
    assert!(matches!(
        lease(&world, "n1"),
        (Millis(1_000), LeaseLimit::Measuring { .. })
    ));
    world.run(Millis(11_000));
    assert_eq!(lease(&world, "n1").0, Millis(350));
    world
}

fn facts(world: &World) -> Vec<Fact> {
    world.explain_of(&service()).expect("a leader").facts
}

fn lease(world: &World, of: &str) -> (Millis, LeaseLimit) {
    let of_node = |fact| {
        let Fact::Lease {
            node, lease, limit, ..
        } = fact
        else {
            return None;
        };
        (node.as_str() == of).then_some((lease, limit))
    };
    facts(world)
        .into_iter()
        .find_map(of_node)
        .expect("the node is heard")
}

fn is_met(world: &World) -> bool {
    let met = |fact: &Fact| matches!(fact, Fact::Objective { met: true, .. });
    facts(world).iter().any(met)
}

#[test]
fn a_lost_node_is_replaced_within_the_objective() {
    for seed in 1..=5 {
        let mut world = fitted(seed, ControlLoss::Pledge);
        assert!(is_met(&world) && !Fact::lease_is_shrinking(&facts(&world)));
        world.isolate(1);
        world.run_until(OBJECTIVE, |world| world.moved_to(2));
        done(world);
    }
}

#[test]
fn an_objective_covers_the_loss_of_a_leader_on_the_machine_of_the_primary() {
    let mut world = fitted(6, ControlLoss::Pledge);
    let admitted = world.commit(Command::AdmitServer {
        id: ServerId(1),
        raft: Endpoint::new("n1:7000").unwrap(),
        api: Endpoint::new("n1:7001").unwrap(),
    });
    assert!(matches!(admitted, Outcome::Done(_)), "{admitted:?}");
    world.run(Millis(1_000));
    assert!(!is_met(&world));

    let objective = Millis(800);
    world.set_objective(objective);
    world.run(Millis(2_000));
    assert!(is_met(&world));
    assert!(lease(&world, "n1").0 < lease(&world, "n2").0);
    world.kill_server(1);
    world.isolate(1);
    world.run_until(objective, |world| world.moved_to(2));
    done(world);
}

#[test]
fn a_stall_lengthens_the_lease_of_its_node_alone() {
    let mut world = fitted(1, ControlLoss::Pledge);
    world.stall_node(1, Millis(250));
    world.run(Millis(500));
    let (longer, LeaseLimit::NodeStalled { took }) = lease(&world, "n1") else {
        panic!("{:?}", facts(&world));
    };
    assert!(took >= Millis(250) && longer == took.plus(took));
    assert_eq!(lease(&world, "n2").0, Millis(350));
    assert!(!is_met(&world));
    // This stall would have outlasted the shorter lease.
    world.stall_node(1, Millis(400));
    world.run(Millis(1_000));
    assert_eq!(world.epoch(), 1);
    done(world);
}

#[test]
fn an_outage_does_not_lengthen_the_lease() {
    let mut world = fitted(2, ControlLoss::Pledge);
    world.stall_node(2, Millis(1_500));
    world.run(Millis(2_000));
    assert_eq!(lease(&world, "n2").0, Millis(350));
}

#[test]
fn an_impossible_objective_gets_a_lease_that_outlasts_an_election() {
    let mut world = fitted(3, ControlLoss::Fence);
    world.set_objective(Millis(100));
    world.run(Millis(500));
    assert!(matches!(lease(&world, "n1").1, LeaseLimit::Election { .. }));
    assert!(!is_met(&world));
    world.kill_server(1);
    world.run(Millis(2_000));
    seamless(&world);
    done(world);
}

#[test]
fn replicas_pledge_to_a_primary_whose_lease_is_longer_than_theirs() {
    let mut world = fitted(4, ControlLoss::Pledge);
    world.stall_node(1, Millis(250));
    world.run(Millis(1_000));
    world.checks.longest_gap = Millis(0);
    for server in [3, 2, 1] {
        world.kill_server(server);
    }
    world.run(Millis(5_000));
    seamless(&world);
    done(world);
}

#[test]
fn a_failover_with_a_short_lease_still_waits_for_the_earlier_long_one() {
    let mut world = begun(&Setup::new(5, LossPolicy::Never));
    world.run(Millis(11_000));
    world.set_objective(OBJECTIVE);
    world.run_until(Millis(200), |world| lease(world, "n1").0 == Millis(350));
    assert!(!is_met(&world) && Fact::lease_is_shrinking(&facts(&world)));
    world.isolate(1);
    let took = world.run_until(Millis(1_500), |world| world.moved_to(2));
    assert!(took > Millis(800), "{took}");
    done(world);
}
