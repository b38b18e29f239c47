//! Outages that end by themselves (promise 12), and those that one command of an operator ends.

use super::{begun, done, pin, world};
use crate::failover::store::Flavor;
use crate::failover::world::{Setup, World, policy};
use tenure_core::failover::decision::{Blocker, ProofGap};
use tenure_core::records::{
    Cause, Completeness, FenceProof, Mode, NodeRef, PauseKind, PinKind, PrimaryPolicy,
};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

/// The primary comes last, so that no replica can take over.
const REPLICAS_FIRST: [u64; 3] = [3, 2, 1];

fn with_each(world: &mut World, act: impl Fn(&mut World, u64)) {
    for node in REPLICAS_FIRST {
        act(world, node);
    }
    world.run(Millis(200));
}

fn pair() -> PrimaryPolicy {
    PrimaryPolicy {
        replicas: 1,
        ..policy(Mode::SYNCHRONOUS)
    }
}

fn works_again(world: &World) -> bool {
    world.epoch() > 1 && world.is_whole()
}

#[test]
fn an_orderly_restart_of_all_stores_needs_no_operator() {
    let mut world = world(1);
    with_each(&mut world, World::stop_store);
    with_each(&mut world, World::restart_store);
    world.run_until(Millis(2_000), works_again);
    assert!(world.receipt().account.completeness.is_lossless());
    done(world);
}

#[test]
fn a_primary_that_has_kept_its_data_goes_on_after_a_reboot_of_all_machines() {
    let mut world = world(2);
    with_each(&mut world, |world, node| {
        if node == 1 {
            world.stop_store(node);
        }
        world.power_off(node);
    });
    with_each(&mut world, |world, node| {
        world.power_on(node).expect("it joins")
    });
    world.run_until(Millis(4_000), works_again);
    assert_eq!(world.receipt().account.completeness, Completeness::Kept);
    done(world);
}

#[test]
fn a_primary_that_goes_on_drops_no_member_without_detaching_it() {
    let mut world = world(6);
    world.kill_agent(3);
    world.run(Millis(1_500));
    world.stop_store(1);
    world.restart_store(1);
    world.run_until(Millis(3_000), |world| world.epoch() == 2);
    assert_eq!(world.receipt().account.completeness, Completeness::Kept);
    assert!(world.assignment().is_member(NodeId(3)));
    world.run_until(Millis(10_000), |world| {
        !world.assignment().is_member(NodeId(3))
    });
    done(world);
}

#[test]
fn after_a_crash_of_all_the_best_survivor_takes_over_and_the_receipt_stays_open() {
    for most in REPLICAS_FIRST {
        let mut world = world(3);
        with_each(&mut world, World::kill_store);
        with_each(&mut world, |world, node| {
            let lost = if node == most { 20 } else { 60 };
            world.store_mut(node).restart(lost);
        });
        world.run_until(Millis(3_000), works_again);
        let survivor = Completeness::BestSurvivor {
            has_all_that_survived: true,
        };
        assert_eq!(world.receipt().account.completeness, survivor);
        assert_eq!((world.primary(), world.assignment().loss.0), (most, 1));
    }
}

#[test]
fn a_dropped_replica_with_more_data_takes_over_when_it_returns() {
    let mut world = begun(&Setup::of(7, 2, pair()));
    world.stop_store(2);
    world.power_off(2);
    world.run_until(Millis(8_000), |world| world.assignment().in_sync.len() == 1);
    let lost = world.store(1).log.len() - 20;
    world.store_mut(1).restart(lost);
    world.run(Millis(60_000));
    assert!(matches!(world.gap(), Some(ProofGap::CopyAway { .. })));
    world.power_on(2).expect("it joins");
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    assert_eq!(world.primary(), 2);
}

/// Redis forgets its position when it restarts from its append-only file.
#[test]
fn no_survivor_is_preferred_to_a_replica_that_has_a_proof_but_may_not_take_over() {
    for seed in 0..10 {
        let mut world = begun(&Setup {
            flavor: Flavor::Redis,
            ..Setup::new(seed, Mode::STRICT)
        });
        for node in [2, 3] {
            world.must(pin(node, PinKind::Down));
            world.store_mut(node).lag = Millis(40);
        }
        world.run(Millis(500 + 13 * seed));
        world.kill_store(1);
        world.run(Millis(500));
        let last = world.acked().last().expect("a write").at;
        let lost = world.store(1).log.len() + 1 - last;
        world.store_mut(1).restart(lost);
        world.store_mut(1).forget_history(1_000);
        world.run(Millis(3_000));
        assert_eq!(world.epoch(), 1, "seed {seed}");
    }
}

#[test]
fn a_restored_mode_proves_nothing_about_a_primary_that_is_away() {
    let mut world = world(12);
    let backup = world.state.clone();
    (2..=3).for_each(|node| world.isolate(node));
    world.set_mode(Mode::SYNCHRONOUS);
    world.run_until(Millis(9_000), |world| world.assignment().acks == 0);
    world.run(Millis(500));
    world.power_off(1);
    world.restore(backup);
    world.heal();
    world.declare_gone(&[1]);
    world.run(Millis(5_000));
    let ask = world.failover(None, false, true);
    let blocker = world.answer(ask, Millis(9_000)).unwrap_err();
    assert!(matches!(blocker, Blocker::NotProven { .. }), "{blocker}");
}

#[test]
fn a_former_holder_that_says_it_has_left_gets_no_lease() {
    let mut world = World::new(&Setup::of(1, 3, PrimaryPolicy::stateless()));
    world.run_until(Millis(3_000), World::is_whole);
    world.run(Millis(300));
    let (service, node) = (world.services[0].clone(), NodeId(world.primary()));
    world.isolate(node.0);
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    world.run(Millis(500));
    let instance = world.state.instance(&service, node).expect("it has one");
    let mut report = instance.report.clone();
    (report.facts.ended, report.facts.resigned) = (true, true);
    world.must(Command::ReportInstance {
        service,
        member: world.state.nodes()[&node].member(),
        expected: None,
        report,
    });
    world.heal();
    world.run(Millis(2_000));
    assert_eq!(world.believes(node.0, 0), None);
}

#[test]
fn a_failover_ends_the_mark_of_a_released_primary() {
    let mut world = world(13);
    let service = world.services[0].clone();
    world.must(Command::OrderToLeave {
        service: service.clone(),
    });
    let node = NodeRef::Id(NodeId(1));
    world.must(Command::ReleaseInstance { service, node });
    world.power_off(1);
    world.run(Millis(2_000));
    let ask = world.failover(None, false, true);
    world.answer(ask, Millis(9_000)).expect("accepted");
    let kinds = world.state.pauses().values().map(|pause| pause.kind);
    assert_eq!(Vec::from_iter(kinds), [PauseKind::Leaving]);
}

#[test]
fn a_synchronous_pair_survives_the_loss_of_either_machine() {
    for lost in [1, 2] {
        let mut world = begun(&Setup::of(10, 2, pair()));
        world.power_off(lost);
        world.run_until(Millis(3_000), |world| world.assignment().acks == 0);
        let before = world.acked().len();
        world.run_until(Millis(1_000), |world| world.acked().len() > before + 10);
        assert_eq!(world.primary(), 3 - lost);
        world.power_on(lost).expect("it joins");
        world.run_until(Millis(5_000), |world| world.assignment().acks == 1);
        done(world);
    }
}

#[test]
fn a_synchronous_primary_that_went_on_alone_is_not_replaced_while_it_is_away() {
    let mut world = begun(&Setup::of(11, 2, pair()));
    world.power_off(2);
    world.run_until(Millis(3_000), |world| world.assignment().acks == 0);
    world.run(Millis(500));
    world.power_off(1);
    world.power_on(2).expect("it joins");
    world.run(Millis(30_000));
    assert_eq!(world.epoch(), 1);
    world.power_on(1).expect("it joins");
    world.run_until(Millis(5_000), works_again);
    assert_eq!(world.primary(), 1);
}

#[test]
fn a_reseed_ends_the_outage_after_a_crash_of_all_and_leaves_the_policy() {
    for from in REPLICAS_FIRST {
        let mut world = world(4);
        world.change_policy(|policy| policy.best_survivor = false);
        with_each(&mut world, World::kill_store);
        with_each(&mut world, World::restart_store);
        world.run(Millis(5_000));
        let ask = world.reseed(from);
        world.answer(ask, Millis(5_000)).expect("accepted");
        world.run_until(Millis(5_000), works_again);
        assert_eq!((world.primary(), world.mode()), (from, Mode::STRICT));
        assert!(!world.receipt().account.completeness.is_lossless());
        assert_eq!(world.receipt().account.fence, FenceProof::Exited);
    }
}

/// No replica is in sync, so none can say that it has stopped pledging. The primary's own word must
/// do.
#[test]
fn a_reseed_does_not_call_a_primary_silent_between_two_of_its_heartbeats() {
    let mut blocked = world(5);
    blocked.change_policy(|policy| policy.best_survivor = false);
    blocked.store_mut(3).loads_until = blocked.now.after(Millis(300));
    blocked.store_mut(3).unlink();
    blocked.run(Millis(200));
    blocked.kill_store(1);
    blocked.run_until(Millis(2_000), |world| world.epoch() == 2);
    blocked.kill_agent(2);
    blocked.kill_store(2);
    (1..=2).for_each(|node| blocked.restart_store(node));
    blocked.start_agent(2);
    blocked.run(Millis(5_000));
    assert_eq!(
        (blocked.epoch(), blocked.assignment().in_sync.len()),
        (2, 1)
    );

    for _ in 0..20 {
        blocked.run(Millis(37));
        let mut world = blocked.clone();
        let ask = world.reseed(1);
        world.answer(ask, Millis(5_000)).expect("accepted");
    }
}

#[test]
fn a_replica_is_rebuilt_only_from_a_working_primary() {
    let mut world = world(5);
    let ask = world.rebuild(2, 3);
    let answer = world.answer(ask, Millis(1_000));
    assert!(
        matches!(answer, Err(Blocker::NoSource { .. })),
        "{answer:?}"
    );
    let ask = world.rebuild(1, 3);
    world.answer(ask, Millis(3_000)).expect("accepted");
    assert_eq!(world.epoch(), 1);
    done(world);
}

#[test]
fn a_replica_is_not_rebuilt_while_writes_depend_on_it() {
    let mut world = world(9);
    world.store_mut(2).lag = Millis(1_000);
    world.run(Millis(1_000));
    let ask = world.rebuild(1, 3);
    world.run(Millis(500));
    assert!(
        !world.store(3).needs_copy,
        "n2 lacks writes that n3 has acknowledged"
    );
    world.answer(ask, Millis(4_000)).expect("accepted");

    world.kill_store(3);
    world.run(Millis(500));
    let ask = world.rebuild(1, 2);
    let answer = world.answer(ask, Millis(1_000));
    assert!(
        matches!(answer, Err(Blocker::NotSpare { .. })),
        "{answer:?}"
    );
    done(world);
}

#[test]
fn a_primary_that_is_cut_off_from_its_replicas_is_replaced() {
    let mut world = world(6);
    world.cut_from_nodes(1);
    world.run_until(Millis(4_000), |world| world.moved_to(2));
    assert_eq!(world.cause(), Cause::CutOff);
    done(world);
}

#[test]
fn a_primary_stays_if_its_replicas_do_not_reach_each_other_either() {
    let mut world = world(7);
    with_each(&mut world, World::cut_from_nodes);
    world.run(Millis(30_000));
    assert_eq!(world.epoch(), 1);
    world.heal();
    world.run_until(Millis(3_000), |world| world.works(0) == Some(true));
    done(world);
}

#[test]
fn the_election_is_not_added_to_the_lease_of_a_primary_that_is_lost_with_the_leader() {
    for (lease_ms, within) in [(Millis(0), Millis(1_300)), (Millis(350), Millis(700))] {
        let policy = PrimaryPolicy {
            lease_ms,
            ..policy(Mode::STRICT)
        };
        let mut world = begun(&Setup::of(8, 3, policy));
        world.kill_server(world.leader().expect("a leader"));
        world.isolate(1);
        world.run_until(within, |world| world.moved_to(2));
        done(world);
    }
}
