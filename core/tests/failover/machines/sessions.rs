//! Only one process at a time may speak for a member. It keeps that right while the leader hears
//! it.

use super::controller::{Bench, beat, idle, is_primary, member, message, serving};
use tenure_core::failover::controller::{ControllerInput, Hearing};
use tenure_core::failover::decision::NodeProblem;
use tenure_core::failover::{Heartbeat, InstanceStatus, Presence};
use tenure_core::health::Problem;
use tenure_core::records::{AgentFacts, Health, NodeRef};
use tenure_core::state::{Command, RejectCode};
use tenure_core::values::{Incarnation, Millis, NodeId, Note};

/// The number of a forger's session: larger than any that an honest agent chooses.
const FORGED: u64 = 1 << 62;

fn gone() -> InstanceStatus {
    let mut status = idle();
    status.presence = Presence::Exited;
    status.report.health = Health::Failing;
    status
}

/// A leader that hears all three nodes. The primary is n1, and its session is 7.
fn heard() -> Bench {
    let mut bench = Bench::new();
    bench.pass(20);
    for node in 1..=3 {
        let status = if node == 1 { serving(1) } else { idle() };
        bench.beat(node, beat(7, 1, (5, 1), status));
    }
    bench
}

/// Sends `beat`, and gets an empty grant. Returns the next heartbeat, which confirms that grant.
fn shown(bench: &mut Bench, beat: &Heartbeat) -> Heartbeat {
    let question = bench.answer(1, beat.clone());
    assert_eq!(question.directives, [], "the grant has no directives");
    assert_eq!(question.lease, Millis(0));
    Heartbeat {
        sequence: beat.sequence + 1,
        heard: (question.high_water_mark.term, question.number),
        ..beat.clone()
    }
}

fn hearing(bench: &Bench, node: u64) -> Hearing {
    let state = &bench.state.state;
    let heard = bench.controller.hearing(bench.now, bench.wall, state);
    let mut heard = heard.expect("a leader").into_iter();
    heard
        .find(|hearing| hearing.node == NodeId(node))
        .expect("the node was heard")
}

/// Otherwise one message of a non-member would replace a healthy primary.
#[test]
fn a_second_process_is_not_believed_while_the_first_is_heard() {
    let mut bench = heard();
    for (sequence, session) in (2..).zip([FORGED, 8, 6]) {
        assert_eq!(bench.beat(1, beat(session, 99, (5, 9), gone())), None);
        bench.pass(100);
        let grant = bench.answer(1, beat(7, sequence, (5, 1), serving(1)));
        assert!(is_primary(&grant), "session {session}");
    }
    assert_eq!(bench.promotions(), [0_u64; 0]);
    let problems = hearing(&bench, 1).problems();
    assert!(matches!(problems[0], NodeProblem::SecondAgent { .. }));
    assert_eq!(hearing(&bench, 2).problems(), [] as [NodeProblem; 0]);
}

#[test]
fn an_agent_below_the_feature_level_gets_no_grant_and_is_named() {
    let mut bench = heard();
    for (sequence, feature_level, is_refused) in [(2, 1, true), (3, 2, false)] {
        let mut status = serving(1);
        status.report.facts.agent = Some(AgentFacts {
            version: Note::default(),
            feature_level,
            pledges: None,
        });
        let grant = bench.beat(1, beat(7, sequence, (5, 1), status));
        assert_eq!(grant.is_none(), is_refused);
        let state = &bench.state.state;
        let found = bench
            .controller
            .node_findings(bench.now, bench.wall, state, &[]);
        let mut found = found.expect("a leader").into_iter();
        assert_eq!(
            found.any(|finding| matches!(finding.what, Problem::AgentTooOld { .. })),
            is_refused
        );
    }
}

#[test]
fn a_restarted_agent_is_accepted_at_once_if_the_old_session_has_ended() {
    let mut bench = heard();
    let again = beat(8, 1, (0, 0), serving(1));
    assert_eq!(bench.beat(1, again.clone()), None);
    let session = 7;
    bench.tell(ControllerInput::SessionEnded {
        member: member(1),
        session,
    });
    assert!(is_primary(&bench.answer(1, again)));
    // The leader ignores late heartbeats of the old session.
    assert_eq!(bench.beat(1, beat(7, 2, (5, 1), idle())), None);
}

/// The second agent speaks through another server, so the leader hears both when one connection
/// breaks.
#[test]
fn a_second_process_does_not_take_over_when_the_first_loses_its_connection() {
    let mut bench = heard();
    assert_eq!(bench.beat(1, beat(FORGED, 1, (0, 0), gone())), None);
    bench.pass(100);
    bench.answer(1, beat(7, 2, (5, 1), serving(1)));
    assert_eq!(bench.beat(1, beat(FORGED, 2, (0, 0), gone())), None);
    let session = 7;
    bench.tell(ControllerInput::SessionEnded {
        member: member(1),
        session,
    });
    assert_eq!(bench.beat(1, beat(FORGED, 3, (0, 0), gone())), None);
    assert!(is_primary(&bench.answer(1, beat(7, 3, (5, 1), serving(1)))));
}

/// The leader did not listen during its stall, so the first agent was not silent.
#[test]
fn a_second_process_does_not_take_over_after_a_stall_of_the_leader() {
    let mut bench = heard();
    bench.now = bench.now.after(Millis(400));
    bench.quorum();
    assert_eq!(bench.beat(1, beat(FORGED, 1, (0, 0), gone())), None);
    assert!(is_primary(&bench.answer(1, beat(7, 2, (5, 1), serving(1)))));
}

#[test]
fn a_restarted_agent_is_accepted_after_three_heartbeats_at_the_latest() {
    let mut bench = heard();
    bench.pass(280);
    assert_eq!(bench.beat(1, beat(8, 1, (0, 0), serving(1))), None);
    bench.pass(20);
    assert!(is_primary(&bench.answer(1, beat(8, 2, (0, 0), serving(1)))));
}

/// A forger may get in with a huge session number while the agent is silent. That number must not
/// lock the agent out.
#[test]
fn a_session_number_does_not_outlive_its_session() {
    let mut bench = heard();
    bench.pass(400);
    bench.beat(1, beat(FORGED, 1, (0, 0), serving(1)));
    bench.pass(100);
    assert_eq!(bench.beat(1, beat(7, 9, (5, 1), serving(1))), None);
    bench.pass(300);
    let old_news = beat(7, 10, (5, 1), serving(1));
    let shown = shown(&mut bench, &old_news);
    assert!(
        bench.beat(1, old_news).is_some(),
        "the leader asks once more"
    );
    assert!(is_primary(&bench.answer(1, shown)));
}

/// The old process may serve until its lease expires, whatever the new process reports.
#[test]
fn a_new_session_cannot_end_the_lease_of_the_old_session() {
    let mut bench = Bench::new();
    // Wait until all grants of earlier leaders have expired.
    bench.pass(1_200);
    let mut bench = {
        for node in 1..=3 {
            let status = if node == 1 { serving(1) } else { idle() };
            bench.beat(node, beat(7, 1, (5, 1), status));
        }
        bench
    };
    let granted = bench.now;
    let session = 7;
    bench.tell(ControllerInput::SessionEnded {
        member: member(1),
        session,
    });
    let surveyed = |bench: &mut Bench, sequence| {
        bench.beat(1, beat(8, sequence, (5, 9), gone()));
        let grant = bench.answer(2, beat(7, sequence + 1, (5, 1), idle()));
        message(&grant).0.survey.is_some()
    };
    for sequence in 1.. {
        let asked = surveyed(&mut bench, sequence);
        let waited = bench.now.since(granted);
        assert!(!asked || waited >= Millis(1_012), "after {waited}");
        if asked {
            break;
        }
        assert!(waited < Millis(1_200), "{waited}");
        bench.pass(40);
    }
}

fn joins(bench: &mut Bench, node: u64) -> Result<(), tenure_core::state::Reject> {
    let join = Command::JoinNode {
        node: NodeRef::Id(NodeId(node)),
        last: Incarnation(1),
    };
    let (now, wall) = (bench.now, bench.wall);
    let state = &bench.state.state;
    let admitted = bench.controller.admit(now, wall, state, &join);
    admitted.expect("a leader")
}

/// A second agent with its own directory would start a new incarnation, and so depose the node's
/// primary.
#[test]
fn a_join_is_rejected_while_the_agent_of_that_node_is_heard() {
    let mut bench = heard();
    let reject = joins(&mut bench, 1).unwrap_err();
    assert_eq!(reject.code, RejectCode::NodeIsHeard, "{reject}");
    assert!(reject.to_string().contains("Give each its own"), "{reject}");
    assert!(hearing(&bench, 1).doubled.is_some());
    let session = 7;
    bench.tell(ControllerInput::SessionEnded {
        member: member(1),
        session,
    });
    bench.pass(900);
    let reject = joins(&mut bench, 1).unwrap_err();
    assert_eq!(reject.code, RejectCode::NodeIsHeard, "its lease still runs");
    bench.pass(200);
    assert_eq!(joins(&mut bench, 1), Ok(()), "its lease has expired");
}

#[test]
fn a_join_waits_for_a_longer_lease_that_was_removed() {
    let mut bench = heard();
    let service = crate::failover::world::service();
    bench.state.set_lease(&service, Millis(3_000));
    bench.state.set_lease(&service, Millis(0));
    bench.pass(2_900);
    let reject = joins(&mut bench, 1).unwrap_err();
    assert_eq!(
        reject.code,
        RejectCode::NodeIsHeard,
        "the lease may still run"
    );
    bench.pass(300);
    assert_eq!(joins(&mut bench, 1), Ok(()), "the lease has expired");
}

#[test]
fn a_silent_node_is_reported_although_enough_others_remain() {
    let mut bench = heard();
    for sequence in 2..=30 {
        bench.pass(100);
        for node in [1, 3] {
            let status = if node == 1 { serving(1) } else { idle() };
            bench.beat(node, beat(7, sequence, (5, 1), status));
        }
    }
    let problems = hearing(&bench, 2).problems();
    assert!(
        matches!(
            problems[..],
            [NodeProblem::Silent {
                silent: Millis(2_001..=3_000)
            }]
        ),
        "{problems:?}"
    );
    assert_eq!(hearing(&bench, 3).problems(), [] as [NodeProblem; 0]);
}

/// If each short stall reset the count, a busy leader would never notice a loss.
#[test]
fn short_stalls_of_the_leader_are_subtracted_from_a_silence() {
    let mut bench = heard();
    let lost = |bench: &Bench| hearing(bench, 2).lost;
    let mut listened = 0;
    while !lost(&bench) {
        // The leader is stalled for a third of the time.
        bench.pass(600);
        listened += 600;
        bench.now = bench.now.after(Millis(300));
        bench.quorum();
        bench.tell(ControllerInput::Tick);
        assert!(listened <= 1_800, "the leader never notices");
    }
    assert!(listened >= 1_000, "after {listened} ms");
}

/// A non-member gets in while the agent is silent, and reports an exit. But the replicas are still
/// linked to the primary.
#[test]
fn a_new_session_is_not_believed_against_the_replicas() {
    let mut bench = Bench::new();
    bench.pass(1_200);
    let linked = || {
        let mut status = idle();
        status.linked = true;
        status
    };
    bench.beat(1, beat(7, 1, (5, 1), serving(1)));
    let mut asked_at = None;
    for sequence in 1..60 {
        bench.pass(100);
        if sequence > 4 {
            bench.beat(1, beat(FORGED, sequence, (5, 9), gone()));
        }
        let replica = if sequence < 40 { linked() } else { idle() };
        bench.beat(3, beat(7, sequence, (5, 1), replica.clone()));
        let grant = bench.answer(2, beat(7, sequence, (5, 1), replica));
        if message(&grant).0.survey.is_some() {
            asked_at = Some(sequence);
            break;
        }
    }
    assert_eq!(asked_at, Some(41), "a heartbeat after the links are down");
}
