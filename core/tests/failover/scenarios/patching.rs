//! The lock for patching: one node has it, and keeps it until its instances are in sync.

use super::{begun, done, world};
use crate::failover::world::{Setup, World, policy};
use tenure_core::records::{Cause, Lifecycle, Mode};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Millis, NodeId, Note};

fn set(world: &mut World, node: u64, to: Lifecycle) -> Outcome {
    world.commit(Command::SetLifecycle {
        node: NodeId(node).into(),
        expected: world.state.nodes()[&NodeId(node)].modified,
        to,
        reason: Note::default(),
        accept_loss: false,
    })
}

fn stage(world: &World, node: u64) -> Lifecycle {
    world.state.nodes()[&NodeId(node)].lifecycle
}

fn gets_lock(world: &mut World, node: u64) -> bool {
    set(world, node, Lifecycle::Patching).into_result().is_ok()
}

#[test]
fn the_lock_moves_the_primary_and_lasts_through_a_reboot() {
    let mut world = world(1);
    assert!(gets_lock(&mut world, 1));
    assert!(!gets_lock(&mut world, 2));
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::Drain);
    // The machine is in sync for as long as its reboot has not begun.
    world.run(Millis(5_000));
    assert_eq!(stage(&world, 1), Lifecycle::Patching);
    world.power_off(1);
    world.run(Millis(30_000));
    assert!(!gets_lock(&mut world, 3));
    world.power_on(1);
    world.run_until(Millis(15_000), |world| stage(world, 1) == Lifecycle::Active);
    assert!(world.is_whole(), "{}", world.describe());
    assert!(gets_lock(&mut world, 3));
    done(world);
}

#[test]
fn a_database_that_does_not_come_back_keeps_the_lock() {
    let mut world = world(2);
    assert!(gets_lock(&mut world, 3));
    world.stop_store(3);
    world.run(Millis(200));
    assert!(
        set(&mut world, 3, Lifecycle::Returning)
            .into_result()
            .is_ok()
    );
    world.run(Millis(30_000));
    assert!(!gets_lock(&mut world, 2));
    world.restart_store(3);
    world.run_until(Millis(15_000), |world| stage(world, 3) == Lifecycle::Active);
    assert!(world.is_whole(), "{}", world.describe());
    done(world);
}

#[test]
fn a_database_that_fails_right_after_the_patch_keeps_the_lock() {
    let mut world = world(4);
    assert!(gets_lock(&mut world, 3));
    assert!(
        set(&mut world, 3, Lifecycle::Returning)
            .into_result()
            .is_ok()
    );
    world.run(Millis(2_000));
    world.stop_store(3);
    world.run(Millis(30_000));
    assert_eq!(stage(&world, 3), Lifecycle::Returning);
}

#[test]
fn no_stage_that_an_operator_has_set_leads_to_the_lock() {
    let mut world = world(3);
    for operators in [Lifecycle::Draining, Lifecycle::Maintenance] {
        assert!(set(&mut world, 3, operators).into_result().is_ok());
        assert!(!gets_lock(&mut world, 3));
        assert!(
            set(&mut world, 3, Lifecycle::Returning)
                .into_result()
                .is_err()
        );
    }
}

#[test]
fn a_locked_machine_takes_over_only_if_no_other_can() {
    for (nodes, successor) in [(3, 3), (2, 2)] {
        let mut world = begun(&Setup::of(5, nodes, policy(Mode::SYNCHRONOUS)));
        assert!(gets_lock(&mut world, 2));
        world.run(Millis(200));
        world.kill_store(1);
        world.run_until(Millis(500), |world| world.moved_to(2));
        assert_eq!(world.primary(), successor);
        assert!(world.receipt().account.completeness.is_lossless());
        done(world);
    }
}
