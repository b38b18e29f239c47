//! What holds a failover back although the primary has failed.

use super::controller::{beat, idle, serving};
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::{Setup, policy, service};
use crate::fixture::{join, report, set_lifecycle, set_primary};
use tenure_core::failover::controller::{ControllerInput, OperatorRequest};
use tenure_core::failover::decision::{Activity, Blocker};
use tenure_core::failover::{InstanceStatus, PrimaryState};
use tenure_core::records::{
    InstanceRole, Lifecycle, Mode, Policy, PrimaryPolicy, ProgramLease, Scope,
};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Era, Millis, NodeId, Note, ServerId};

#[derive(Debug, Clone, Copy)]
enum Mark {
    Signed,
    Unsigned,
}

/// A heartbeat in which the agent of `node` claims to know a later log.
fn claim(scene: &Scene, node: u64, mark: Mark) -> tenure_core::failover::Heartbeat {
    let mut heartbeat = beat(7, 1_000, (0, 0), following());
    let claim = &mut heartbeat.high_water_mark;
    claim.revision = Era(1).first_revision();
    if let Mark::Signed = mark {
        let (key, state) = (tenure_world::key::leader_key(), &scene.bench.state.state);
        claim.signature = key.sign(state, &claim.statement(NodeId(node)));
    }
    heartbeat
}

/// Any grant would cost the agent its proof.
#[test]
fn an_agent_that_knows_a_later_log_is_not_even_asked_whether_it_is_alive() {
    let mut scene = Scene::steady(&strict());
    scene.bench.pass(400);
    let mut of_earlier_session = claim(&scene, 2, Mark::Signed);
    of_earlier_session.session = 6;
    assert_eq!(scene.bench.beat(2, of_earlier_session), None);
}

/// What the leader does about an exited primary, after the agents of `nodes` have claimed to know a
/// later log.
fn after_claims(nodes: &[u64], mark: Mark) -> Result<Activity, Blocker> {
    let mut scene = Scene::steady(&Setup::of(1, 5, policy(Mode::STRICT)));
    scene.pause();
    scene.says(1, exited());
    for &node in nodes {
        let heartbeat = claim(&scene, node, mark);
        assert_eq!(scene.bench.beat(node, heartbeat), None);
    }
    scene.resume();
    scene.after(0)
}

/// Promises 1 and 11: servers that were set back would give an epoch out twice.
#[test]
fn one_proof_of_a_later_log_stops_a_failover_and_mere_claims_need_a_majority() {
    assert!(matches!(
        after_claims(&[5], Mark::Signed),
        Err(Blocker::SetBack { .. })
    ));
    for (nodes, is_blocked) in [(&[4, 5][..], false), (&[3, 4, 5], true)] {
        let decision = after_claims(nodes, Mark::Unsigned);
        assert_eq!(
            matches!(decision, Err(Blocker::ClaimUnproven { .. })),
            is_blocked,
            "{decision:?}"
        );
    }
}

/// Its agents know more than its log too, but nothing was set back, and nothing needs a recovery.
#[test]
fn a_deposed_leader_says_that_it_does_not_lead() {
    let mut scene = Scene::steady(&strict());
    let heartbeat = claim(&scene, 2, Mark::Signed);
    assert_eq!(scene.bench.beat(2, heartbeat), None);
    let request = || OperatorRequest::Switchover {
        service: service(),
        discard: Default::default(),
        to: None,
        reason: Note::default(),
    };
    assert!(matches!(
        scene.ask(request()),
        Some(Blocker::SetBack { .. })
    ));
    scene.bench.now = scene.bench.now.after(Millis(500));
    let refusal = scene.ask(request());
    assert!(
        matches!(refusal, Some(Blocker::NotLeading | Blocker::NoQuorum)),
        "{refusal:?}"
    );
}

fn following_in(epoch: u64) -> InstanceStatus {
    let mut status = following();
    status.primary_state = PrimaryState::Idle(Epoch(epoch));
    status.report.role = Some((InstanceRole::Replica, Epoch(epoch)));
    status
}

/// Lets the primary on `from` exit, and `to` take over with all others in sync. The wall clock is
/// that of the receipt.
fn fail_over(scene: &mut Scene, from: u64, to: u64, exit: InstanceStatus) {
    let epoch = scene.bench.state.assignment().epoch.0;
    let primary_state = PrimaryState::Idle(Epoch(epoch));
    scene.says(
        from,
        InstanceStatus {
            primary_state,
            ..exit
        },
    );
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [to], "{:?}", scene.after(0));
    scene.settle();
    scene.statuses = (1..=3)
        .map(|node| (node, following_in(epoch + 1)))
        .collect();
    scene.statuses.insert(to, serving(epoch + 1));
    scene.run(20);
    scene.settle();
    scene.set_members(&[1, 2, 3], &[]);
    scene.bench.wall = scene.bench.state.wall();
}

/// Sets the wall clocks of the leader and of the log forward by `span` milliseconds.
fn advance_wall(scene: &mut Scene, span: u64) {
    scene.bench.state.wall_ahead += span;
    scene.bench.wall = scene.bench.state.wall();
}

fn with_anti_flap(mode: Mode) -> Scene {
    let policy = PrimaryPolicy {
        anti_flap_ms: Millis(60_000),
        ..policy(mode)
    };
    Scene::steady(&Setup::of(1, 3, policy))
}

/// How long the leader would hold a failover back, if the primary on `node` exited now.
fn pause_after_exit(scene: &mut Scene, node: u64) -> Option<Millis> {
    let primary_state = PrimaryState::Idle(scene.bench.state.assignment().epoch);
    scene.says(
        node,
        InstanceStatus {
            primary_state,
            ..exited()
        },
    );
    match scene.after(0) {
        Err(Blocker::AntiFlap { left, .. }) => Some(left),
        Ok(_) | Err(_) => None,
    }
}

#[test]
fn the_pause_doubles_within_a_series_and_starts_anew_after_a_calm_time() {
    for mode in [Mode::STRICT, Mode::ASYNCHRONOUS] {
        for (calm, next, pause) in [(1_000, 3, 2_000), (119_000, 3, 2_000), (121_000, 1, 1_000)] {
            let mut scene = with_anti_flap(mode);
            fail_over(&mut scene, 1, 2, exited());
            advance_wall(&mut scene, calm);
            fail_over(&mut scene, 2, next, exited());
            assert_eq!(pause_after_exit(&mut scene, next), Some(Millis(pause)));
        }
    }
}

fn stateless() -> Scene {
    let mut setup = strict().unassigned();
    setup.services[0].1 = Policy::Primary(PrimaryPolicy::stateless());
    let mut scene = Scene::elected(&setup);
    scene.bench.commit(set_primary(service().as_str(), 1, 0));
    scene.run(1_200);
    scene.settle();
    scene
}

fn of_program(mut status: InstanceStatus) -> InstanceStatus {
    status.report.facts.program = Some(ProgramLease::Released);
    status
}

/// Puts a primary's report into the log at once. The leader would wait before it logs mere details.
fn log_primary(scene: &mut Scene, node: u64, status: InstanceStatus) {
    let logged = report(
        service().as_str(),
        super::controller::member(node),
        None,
        status.report.clone(),
    );
    scene.bench.commit(logged);
    scene.says(node, status);
}

/// A stateless service whose primaries have crashed four times. Each time the role has gone to the
/// node whose failure is longest ago. Each reported `report`.
fn after_four_crashes(report: fn(InstanceStatus) -> InstanceStatus) -> Scene {
    let mut scene = stateless();
    for (from, to) in [(1, 2), (2, 3), (3, 1), (1, 2)] {
        fail_over(&mut scene, from, to, report(exited()));
    }
    log_primary(&mut scene, 2, report(serving(5)));
    scene
}

#[test]
fn only_the_fifth_crash_of_a_program_waits() {
    let mut resigned = of_program(exited());
    resigned.report.facts.resigned = true;
    let plain: fn(InstanceStatus) -> InstanceStatus = |status| status;
    for (report, last, waits) in [
        (of_program as fn(_) -> _, of_program(exited()), true),
        (of_program, resigned, false),
        (plain, exited(), false),
    ] {
        let mut scene = after_four_crashes(report);
        let primary_state = PrimaryState::Idle(Epoch(5));
        scene.says(
            2,
            InstanceStatus {
                primary_state,
                ..last
            },
        );
        let decision = scene.after(0);
        assert_eq!(
            matches!(decision, Err(Blocker::CrashLoop { .. })),
            waits,
            "{decision:?}"
        );
    }
}

#[test]
fn crashes_that_are_long_past_are_no_loop() {
    let mut scene = after_four_crashes(of_program);
    advance_wall(&mut scene, 120_000);
    fail_over(&mut scene, 2, 1, of_program(exited()));
    log_primary(&mut scene, 1, of_program(serving(6)));
    fail_over(&mut scene, 1, 3, of_program(exited()));
}

/// A pause keeps the role where it is, so the primary needs a ground of its own.
#[test]
fn a_pause_lets_a_rebooted_primary_go_on_only_if_no_replica_has_more() {
    for (offset, goes_on) in [(99, false), (100, true)] {
        let mut scene = Scene::steady(&strict());
        scene.pause();
        scene.bench.commit(join(1, 1));
        scene.statuses.remove(&1);
        let mut status = idle();
        status.report.position = super::controller::position(offset);
        status.data = Some(crate::fixture::OTHER_DATA);
        scene.bench.tell(ControllerInput::Heartbeat {
            via: ServerId(1),
            member: crate::fixture::member(1, 2),
            beat: beat(9, 1, (0, 0), status),
        });
        let decision = scene.after(0);
        assert_eq!(
            matches!(decision, Err(Blocker::Paused { .. })),
            !goes_on,
            "{decision:?}"
        );
        assert_eq!(
            matches!(decision, Ok(Activity::Surveying { .. })),
            goes_on,
            "{decision:?}"
        );
    }
}

/// The next process of the node overwrites the report of the exit before the leader has acted on
/// it.
#[test]
fn a_clean_exit_is_remembered_across_the_next_start() {
    for is_clean in [false, true] {
        let mut scene = stateless();
        scene.pause();
        let mut last = exited();
        (last.report.facts.ended, last.report.facts.resigned) = (true, is_clean);
        scene.says(1, last);
        scene.statuses.remove(&1);
        scene.bench.commit(join(1, 1));
        scene.resume();
        scene.bench.now = scene.bench.now.after(Millis(500));
        scene.bench.quorum();
        scene.bench.tell(ControllerInput::Heartbeat {
            via: ServerId(1),
            member: crate::fixture::member(1, 2),
            beat: beat(9, 1, (0, 0), idle()),
        });
        scene.run(2_000);
        scene.answer(0);
        scene.run(1_000);
        let evidence = &scene.account().evidence;
        assert_eq!(
            matches!(evidence[0], tenure_core::records::Evidence::Resigned { .. }),
            is_clean,
            "{evidence:?}"
        );
    }
}

#[test]
fn a_paused_node_takes_over_for_a_drain_but_not_from_a_stuck_primary() {
    for (is_drain, successor) in [(true, "n2"), (false, "n3")] {
        let mut scene = Scene::steady(&strict());
        scene.bench.commit(Command::SetPause {
            expected: None,
            scope: Scope::Node(NodeId(2)),
            until: None,
            reason: Note::default(),
        });
        if is_drain {
            let expected = scene.bench.state.state.nodes()[&NodeId(1)].modified;
            scene
                .bench
                .commit(set_lifecycle(1, expected, Lifecycle::Draining));
            scene.run(20);
        } else {
            scene.says(
                1,
                InstanceStatus {
                    stalled: Millis(2_000),
                    ..serving(1)
                },
            );
            scene.run(2_020);
        }
        let Ok(Activity::Switchover { to, .. }) = scene.after(0) else {
            panic!("{:?}", scene.after(0));
        };
        assert_eq!(to.as_str(), successor);
    }
}

/// Its position may be behind the writes that it has acknowledged, so only a failover can replace
/// it.
#[test]
fn a_switchover_ends_when_the_process_of_the_primary_exits() {
    let mut scene = Scene::steady(&strict());
    let request = OperatorRequest::Switchover {
        service: service(),
        discard: Default::default(),
        to: None,
        reason: Note::default(),
    };
    assert_eq!(scene.ask(request), None);
    scene.says(1, exited());
    assert!(!matches!(scene.after(0), Ok(Activity::Switchover { .. })));
}

#[test]
fn an_instance_that_has_left_is_no_candidate_to_report() {
    let mut scene = stateless();
    let mut last = exited().report;
    (last.facts.ended, last.facts.resigned) = (true, true);
    scene.statuses.remove(&3);
    scene.bench.commit(report(
        service().as_str(),
        super::controller::member(3),
        None,
        last,
    ));
    scene.says(1, exited());
    scene.run(1_500);
    scene.answer(0);
    let considered = scene.account().considered.iter().map(|row| row.node);
    assert_eq!(Vec::from_iter(considered), [NodeId(2)]);
}
