//! Tries every short sequence of faults and pauses in small worlds, with nothing left to chance.
//! Each sequence extends a shorter one. The promises are checked after every event, and the service
//! must recover at the end.
//!
//! The full tier tries every pair of faults. `cargo xtask simulate --exhaustive 3` sets the length
//! through `TENURE_EXHAUSTIVE`. That command also tries more worlds and pauses, and prints the
//! number of states reached.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    panic::{AssertUnwindSafe, catch_unwind},
};
use tenure_core::records::{Completeness, ControlLoss, Mode, PrimaryPolicy};
use tenure_core::values::Millis;
use tenure_world::{
    faults::{at_once, keep_quiet, number, words},
    store::Process,
    world::{Place, Setup, World, policy},
};

/// A named fault, aimed at the node or server where it does most harm.
type Letter = (&'static str, fn(&mut World));

fn primary(world: &World) -> u64 {
    world.primary().max(1)
}

fn other(world: &World) -> u64 {
    1 + primary(world) % world.nodes.len() as u64
}

fn leader(world: &World) -> u64 {
    world.leader().unwrap_or(1)
}

const LETTERS: &[Letter] = &[
    ("the primary's process exits", |world| {
        world.kill_store(primary(world));
    }),
    ("the primary's process restarts", |world| {
        world.restart_store(primary(world));
    }),
    ("the primary's process freezes", |world| {
        world.freeze_store(primary(world));
    }),
    ("another node's process restarts", |world| {
        world.restart_store(other(world));
    }),
    ("the primary's node is cut off from all", |world| {
        world.isolate(primary(world));
    }),
    ("the primary's node is cut off from the servers", |world| {
        world.cut_from_servers(primary(world));
    }),
    ("the primary is not heard by the servers", |world| {
        let node = Place::Node(primary(world));
        (1..=3).for_each(|server| world.net.cut(node, Place::Server(server)));
    }),
    ("the primary and the other are cut off", |world| {
        let (one, other) = (primary(world), other(world));
        world.net.cut_both(Place::Node(one), Place::Node(other));
    }),
    ("the network heals", World::heal),
    ("the primary's node stalls", |world| {
        world.stall_node(primary(world), Millis(1_700));
    }),
    ("the primary's agent restarts", |world| {
        let node = primary(world);
        world.kill_agent(node);
        if world.node(node).kept.is_some() {
            world.start_agent(node);
        }
    }),
    ("the primary's machine is rebooted", |world| {
        let node = primary(world);
        world.power_off(node);
        world.power_on(node);
    }),
    ("the leader is cut off from the servers", |world| {
        world.cut_server(leader(world));
    }),
    ("the leader restarts", |world| {
        let server = leader(world);
        world.kill_server(server);
        world.start_server(server);
    }),
    ("the leader stalls", |world| {
        world.stall_server(leader(world), Millis(1_200));
    }),
    ("a switchover is requested", |world| {
        world.switchover(None);
    }),
];

/// The size of the search.
struct Scope {
    /// How many faults there are in a row.
    length: usize,
    /// The pauses to try after each fault, in milliseconds.
    spans: &'static [u64],
    /// The number of worlds to try.
    worlds: usize,
}

/// One pause is about a heartbeat long. The other outlasts every lease.
const IN_CI: Scope = Scope {
    length: 2,
    spans: &[70, 1_900],
    worlds: 2,
};

/// Outside the full tier, the scope also has a pause of about one lease.
fn scope() -> Scope {
    match number("TENURE_EXHAUSTIVE") {
        None => IN_CI,
        Some(length) => Scope {
            length: usize::try_from(length).expect("in range"),
            spans: &[70, 900, 2_600],
            worlds: 3,
        },
    }
}

/// The time limit for recovery after the last fault.
const HEALS_WITHIN: Millis = Millis(40_000);

/// A hash of the state of all nodes and servers, without timestamps.
fn shape(world: &World) -> u64 {
    let now = world.assignment();
    let nodes = world.node_ids().map(|node| {
        let (machine, store) = (world.node(node), world.store(node));
        let runs = machine.agent.is_some() && machine.stalled_until <= world.now;
        // Use the distance from the current epoch, not the absolute epoch.
        let behind = now.epoch.0.saturating_sub(store.epoch.0);
        let believes = world.believes(node, 0);
        let believes = believes.map(|epoch| now.epoch.0.saturating_sub(epoch.0));
        let agent = (runs, machine.kept.is_some(), machine.leaving, believes);
        let link = (store.follows, store.linked, behind, store.permits.clone());
        (agent, store.process, store.writable, link)
    });
    let servers = (1..=3).map(|server| {
        let machine = world.server(server);
        let leads = machine.leads == Some(world.term);
        (machine.up, world.is_awake(server), leads)
    });
    let (nodes, servers): (Vec<_>, Vec<_>) = (nodes.collect(), servers.collect());
    let mut hasher = DefaultHasher::new();
    let said = (now.primary, &now.in_sync, &now.syncing, &world.net.cuts);
    format!("{said:?} {nodes:?} {servers:?}").hash(&mut hasher);
    hasher.finish()
}

#[derive(Default)]
struct Reached {
    shapes: BTreeSet<u64>,
    sequences: u64,
}

/// A sequence of faults, and the check that it broke.
type Broken = String;

fn message(path: &[(usize, u64)], what: &str) -> Broken {
    let step = |(letter, span): &(usize, u64)| format!("{}, then {span} ms", LETTERS[*letter].0);
    let steps: Vec<String> = path.iter().map(step).collect();
    format!("{what}\n  after: {}", steps.join("\n  and: "))
}

/// Undoes all cuts, kills and freezes.
fn heal(world: &mut World) {
    world.heal();
    for server in 1..=3 {
        if !world.server(server).up {
            world.start_server(server);
        }
    }
    world.run_until(Millis(6_000), |world| {
        world
            .leader()
            .is_some_and(|leader| world.has_quorum(leader))
    });
    for node in world.node_ids() {
        if world.node(node).kept.is_none() {
            world.power_on(node);
        }
        if world.node(node).agent.is_none() {
            world.start_agent(node);
        }
        match world.store(node).process {
            Process::Running => {}
            Process::Frozen => world.thaw_store(node),
            Process::Gone => world.restart_store(node),
        }
    }
}

/// Checks that the service recovers with every acknowledged write. A blocker for unproven
/// completeness is allowed too: an operator must then accept the loss. In both cases, the world
/// panics if a promise breaks during the healing.
fn ends_well(world: &mut World) {
    heal(world);
    if world.comes(HEALS_WITHIN, World::is_whole) {
        world.run(Millis(300));
        let lost = world.lost();
        assert!(
            lost.is_empty() || has_outlived_all_copies(world),
            "acknowledged and lost: {lost:?}"
        );
    } else {
        assert!(
            world.gap().is_some(),
            "not recovered within {HEALS_WITHIN}: {:?}",
            world.blocked()
        );
    }
}

/// Whether every store has restarted, so that the best survivor has taken over. Its receipt admits
/// the loss, and the world checks that no instance had more (promise 4).
fn has_outlived_all_copies(world: &World) -> bool {
    let mut receipts = world.state.receipts(&world.services[0]);
    receipts.any(|receipt| {
        matches!(
            receipt.account.completeness,
            Completeness::BestSurvivor { .. }
        )
    })
}

/// Extends the sequence by one fault and each pause, and then by every further fault. After a
/// panic, `path` is the sequence that has caused it.
fn explore(
    mut world: World,
    letter: usize,
    scope: &Scope,
    path: &mut Vec<(usize, u64)>,
    reached: &mut Reached,
) {
    let mut passed = 0;
    for span in scope.spans {
        path.push((letter, *span));
        if passed == 0 {
            (LETTERS[letter].1)(&mut world);
        }
        world.run(Millis(span - passed));
        passed = *span;
        reached.shapes.insert(shape(&world));
        if path.len() < scope.length {
            for next in 0..LETTERS.len() {
                explore(world.clone(), next, scope, path, reached);
            }
        } else {
            reached.sequences += 1;
            ends_well(&mut world.clone());
        }
        path.pop();
    }
}

/// Worlds of two and three nodes. Without servers, the primary fences or asks for pledges.
fn worlds() -> Vec<World> {
    let of = |nodes, control_loss| world_of(nodes, control_loss, policy(Mode::STRICT));
    vec![
        of(2, ControlLoss::Pledge),
        of(3, ControlLoss::Pledge),
        of(2, ControlLoss::Fence),
    ]
}

fn world_of(nodes: u64, control_loss: ControlLoss, policy: PrimaryPolicy) -> World {
    let mut setup = Setup::of(7, nodes, policy);
    setup.automation.control_loss = control_loss;
    setup.automation.agent_grace = Millis(1_500);
    setup.automation.replica_grace = Millis(1_500);
    let mut world = World::new(&setup);
    world.noting = false;
    world.run_until(Millis(3_000), World::is_whole);
    world.writing = true;
    world.run(Millis(200));
    world
}

/// A thread's unit of work: one world and one first fault.
fn piece(number: u64, scope: &Scope) -> Result<Reached, Broken> {
    let letters = LETTERS.len() as u64;
    let worlds = worlds();
    let world = worlds[usize::try_from(number / letters).expect("in range")].clone();
    let letter = usize::try_from(number % letters).expect("in range");
    let (mut reached, mut path) = (Reached::default(), Vec::new());
    let search = AssertUnwindSafe(|| explore(world, letter, scope, &mut path, &mut reached));
    match keep_quiet(|| catch_unwind(search)) {
        Ok(()) => Ok(reached),
        Err(panic) => Err(message(&path, &words(&*panic))),
    }
}

impl at_once::Sum for Reached {
    fn join(&mut self, other: Self) {
        self.shapes.extend(other.shapes);
        self.sequences += other.sequences;
    }
}

#[test]
#[ignore = "slow"]
fn a_small_world_recovers_from_every_fault_sequence() {
    let scope = scope();
    let pieces = (scope.worlds * LETTERS.len()) as u64;
    let one = |number| piece(number, &scope);
    let (reached, broken) = at_once::all(Box::new(0..pieces), at_once::threads(), &one);
    if let Some(broken) = broken {
        panic!("{broken}");
    }
    let (states, sequences) = (reached.shapes.len(), reached.sequences);
    println!(
        "{sequences} sequences of {} faults reach {states} states",
        scope.length
    );
    let all =
        (LETTERS.len() * scope.spans.len()).pow(u32::try_from(scope.length).expect("in range"));
    assert_eq!(sequences, (scope.worlds * all) as u64);
    assert!(states > 300, "too few states were reached: {states}");
}

#[test]
#[ignore = "slow"]
#[should_panic(expected = "the incarnation of n2 went from")]
fn a_promise_that_breaks_while_a_blocked_service_heals_is_found() {
    let waits_for_operator = PrimaryPolicy {
        best_survivor: false,
        ..policy(Mode::STRICT)
    };
    let mut world = world_of(2, ControlLoss::Pledge, waits_for_operator);
    world.power_off(1);
    world.power_off(2);
    let mut healed = world.clone();
    ends_well(&mut healed);
    assert!(healed.gap().is_some(), "the service stays blocked");

    // The healing boots this node, whose incarnation then seems to go back.
    world.node_mut(2).incarnation += 10;
    ends_well(&mut world);
}
