//! Faults timed to do most harm: they hit the few milliseconds in which another step is in
//! progress.

use super::setting::heals_within;
use crate::world::{Place, Weather, World};
use tenure_core::records::Mode;
use tenure_core::values::Millis;

/// An operator names another primary by hand while the agents act on their first grants. Usually
/// the first primary is unreachable. The log must reject the command once that primary may serve.
pub fn named_as_it_begins(world: &mut World) {
    let first = world.primary();
    if first == 0 {
        return;
    }
    world.comes(Millis(500), |world| world.believes(first, 0).is_some());
    let wait = world.dice.below(4);
    world.run(Millis(wait));
    if world.dice.percent(70) {
        world.cut_from_servers(first);
    }
    let node = 1 + world.dice.below(world.nodes.len() as u64);
    let _ = world.set_primary(node, true);
    world.run(world.longest_lease);
    world.heal();
}

/// Kills a replica's agent, but not its store. Once that replica no longer counts, the primary is
/// cut off, acts slowly, and loses power.
pub fn lost_as_another_is_left_out(world: &mut World, node: u64) {
    let primary = world.primary();
    let replica = if node == primary {
        1 + primary % world.nodes.len() as u64
    } else {
        node
    };
    if primary == 0 {
        return;
    }
    world.kill_agent(replica);
    world.net.weather.slow_driver = (100, 300);
    let grace = world.state.automation().replica_grace;
    let counts = |world: &World| {
        let counted = world.assignment().acknowledgers();
        counted.into_iter().any(|node| node.0 == replica)
    };
    let left_out = world.comes(grace.plus(Millis(700)), |world| !counts(world));
    if !left_out || world.primary() != primary {
        return;
    }
    for other in world.node_ids() {
        if other != primary && other != replica {
            let places = (Place::Node(primary), Place::Node(other));
            world.net.cut_both(places.0, places.1);
        }
    }
    let last = world.dice.below(40);
    world.run(Millis(5 + last));
    world.power_off(primary);
}

/// Delays the servers' answers, then cuts their link to the node. The answers in flight arrive
/// after the node's process has restarted.
pub fn answers_on_their_way(world: &mut World, node: u64) {
    let weather = world.net.weather;
    world.net.weather = Weather {
        late: (100, 500),
        ..weather
    };
    let beat = world.state.automation().fast_heartbeat;
    world.run(beat.plus(Millis(30)));
    world.net.weather = weather;
    for server in 1..=3 {
        world.net.cut(Place::Server(server), Place::Node(node));
    }
    world.restart_store(node);
}

/// Cuts the primary's node off from the servers only, for good. Another node must take over, or a
/// hold must say why not.
pub fn outlives_a_cut_that_stays(world: &mut World) {
    // A lease that ended just as the faults healed may have moved the role since. The cut must be
    // the only fault.
    world.run_until(heals_within(world), World::is_whole);
    let (primary, epoch) = (world.primary(), world.epoch());
    if primary == 0 {
        return;
    }
    world.cut_from_servers(primary);
    let moved = |world: &World| world.epoch() > epoch && world.serves();
    let within = heals_within(world);
    if world.comes(within, moved) {
        world.count("moved off a cut that stays");
        return;
    }
    let may_be_blocked = match world.mode() {
        Mode::Strict { .. } | Mode::Synchronous { .. } => world.gap().is_some(),
        Mode::Asynchronous { max_loss } => max_loss.is_some(),
    };
    assert!(
        may_be_blocked,
        "the cut stays, and after {within} no other node serves: {:?}",
        world.blocked()
    );
}
