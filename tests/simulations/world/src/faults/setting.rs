//! The world of a seed: policy, intervals, size and clock drift.

use crate::{
    Dice,
    store::Flavor,
    world::{Setup, World, policy},
};
use tenure_core::copies::repair::Limits;
use tenure_core::records::{
    Automation, ControlLoss, CopiesPolicy, Health, Mode, Policy, PrimaryPolicy,
};
use tenure_core::values::Millis;

/// In one of this many seeds, clocks jump. Checks that depend on clocks are skipped there.
const BROKEN_CLOCKS: u64 = 16;

pub fn has_broken_clocks(seed: u64) -> bool {
    seed.is_multiple_of(BROKEN_CLOCKS)
}

/// In one of this many seeds, operators name the primary without a proof.
const NAMED_BY_HAND: u64 = 8;

pub fn is_named_by_hand(seed: u64) -> bool {
    seed % NAMED_BY_HAND == 3
}

/// In one of this many seeds, operators restore earlier states. Services with copies are left out,
/// because nothing rebuilds their catalog yet.
const RESTORES: u64 = 4;

pub fn has_restores(seed: u64) -> bool {
    seed % RESTORES == 2
}

/// In one of this many seeds, the first service has no data.
const STATELESS: u64 = 7;

fn is_stateless(seed: u64) -> bool {
    seed % STATELESS == 6 && !is_named_by_hand(seed)
}

/// In one of this many seeds, operators give services leases of their own.
const SERVICE_LEASES: u64 = 11;

pub fn has_service_leases(seed: u64) -> bool {
    seed % SERVICE_LEASES == 4
}

/// In one of this many seeds, the servers' disks stall while their heartbeats succeed.
const LOG_STALLS: u64 = 5;

pub fn has_log_stalls(seed: u64) -> bool {
    seed % LOG_STALLS == 2
}

/// In one of this many seeds, operators change whether writes wait for replicas.
const POLICY_CHANGES: u64 = 9;

pub fn has_policy_changes(seed: u64) -> bool {
    seed % POLICY_CHANGES == 1 && !is_stateless(seed) && !has_restores(seed)
}

/// One of this many seeds ends with a permanent network cut.
const STAYS_CUT: u64 = 4;

pub fn stays_cut(seed: u64) -> bool {
    seed % STAYS_CUT == 1
}

/// One of this many seeds has the synchronous mode in place of the strict one, as all pairs have.
const SYNCHRONOUS: u64 = 6;

pub fn setting(seed: u64) -> Setup {
    let mut dice = Dice::new(seed ^ 0x005e_7715_e771);
    let nodes = dice.pick([2, 3, 3, 3, 3, 4, 5, 6]).expect("not empty");
    let replicas = u32::try_from(nodes - 1).expect("in range");
    let asynchronous = match dice.below(20) {
        0..13 => None,
        13..16 => Some(Mode::Asynchronous {
            max_loss: Some(dice.below(200)),
        }),
        _ => Some(Mode::ASYNCHRONOUS),
    };
    let acks = if replicas > 1 && dice.percent(30) {
        2
    } else {
        1
    };
    let mode = asynchronous.unwrap_or(match nodes == 2 || seed % SYNCHRONOUS == 5 {
        true => Mode::Synchronous { acks },
        false => Mode::Strict { acks },
    });
    let of_first = PrimaryPolicy {
        replicas,
        anti_flap_ms: Millis(if dice.percent(25) {
            dice.below(6_000)
        } else {
            0
        }),
        ..policy(mode)
    };
    let mut setup = Setup::of(seed, nodes, of_first);
    setup.automation = automation(&mut dice);
    if is_named_by_hand(seed) {
        // An operator may name an instance that the primary does not ask for pledges. So pledges
        // are unsafe here.
        setup.automation.control_loss = ControlLoss::Fence;
    }
    for zone in &mut setup.zones {
        *zone = dice.pick(["a", "a", "b", "c"]).expect("not empty");
    }
    for (_, preference) in &mut setup.services[0].2 {
        *preference = u32::try_from(50 + dice.below(100)).expect("in range");
    }
    if nodes > 2 && dice.percent(25) {
        let beside = PrimaryPolicy {
            replicas: 1,
            mode: asynchronous.unwrap_or(Mode::STRICT),
            ..of_first
        };
        setup = setup.with("beside", Policy::Primary(beside), &[nodes, 1, 2]);
    }
    if let (Policy::Primary(first), true) = (&mut setup.services[0].1, is_stateless(seed)) {
        *first = PrimaryPolicy {
            replicas,
            anti_flap_ms: first.anti_flap_ms,
            needs_quorum: seed.is_multiple_of(3),
            ..PrimaryPolicy::stateless()
        };
    }
    if dice.percent(20) {
        let equals = Policy::default_for(tenure_core::records::ServiceKind::Peers);
        setup = setup.with("web-server", equals, &(1..=nodes).collect::<Vec<_>>());
    }
    (setup.flavor, setup.copy_time) = stores(seed);
    let mut dice = Dice::new(seed ^ 0x0017_e375);
    if dice.percent(35) && !has_restores(seed) {
        let stored = Policy::Copies(stored(&mut dice, nodes));
        setup = setup.with("git-server", stored, &(1..=nodes).collect::<Vec<_>>());
    }
    setup
}

/// Which real store the stores imitate, and how long a copy of all their data takes.
pub fn stores(seed: u64) -> (Flavor, Millis) {
    let mut dice = Dice::new(seed ^ 0x00f1_a704);
    let flavor = match dice.below(6) {
        0..3 => Flavor::Redis,
        3..5 => Flavor::Sql,
        _ => return (Flavor::Plain, Millis(0)),
    };
    (
        flavor,
        Millis(dice.pick([20, 200, 1_000]).expect("not empty")),
    )
}

/// A random policy for a service that stores copies.
fn stored(dice: &mut Dice, nodes: u64) -> CopiesPolicy {
    let copies = u32::try_from(1 + dice.below(nodes.min(3))).expect("in range");
    CopiesPolicy {
        copies,
        write_min: u32::try_from(1 + dice.below(copies.into())).expect("in range"),
        spread_zones: dice.percent(70),
        repair_grace_ms: Millis(dice.below(4_000)),
        transfers_per_node: u32::try_from(1 + dice.below(8)).expect("in range"),
        verify_every_ms: Millis(10_000),
    }
}

/// Random valid settings, close to those of a real deployment.
fn automation(dice: &mut Dice) -> Automation {
    let lease = dice.pick([300, 500, 1_000, 1_000, 1_000, 2_500]);
    let lease = lease.expect("not empty");
    let beat = lease / dice.pick([3, 5, 10]).expect("not empty");
    let drift = dice.pick([0, 2, 10, 10, 50]).expect("not empty");
    let storm = dice.percent(40);
    Automation {
        fast_heartbeat: Millis(beat),
        fast_lease: Millis(lease),
        drift_permille: drift,
        control_loss: if dice.percent(80) {
            ControlLoss::Pledge
        } else {
            ControlLoss::Fence
        },
        agent_grace: Millis(lease + dice.below(4_000)),
        replica_grace: Millis(lease + dice.below(3_000)),
        stuck_after: Millis(300 + dice.below(2_000)),
        survey: Millis(50 + dice.below(250)),
        switchover: Millis(200 + dice.below(1_300)),
        storm_window: Millis(1_000 + dice.below(9_000)),
        storm_budget: if storm { 1 } else { 2 },
        ..Automation::default()
    }
}

/// Makes clocks drift apart, up to the allowed limit.
pub fn drift(world: &mut World) {
    let most = i64::from(world.state.automation().drift_permille);
    for node in world.node_ids() {
        world.node_mut(node).drift = world.dice.pick([0, most, most / 2]).expect("not empty");
    }
    for server in 1..=3 {
        world.server_mut(server).drift = world.dice.pick([0, most, most / 2]).expect("not empty");
    }
}

/// Gives some stores a lasting warning, and hides the processes of some from their agents.
pub fn vary_stores(world: &mut World) {
    for node in world.node_ids() {
        let (has_warning, is_remote) = (world.dice.percent(30), world.dice.percent(40));
        let store = world.store_mut(node);
        store.is_remote = is_remote;
        if has_warning {
            store.health = Health::Degraded;
        }
    }
}

/// In most seeds without data, makes the instances programs, which a planned move waits for.
pub fn vary_programs(world: &mut World, seed: u64) {
    let mut dice = Dice::new(seed ^ 0x0057_0b5e);
    if is_stateless(seed) && dice.percent(70) {
        world.run_programs(Millis(dice.pick([0, 300, 3_000]).expect("not empty")));
    }
}

/// The time limit for recovery after the faults. It is twice the sum of all waits that may follow
/// each other, plus the timeout of a proposal.
pub fn heals_within(world: &World) -> Millis {
    let automation = world.state.automation();
    let mut flap = 0;
    for service in world.state.services().values() {
        if let Policy::Primary(policy) = service.policy {
            flap = policy.anti_flap_ms.0.max(flap);
        }
    }
    let once = [
        automation.agent_grace.0,
        automation.replica_grace.0,
        automation.stuck_after.0,
        automation.switchover.0,
        automation.survey.0,
        automation.storm_window.0,
        4 * world.longest_lease.0,
        flap,
    ];
    Millis(15_000 + 2 * once.iter().sum::<u64>())
}

/// The time limit for restoring all copies. It allows for the backoff of failed transfers and the
/// grace of lost nodes.
pub fn items_heal_within(world: &World) -> Millis {
    let mut grace = 0;
    for service in world.state.services().values() {
        if let Policy::Copies(policy) = service.policy {
            grace = policy.repair_grace_ms.0.max(grace);
        }
    }
    Millis(heals_within(world).0 + 2 * grace + 2 * Limits::default().backoff_max.0)
}
