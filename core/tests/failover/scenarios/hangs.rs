//! A primary that answers nobody, while its agent runs.

use super::{begun, done, pin, world};
use crate::failover::world::{Setup, World, service};
use tenure_core::records::{Cause, FenceProof, Mode, PinKind};
use tenure_core::values::Millis;

/// The default `stuck_after`, and the time that the failover may take after it.
const STUCK_AFTER: Millis = Millis(2_000);
const FAILOVER: Millis = Millis(300);

/// Freezes the primary until it is replaced, and wakes it beside its successor.
fn is_replaced_in_time(world: &mut World) {
    world.freeze_store(1);
    let took = world.run_until(Millis(8_000), |world| world.moved_to(2));
    let in_time = STUCK_AFTER..=STUCK_AFTER.plus(FAILOVER);
    assert!(in_time.contains(&took), "{took}\n{}", world.describe());
    let account = world.receipt().account;
    assert_eq!(account.cause, Cause::Stuck);
    assert!(matches!(account.fence, FenceProof::LeaseOver { .. }));
    world.thaw_store(1);
    world.run_until(Millis(5_000), World::is_whole);
}

#[test]
fn a_primary_that_hangs_is_replaced_as_soon_as_it_counts_as_stuck() {
    for (seed, mode) in [(1, Mode::STRICT), (2, Mode::SYNCHRONOUS)] {
        let mut world = begun(&Setup::new(seed, mode));
        is_replaced_in_time(&mut world);
        done(world);
    }
}

#[test]
fn a_primary_that_hangs_is_replaced_as_soon_in_the_asynchronous_mode() {
    for max_loss in [None, Some(1_000)] {
        is_replaced_in_time(&mut begun(&Setup::new(3, Mode::Asynchronous { max_loss })));
    }
}

#[test]
fn a_primary_that_hangs_is_replaced_as_soon_under_a_short_lease() {
    let mut world = world(4);
    world.set_lease(&service(), Millis(300));
    world.run(Millis(1_500));
    is_replaced_in_time(&mut world);
    done(world);
}

/// Freezes the primary for this long, during which it must keep its right to write.
fn keeps_its_lease(mut world: World, frozen_for: Millis) {
    let has_lost_lease = |world: &World| world.believes(1, 0).is_none();
    world.freeze_store(1);
    let while_frozen = world.comes(frozen_for, has_lost_lease);
    world.thaw_store(1);
    let afterwards = world.comes(Millis(3_000), has_lost_lease);
    assert!(!while_frozen && !afterwards, "{}", world.describe());
    assert_eq!(world.epoch(), 1);
    done(world);
}

#[test]
fn a_primary_that_wakes_before_it_counts_as_stuck_is_not_fenced() {
    keeps_its_lease(world(5), Millis(1_700));
}

#[test]
fn a_primary_that_hangs_is_not_fenced_while_an_operator_keeps_it() {
    let mut world = world(6);
    world.must(pin(1, PinKind::Up));
    keeps_its_lease(world, Millis(5_000));
}

#[test]
fn a_primary_that_hangs_is_not_fenced_while_no_replica_could_take_over() {
    let mut world = world(7);
    world.kill_store(3);
    keeps_its_lease(world, Millis(4_000));
}
