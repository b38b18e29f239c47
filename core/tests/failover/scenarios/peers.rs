//! Services of peers: the log records changes of their reports, never heartbeats.

use crate::failover::world::{Setup, World, policy};
use tenure_core::records::{Health, InstanceRole, Mode, Policy, ServiceKind};
use tenure_core::values::{Millis, NodeId};

fn equals(seed: u64, nodes: u64) -> World {
    let mut setup = Setup::of(seed, nodes, policy(Mode::STRICT));
    setup.services.clear();
    let on: Vec<u64> = (1..=nodes).collect();
    let setup = setup.with("web", Policy::default_for(ServiceKind::Peers), &on);
    World::new(&setup)
}

fn healthy(world: &World) -> usize {
    let instances = world.state.instances(&world.services[0]);
    instances
        .filter(|instance| instance.report.health == Health::Healthy)
        .count()
}

fn health(world: &World, node: u64) -> Health {
    let instance = world.state.instance(&world.services[0], NodeId(node));
    instance.map_or(Health::Unknown, |instance| instance.report.health)
}

#[test]
fn reports_of_peers_are_committed_only_when_they_change() {
    let mut world = equals(80, 5);
    world.run_until(Millis(3_000), |world| healthy(world) == 5);
    let instance = world.state.instance(&world.services[0], NodeId(3)).unwrap();
    assert_eq!(
        instance.report.role.map(|(role, _)| role),
        Some(InstanceRole::Peer)
    );
    let committed = world.committed();
    world.run(Millis(30_000));
    assert_eq!(world.committed(), committed, "heartbeats are not logged");
    world.store_mut(2).health = Health::Failing;
    world.run_until(Millis(1_500), |world| health(world, 2) == Health::Failing);
    world.store_mut(2).health = Health::Healthy;
    world.run_until(Millis(1_500), |world| healthy(world) == 5);
    assert_eq!(world.committed(), committed + 2);
}

#[test]
fn a_mass_loss_of_peers_is_one_entry() {
    let mut world = equals(81, 20);
    world.run_until(Millis(3_000), |world| healthy(world) == 20);
    // Spread the heartbeats over one interval.
    for node in 1..=20 {
        world.kill_agent(node);
        world.start_agent(node);
        world.run(Millis(49));
    }
    world.run(Millis(2_000));
    let committed = world.committed();
    for node in 1..=15 {
        world.isolate(node);
    }
    world.run_until(Millis(15_000), |world| healthy(world) == 5);
    assert_eq!(health(&world, 1), Health::Unknown);
    assert_eq!(world.committed(), committed + 1);
    world.heal();
    world.run_until(Millis(3_000), |world| healthy(world) == 20);
}

#[test]
fn a_lost_peer_is_unknown_within_three_seconds_but_outlasts_a_late_heartbeat() {
    for phase in (0..1_000).step_by(125) {
        let mut world = equals(82, 3);
        world.run_until(Millis(3_000), |world| healthy(world) == 3);
        world.run(Millis(2_000 + phase));
        world.isolate(2);
        world.run(Millis(1_400));
        assert_eq!(healthy(&world), 3);
        world.run_until(Millis(1_400), |world| health(world, 2) == Health::Unknown);
    }
}
