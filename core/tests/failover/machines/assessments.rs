//! When the leader declares a primary failed, to the millisecond.

use super::controller::{idle, member, position, serving};
use super::scene::{Scene, exited, following, strict, with};
use crate::failover::world::{Setup, service};
use crate::fixture::set_primary;
use tenure_core::failover::controller::ControllerInput;
use tenure_core::failover::decision::{Activity, Blocker};
use tenure_core::failover::{DesiredRole, Directive, InstanceStatus, Presence};
use tenure_core::health::Severity;
use tenure_core::records::{
    Cause, Evidence, FenceProof, Health, Mode, Policy, PrimaryPolicy, ProgramLease,
};
use tenure_core::values::{Millis, ServerId};

/// Checks that a failover becomes due after exactly `span` milliseconds.
#[track_caller]
fn is_due_after(scene: &mut Scene, span: u64, cause: Cause) {
    scene.run(span - 1);
    assert!(scene.after(0).is_err(), "{:?}", scene.after(0));
    assert_eq!(scene.after(1), Ok(Activity::FailoverDue { cause }));
}

#[test]
fn a_silent_primary_fails_after_its_lease() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&1);
    is_due_after(&mut scene, 1_012, Cause::NodeLost);
}

#[test]
fn a_primary_that_answers_its_replicas_fails_after_the_grace_of_its_agent() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&1);
    scene.statuses.get_mut(&2).unwrap().sees_primary = Some(true);
    scene.run(9_999);
    assert!(matches!(scene.after(0), Err(Blocker::AgentSilent { .. })));
    scene.run(1);
    assert!(matches!(scene.after(0), Ok(Activity::Surveying { .. })));
}

#[test]
fn a_new_leader_waits_for_the_inherited_lease_of_a_silent_primary() {
    let mut scene = Scene::elected(&strict());
    scene.statuses.remove(&1);
    // The wait is the Raft lease plus the primary's lease, with drift and rounding.
    is_due_after(&mut scene, 1_154, Cause::NodeLost);
}

#[test]
fn a_long_stall_of_the_leader_restarts_the_count_of_a_silence() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&1);
    scene.run(900);
    scene.bench.now = scene.bench.now.after(Millis(1_500));
    scene.bench.quorum();
    is_due_after(&mut scene, 1_012, Cause::NodeLost);
}

#[test]
fn silence_counts_only_while_more_than_half_of_the_voters_relay() {
    let mut scene = Scene::elected(&strict());
    assert!(matches!(scene.after(249), Err(Blocker::LeaseMayRun { .. })));
    assert!(matches!(
        scene.after(250),
        Err(Blocker::ServersSilent { .. })
    ));
    scene
        .bench
        .tell(ControllerInput::Voters((1..=6).map(ServerId).collect()));
    assert!(matches!(scene.after(0), Err(Blocker::ServersSilent { .. })));
}

#[test]
fn an_idle_primary_is_stuck_unless_its_process_is_starting() {
    let idling = |presence, health| {
        let mut scene = Scene::steady(&strict());
        scene.says(1, with(idle(), presence, health));
        scene
    };
    let cause = Cause::Stuck;
    is_due_after(
        &mut idling(Presence::Running, Health::Healthy),
        2_000,
        cause,
    );
    is_due_after(
        &mut idling(Presence::Unknown, Health::Starting),
        2_000,
        cause,
    );
    let mut scene = idling(Presence::Running, Health::Starting);
    scene.run(2_100);
    assert!(matches!(scene.after(0), Err(Blocker::Starting { .. })));
}

/// An idle primary serves no client, so a survey costs nothing.
#[test]
fn the_failover_of_an_idle_primary_needs_no_dry_run() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&3);
    scene.says(1, idle());
    scene.run(2_000);
    assert!(matches!(scene.after(0), Ok(Activity::Surveying { .. })));
}

/// A scene in which the primary reports a write that has hung for 2 s. The replicas advance no
/// further.
fn stalled() -> Scene {
    let mut scene = Scene::steady(&strict());
    scene.says(
        1,
        InstanceStatus {
            stalled: Millis(2_000),
            ..serving(1)
        },
    );
    scene
}

#[test]
fn a_stuck_primary_gets_one_switchover_and_then_a_failover() {
    let mut scene = stalled();
    is_due_after(&mut scene, 2_000, Cause::Stuck);
    scene.run(1);
    assert!(matches!(scene.after(0), Ok(Activity::Switchover { .. })));
    scene.run(1_600);
    assert!(matches!(scene.after(0), Ok(Activity::Fencing { .. })));
}

/// A scene in which the primary has not answered its agent for this long, while the links of its
/// replicas are still up. The replicas say whether it answers them.
fn unanswered(stalled: u64, sees_primary: [Option<bool>; 2]) -> (Scene, Directive) {
    let mut scene = Scene::steady(&strict());
    scene.run(2_000);
    for (node, sees_primary) in (2..).zip(sees_primary) {
        scene
            .statuses
            .get_mut(&node)
            .expect("a replica")
            .sees_primary = sees_primary;
    }
    scene.run(100);
    let status = InstanceStatus {
        stalled: Millis(stalled),
        ..with(serving(1), Presence::Running, Health::Failing)
    };
    let directive = scene.says(1, status);
    (scene, directive)
}

#[test]
fn a_primary_that_hangs_gets_no_lease_that_would_outlast_the_wait() {
    let missed = [Some(false), None];
    assert!(unanswered(988, missed).1.renews_lease());
    assert_eq!(unanswered(989, missed).1.lease, Some(Directive::NO_LEASE));
}

#[test]
fn a_primary_that_hangs_gets_no_switchover() {
    let (scene, _) = unanswered(2_000, [Some(false), None]);
    assert!(matches!(scene.after(0), Ok(Activity::Fencing { .. })));
}

#[test]
fn a_failing_primary_that_may_answer_a_replica_keeps_its_lease_and_its_switchover() {
    for sees_primary in [[None, None], [Some(false), Some(true)]] {
        let (scene, directive) = unanswered(2_000, sees_primary);
        assert!(directive.renews_lease());
        assert!(matches!(scene.after(0), Ok(Activity::Switchover { .. })));
    }
}

#[test]
fn another_blocker_gives_a_stuck_primary_no_second_switchover() {
    let mut scene = stalled();
    scene.run(3_200);
    scene.pause();
    scene.run(600);
    assert!(matches!(scene.after(0), Err(Blocker::Paused { .. })));
    scene.resume();
    scene.run(500);
    assert!(matches!(scene.after(0), Ok(Activity::Fencing { .. })));
}

#[test]
fn a_pause_does_not_use_up_the_switchover_of_a_stuck_primary() {
    let mut scene = stalled();
    scene.pause();
    scene.run(2_100);
    assert!(matches!(scene.after(0), Err(Blocker::Paused { .. })));
    scene.resume();
    scene.run(500);
    assert!(matches!(scene.after(0), Ok(Activity::Switchover { .. })));
}

/// A new agent process on n1 reports `status`.
fn succeeded(status: InstanceStatus) -> Scene {
    let mut scene = Scene::steady(&strict());
    let (member, session) = (member(1), scene.session);
    scene
        .bench
        .tell(ControllerInput::SessionEnded { member, session });
    scene.session += 1;
    scene.says(1, status);
    scene
}

#[test]
fn linked_replicas_outweigh_a_new_agents_report_of_an_exit_for_the_grace() {
    let mut scene = succeeded(exited());
    let unlinked = InstanceStatus {
        linked: false,
        ..following()
    };
    assert_eq!(scene.says(3, unlinked).wanted, DesiredRole::Standby);
    assert_ne!(scene.says(2, following()).wanted, DesiredRole::Standby);
    scene.run(9_999);
    assert!(matches!(scene.after(0), Err(Blocker::StillLinked { .. })));
    scene.run(1);
    assert!(matches!(scene.after(0), Ok(Activity::Surveying { .. })));
}

/// The replicas may be linked to the restarted process.
#[test]
fn linked_replicas_do_not_outweigh_a_report_of_a_restart() {
    let scene = succeeded(with(idle(), Presence::Exited, Health::Healthy));
    assert!(matches!(scene.after(0), Ok(Activity::Fencing { .. })));
}

#[test]
fn a_restarted_primary_goes_on_in_a_new_epoch_only_if_no_replica_does_better() {
    for (offset, is_paused, successor) in [
        (99, false, &[2][..]),
        (100, false, &[1]),
        (99, true, &[]),
        (100, true, &[1]),
    ] {
        let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
        if is_paused {
            scene.pause();
        }
        let mut restarted = idle();
        restarted.data = Some(crate::fixture::OTHER_DATA);
        restarted.report.position = position(offset);
        scene.says(1, restarted);
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), successor, "{offset}, {is_paused}");
        if !successor.is_empty() {
            assert_eq!(scene.account().fence, FenceProof::Exited);
        }
    }
}

/// The new epoch would leave it stuck, so that the next heartbeat would ask for another one.
#[test]
fn a_restarted_primary_gets_no_further_epoch_for_being_stuck() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.pause();
    scene.run(30_000);
    let mut restarted = with(idle(), Presence::Exited, Health::Healthy);
    restarted.data = Some(crate::fixture::OTHER_DATA);
    restarted.report.position = position(100);
    restarted.stalled = Millis(30_000);
    for _ in 0..3 {
        scene.says(1, restarted.clone());
        scene.answer(0);
        scene.settle();
        // The agent hears of the new epoch.
        restarted.presence = Presence::Running;
        restarted.primary_state =
            tenure_core::failover::PrimaryState::Idle(tenure_core::values::Epoch(2));
        scene.says(1, restarted.clone());
        scene.run(30_000);
    }
    let service = crate::failover::world::service();
    let assignment = scene.bench.state.state.assignment(&service).unwrap();
    assert_eq!(assignment.epoch, tenure_core::values::Epoch(2));
}

#[test]
fn a_primary_without_its_agent_is_critical_only_if_no_replica_can_confirm_its_writes() {
    for (presence, health, is_critical) in [
        (Presence::Unknown, Health::Unknown, false),
        (Presence::Running, Health::Failing, false),
        (Presence::Exited, Health::Failing, true),
    ] {
        let mut scene = Scene::steady(&strict());
        scene.pause();
        let mut replica = with(following(), presence, health);
        replica.linked = false;
        replica.sees_primary = Some(true);
        scene.statuses = [(2, replica.clone()), (3, replica)].into();
        scene.run(2_000);
        let (bench, service) = (&scene.bench, crate::failover::world::service());
        let findings = bench
            .controller
            .health(bench.now, bench.wall, &bench.state.state, &service)
            .map(|health| health.findings)
            .unwrap();
        let found = findings
            .iter()
            .any(|finding| finding.severity == Severity::Critical);
        assert_eq!(found, is_critical, "{presence:?}: {findings:?}");
    }
}

fn start_on_n1(accept_loss: bool) -> tenure_core::failover::controller::OperatorRequest {
    tenure_core::failover::controller::OperatorRequest::Failover {
        service: crate::failover::world::service(),
        to: Some(tenure_core::values::NodeId(1).into()),
        accept_loss,
        fenced: false,
        reason: tenure_core::values::Note::default(),
    }
}

#[test]
fn a_first_primary_is_blocked_until_its_instance_is_registered() {
    let mut scene = Scene::elected(&strict().unassigned());
    scene.says(1, following());
    let (service, node) = (
        crate::failover::world::service(),
        tenure_core::values::NodeId(1),
    );
    let instance = scene.bench.state.state.instance(&service, node);
    let expected = instance.expect("the instance exists").modified;
    scene
        .bench
        .commit(tenure_core::state::Command::RemoveInstance {
            service,
            node: node.into(),
            expected,
        });
    assert!(matches!(
        scene.ask(start_on_n1(false)),
        Some(Blocker::NoInstance { .. })
    ));
}

#[test]
fn an_empty_first_primary_would_wipe_the_others_and_needs_a_word() {
    let mut scene = Scene::elected(&strict().unassigned());
    for (node, offset) in [(1, 0), (2, 42)] {
        let mut status = super::controller::unused();
        status.report.position = position(offset);
        scene.says(node, status);
    }
    assert!(matches!(
        scene.ask(start_on_n1(false)),
        Some(Blocker::FirstIsEmpty { .. })
    ));
    assert_eq!(scene.ask(start_on_n1(true)), None);
}

/// Promise 2: the end of the lease does not stop such an instance.
#[test]
fn a_primary_that_only_its_agent_can_stop_must_be_missed_by_one_replica_and_seen_by_none() {
    for (of_n2, of_n3, fails) in [
        (None, None, false),
        (Some(false), Some(true), false),
        (Some(false), None, true),
    ] {
        let mut scene = Scene::steady(&strict());
        let mut primary = serving(1);
        primary.report.facts.needs_agent = true;
        scene.says(1, primary);
        scene.statuses.remove(&1);
        scene.statuses.get_mut(&2).unwrap().sees_primary = of_n2;
        scene.statuses.get_mut(&3).unwrap().sees_primary = of_n3;
        scene.run(1_020);
        if fails {
            scene.answer(0);
            assert!(matches!(
                scene.account().evidence[..],
                [Evidence::Silent { .. }, Evidence::DoesNotAnswer { .. }, ..]
            ));
        } else {
            assert!(matches!(scene.after(0), Err(Blocker::NotStopped { .. })));
        }
    }
}

/// Promise 7: if all nodes fall silent at about the same time, the fault is on the way to the
/// servers.
#[test]
fn a_replica_that_has_been_silent_for_half_a_lease_is_no_witness() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&1);
    scene.run(520);
    scene.bench.pass(480);
    let cause = Cause::NodeLost;
    assert_eq!(scene.after(19), Ok(Activity::FailoverDue { cause }));
    assert!(matches!(scene.after(20), Err(Blocker::NoOtherAgent { .. })));
}

#[test]
fn a_primary_that_has_ended_for_good_has_exited_although_its_agent_is_silent() {
    let mut scene = Scene::steady(&strict());
    scene.pause();
    let mut last = exited();
    last.report.facts.ended = true;
    scene.says(1, last);
    scene.statuses.remove(&1);
    scene.run(1_480);
    scene.resume();
    scene.run(20);
    scene.answer(0);
    assert_eq!(scene.account().fence, FenceProof::Exited);
}

#[test]
fn a_short_stall_of_the_leader_is_no_part_of_a_silence() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.remove(&1);
    scene.bench.now = scene.bench.now.after(Millis(400));
    scene.bench.quorum();
    is_due_after(&mut scene, 1_012, Cause::NodeLost);
}

/// Promise 7: a successor would get its grants just as late.
#[test]
fn an_idle_primary_stays_while_all_grants_take_more_than_half_a_lease_and_a_heartbeat() {
    for (round_trip, stays) in [(600, false), (620, true)] {
        let mut scene = Scene::steady(&strict());
        scene.says(1, idle());
        for _ in 0..3 {
            scene.bench.pass(round_trip - 20);
            scene.run(20);
        }
        let decision = scene.after(200);
        assert_eq!(
            matches!(decision, Err(Blocker::Idle { .. })),
            stays,
            "{decision:?}"
        );
    }
}

#[test]
fn a_receipt_quotes_a_program_that_has_failed() {
    let mut setup = strict().unassigned();
    setup.services[0].1 = Policy::Primary(PrimaryPolicy::stateless());
    for program in [None, Some(ProgramLease::Released)] {
        let mut scene = Scene::elected(&setup);
        scene.bench.commit(set_primary(service().as_str(), 1, 0));
        scene.run(1_200);
        scene.settle();
        let mut last = exited();
        last.report.facts.program = program;
        scene.says(1, last);
        scene.answer(0);
        let is_quoted = matches!(scene.account().evidence[0], Evidence::ProgramFailed { .. });
        assert_eq!(is_quoted, program.is_some());
    }
}

/// Each heartbeat confirms a new grant, but the lease of that grant has almost run out by then.
#[test]
fn a_primary_whose_grants_come_late_is_said_to_need_its_pledges() {
    for (round_trip, needs_them) in [(600, false), (620, true)] {
        let mut scene = Scene::steady(&strict());
        scene.bench.pass(round_trip - 20);
        scene.run(20);
        let bench = &scene.bench;
        let lost = tenure_core::values::NodeId(2);
        let forecasts = bench.controller.what_if_lost(
            bench.now,
            bench.wall,
            &bench.state.state,
            &[lost].into(),
        );
        let forecasts = forecasts.expect("a leader");
        let mut decisions = forecasts.iter().map(|forecast| &forecast.decision);
        let says_so =
            decisions.any(|decision| matches!(decision, Err(Blocker::PledgeNeeded { .. })));
        assert_eq!(says_so, needs_them, "{forecasts:?}");
    }
}

#[test]
fn a_first_primary_waits_for_the_replicas_that_somebody_has_attached_to_it() {
    let unmanaged = |attached, follows| tenure_core::records::Unmanaged {
        waits_for: 0,
        has_data: true,
        attached,
        follows,
        recorded_epoch: None,
    };
    let blocker = |found, of_n3: InstanceStatus, accept_loss| {
        let mut scene = Scene::elected(&strict().unassigned());
        let mut first = super::controller::unused();
        first.report.facts.unmanaged = Some(found);
        scene.says(1, first);
        scene.says(2, super::controller::unused());
        scene.says(3, of_n3);
        scene.ask(start_on_n1(accept_loss))
    };
    let healthy = super::controller::unused;
    let failing = || with(healthy(), Presence::Running, Health::Failing);
    assert_eq!(blocker(unmanaged(2, false), healthy(), false), None);
    assert_eq!(blocker(unmanaged(1, false), failing(), false), None);
    assert!(matches!(
        blocker(unmanaged(2, false), failing(), false),
        Some(Blocker::FirstHasNonMembers {
            attached: 2,
            heard: 1,
            ..
        })
    ));
    assert!(matches!(
        blocker(unmanaged(0, true), healthy(), false),
        Some(Blocker::FirstFollows { .. })
    ));
    assert_eq!(blocker(unmanaged(0, true), healthy(), true), None);
}

/// Promise 1: such a primary may have no agent, and take writes without a lease.
#[test]
fn the_primary_of_a_leaving_service_is_replaced_only_by_an_operator_who_vouches_for_its_end() {
    for fenced in [false, true] {
        let mut scene = Scene::steady(&strict());
        scene
            .bench
            .commit(tenure_core::state::Command::OrderToLeave { service: service() });
        let refusal = scene.ask(
            tenure_core::failover::controller::OperatorRequest::Failover {
                service: service(),
                to: None,
                accept_loss: false,
                fenced,
                reason: tenure_core::values::Note::default(),
            },
        );
        assert_eq!(refusal.is_none(), fenced, "{refusal:?}");
    }
}

#[test]
fn a_new_leader_believes_the_log_that_a_primary_has_ended() {
    let mut scene = Scene::elected(&strict());
    scene.statuses.remove(&1);
    let mut last = exited().report;
    last.facts.ended = true;
    scene.bench.commit(crate::fixture::report(
        service().as_str(),
        member(1),
        None,
        last,
    ));
    let cause = Cause::Exited;
    assert_eq!(scene.after(0), Ok(Activity::FailoverDue { cause }));
}
