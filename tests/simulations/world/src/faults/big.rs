//! Faults that hit many nodes at once, actions of operators, and clock faults.

use super::{
    guards::has_leader,
    setting::{has_broken_clocks, is_named_by_hand},
};
use crate::world::{Place, World};
use tenure_core::records::{Automation, Mode, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, Note};

/// Every node of a node's zone loses its power.
pub fn zone_lost(world: &mut World, node: u64) {
    let zone = |world: &World, node: u64| world.state.nodes()[&NodeId(node)].zone.clone();
    let lost = zone(world, node);
    for node in world.node_ids() {
        if zone(world, node) == lost {
            world.power_off(node);
        }
    }
}

/// Splits nodes and servers into two parts. With `one_way`, only messages from the first part to
/// the second are lost.
pub fn partition(world: &mut World, one_way: bool) {
    let nodes = world.node_ids().map(Place::Node);
    let places: Vec<Place> = nodes.chain((1..=3).map(Place::Server)).collect();
    let (first, second): (Vec<Place>, Vec<Place>) =
        places.into_iter().partition(|_| world.dice.percent(50));
    for from in &first {
        for to in &second {
            if one_way {
                world.net.cut(*from, *to);
            } else {
                world.net.cut_both(*from, *to);
            }
        }
    }
}

/// Isolates a node together with a server, usually the primary's node and the leader. The other
/// servers may restart at the same moment, and so forget which nodes they heard.
pub fn cut_off_together(world: &mut World, node: u64, server: u64) {
    for other in world.node_ids().filter(|other| *other != node) {
        world.net.cut_both(Place::Node(node), Place::Node(other));
        world
            .net
            .cut_both(Place::Server(server), Place::Node(other));
    }
    let anew = world.dice.percent(50);
    for other in (1..=3).filter(|other| *other != server) {
        world.net.cut_both(Place::Node(node), Place::Server(other));
        world
            .net
            .cut_both(Place::Server(server), Place::Server(other));
        if anew {
            world.kill_server(other);
            world.start_server(other);
        }
    }
}

/// Sets a clock forward beyond the allowed drift. Only in worlds with broken clocks.
pub fn clock_jumps(world: &mut World, node: u64, server: u64) {
    if !has_broken_clocks(world.seed) {
        return;
    }
    world.checks.clocks_broken = true;
    world.count("clock jumped");
    let by = Millis(world.dice.below(20_000));
    if world.dice.percent(50) {
        let machine = world.node_mut(node);
        machine.ahead = machine.ahead.plus(by);
    } else {
        let machine = world.server_mut(server);
        machine.ahead = machine.ahead.plus(by);
    }
}

/// Transfers the leadership at once, without waiting for the old leader's Raft lease.
pub fn hand_over(world: &mut World, server: u64) {
    let old = world
        .leader()
        .filter(|old| *old != server && has_leader(world));
    let third = (1..=3).find(|other| Some(*other) != old && *other != server);
    let talk = third.is_some_and(|third| {
        let (a, b) = (Place::Server(server), Place::Server(third));
        world.net.talk(a, b) && world.is_awake(third)
    });
    // The old leader cannot go on: one server of its quorum has voted for the new leader.
    if old.is_some() && talk && world.is_awake(server) {
        world.elected(server);
    }
}

/// An operator names the primary in the log, without a proof. The log must reject that once
/// agents keep the service. Happens only in the worlds reserved for this.
pub fn name_primary(world: &mut World, node: u64) {
    if is_named_by_hand(world.seed) && has_leader(world) {
        let _ = world.set_primary(node, true);
    }
}

pub fn pause(world: &mut World, node: u64) {
    let scopes = [
        Scope::Cluster,
        Scope::Service(world.services[0].clone()),
        Scope::Node(NodeId(node)),
    ];
    let scope = world.dice.pick(scopes).expect("not empty");
    if has_leader(world) {
        let expected = world.state.pauses().get(&scope).map(|pause| pause.modified);
        let _ = world.commit(Command::SetPause {
            scope,
            expected,
            until: None,
            reason: Note::default(),
        });
    }
}

pub fn resume(world: &mut World) {
    if !has_leader(world) {
        return;
    }
    let known = world.state.pauses().iter();
    let known: Vec<_> = known
        .map(|(scope, pause)| (scope.clone(), pause.modified))
        .collect();
    for (scope, expected) in known {
        let _ = world.commit(Command::RemovePause { scope, expected });
    }
}

pub fn acknowledge(world: &mut World) {
    let epoch = world.assignment().epoch;
    let service = world.services[0].clone();
    if has_leader(world) && world.state.receipt(&service, epoch).is_some() {
        let _ = world.commit(Command::Review { service, epoch });
    }
}

/// Operators make the lease longer or shorter while it is in use.
pub fn change_lease(world: &mut World) {
    if !has_leader(world) {
        return;
    }
    let lease = world.dice.pick([300, 1_000, 2_500]).expect("not empty");
    let known = **world.state.automation();
    let least = |grace: Millis| grace.max(Millis(lease));
    world.longest_lease = world.longest_lease.max(Millis(lease));
    let _ = world.commit(Command::SetAutomation {
        expected: known.modified,
        automation: Automation {
            fast_lease: Millis(lease),
            fast_heartbeat: Millis(lease / 5),
            agent_grace: least(known.agent_grace),
            replica_grace: least(known.replica_grace),
            ..known
        },
    });
}

/// Sometimes sets, raises, lowers or removes the lease of a service.
pub fn change_service_lease(world: &mut World) {
    if !has_leader(world) || !world.dice.percent(25) {
        return;
    }
    let services = world.state.services().values();
    let with_primary =
        services.filter(|service| service.kind() == tenure_core::records::ServiceKind::Primary);
    let names: Vec<_> = with_primary.map(|service| service.name.clone()).collect();
    let service = world.dice.pick(names).expect("not empty");
    let lease = world
        .dice
        .pick([0, 0, 700, 3_000, 6_000])
        .expect("not empty");
    world.set_lease(&service, Millis(lease));
    world.count("lease of a service changed");
}

/// Sometimes changes whether writes wait for replicas, and for how many.
pub fn change_mode(world: &mut World) {
    if !has_leader(world) || !world.dice.percent(30) {
        return;
    }
    let acks = if world.nodes.len() > 2 && world.dice.percent(30) {
        2
    } else {
        1
    };
    let modes = [
        Mode::Strict { acks },
        Mode::Synchronous { acks },
        Mode::ASYNCHRONOUS,
    ];
    let mode = world.dice.pick(modes).expect("not empty");
    world.set_mode(mode);
    world.count("mode changed");
}

/// Gives the first service a lease that is shorter than most clusters', or takes that back.
pub fn shorten_lease(world: &mut World) {
    if has_leader(world) {
        let lease = world.dice.pick([0, 400, 500, 700]).expect("not empty");
        world.set_lease(&world.services[0].clone(), Millis(lease));
    }
}

/// Often takes a backup, and sometimes restores any of them. The old leader may live on, and reach
/// some nodes.
pub fn back_up_or_restore(world: &mut World) {
    if world.backups.is_empty() || world.dice.percent(20) {
        world.backups.push(world.state.clone());
    }
    if world.dice.percent(15) {
        world.ghost = None;
    }
    if world.dice.percent(6) {
        if world.dice.percent(50) {
            let reaches = world
                .node_ids()
                .filter(|_| world.dice.percent(70))
                .collect();
            world.leave_ghost(reaches);
        }
        let backup = world.dice.pick(world.backups.clone());
        // No agent may be there to tell the operator of an earlier restore.
        let above = match world.dice.percent(30) {
            true => tenure_core::values::Era(0),
            false => world.state.era(),
        };
        world.restore_above(backup.expect("there is one"), above);
    }
}
