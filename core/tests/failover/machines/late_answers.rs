//! Answers that reach the leader late, or never.

use super::controller::{answering, beat, idle};
use super::leader::{heard, request, survey_id};
use tenure_core::failover::controller::{ControllerInput, ControllerOutput, Moved};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, NodeId};

/// The replica is slow because its driver still waits for the dead primary.
#[test]
fn the_leader_waits_three_seconds_for_an_answer_that_the_proof_needs() {
    for (heartbeats, promoted) in [(5, &[2][..]), (29, &[2]), (30, &[])] {
        let mut bench = heard();
        request(&mut bench);
        bench.beat(1, beat(7, 2, (5, 2), idle()));
        let asked = survey_id(&mut bench, 2, 2).unwrap();
        for sequence in 3..3 + heartbeats {
            bench.beat(1, beat(7, sequence, (5, 2), idle()));
            bench.beat(2, beat(7, sequence, (5, 2), answering(asked, 0)));
            bench.beat(3, beat(7, sequence, (5, 2), idle()));
            bench.pass(100);
        }
        assert!(bench.promotions().is_empty());
        bench.beat(3, beat(7, 99, (5, 2), answering(asked, 0)));
        assert_eq!(
            bench.promotions(),
            promoted,
            "after {heartbeats} heartbeats"
        );
    }
}

#[test]
fn the_operator_hears_of_a_promotion_whose_outcome_was_lost() {
    let mut bench = heard();
    request(&mut bench);
    bench.beat(1, beat(7, 2, (5, 2), idle()));
    let asked = survey_id(&mut bench, 2, 2).unwrap();
    for node in [2, 3] {
        bench.beat(node, beat(7, 3, (5, 2), answering(asked, 0)));
    }
    let mut commands = bench.proposed.iter().map(|(_, command)| command.clone());
    let promotion = commands.find(|command| matches!(command, Command::Promote { .. }));
    bench.commit(promotion.unwrap());
    let answer = Ok(Moved {
        to: NodeId(2),
        epoch: Epoch(2),
    });
    assert!(
        bench
            .tell(ControllerInput::Applied)
            .contains(&ControllerOutput::Answer { ask: 1, answer })
    );
}
