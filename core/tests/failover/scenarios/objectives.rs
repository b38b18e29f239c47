//! An outage objective warns and recommends a lease, and a service's short lease meets it.

use super::{begun, done, seamless};
use crate::failover::world::{Setup, World, service};
use tenure_core::failover::decision::Fact;
use tenure_core::health::Problem;
use tenure_core::records::Mode;
use tenure_core::values::Millis;

const OBJECTIVE: Millis = Millis(400);

fn is_met(world: &World) -> bool {
    let facts = world.explain_of(&service()).expect("a leader").facts;
    let met = |fact: &Fact| matches!(fact, Fact::Objective { met: true, .. });
    facts.iter().any(met)
}

/// The lease that the health recommends. None without a warning.
fn recommendation(world: &World) -> Option<Option<Millis>> {
    let findings = world.findings_of(0).expect("a leader");
    findings.into_iter().find_map(|finding| {
        let Problem::ObjectiveMissed { lease, .. } = finding.what else {
            return None;
        };
        Some(lease)
    })
}

/// A world whose operator has just set the lease that the health has recommended.
fn advised(seed: u64) -> World {
    let mut world = begun(&Setup::new(seed, Mode::STRICT));
    world.change_policy(|policy| policy.outage_ms = OBJECTIVE);
    world.run(Millis(500));
    assert!(!is_met(&world));
    let lease = recommendation(&world).flatten().expect("a recommendation");
    world.set_lease(&service(), lease);
    world
}

#[test]
fn with_the_recommended_lease_a_lost_node_is_replaced_within_the_objective() {
    for seed in 1..=5 {
        let mut world = advised(seed);
        world.run_until(Millis(1_500), is_met);
        world.run(Millis(100));
        assert_eq!(recommendation(&world), None);
        world.isolate(1);
        world.run_until(OBJECTIVE, |world| world.moved_to(2));
        done(world);
    }
}

#[test]
fn an_objective_changes_no_lease() {
    let mut world = begun(&Setup::new(3, Mode::STRICT));
    world.change_policy(|policy| policy.outage_ms = Millis(100));
    world.run(Millis(12_000));
    assert_eq!(recommendation(&world), Some(None));
    world.stall_node(1, Millis(700));
    world.run(Millis(1_500));
    assert_eq!(world.epoch(), 1);
    done(world);
}

#[test]
fn a_primary_with_a_short_lease_lives_on_pledges() {
    let mut world = advised(4);
    world.run(Millis(2_000));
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
    let mut world = advised(5);
    world.run(Millis(100));
    assert!(!is_met(&world));
    world.isolate(1);
    let took = world.run_until(Millis(1_500), |world| world.moved_to(2));
    assert!(took > Millis(700), "{took}");
    done(world);
}
