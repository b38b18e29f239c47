//! A service's first primary may serve before its promotion. Until then, its "idle" reports do not
//! release its lease.

use super::controller::{Bench, answering, beat, idle, is_primary, message, serving};
use super::scene::{Scene, strict};
use crate::failover::world::{Setup, service};
use crate::fixture::{add_instance, add_node, join, node_name, set_primary};
use tenure_core::failover::controller::{ControllerInput, OperatorRequest};
use tenure_core::failover::decision::Blocker;
use tenure_core::failover::{DesiredRole, InstanceStatus, PrimaryState};
use tenure_core::records::{Mode, NodeRef};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId, Note};

fn request(to: u64) -> OperatorRequest {
    OperatorRequest::Failover {
        service: service(),
        to: Some(NodeRef::Id(NodeId(to))),
        accept_loss: true,
        fenced: false,
        reason: Note::default(),
    }
}

/// An idle instance that knows no epoch yet.
fn untold() -> InstanceStatus {
    let mut status = idle();
    status.primary_state = PrimaryState::Idle(Epoch(0));
    status
}

/// A leader that has named n1 as the first primary and granted it a lease.
fn adopting() -> Bench {
    let setup = Setup::new(1, Mode::ASYNCHRONOUS).unassigned();
    let mut bench = Bench::of(&setup, Millis(140));
    bench.lead();
    bench.pass(400);
    for node in 1..=3 {
        bench.beat(node, beat(7, 1, (5, 1), untold()));
    }
    bench.tell(ControllerInput::Ask {
        ask: 1,
        request: request(1),
    });
    let (proposal, command) = bench.proposed.pop().expect("the promotion is proposed");
    let outcome = Some(bench.state.commit(command));
    bench.tell(ControllerInput::Outcome { proposal, outcome });
    let grant = bench.answer(1, beat(7, 2, (5, 1), untold()));
    assert!(is_primary(&grant), "{grant:?}");
    bench
}

/// Asks for n2 as primary while n1 keeps reporting `status`. Returns the time until n2 is promoted.
fn replaced_after(mut bench: Bench, status: &InstanceStatus) -> Millis {
    let granted = bench.now;
    let before = bench.promotions().len();
    bench.tell(ControllerInput::Ask {
        ask: 2,
        request: request(2),
    });
    for sequence in (10..400).step_by(2) {
        bench.pass(20);
        bench.beat(1, beat(7, sequence, (5, sequence), status.clone()));
        for node in 2..=3 {
            let grant = bench.answer(node, beat(7, sequence, (5, sequence), untold()));
            let mut answer = untold();
            if let Some(survey_id) = message(&grant).0.survey {
                answer = answering(survey_id, 0);
            }
            bench.beat(node, beat(7, sequence + 1, (5, sequence), answer));
        }
        if bench.promotions().len() > before {
            return bench.now.since(granted);
        }
    }
    panic!("n2 was never promoted");
}

#[test]
fn an_idle_report_before_the_promotion_proves_no_fence() {
    let after = replaced_after(adopting(), &untold());
    assert!(
        after >= Millis(1_000),
        "the leader must wait for n1's lease: {after}"
    );
}

#[test]
fn an_idle_report_after_serving_proves_a_fence() {
    let mut bench = adopting();
    bench.beat(1, beat(7, 3, (5, 2), serving(1)));
    let proposed = std::mem::take(&mut bench.proposed);
    let completes = |command: &Command| matches!(command, Command::CompleteReceipt { .. });
    assert!(proposed.iter().any(|(_, command)| completes(command)));
    for (proposal, command) in proposed {
        let outcome = Some(bench.state.commit(command));
        bench.tell(ControllerInput::Outcome { proposal, outcome });
    }
    let grant = bench.answer(1, beat(7, 4, (5, 3), serving(1)));
    assert!(matches!(
        message(&grant).0.wanted,
        DesiredRole::Primary { .. }
    ));
    let mut status = idle();
    status.primary_state = PrimaryState::Idle(Epoch(1));
    let after = replaced_after(bench, &status);
    assert!(after < Millis(1_000), "n1 has released its lease: {after}");
}

#[test]
fn a_first_primary_that_is_named_before_its_agent_starts_gets_the_role() {
    let mut scene = Scene::elected(&strict().unassigned());
    scene.statuses = [(2, untold()), (3, untold())].into();
    scene.bench.commit(add_node("n4"));
    scene.bench.commit(add_instance(service().as_str(), 4, 100));
    for step in [set_primary(service().as_str(), 4, 0), join(4, 0)] {
        scene.bench.commit(step);
        let unjoined = ControllerInput::Heartbeat {
            via: tenure_core::values::ServerId(1),
            member: crate::fixture::member(4, 0),
            beat: beat(7, 1, (5, 1), untold()),
        };
        assert!(scene.bench.tell(unjoined).is_empty());
        for _ in 0..100 {
            scene.run(20);
            assert_eq!(scene.says(2, untold()).survey, None);
        }
    }
    // The log must name its data first, and the acknowledgements for which its store waits.
    let mut found = untold();
    found.report.facts.unmanaged = Some(tenure_core::records::Unmanaged {
        has_data: true,
        attached: 0,
        follows: false,
        recorded_epoch: None,
        waits_for: 1,
    });
    assert_eq!(
        scene
            .bench
            .answer(4, beat(7, 1, (5, 1), found.clone()))
            .directives,
        []
    );
    scene.settle();
    let assignment = scene.bench.state.assignment();
    assert!(assignment.names(NodeId(4), found.data) && assignment.acks == 1);
    let directive = scene.says(4, found);
    assert!(matches!(directive.wanted, DesiredRole::Primary { .. }));
    assert_eq!(directive.epoch, Epoch(1));
}

#[test]
fn an_idle_report_of_a_primary_that_a_topology_has_named_proves_no_fence() {
    let mut bench = Bench::of(&Setup::new(1, Mode::ASYNCHRONOUS), Millis(140));
    bench.lead();
    bench.pass(400);
    for node in 1..=3 {
        bench.beat(node, beat(7, 1, (5, 1), untold()));
    }
    let after = replaced_after(bench, &untold());
    assert!(
        after >= Millis(1_000),
        "the leader must wait for n1's lease: {after}"
    );
}

#[test]
fn an_empty_instance_does_not_start_while_another_agent_is_silent() {
    let mut scene = Scene::elected(&strict().unassigned());
    let mut empty = untold();
    empty.report.position = tenure_core::values::Position::Empty;
    scene.statuses = [(1, empty.clone()), (2, empty.clone())].into();
    scene.run(1_200);
    let start = || OperatorRequest::Failover {
        service: service(),
        to: Some(NodeRef::Id(NodeId(1))),
        accept_loss: false,
        fenced: false,
        reason: Note::default(),
    };
    let (node, other) = (node_name("n1"), node_name("n3"));
    assert_eq!(
        scene.ask(start()),
        Some(Blocker::FirstUnheard { node, other })
    );
    scene.says(3, empty);
    assert_eq!(scene.ask(start()), None);
}
