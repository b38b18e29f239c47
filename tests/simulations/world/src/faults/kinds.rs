//! The kinds of fault, the actions of operators, and the healing at the end.

use super::{
    aimed, big,
    guards::{has_leader, start_agent},
    timed,
};
use crate::{
    store::Process,
    world::{Place, Weather, World},
};
use tenure_core::copies::RebalanceStep;
use tenure_core::failover::agent::AgentInput;
use tenure_core::records::{Lifecycle, NodeRef, PinKind};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, Note};

type Fault = fn(&mut World, u64, u64);
/// A fault's weight, its name, and the function that injects it.
pub type FaultKind = (u64, &'static str, Fault);

/// What can happen to a node or a server, and how likely it is.
pub const FAULTS: &[FaultKind] = &[
    (5, "store killed", |world, node, _| world.kill_store(node)),
    (5, "store restarted", |world, node, _| {
        world.restart_store(node);
    }),
    (5, "node stalled", |world, node, _| {
        let span = Millis(world.dice.below(3_000));
        world.stall_node(node, span);
    }),
    (4, "node isolated", |world, node, _| world.isolate(node)),
    (4, "node cut from servers", |world, node, _| {
        world.cut_from_servers(node);
    }),
    (4, "node cut from a server", |world, node, server| {
        let places = (Place::Node(node), Place::Server(server));
        world.net.cut_both(places.0, places.1);
    }),
    (4, "server unheard by a node", |world, node, server| {
        world.net.cut(Place::Server(server), Place::Node(node));
    }),
    (4, "node unheard by a server", |world, node, server| {
        world.net.cut(Place::Node(node), Place::Server(server));
    }),
    (4, "nodes cut", |world, node, _| {
        let other = any_node(world);
        if other != node {
            world.net.cut_both(Place::Node(node), Place::Node(other));
        }
    }),
    (9, "network repaired", |world, _, _| world.heal()),
    (4, "agent killed", |world, node, _| world.kill_agent(node)),
    (8, "agents back", |world, _, _| agents_back(world)),
    (4, "server killed", |world, _, server| {
        world.kill_server(server);
    }),
    (8, "servers back", |world, _, _| servers_back(world)),
    (5, "server stalled", |world, _, server| {
        let most = world.dice.pick([300, 800, 4_000]).expect("not empty");
        let span = Millis(world.dice.below(most));
        world.stall_server(server, span);
    }),
    (5, "server cut off", |world, _, server| {
        world.cut_server(server);
    }),
    (3, "power off", |world, node, _| world.power_off(node)),
    (4, "store frozen", |world, node, _| world.freeze_store(node)),
    (4, "store thawed", |world, node, _| world.thaw_store(node)),
    (2, "store jammed", |world, node, _| world.jam_store(node)),
    (7, "weather", |world, _, _| weather(world)),
    (4, "switchover", |world, node, _| {
        let to = world.dice.percent(50).then_some(node);
        world.switchover(to);
    }),
    (3, "failover requested", |world, node, _| {
        let to = world.dice.percent(50).then_some(node);
        world.failover(to, false, false);
    }),
    (2, "node leaves", |world, node, _| {
        world.tell_agent(node, AgentInput::Leave);
    }),
    (3, "drain", |world, node, _| {
        lifecycle(world, node, Lifecycle::Draining);
    }),
    (3, "active", |world, node, _| {
        lifecycle(world, node, Lifecycle::Active);
    }),
    (2, "pin", |world, node, _| {
        let kind = world
            .dice
            .pick([PinKind::Up, PinKind::Down])
            .expect("not empty");
        pin(world, node, Some(kind));
    }),
    (2, "unpin", |world, node, _| pin(world, node, None)),
    (5, "agent restarted", |world, node, _| {
        world.kill_agent(node);
        start_agent(world, node);
    }),
    (3, "node rebooted", |world, node, _| {
        world.power_off(node);
        world.power_on(node);
    }),
    (2, "disk replaced", |world, node, _| {
        world.power_off(node);
        world.wipe(node);
    }),
    (1, "zone lost", |world, node, _| big::zone_lost(world, node)),
    (2, "all servers killed", |world, _, _| {
        (1..=3).for_each(|server| world.kill_server(server));
    }),
    (4, "partition", |world, _, _| big::partition(world, false)),
    (4, "cut off together", |world, node, server| {
        big::cut_off_together(world, node, server);
    }),
    (3, "one-way partition", |world, _, _| {
        big::partition(world, true);
    }),
    (2, "wall clock set", |world, _, _| {
        world.wall_ahead = world.dice.below(WALL_AHEAD_MAX);
    }),
    (6, "clock jumps", |world, node, server| {
        big::clock_jumps(world, node, server);
    }),
    (3, "lost as another is left out", |world, node, _| {
        timed::lost_as_another_is_left_out(world, node);
    }),
    (3, "cut off from answers in flight", |world, node, _| {
        timed::answers_on_their_way(world, node);
    }),
    (4, "leadership handed over", |world, _, server| {
        big::hand_over(world, server);
    }),
    (5, "primary named by hand", |world, node, _| {
        big::name_primary(world, node);
    }),
    (2, "paused", |world, node, _| big::pause(world, node)),
    (2, "resumed", |world, _, _| big::resume(world)),
    (2, "acknowledged", |world, _, _| big::acknowledge(world)),
    (2, "lease changed", |world, _, _| big::change_lease(world)),
    (3, "lease shortened", |world, _, _| {
        big::shorten_lease(world)
    }),
    (2, "loss accepted", |world, _, _| {
        if !world.is_strict() {
            world.failover(None, true, false);
        }
    }),
    (3, "storage node killed", |world, node, _| {
        world.kill_storage_node(node);
    }),
    (5, "storage nodes back", |world, _, _| {
        storage_nodes_back(world)
    }),
    (3, "rebalance", |world, _, _| {
        let steps = [
            RebalanceStep::Start,
            RebalanceStep::Start,
            RebalanceStep::Pause,
            RebalanceStep::Resume,
            RebalanceStep::Stop,
        ];
        let step = world.dice.pick(steps).expect("not empty");
        world.rebalance(step);
    }),
    (2, "store emptied", |world, node, _| {
        world.empty_storage_node(node)
    }),
    (5, "second agent", |world, node, server| {
        world.join_again(node);
        world.impersonate(node, server);
    }),
    (4, "non-member asks for pledges", |world, node, _| {
        world.ask_for_pledges(node);
    }),
    (3, "account lost", |world, node, _| world.bar(node)),
    (5, "accounts restored", |world, _, _| {
        world.admit_replicas();
    }),
    (3, "data rolled back", |world, node, _| world.set_back(node)),
    (6, "replica lags", |world, node, _| {
        world.store_mut(node).lag = Millis(world.dice.below(600));
    }),
    (4, "backlog overflows", |world, node, _| {
        let store = world.store_mut(node);
        store.needs_copy = !store.writable;
        store.compares_for = 10;
        store.unlink();
    }),
    (5, "position unknown", |world, node, _| {
        world.store_mut(node).is_mute = true;
    }),
    (4, "store broken", |world, node, _| {
        let is_mute = world.dice.percent(50);
        let store = world.store_mut(node);
        (store.is_broken, store.is_mute) = (true, is_mute);
        // A primary shows this only once it is fenced, as MariaDB does with settings that it cannot
        // keep.
        store.fenced |= store.writable && !is_mute;
    }),
    (3, "agent's login refused", |world, node, _| {
        // Stores are fenced so briefly that a random choice would hardly ever meet one.
        let fenced = world.node_ids().find(|node| world.store(*node).fenced);
        world.bar_agent(fenced.unwrap_or(node));
    }),
    (7, "stores repaired", |world, _, _| repair_stores(world)),
    (14, "second fault during a recovery", |world, _, _| {
        aimed::two_faults(world);
    }),
    (3, "second fault at an empty store", |world, node, _| {
        aimed::while_empty(world, node);
    }),
    (5, "store restarted in order", |world, node, _| {
        world.stop_store(node);
        world.restart_store(node);
    }),
    (3, "all stores restarted in order", |world, _, _| {
        in_quick_succession(world, World::stop_store);
        in_quick_succession(world, World::restart_store);
    }),
    (2, "planned power-down", |world, _, _| {
        in_quick_succession(world, |world, node| {
            world.stop_store(node);
            world.power_off(node);
        });
        agents_back(world);
    }),
    (2, "all agents restarted", |world, _, _| {
        in_quick_succession(world, World::kill_agent);
        in_quick_succession(world, start_agent);
    }),
    (3, "node cut from the other nodes", |world, node, _| {
        world.cut_from_nodes(node);
    }),
    (2, "replica rebuilt", |world, node, _| {
        world.rebuild(world.primary().max(1), node);
    }),
    (3, "lost with the leader", |world, node, _| {
        world.kill_server(world.leader().unwrap_or(1));
        world.isolate(node);
    }),
    (2, "fence vouched for", |world, _, _| {
        // The operator is right to vouch: the node is off.
        let node = world.primary();
        if node > 0 {
            world.power_off(node);
            world.failover(None, false, true);
        }
    }),
];

/// The furthest that the wall clock is set forward.
pub const WALL_AHEAD_MAX: u64 = 7_200_000;

fn any_node(world: &mut World) -> u64 {
    1 + world.dice.below(world.nodes.len() as u64)
}

/// Does the same to every node, beginning with any of them, and with short pauses in between.
fn in_quick_succession(world: &mut World, act: fn(&mut World, u64)) {
    let first = any_node(world);
    let pause_max = world.dice.pick([1, 5, 100]).expect("not empty");
    for node in (first..=world.nodes.len() as u64).chain(1..first) {
        act(world, node);
        let pause = Millis(world.dice.below(pause_max));
        world.run(pause);
    }
}

fn weather(world: &mut World) {
    let bad = world.dice.percent(70);
    let chance = |world: &mut World, most| {
        if bad { world.dice.below(most) } else { 0 }
    };
    world.net.weather = Weather {
        late: (chance(world, 40), 300),
        lost: chance(world, 30),
        doubled: chance(world, 20),
        slow_driver: (chance(world, 40), 300),
        unanswered: chance(world, 40),
        slow_log: (chance(world, 30), 300),
        untold: chance(world, 30),
        lag: chance(world, 80),
    };
}

fn lifecycle(world: &mut World, node: u64, to: Lifecycle) {
    if has_leader(world) {
        let expected = world.state.nodes()[&NodeId(node)].modified;
        let _ = world.commit(Command::SetLifecycle {
            node: NodeRef::Id(NodeId(node)),
            expected,
            to,
            reason: Note::default(),
            accept_loss: false,
        });
    }
}

fn pin(world: &mut World, node: u64, kind: Option<PinKind>) {
    if !has_leader(world) {
        return;
    }
    let expected = world
        .state
        .pins()
        .get(&NodeId(node))
        .map(|pin| pin.modified);
    let node = NodeRef::Id(NodeId(node));
    let command = match (kind, expected) {
        (Some(kind), expected) => Command::SetPin {
            node,
            expected,
            kind,
            until: None,
            reason: Note::default(),
        },
        (None, Some(expected)) => Command::RemovePin { node, expected },
        (None, None) => return,
    };
    let _ = world.commit(command);
}

fn agents_back(world: &mut World) {
    for node in world.node_ids() {
        if world.node(node).kept.is_none() {
            world.power_on(node);
        }
        start_agent(world, node);
    }
}

fn repair_stores(world: &mut World) {
    for node in world.node_ids() {
        world.let_agent_in(node);
        let store = world.store_mut(node);
        (store.is_mute, store.is_broken, store.lag) = (false, false, Millis(0));
    }
}

fn storage_nodes_back(world: &mut World) {
    for node in world.node_ids() {
        world.start_storage_node(node);
    }
}

fn servers_back(world: &mut World) {
    for server in 1..=3 {
        if !world.server(server).up {
            world.start_server(server);
        }
    }
}

/// Ends all faults, and undoes the actions of operators.
pub fn heal(world: &mut World) {
    world.ghost = None;
    world.heal();
    world.release_log();
    world.net.weather = Weather::default();
    servers_back(world);
    // Wait for a leader. A stalled server may need up to 6 s to resume.
    world.run_until(Millis(6_000), has_leader);
    agents_back(world);
    world.admit_replicas();
    repair_stores(world);
    world.wall_ahead = WALL_AHEAD_MAX;
    big::resume(world);
    storage_nodes_back(world);
    world.rebalance(RebalanceStep::Resume);
    for node in world.node_ids() {
        lifecycle(world, node, Lifecycle::Active);
        pin(world, node, None);
        world.store_mut(node).jammed = false;
        match world.store(node).process {
            Process::Running => {}
            Process::Frozen => world.thaw_store(node),
            Process::Gone => world.restart_store(node),
        }
        // Restart an agent that was asked to leave.
        if world.node(node).leaving {
            world.kill_agent(node);
            world.start_agent(node);
        }
    }
}
