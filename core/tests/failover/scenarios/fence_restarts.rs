//! The switchover of a store whose fence is a restart, as PostgreSQL's is.

use super::{begun, done};
use crate::failover::world::{Setup, World, policy, service};
use tenure_core::failover::decision::{Activity, BlockerKind, SwitchoverStep};
use tenure_core::records::{Completeness, Ground, Mode, PrimaryPolicy};
use tenure_core::values::{Millis, NodeId};

/// How long the store is down. That is longer than the cluster's budget for a switchover.
const RESTART: Millis = Millis(2_000);
const BUDGET: Millis = Millis(4_000);

fn step(world: &World) -> Option<SwitchoverStep> {
    let Ok(Activity::Switchover { step, .. }) = world.explain_of(&service())?.decision else {
        return None;
    };
    Some(step)
}

/// A switchover from n1 to n2, in which the primary's store has just exited instead of answering
/// its fence. Returns the operator's request too.
fn at_the_fence(seed: u64, switchover_ms: Millis, exit: fn(&mut World, u64)) -> (World, u64) {
    let policy = PrimaryPolicy {
        switchover_ms,
        ..policy(Mode::STRICT)
    };
    let mut world = begun(&Setup::of(seed, 3, policy));
    // The order to fence is then still on its way when the leader has taken that step.
    world.net.server_queue = Millis(5);
    let ask = world.switchover(Some(2));
    world.run_until(Millis(500), |world| {
        step(world) == Some(SwitchoverStep::Fence)
    });
    assert!(!world.store(1).fenced, "the store has answered its fence");
    exit(&mut world, 1);
    (world, ask)
}

#[test]
fn the_exit_does_not_cancel_a_switchover_within_the_budget_of_its_service() {
    let (mut world, ask) = at_the_fence(601, BUDGET, World::stop_store);
    world.run(RESTART);
    assert_eq!(
        (world.epoch(), step(&world)),
        (1, Some(SwitchoverStep::Fence))
    );
    world.restart_store(1);
    assert_eq!(world.answer(ask, Millis(1_500)).unwrap().to, NodeId(2));
    assert_eq!(world.receipt().account.completeness.ground(), Ground::Proof);
    world.run_until(Millis(3_000), World::is_whole);
    done(world);
}

#[test]
fn a_store_that_outlasts_the_budget_is_replaced_on_the_proof_of_its_replicas() {
    let (mut world, ask) = at_the_fence(602, Millis(0), World::stop_store);
    assert_eq!(world.answer(ask, RESTART).unwrap().to, NodeId(2));
    let completeness = world.receipt().account.completeness;
    assert!(
        matches!(completeness, Completeness::Proven { .. }),
        "{completeness:?}"
    );
    done(world);
}

#[test]
fn a_store_that_returns_with_other_data_is_not_compared_with_its_successor() {
    let (mut world, ask) = at_the_fence(603, BUDGET, World::kill_store);
    world.run(RESTART);
    world.restart_store(1);
    assert_eq!(world.answer(ask, Millis(1_500)).unwrap().to, NodeId(2));
    let completeness = world.receipt().account.completeness;
    assert!(
        matches!(completeness, Completeness::Proven { .. }),
        "{completeness:?}"
    );
    done(world);
}

#[test]
fn without_its_successor_the_switchover_ends_at_the_old_primary() {
    let (mut world, ask) = at_the_fence(604, BUDGET, World::stop_store);
    world.power_off(2);
    world.run(RESTART);
    world.restart_store(1);
    let blocker = world.answer(ask, BUDGET).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::Aborted, "{blocker}");
    world.run_until(Millis(5_000), World::serves);
    assert_eq!(world.primary(), 1);
    assert_eq!(world.receipt().account.completeness, Completeness::Kept);
    done(world);
}
