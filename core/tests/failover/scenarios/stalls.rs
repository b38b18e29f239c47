//! A log that commits nothing, although its leader keeps a quorum and grants leases.

use super::{begun, done, seamless, world};
use crate::failover::world::{Place, Setup, Stall, World};
use tenure_core::failover::decision::Blocker;
use tenure_core::health::Severity;
use tenure_core::records::{Mode, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

/// Stalls that last longer than any timeout of the leader.
fn stalls() -> [Stall; 3] {
    Stall::of_each_kind(Millis(60_000))
}

fn is_promotion(command: &Command) -> bool {
    matches!(command, Command::Promote { .. })
}

fn health(world: &World) -> Severity {
    Severity::worst(&world.findings_of(0).expect("a leader"))
}

/// Ends a stall while n2 receives nothing. It would lack every write that n1 has taken meanwhile.
fn release_while_the_successor_lags(world: &mut World) {
    world.net.cut_both(Place::Node(1), Place::Node(2));
    world.run(Millis(500));
    world.release_log();
    world.run(Millis(300));
    world.heal();
    world.run_until(Millis(5_000), World::is_whole);
}

#[test]
fn the_old_primary_stays_fenced_while_a_switchover_can_still_be_committed() {
    for stall in stalls() {
        let mut world = world(400);
        world.stall_log_at(is_promotion, stall);
        world.switchover(Some(2));
        world.run_until(Millis(1_000), World::is_log_stalled);
        assert!(!world.comes(Millis(30_000), World::serves));
        release_while_the_successor_lags(&mut world);
        done(world);
    }
}

#[test]
fn a_primary_that_wakes_up_stays_fenced_while_its_failover_can_still_be_committed() {
    for stall in stalls() {
        let mut world = world(401);
        world.stall_log_at(is_promotion, stall);
        world.stall_node(1, Millis(3_000));
        world.run_until(Millis(2_000), World::is_log_stalled);
        assert!(!world.comes(Millis(30_000), World::serves));
        release_while_the_successor_lags(&mut world);
        done(world);
    }
}

#[test]
fn a_member_stays_detached_while_its_removal_can_still_be_committed() {
    for stall in stalls() {
        let mut world = world(402);
        world.stall_log_at(
            |command| matches!(command, Command::SetMembers { .. }),
            stall,
        );
        world.freeze_store(3);
        world.run_until(Millis(10_000), World::is_log_stalled);
        // Only n3 could acknowledge writes now, and no failover would look for them there.
        world.thaw_store(3);
        world.net.cut_both(Place::Node(1), Place::Node(2));
        world.net.cut_both(Place::Node(2), Place::Node(3));
        world.run(Millis(30_000));
        world.power_off(3);
        world.run(Millis(2_000));
        world.release_log();
        world.run_until(Millis(100), |world| {
            !world.assignment().in_sync.contains(&NodeId(3))
        });
        world.kill_store(1);
        world.run_until(Millis(3_000), |world| world.moved_to(2));
        done(world);
    }
}

#[test]
fn a_switchover_pauses_no_write_while_the_log_commits_nothing() {
    let mut world = world(403);
    world.stall_log(stalls()[0]);
    let ask = world.switchover(None);
    let answer = world.answer(ask, Millis(1_500));
    assert!(
        matches!(answer, Err(Blocker::SwitchoverTimedOut { .. })),
        "{answer:?}"
    );
    world.release_log();
    world.run(Millis(500));
    assert_eq!(world.epoch(), 1);
    seamless(&world);
    done(world);
}

#[test]
fn a_program_is_not_stopped_while_the_log_commits_nothing() {
    let mut world = World::new(&Setup::of(404, 3, PrimaryPolicy::stateless()));
    world.run_programs(Millis(300));
    world.run_until(Millis(5_000), World::is_whole);
    world.stall_log(stalls()[0]);
    let ask = world.switchover(None);
    assert!(!world.comes(Millis(3_000), |world| !world.serves()));
    assert!(world.answers[&ask].is_err());
}

#[test]
fn a_pause_that_outlasts_its_budget_is_critical() {
    let mut world = begun(&Setup::new(405, Mode::STRICT));
    world.stall_log_at(is_promotion, stalls()[0]);
    world.switchover(None);
    world.run_until(Millis(1_000), World::is_log_stalled);
    assert_eq!(health(&world), Severity::Warning);
    world.run(world.state.automation().switchover);
    assert_eq!(health(&world), Severity::Critical);
}
