//! What the leader tells the operator about nodes, proxies and its own decisions.

use super::controller::{beat, serving};
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::{Setup, service};
use crate::fixture::{id, note, set_lifecycle};
use tenure_core::failover::controller::{ControllerInput, ControllerOutput, Hearing};
use tenure_core::failover::decision::{Activity, Notice};
use tenure_core::failover::{Fault, FaultKind, ProxyStatus};
use tenure_core::health::summary::Survival;
use tenure_core::health::{Problem, Severity};
use tenure_core::records::{Cause, InstanceRole, Lifecycle, Mode, PinKind};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

#[test]
fn a_lost_node_is_announced_after_a_quarter_of_its_time_away_unless_it_is_pinned() {
    let is_announced = |scene: &Scene, lost, silent| {
        let hearing = Hearing {
            node: NodeId(2),
            silent: Millis(silent),
            known: true,
            lost,
            doubled: None,
            has_lost_service: false,
        };
        hearing
            .findings(&scene.bench.state.state)
            .any(|finding| matches!(finding.what, Problem::AwayLong(_)))
    };
    let (mut setup, hour) = (strict(), 3_600_000);
    assert!(!is_announced(&Scene::elected(&setup), true, hour));
    setup.automation.away_max = Millis(4 * hour);
    let mut scene = Scene::elected(&setup);
    assert!(is_announced(&scene, true, hour));
    assert!(!is_announced(&scene, true, hour - 1));
    assert!(!is_announced(&scene, false, hour));
    scene.bench.commit(Command::SetPin {
        node: id(2),
        expected: None,
        kind: PinKind::Down,
        until: None,
        reason: note("repairs"),
    });
    assert!(!is_announced(&scene, true, hour));
}

fn failing_proxy() -> ProxyStatus {
    ProxyStatus {
        is_cut_off: false,
        version: None,
        is_outdated: false,
        service: service(),
        role: InstanceRole::Primary,
        listen: note("n2:6380"),
        confirmed: None,
        error: Some(note("the port is in use")),
        unreachable: Vec::new(),
    }
}

#[test]
fn the_faults_that_an_agent_finds_in_itself_and_its_proxy_are_passed_on() {
    let mut scene = Scene::steady(&strict());
    // A proxy gets this long to notice that its primary works.
    scene.run(3_000);
    let mut bench = scene.bench;
    let (mut heartbeat, why) = (
        beat(7, 1_000, (5, u64::MAX), following()),
        note("no space left"),
    );
    heartbeat.self_tests.faults.push(Fault {
        kind: FaultKind::Agent,
        why: why.clone(),
    });
    heartbeat.self_tests.proxies.push(failing_proxy());
    bench.beat(2, heartbeat);
    let (now, wall, state) = (bench.now, bench.wall, &bench.state.state);
    let of_nodes = bench
        .controller
        .node_findings(now, wall, state, &[])
        .unwrap();
    assert_eq!(of_nodes[0].what, Problem::AgentFails { why });
    let health = bench
        .controller
        .health(now, wall, state, &service())
        .unwrap();
    let proxy = health
        .findings
        .iter()
        .find(|finding| matches!(finding.what, Problem::ProxyFails { .. }));
    assert_eq!(
        proxy.map(|finding| finding.severity),
        Some(Severity::Critical)
    );
}

#[test]
fn a_service_does_not_survive_a_failure_while_the_trial_of_a_fence_fails() {
    let mut scene = Scene::steady(&strict());
    scene.run(3_000);
    let mut bench = scene.bench;
    let why = note("the helper does not respond");
    for (number, kind, survival) in [
        (1_000, FaultKind::Instance(service()), Survival::Yes),
        (1_001, FaultKind::Fence(service()), Survival::No),
    ] {
        let mut heartbeat = beat(7, number, (5, u64::MAX), following());
        let why = why.clone();
        heartbeat.self_tests.faults.push(Fault { kind, why });
        bench.beat(2, heartbeat);
        let (now, wall, state) = (bench.now, bench.wall, &bench.state.state);
        let judged = bench
            .controller
            .summarized_health(now, wall, state, &service());
        let (health, summary) = judged.unwrap();
        assert_eq!(summary.survival, survival);
        let mut problems = health.findings.iter().map(|finding| &finding.what);
        let is_named = problems.any(|what| matches!(what, Problem::FenceFails { .. }));
        assert_eq!(is_named, survival == Survival::No);
    }
}

/// Without the finding, `may-stop` would let the successor go.
#[test]
fn the_drain_of_a_primary_is_a_finding_before_its_switchover_begins() {
    let mut scene = Scene::steady(&strict());
    scene.run(3_000);
    let mut bench = scene.bench;
    let expected = bench.state.state.nodes()[&NodeId(1)].modified;
    bench.commit(set_lifecycle(1, expected, Lifecycle::Draining));
    let health = bench
        .controller
        .health(bench.now, bench.wall, &bench.state.state, &service())
        .unwrap();
    let due = Problem::Moving(Activity::SwitchoverDue {
        cause: Cause::Drain,
    });
    assert!(
        health.findings.iter().any(|finding| finding.what == due),
        "{health:?}"
    );
}

#[test]
fn a_lasting_blocker_is_logged_once() {
    let mut scene = Scene::steady(&strict());
    scene.pause();
    scene.says(1, exited());
    scene.run(480);
    scene.bench.now = scene.bench.now.after(Millis(20));
    let at_retry = scene.bench.tell(ControllerInput::Tick);
    assert!(
        !at_retry
            .iter()
            .any(|output| matches!(output, ControllerOutput::Note(Notice::Blocked { .. })))
    );
}

#[test]
fn a_deposed_leader_answers_no_request_that_nobody_has_made() {
    assert_eq!(
        Scene::steady(&strict()).bench.tell(ControllerInput::Follow),
        []
    );
}

/// During a storm, a failover must be lossless under every policy. Without n3, nothing proves that.
#[test]
fn a_forecast_counts_the_loss_itself_towards_a_storm_but_no_node_that_said_goodbye() {
    for (budget, ended, has_successor) in [(2, false, true), (1, false, false), (1, true, true)] {
        let mut setup = Setup::new(1, Mode::ASYNCHRONOUS);
        setup.zones.fill("a");
        setup.automation.storm_budget = budget;
        let mut scene = Scene::steady(&setup);
        let mut last = exited();
        last.report.facts.ended = ended;
        scene.says(3, last);
        scene.statuses = [(1, serving(1)), (2, following())].into();
        scene.run(1_100);
        let bench = &scene.bench;
        let forecast = bench.controller.service_forecast(
            bench.now,
            bench.wall,
            &bench.state.state,
            &service(),
        );
        let successor = forecast.unwrap().successor;
        assert_eq!(
            successor.is_ok(),
            has_successor,
            "{budget} {ended}: {successor:?}"
        );
    }
}

/// The primary is the cause then, and an operator should not look for one at the proxy.
#[test]
fn a_proxy_is_not_blamed_while_the_writes_of_its_primary_fail() {
    let mut scene = Scene::steady(&strict());
    scene.statuses.get_mut(&1).unwrap().writes = tenure_core::failover::Writes::Failing;
    scene.run(3_100);
    let mut bench = scene.bench;
    let mut heartbeat = beat(7, 1_000, (5, u64::MAX), following());
    heartbeat.self_tests.proxies.push(failing_proxy());
    bench.beat(2, heartbeat);
    let health = bench
        .controller
        .health(bench.now, bench.wall, &bench.state.state, &service());
    let findings = health.unwrap().findings;
    assert!(
        !findings
            .iter()
            .any(|finding| matches!(finding.what, Problem::ProxyFails { .. })),
        "{findings:?}"
    );
}
