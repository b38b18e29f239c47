//! Policies that allow loss: which failovers they permit, and how the receipt reports the loss.

use super::begun;
use crate::failover::{
    store::Flavor,
    world::{Place, Setup, Stall, World},
};
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::records::{Completeness, Evidence, Mode};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

/// A world that has lost the primary and the only up-to-date replica. The remaining replica lags
/// behind.
fn behind(loss: Mode, seed: u64) -> World {
    let mut world = begun(&Setup::new(seed, loss));
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(1_000));
    world.power_off(1);
    world.power_off(2);
    world.heal();
    world
}

/// The number of acknowledged writes that the primary lacks.
fn lost(world: &World) -> u64 {
    world.lost().len() as u64
}

#[test]
fn the_policy_never_blocks_an_unproven_failover() {
    let mut world = behind(Mode::STRICT, 60);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1);
    let blocked = world.blocked().unwrap();
    assert_eq!(blocked.kind(), BlockerKind::NotProven, "{blocked}");
    super::assert_missing(&world, "n2", super::Unusable::NoAnswer);
    // While nothing changes, the leader repeats no survey and commits nothing.
    let committed = world.committed();
    world.run(Millis(20_000));
    assert_eq!(world.committed(), committed);
    assert_eq!(world.blocked(), Some(blocked));
}

#[test]
fn a_bound_is_kept_and_the_receipt_says_how_much() {
    let mut world = behind(
        Mode::Asynchronous {
            max_loss: Some(1_000),
        },
        61,
    );
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 3);
    let Completeness::Bounded { lacks } = world.receipt().account.completeness else {
        panic!("{:?}", world.receipt());
    };
    // The receipt cannot count writes made after the old primary's last heartbeat.
    let unreported = (100 + 40) / 5 + 2;
    let really = lost(&world);
    assert!(
        really > 100 && really <= lacks + unreported,
        "{really} of {lacks}"
    );
    assert_eq!(world.assignment().loss.0, 1);
    assert_eq!(world.assignment().in_sync, [NodeId(3)].into());
}

#[test]
fn a_failover_over_the_loss_bound_is_blocked() {
    let mut world = behind(Mode::Asynchronous { max_loss: Some(50) }, 62);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1);
    assert_eq!(world.blocked().unwrap().kind(), BlockerKind::NotProven);
}

#[test]
fn a_new_leader_does_not_know_the_position_of_the_old_primary() {
    for (loss, moves) in [
        (
            Mode::Asynchronous {
                max_loss: Some(1_000_000),
            },
            false,
        ),
        (Mode::ASYNCHRONOUS, true),
    ] {
        let mut world = behind(loss, 63);
        world.kill_server(1);
        let moved = world.comes(Millis(6_000), |world| world.moved_to(2));
        assert_eq!(moved, moves, "{loss}\n{}", world.describe());
        if moved {
            assert_eq!(world.receipt().account.completeness, Completeness::Unknown);
            assert_eq!(world.assignment().loss.0, 1);
        }
    }
}

/// A world whose primary has exited, while both replicas answer but lack its last 100 writes or so.
fn both_behind(loss: Mode, seed: u64) -> World {
    let mut world = begun(&Setup::new(seed, loss));
    for replica in 2..=3 {
        world.store_mut(replica).lag = Millis(600);
    }
    world.run(Millis(1_000));
    world.kill_store(1);
    world
}

#[test]
fn the_bound_is_kept_although_every_replica_answers() {
    let mut world = both_behind(Mode::Asynchronous { max_loss: Some(10) }, 64);
    world.run(Millis(5_000));
    assert_eq!(world.epoch(), 1);
    assert_eq!(world.blocked().unwrap().kind(), BlockerKind::NotProven);
}

#[test]
fn a_failover_is_proven_only_if_writes_have_waited_for_replicas() {
    for loss in [
        Mode::STRICT,
        Mode::Asynchronous {
            max_loss: Some(1_000),
        },
        Mode::ASYNCHRONOUS,
    ] {
        let mut world = both_behind(loss, 64);
        world.run_until(Millis(100), |world| world.moved_to(2));
        let is_strict = loss == Mode::STRICT;
        let completeness = world.receipt().account.completeness;
        assert_eq!(lost(&world) == 0, is_strict, "{loss}");
        assert_eq!(completeness.is_lossless(), is_strict, "{loss}");
        assert_eq!(world.assignment().loss.0, u64::from(!is_strict), "{loss}");
    }
}

#[test]
fn a_failover_that_may_lose_writes_fences_nothing_unless_the_operator_accepts_that() {
    let mut world = begun(&Setup::new(80, Mode::ASYNCHRONOUS));
    let ask = world.failover(None, false, false);
    assert!(world.answer(ask, Millis(500)).is_err());
    world.run(Millis(500));
    super::seamless(&world);
    let ask = world.failover(None, true, false);
    assert!(world.answer(ask, Millis(500)).is_ok());
}

/// The primary hears of the new policy, but goes on without waiting until its driver has acted.
#[test]
fn a_stricter_policy_proves_nothing_before_the_primary_waits_for_replicas() {
    for delay in (0..600).step_by(20) {
        let mut world = begun(&Setup::new(81 + delay, Mode::ASYNCHRONOUS));
        for replica in 2..=3 {
            world.store_mut(replica).lag = Millis(40);
        }
        world.net.weather.slow_driver = (100, 600);
        world.set_mode(Mode::STRICT);
        world.run(Millis(delay));
        world.kill_store(1);
        world.net.weather.slow_driver = (0, 0);
        if world.comes(Millis(2_000), |world| world.moved_to(2)) {
            assert_eq!(lost(&world), 0, "after {delay} ms");
        }
    }
}

/// The most advanced replica wins, not the most preferred one.
#[test]
fn data_come_before_preference() {
    let mut setup = Setup::new(65, Mode::ASYNCHRONOUS);
    setup.services[0].2 = vec![(1, 100), (2, 10), (3, 1_000)];
    let mut world = begun(&setup);
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(500));
    world.heal();
    world.kill_store(1);
    world.run_until(Millis(500), |world| world.moved_to(2));
    assert_eq!(world.primary(), 2);
    assert_eq!(lost(&world), 0);
}

/// A primary that restarts empty, like Redis without its file, must not wipe the replicas. This
/// holds even if the policy allows loss.
#[test]
fn a_primary_that_comes_back_empty_does_not_wipe_the_others() {
    for loss in [
        Mode::STRICT,
        Mode::Asynchronous { max_loss: Some(5) },
        Mode::ASYNCHRONOUS,
    ] {
        let mut world = begun(&Setup::new(66, loss));
        world.store_mut(1).restart(usize::MAX);
        world.run_until(Millis(1_000), |world| world.moved_to(2));
        world.run_until(Millis(3_000), World::is_whole);
        assert_eq!(lost(&world), 0, "{loss}");
    }
}

/// If loss is allowed, the only remaining instance resumes with the data that it has.
#[test]
fn a_primary_that_restarts_with_less_resumes_if_no_replica_has_more() {
    let mut world = begun(&Setup::new(67, Mode::ASYNCHRONOUS));
    world.power_off(2);
    world.power_off(3);
    world.run(Millis(500));
    world.restart_store(1);
    // It waits for the agent's grace first, because both replicas were in sync and may be booting.
    world.run_until(Millis(13_000), World::serves);
    assert_eq!(world.primary(), 1);
}

/// A world after a power cut. Node 1 was dead for a whole epoch before it, and only its store runs
/// again. The primary's node has booted, but its store is still down.
fn stale_node_boots_first(flavor: Flavor, seed: u64) -> World {
    let mut world = begun(&Setup {
        flavor,
        ..Setup::new(seed, Mode::ASYNCHRONOUS)
    });
    world.power_off(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    world.run(Millis(2_000));
    (2..=3).for_each(|node| world.power_off(node));
    world.power_on(1).expect("a leader");
    world.power_on(2).expect("a leader");
    world.kill_store(2);
    world
}

/// Whether the primary has the writes that were acknowledged in epoch 2, apart from the last ones
/// before the power cut.
fn has_kept_the_later_epoch(world: &World) -> bool {
    let is_of_epoch_2 = |number: &u64| {
        world
            .acked()
            .iter()
            .any(|write| write.number == *number && write.epoch.0 == 2)
    };
    world.store(world.primary()).log.iter().any(is_of_epoch_2)
}

#[test]
fn after_a_power_cut_a_stale_node_does_not_overwrite_the_others() {
    for (flavor, seed) in [
        (Flavor::Redis, 70),
        (Flavor::Redis, 71),
        (Flavor::Sql, 72),
        (Flavor::Plain, 73),
    ] {
        let mut world = stale_node_boots_first(flavor, seed);
        world.run(Millis(5_000));
        assert!(
            matches!(world.blocked(), Some(Blocker::MayHaveMore { .. })),
            "{:?}",
            world.blocked()
        );
        world.restart_store(2);
        world.power_on(3).expect("a leader");
        world.run_until(Millis(20_000), World::is_whole);
        assert!(
            has_kept_the_later_epoch(&world),
            "{flavor:?}\n{}",
            world.describe()
        );
    }
}

#[test]
fn a_stale_node_waits_for_a_long_crash_recovery_but_not_for_ever() {
    let mut world = stale_node_boots_first(Flavor::Sql, 74);
    world.run(Millis(30_000));
    assert_eq!(world.epoch(), 2);
    let mut alone = world.clone();
    alone.run(Millis(260_000));
    alone.run_until(Millis(15_000), |world| world.moved_to(3));

    world.restart_store(2);
    world.run_until(Millis(15_000), |world| world.moved_to(3));
    assert_eq!(world.primary(), 2);
}

#[test]
fn a_primary_that_returns_first_and_without_data_waits_for_its_replicas() {
    let mut world = begun(&Setup {
        flavor: Flavor::Redis,
        ..Setup::new(75, Mode::ASYNCHRONOUS)
    });
    for node in 1..=3 {
        world.kill_agent(node);
        world.kill_store(node);
    }
    world.run(Millis(20_000));
    world.store_mut(1).restart(usize::MAX);
    world.start_agent(1);
    world.run(Millis(3_000));
    for node in 2..=3 {
        world.store_mut(node).restart(0);
        world.start_agent(node);
    }
    world.run_until(Millis(15_000), World::is_whole);
    assert_eq!(world.lost(), Vec::<u64>::new());
}

#[test]
fn a_failover_that_would_lose_writes_waits_for_a_late_answer() {
    let mut world = begun(&Setup::new(76, Mode::ASYNCHRONOUS));
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(500));
    world.kill_store(1);
    // Node 2 has every write, and misses the survey's time.
    world.stall_node(2, Millis(400));
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 2);
    assert_eq!(lost(&world), 0);
}

/// A world whose primary gets stuck while both replicas are back from an older append-only file.
fn stuck_with_stale_replicas(seed: u64) -> World {
    let mut world = begun(&Setup {
        flavor: Flavor::Redis,
        ..Setup::new(seed, Mode::ASYNCHRONOUS)
    });
    for node in 2..=3 {
        world.net.cut_both(Place::Node(1), Place::Node(node));
        world.store_mut(node).restart(20);
        world.store_mut(node).forget_history(1_000 + node);
    }
    world.jam_store(1);
    world
}

#[test]
fn a_stuck_primary_gets_some_time_before_a_stale_replica_replaces_it() {
    let mut world = stuck_with_stale_replicas(77);
    world.run(Millis(8_000));
    assert_eq!(world.epoch(), 1);
    assert_eq!(
        world.blocked().map(|blocker| blocker.kind()),
        Some(BlockerKind::NotProven)
    );

    let mut stays_stuck = world.clone();
    // The grace begins when the primary counts as stuck, which takes 2 s.
    stays_stuck.run_until(Millis(4_500), |world| world.moved_to(2));

    world.store_mut(1).jammed = false;
    world.heal();
    world.run_until(Millis(10_000), World::is_whole);
    assert_eq!((world.epoch(), lost(&world)), (1, 0));
}

/// Redis forgets its position when it restarts from its append-only file. Only the test writes
/// compare then, and the primary and a lagging replica often have the same one.
#[test]
fn a_primary_that_restarts_with_all_its_data_is_preferred_to_a_replica_that_lags() {
    for offset in 0..20 {
        let mut world = begun(&Setup {
            flavor: Flavor::Redis,
            ..Setup::new(78, Mode::ASYNCHRONOUS)
        });
        world.run(Millis(500 + 5 * offset));
        world.net.cut_both(Place::Node(1), Place::Node(3));
        world.run(Millis(60));
        world.writing = false;
        // The leader hears the primary's last position.
        world.run(Millis(300));
        world.power_off(2);
        world.heal();
        world.store_mut(1).restart(0);
        world.store_mut(1).forget_history(1_000);
        world.run_until(Millis(15_000), |world| world.moved_to(2));
        assert_eq!(lost(&world), 0, "{offset}\n{}", world.describe());
    }
}

#[test]
fn the_position_of_a_frozen_primary_bounds_no_loss_for_a_new_leader() {
    let mut world = begun(&Setup::new(79, Mode::STRICT));
    // The primary takes a write that no replica has, and the old leader cannot act on the freeze.
    world.cut_from_servers(2);
    world.cut_from_servers(3);
    world.run(Millis(1_500));
    world.freeze_store(1);
    world.run(Millis(5_000));
    world.kill_server(1);
    world.run(Millis(2_000));
    world.heal();
    world.kill_store(1);
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    let evidence = world.receipt().account.evidence;
    let is_too_short = |evidence: &Evidence| matches!(evidence, Evidence::Covered { within, .. } if *within < Millis(7_000));
    assert!(!evidence.iter().any(is_too_short), "{evidence:?}");
}

/// The first receipt bounds the loss by the data that the instance had when it was chosen.
#[test]
fn a_successor_that_loses_its_data_before_it_serves_gets_another_receipt() {
    let mut world = begun(&Setup::new(66, Mode::ASYNCHRONOUS));
    world.kill_agent(2);
    // The successor must not hear of its promotion before it loses its data.
    world.stall_log_at(
        |command| matches!(command, Command::Promote { .. }),
        Stall {
            span: Millis(100),
            proposal_timeout: None,
        },
    );
    world.kill_store(1);
    world.run_until(Millis(3_000), World::is_log_stalled);
    world.cut_from_servers(3);
    world.run_until(Millis(3_000), |world| world.epoch() == 2);
    assert_eq!(world.primary(), 3);
    assert!(world.believes(3, 0).is_none());
    world.restart_store(3);
    world.store_mut(3).wipe();
    world.run(Millis(50));
    world.heal();
    // The empty successor first waits for the other instances, for the agent's grace.
    world.run_until(Millis(12_000), |world| world.store(3).is_open());
    assert_eq!(world.store(3).epoch.0, 3);
}
