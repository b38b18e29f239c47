//! A restarted node is a new member. Reports of its earlier incarnation do not count.

use super::controller::{Bench, answering, beat, idle, message, serving};
use crate::failover::world::service;
use tenure_core::failover::controller::{ControllerInput, OperatorRequest};
use tenure_core::records::NodeRef;
use tenure_core::state::Command;
use tenure_core::values::{Incarnation, NodeId, Note};

/// A leader that hears all three nodes and has surveyed n2 and n3. Also returns the survey id.
fn surveyed() -> (Bench, u64) {
    let mut bench = Bench::new();
    bench.pass(20);
    for node in 1..=3 {
        let status = if node == 1 { serving(1) } else { idle() };
        bench.beat(node, beat(7, 1, (5, 1), status));
    }
    let request = OperatorRequest::Failover {
        service: service(),
        to: None,
        accept_loss: false,
        fenced: false,
        reason: Note::default(),
    };
    bench.tell(ControllerInput::Ask { ask: 1, request });
    bench.beat(1, beat(7, 2, (5, 2), idle()));
    let grant = bench.answer(2, beat(7, 2, (5, 2), idle()));
    let survey_id = message(&grant).0.survey.expect("the node is surveyed");
    (bench, survey_id)
}

fn restarts(bench: &mut Bench, node: u64) {
    bench.commit(Command::JoinNode {
        node: NodeRef::Id(NodeId(node)),
        last: Incarnation(1),
    });
    bench.tell(ControllerInput::Applied);
}

#[test]
fn an_answer_of_an_earlier_incarnation_proves_nothing() {
    let (mut bench, survey_id) = surveyed();
    bench.beat(2, beat(7, 3, (5, 2), answering(survey_id, 0)));
    restarts(&mut bench, 2);
    bench.beat(3, beat(7, 2, (5, 2), answering(survey_id, 0)));
    assert_eq!(
        bench.promotions(),
        [0_u64; 0],
        "n2 may have lost what it had"
    );
}

#[test]
fn a_heartbeat_of_an_earlier_incarnation_is_ignored() {
    let (mut bench, survey_id) = surveyed();
    restarts(&mut bench, 2);
    let late = beat(7, 3, (5, 2), answering(survey_id, 0));
    assert_eq!(bench.beat(2, late), None);
    bench.beat(3, beat(7, 2, (5, 2), answering(survey_id, 0)));
    assert_eq!(bench.promotions(), [0_u64; 0]);
}
