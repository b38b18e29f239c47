//! Pairs of faults: the second one hits an event of the recovery from the first, while one replica
//! lags.

use super::guards::start_agent;
use crate::world::World;
use tenure_core::values::{Millis, Moment};

/// How long the second fault waits for its event.
const WITHIN: Millis = Millis(4_000);

/// An event of a recovery.
#[derive(Debug, Clone, Copy)]
enum Trigger {
    /// The log names a new primary.
    Decision,
    /// The new primary has had a write acknowledged.
    FirstWrite,
    /// The lagging replica has attached to the new primary.
    Attach,
    /// The lagging replica has discarded its data for a full copy.
    Copy,
}

/// Replaces the primary while a replica lags, and injects another fault at an event of that change.
pub fn two_faults(world: &mut World) {
    let (primary, epoch) = (world.primary(), world.epoch());
    let others = world.node_ids().filter(|node| *node != primary);
    let Some(lagging) = world.dice.pick(others).filter(|_| primary > 0) else {
        return;
    };
    let lag = Millis(50 + world.dice.below(400));
    world.store_mut(lagging).lag = lag;
    world.run(lag);
    let triggers = [
        Trigger::Decision,
        Trigger::FirstWrite,
        Trigger::Attach,
        Trigger::Copy,
    ];
    let trigger = world.dice.pick(triggers).expect("not empty");
    world.store_mut(lagging).needs_copy |= matches!(trigger, Trigger::Copy);
    match world.dice.below(3) {
        0 => drop(world.switchover(None)),
        1 => world.kill_store(primary),
        _ => world.restart_store(primary),
    }
    let has_come = |world: &World| {
        let store = world.store(lagging);
        world.epoch() > epoch
            && match trigger {
                Trigger::Decision => true,
                Trigger::FirstWrite => world
                    .acked()
                    .last()
                    .is_some_and(|write| write.epoch.0 > epoch),
                Trigger::Attach => {
                    store.linked
                        && store
                            .follows
                            .is_some_and(|source| source.0 == world.primary())
                }
                Trigger::Copy => store.log.is_empty(),
            }
    };
    if !world.comes(WITHIN, has_come) {
        return;
    }
    world.count(&format!("second fault at: {trigger:?}"));
    let delay = Millis(world.dice.below(30));
    world.run(delay);
    second_fault(world, lagging);
}

/// Kills the new primary, possibly after one more fault.
fn second_fault(world: &mut World, lagging: u64) {
    let primary = world.primary().max(1);
    let any = world.dice.pick(world.node_ids()).expect("not empty");
    match world.dice.below(6) {
        0 => world.store_mut(any).is_mute = true,
        1 => world.restart_store(any),
        2 => {
            world.kill_agent(lagging);
            start_agent(world, lagging);
        }
        _ => {}
    }
    if world.dice.percent(70) {
        world.kill_store(primary);
    } else {
        world.power_off(primary);
    }
}

/// Restarts a store without its data, and hits it again before it has a new copy.
pub fn while_empty(world: &mut World, node: u64) {
    if world.node(node).kept.is_none() {
        return;
    }
    world.restart_store(node);
    let store = world.store_mut(node);
    store.wipe();
    (store.loads_until, store.barred) = (Moment(0), true);
    world.run(Millis(50));
    match world.dice.below(3) {
        0 => world.kill_store(node),
        1 => world.freeze_store(node),
        _ => world.bar_agent(node),
    }
    world.store_mut(node).barred = false;
}
