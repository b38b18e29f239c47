//! Stalls of the log. The leader keeps its quorum and grants leases, but none of its proposals is
//! decided, for longer than any timeout.

use crate::world::{Place, Stall, World};
use tenure_core::state::Command;
use tenure_core::values::Millis;

/// How long a stall that is aimed at a proposal waits for it.
const PROPOSED_WITHIN: Millis = Millis(6_000);

/// Sometimes stalls the log: at any moment, or just as the leader proposes a change.
pub fn sometimes(world: &mut World) {
    // Most other faults leave a service that could not change its primary or its members anyway.
    let chance = if world.is_whole() { 60 } else { 10 };
    if !world.dice.percent(chance) || world.primary() == 0 {
        return;
    }
    let most = world.dice.pick([2_000, 40_000, 40_000]).expect("not empty");
    let span = Millis(most / 2 + world.dice.below(most / 2));
    let stall = world
        .dice
        .pick(Stall::of_each_kind(span))
        .expect("not empty");
    match world.dice.below(4) {
        0 => world.stall_log(stall),
        1 => at_a_change_of_members(world, stall),
        _ => at_a_promotion(world, stall),
    }
}

/// The old primary could serve again during the stall.
fn at_a_promotion(world: &mut World, stall: Stall) {
    world.stall_log_at(|command| matches!(command, Command::Promote { .. }), stall);
    if world.dice.percent(50) {
        world.switchover(None);
    } else {
        world.stall_node(world.primary(), world.longest_lease.plus(Millis(500)));
    }
    if world.comes(PROPOSED_WITHIN, World::is_log_stalled) {
        world.count("log stalled at a promotion");
        world.run(stall.span);
    }
    world.release_log();
}

/// A replica is frozen until the leader proposes to drop it. It then returns while the others are
/// cut off, so the primary would be glad of its acknowledgements. Last, the primary dies.
fn at_a_change_of_members(world: &mut World, stall: Stall) {
    let primary = world.primary();
    let replicas: Vec<u64> = world.node_ids().filter(|node| *node != primary).collect();
    let dropped = world.dice.pick(replicas.clone()).expect("a replica");
    world.stall_log_at(
        |command| matches!(command, Command::SetMembers { .. }),
        stall,
    );
    world.freeze_store(dropped);
    let has_stalled = world.comes(PROPOSED_WITHIN, World::is_log_stalled);
    world.thaw_store(dropped);
    if has_stalled {
        world.count("log stalled at a change of members");
        for other in replicas.into_iter().filter(|node| *node != dropped) {
            world.net.cut_both(Place::Node(primary), Place::Node(other));
        }
        let until_just_after = stall.span.plus(Millis(world.dice.below(100)));
        world.run(until_just_after);
        world.kill_store(primary);
        world.heal();
    }
    world.release_log();
}
