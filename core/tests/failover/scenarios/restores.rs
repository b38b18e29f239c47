//! The log is lost or set back.

use super::{begun, done, seamless, world};
use crate::failover::world::{Setup, World, service};
use tenure_core::failover::decision::Blocker;
use tenure_core::failover::{Heartbeat, PrimaryState};
use tenure_core::records::Mode;
use tenure_core::state::State;
use tenure_core::values::{Epoch, Era, Millis, NodeId};

/// Moves the primary from n1 to n2. Returns the state from before.
fn backup_before_a_switchover(world: &mut World) -> State {
    let backup = world.state.clone();
    world.switchover(Some(2));
    world.run_until(Millis(3_000), |world| world.moved_to(2) && world.is_whole());
    world.run(Millis(500));
    world.checks.longest_gap = Millis(0);
    backup
}

/// The primary is n2 in epoch 2 again, and its successor gets an epoch of `era`.
fn recovers(mut world: World, era: Era) {
    world.run_until(Millis(5_000), |world| {
        world.state.era() == era && world.is_whole()
    });
    assert_eq!((world.primary(), world.epoch()), (2, 2));
    seamless(&world);
    world.power_off(2);
    world.run_until(Millis(5_000), |world| world.moved_to(era.first_epoch().0));
    done(world);
}

#[test]
fn a_primary_that_the_backup_does_not_know_keeps_its_role() {
    let mut world = world(401);
    let backup = backup_before_a_switchover(&mut world);
    world.restore(backup);
    recovers(world, Era(1));
}

/// No instance has a role in such a backup, and there is no receipt. That does not make it a
/// service without agents.
#[test]
fn a_backup_from_before_the_first_role_leads_to_a_roll_call() {
    let mut world = World::new(&Setup::new(409, Mode::STRICT));
    let mut backup = world.state.clone();
    while !world.state.is_kept_by_agents(&service()) {
        assert!(world.committed() < 100, "no instance has got a role");
        backup = world.state.clone();
        world.run(Millis(1));
    }
    let primary = backup.instance(&service(), NodeId(1));
    assert!(primary.is_some_and(|primary| primary.report.health.serves()));
    world.run_until(Millis(3_000), World::is_whole);
    world.writing = true;
    backup_before_a_switchover(&mut world);
    world.restore(backup);
    recovers(world, Era(1));
}

#[test]
fn one_backup_can_be_restored_twice() {
    let mut world = world(402);
    let backup = backup_before_a_switchover(&mut world);
    world.restore(backup.clone());
    world.run_until(Millis(5_000), World::is_whole);
    world.restore(backup);
    recovers(world, Era(2));
}

#[test]
fn a_restore_outbids_no_earlier_one_until_an_operator_says_so() {
    let mut world = world(417);
    let backup = backup_before_a_switchover(&mut world);
    world.restore(backup.clone());
    world.run_until(Millis(5_000), World::is_whole);
    world.restore_above(backup, Era(0));
    world.run(Millis(10_000));
    assert!(world.state.awaits_agents() && world.state.era() == Era(1));
    assert!(world.recover());
    recovers(world, Era(2));
}

#[test]
fn a_restore_waits_while_one_agent_hears_the_old_leader_whatever_the_operator_says() {
    let mut world = world(403);
    let backup = backup_before_a_switchover(&mut world);
    world.leave_ghost([2].into());
    world.restore(backup);
    world.declare_gone(&[2]);
    world.run(Millis(5_000));
    assert!(world.state.awaits_agents());
    let led = Vec::from_iter(world.recovery_needs().led_elsewhere);
    assert_eq!(led, [crate::fixture::node_name("n2")]);
}

#[test]
fn a_restore_takes_no_agent_from_a_leader_that_may_only_have_stalled() {
    let mut world = world(419);
    let backup = backup_before_a_switchover(&mut world);
    world.leave_ghost([1, 2, 3].into());
    world.restore(backup);
    world.run(Millis(5_000));
    world.ghost = None;
    world.run(Millis(5_000));
    let needs = world.recovery_needs();
    assert_eq!(needs.led_elsewhere.len(), 3);
    assert_eq!(needs.next_era(None), None, "not even on an operator's word");
    world.run(tenure_core::recovery::STALL_MAX);
    assert!(world.state.awaits_agents());
    assert!(world.recover());
    recovers(world, Era(2));
}

#[test]
fn a_node_that_was_declared_gone_is_left_alone_until_an_operator_takes_it_back() {
    let mut world = world(418);
    let backup = backup_before_a_switchover(&mut world);
    world.kill_agent(3);
    world.restore(backup);
    world.declare_gone(&[3]);
    world.run_until(Millis(10_000), World::serves);
    world.start_agent(3);
    world.run(Millis(5_000));
    let agent = world.node(3).agent.as_ref().expect("an agent");
    assert_eq!(
        agent.ballot(),
        tenure_core::recovery::HighWaterMark::default().ballot()
    );
    assert!(!world.recovery_needs().returned.is_empty());
    assert!(world.recover());
    world.run_until(Millis(30_000), World::is_whole);
    assert_eq!(world.state.era(), Era(1));
    done(world);
}

#[test]
fn a_copy_takes_no_agent_from_a_living_cluster() {
    let mut world = world(410);
    let backup = backup_before_a_switchover(&mut world);
    world.leave_ghost([1, 2].into());
    world.restore(backup);
    world.run(Millis(10_000));
    assert!(world.state.awaits_agents());
    for node in 1..=3 {
        let agent = world.node(node).agent.as_ref().expect("an agent");
        assert_eq!(
            agent.ballot(),
            tenure_core::recovery::HighWaterMark::default().ballot()
        );
    }
    seamless(&world);
}

#[test]
fn a_restore_with_a_clock_years_ahead_is_superseded_by_the_next_one() {
    let mut world = world(411);
    let backup = backup_before_a_switchover(&mut world);
    world.wall_ahead += 100_000_000_000;
    world.restore(backup.clone());
    world.run_until(Millis(5_000), World::is_whole);
    world.wall_ahead -= 100_000_000_000;
    world.restore(backup);
    recovers(world, Era(2));
}

#[test]
fn a_minority_of_the_agents_is_enough_only_by_an_operators_word() {
    let mut world = begun(&Setup::new(412, Mode::ASYNCHRONOUS));
    let backup = world.state.clone();
    (1..=2).for_each(|node| world.power_off(node));
    world.restore(backup);
    world.run(Millis(10_000));
    world.failover(None, true, true);
    world.run(Millis(5_000));
    assert!(
        world.state.awaits_agents(),
        "--fenced is no word about the cluster"
    );
    world.declare_gone(&[1, 2]);
    world.run(Millis(5_000));
    world.failover(None, true, true);
    world.run_until(Millis(10_000), |world| {
        world.epoch() == Era(1).first_epoch().0
    });
}

#[test]
fn an_agent_that_starts_only_after_the_operators_word_is_accepted() {
    let mut world = begun(&Setup::new(416, Mode::ASYNCHRONOUS));
    let backup = world.state.clone();
    (1..=2).for_each(|node| world.power_off(node));
    world.kill_agent(3);
    world.restore(backup);
    world.declare_gone(&[1, 2, 3]);
    world.run_until(Millis(10_000), |world| !world.state.awaits_agents());
    world.start_agent(3);
    world.run(Millis(2_000));
    assert!(world.recover());
    world.run(Millis(10_000));
    world.failover(None, true, true);
    world.run_until(Millis(10_000), |world| {
        world.epoch() == Era(1).first_epoch().0
    });
}

fn claim_a_later_era(beat: &mut Heartbeat) {
    beat.high_water_mark.revision = Era(90).first_revision();
}

fn claim_to_be_a_later_primary(beat: &mut Heartbeat) {
    for status in &mut beat.statuses {
        status.primary_state = PrimaryState::Idle(Epoch(50));
        if let Some(record) = &mut status.membership_record {
            record.epoch = Epoch(50);
            record.in_sync = [NodeId(3)].into();
            record
                .primary
                .iter_mut()
                .for_each(|primary| primary.node = NodeId(3));
        }
    }
}

#[test]
fn nodes_that_lie_begin_no_era() {
    let mut world = world(413);
    let backup = backup_before_a_switchover(&mut world);
    for era in [Era(0), Era(1)] {
        for lie in [Some(claim_a_later_era as fn(&mut Heartbeat)), None] {
            (world.node_mut(1).lie, world.node_mut(3).lie) = (lie, lie);
            world.run(Millis(5_000));
            assert_eq!(world.state.era(), era);
        }
        world.run_until(Millis(10_000), World::is_whole);
        world.restore(backup.clone());
    }
}

#[test]
fn a_replica_that_lies_delays_the_roll_call_but_cannot_become_primary() {
    let mut world = world(414);
    let backup = backup_before_a_switchover(&mut world);
    world.node_mut(3).lie = Some(claim_to_be_a_later_primary);
    world.restore(backup);
    world.run(Millis(5_000));
    let node = crate::fixture::node_name("n3");
    assert_eq!(world.blocked(), Some(Blocker::ClaimUnproven { node }));
    world.node_mut(3).lie = None;
    world.run(Millis(1_000));
    assert_eq!((world.primary(), world.epoch()), (2, 2));
    seamless(&world);
}

#[test]
fn an_epoch_without_a_signature_stops_no_failover() {
    let mut world = world(415);
    world.node_mut(3).lie = Some(claim_to_be_a_later_primary);
    world.power_off(1);
    world.run_until(Millis(5_000), |world| world.epoch() == 2);
}

#[test]
fn servers_that_went_back_to_snapshots_notice_it_and_wait_for_an_operator() {
    for elections in [0, 10] {
        let mut world = world(404);
        let term = world.term;
        world.term += elections;
        world.elected(2);
        world.run(Millis(2_000));
        let snapshot = backup_before_a_switchover(&mut world);
        world.set_servers_back(snapshot, term);
        world.run(Millis(10_000));
        assert_eq!(world.state.era(), Era(0));
        assert!(!world.recovery_needs().knowing.is_empty());
        assert!(world.recover());
        recovers(world, Era(1));
    }
}

#[test]
fn a_missing_answer_is_a_blocker_under_every_policy() {
    for loss in [Mode::STRICT, Mode::ASYNCHRONOUS] {
        let mut world = begun(&Setup::new(405, loss));
        let backup = backup_before_a_switchover(&mut world);
        world.power_off(2);
        world.restore(backup);
        world.run(Millis(10_000));
        let Some(Blocker::RollCall { missing, .. }) = world.blocked() else {
            panic!("{}", world.describe())
        };
        assert_eq!(missing, [crate::fixture::node_name("n2")]);
        world.declare_gone(&[2]);
        world.run_until(Millis(1_000), |world| world.assignment().primary.is_some());
        let ask = world.failover(None, loss != Mode::STRICT, true);
        let mut moved = world.answer(ask, Millis(10_000));
        if loss == Mode::STRICT {
            // The primary may have gone on alone since the backup.
            assert!(matches!(moved, Err(Blocker::NotProven { .. })), "{moved:?}");
            let most = [1, 3]
                .into_iter()
                .max_by_key(|node| world.store(*node).log.len());
            let ask = world.reseed(most.expect("two nodes"));
            moved = world.answer(ask, Millis(10_000));
        }
        let moved = moved.expect("it is vouched for");
        assert_eq!(moved.epoch, Era(1).first_epoch());
        world.run_until(Millis(10_000), |world| {
            world.moved_to(Era(1).first_epoch().0)
        });
        done(world);
    }
}

#[test]
fn nodes_remember_their_primary_across_a_reboot() {
    let mut world = begun(&Setup::new(406, Mode::ASYNCHRONOUS));
    let backup = world.state.clone();
    world.power_off(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    world.run(Millis(500));
    (2..=3).for_each(|node| world.power_off(node));
    world.wipe(1);
    world.restore(backup);
    world.run_until(Millis(3_000), |world| world.leader().is_some());
    (1..=3).for_each(|node| world.power_on(node).expect("it joins"));
    world.run_until(Millis(20_000), World::serves);
    assert_ne!(world.primary(), 1, "the empty store");
    assert_eq!(world.epoch(), Era(1).first_epoch().0);
}

/// Only the nodes can tell the servers of the later era, so they must not wait for an incarnation
/// of it.
#[test]
fn nodes_that_reboot_into_an_earlier_era_need_no_operator() {
    let mut world = begun(&Setup::new(407, Mode::ASYNCHRONOUS));
    let backup = world.state.clone();
    for era in [Era(1), Era(2), Era(3)] {
        (1..=3).for_each(|node| world.power_off(node));
        world.restore(backup.clone());
        world.run_until(Millis(3_000), |world| world.leader().is_some());
        (1..=3).for_each(|node| world.power_on(node).expect("it joins"));
        world.run_until(Millis(20_000), |world| {
            world.state.era() == era && world.is_whole()
        });
        // Each node gets an incarnation of this era.
        for node in 1..=3 {
            world.power_off(node);
            world.power_on(node).expect("it joins");
        }
        world.run(Millis(3_000));
    }
}
