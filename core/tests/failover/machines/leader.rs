//! What a leader grants and decides, message by message.

use super::controller::{Bench, answering, beat, idle, is_primary, message, serving};
use crate::failover::world::service;
use tenure_core::failover::controller::{ControllerInput, ControllerOutput, OperatorRequest};
use tenure_core::failover::{DesiredRole, InstanceStatus, Presence, PrimaryState};
use tenure_core::values::{Millis, Moment, NodeId, Note, Position};

#[test]
fn a_leader_without_a_fresh_quorum_grants_and_revokes_nothing() {
    let mut bench = Bench::new();
    let grant = bench.answer(1, beat(7, 1, (0, 0), serving(1)));
    assert_eq!(message(&grant).1, Millis(0), "no quorum has answered yet");
    assert!(is_primary(&grant));
    bench.quorum();
    let grant = bench.answer(1, beat(7, 2, (5, 1), serving(1)));
    assert_eq!(message(&grant).1, Millis(1_000));
    // The leader trusts its quorum for the Raft lease, minus drift and a margin. Then another
    // leader may be elected.
    bench.now = bench.now.after(Millis(133));
    let grant = bench.answer(1, beat(7, 3, (5, 1), serving(1)));
    assert_eq!(message(&grant).1, Millis(1_000));
    bench.now = bench.now.after(Millis(1));
    let grant = bench.answer(1, beat(7, 4, (5, 1), serving(1)));
    assert_eq!(message(&grant).1, Millis(0));
    assert!(
        is_primary(&grant),
        "a leader without a quorum revokes nothing"
    );
}

/// An acknowledgement may arrive late. Its age counts from the request.
#[test]
fn an_old_quorum_acknowledgement_allows_no_lease() {
    let mut bench = Bench::new();
    let asked = bench.now;
    bench.now = bench.now.after(Millis(140));
    bench.tell(ControllerInput::Quorum(asked));
    let grant = bench.answer(1, beat(7, 1, (0, 0), serving(1)));
    assert_eq!(message(&grant).1, Millis(0));
}

/// The old primary has no fence proof, and the new leader does not know the earlier grants.
#[test]
fn a_new_leader_waits_for_every_lease_that_it_does_not_know_of() {
    let mut bench = Bench::new();
    bench.tell(ControllerInput::Follow);
    bench.name_primary(2);
    bench.term = 6;
    bench.lead();
    let elected = bench.now;
    let mut sequence = 0;
    loop {
        bench.pass(20);
        sequence += 1;
        let grant = bench.answer(2, beat(7, sequence, (6, sequence), idle()));
        let waited = bench.now.since(elected);
        // The new leader waits for the Raft lease plus the primary's lease, with drift.
        if waited <= Millis(1_140) {
            assert_eq!(
                message(&grant).0.wanted,
                DesiredRole::Standby,
                "after {waited}"
            );
        }
        if is_primary(&grant) {
            break;
        }
        assert!(waited < Millis(1_300), "{waited}");
    }
}

#[test]
fn a_primary_that_serves_in_the_current_epoch_ends_the_wait() {
    let mut bench = Bench::new();
    bench.tell(ControllerInput::Follow);
    bench.name_primary(2);
    bench.term = 6;
    bench.lead();
    bench.pass(20);
    let grant = bench.answer(2, beat(7, 1, (5, 9), serving(2)));
    assert!(is_primary(&grant), "an earlier leader granted it");
}

/// A leader that granted n1 a lease, and then sees n2 named in the log.
fn renamed() -> (Bench, Moment) {
    let mut bench = Bench::new();
    // Wait until all grants of earlier leaders have expired.
    bench.pass(400);
    let grant = bench.answer(1, beat(7, 1, (0, 0), serving(1)));
    assert!(is_primary(&grant));
    let granted = bench.now;
    bench.name_primary(2);
    bench.pass(100);
    let grant = bench.answer(2, beat(7, 1, (5, 1), idle()));
    assert_eq!(message(&grant).0.wanted, DesiredRole::Standby, "n1 holds");
    (bench, granted)
}

#[test]
fn an_idle_report_of_the_old_primary_ends_the_wait() {
    let (mut bench, _) = renamed();
    bench.beat(1, beat(7, 2, (5, 1), serving(1)));
    let grant = bench.answer(2, beat(7, 2, (5, 1), idle()));
    assert_eq!(message(&grant).0.wanted, DesiredRole::Standby);
    bench.beat(1, beat(7, 3, (5, 1), idle()));
    let grant = bench.answer(2, beat(7, 3, (5, 1), idle()));
    assert!(is_primary(&grant));
}

#[test]
fn the_leader_waits_out_the_lease_of_a_silent_old_primary() {
    let (mut bench, granted) = renamed();
    for (after, wanted) in [(1_011, false), (1_012, true)] {
        bench.now = granted.after(Millis(after));
        bench.quorum();
        let grant = bench.answer(2, beat(7, after, (5, 1), idle()));
        assert_eq!(is_primary(&grant), wanted, "after {after} ms");
    }
}

pub fn request(bench: &mut Bench) -> Vec<ControllerOutput> {
    let request = OperatorRequest::Failover {
        service: service(),
        to: None,
        accept_loss: false,
        fenced: false,
        reason: Note::default(),
    };
    bench.tell(ControllerInput::Ask { ask: 1, request })
}

/// The survey that a node is asked to answer.
pub fn survey_id(bench: &mut Bench, node: u64, sequence: u64) -> Option<u64> {
    let grant = bench.answer(node, beat(7, sequence, (5, 1), idle()));
    message(&grant).0.survey
}

/// A bench whose leader hears all three nodes.
pub fn heard() -> Bench {
    heard_by(Bench::new())
}

fn heard_by(mut bench: Bench) -> Bench {
    bench.pass(20);
    for node in 1..=3 {
        let status = if node == 1 { serving(1) } else { idle() };
        bench.beat(node, beat(7, 1, (5, 1), status));
    }
    bench
}

#[test]
fn no_survey_starts_before_the_old_primary_is_fenced() {
    let mut bench = heard();
    request(&mut bench);
    let grant = bench.answer(1, beat(7, 2, (5, 1), serving(1)));
    assert_eq!(message(&grant).0.wanted, DesiredRole::Standby);
    assert_eq!(survey_id(&mut bench, 2, 2), None);
    bench.pass(500);
    bench.beat(1, beat(7, 3, (5, 1), serving(1)));
    assert_eq!(
        survey_id(&mut bench, 2, 3),
        None,
        "the old primary reports that it serves"
    );
    bench.beat(1, beat(7, 4, (5, 2), idle()));
    let asked = survey_id(&mut bench, 2, 4).unwrap();
    assert_eq!(bench.promotions(), [0_u64; 0], "no instance has answered");
    bench.beat(3, beat(7, 2, (5, 1), answering(asked, 0)));
    bench.beat(2, beat(7, 5, (5, 1), answering(asked, 0)));
    assert_eq!(bench.promotions(), [2]);
}

/// An earlier leader may have answered the idle heartbeat with a grant that is still in flight.
#[test]
fn an_idle_report_counts_once_the_agent_has_heard_this_leader() {
    let mut bench = Bench::new();
    bench.pass(20);
    for node in [2, 3] {
        bench.beat(node, beat(7, 1, (5, 1), idle()));
    }
    request(&mut bench);
    bench.beat(1, beat(7, 1, (4, 99), idle()));
    assert_eq!(survey_id(&mut bench, 2, 2), None);
    bench.beat(1, beat(7, 2, (5, 3), idle()));
    assert!(survey_id(&mut bench, 2, 3).is_some());
}

#[test]
fn an_exit_report_counts_once_the_agent_has_heard_this_leader() {
    let mut bench = Bench::new();
    bench.pass(20);
    for node in [2, 3] {
        bench.beat(node, beat(7, 1, (5, 1), idle()));
    }
    let gone = || {
        let mut status = idle();
        status.presence = Presence::Exited;
        status
    };
    bench.beat(1, beat(7, 1, (4, 99), gone()));
    assert_eq!(survey_id(&mut bench, 2, 2), None);
    bench.beat(1, beat(7, 2, (5, 3), gone()));
    assert!(survey_id(&mut bench, 2, 3).is_some());
}

#[test]
fn a_promotion_waits_for_a_pledge_to_expire() {
    let mut bench = heard();
    request(&mut bench);
    bench.beat(1, beat(7, 2, (5, 2), idle()));
    let asked = survey_id(&mut bench, 2, 2).unwrap();
    bench.beat(2, beat(7, 3, (5, 2), answering(asked, 400)));
    bench.beat(3, beat(7, 2, (5, 2), answering(asked, 400)));
    bench.pass(100);
    assert_eq!(bench.promotions(), [0_u64; 0]);
    bench.beat(2, beat(7, 4, (5, 2), answering(asked, 0)));
    assert_eq!(
        bench.promotions(),
        [0_u64; 0],
        "n3 is as good, and has pledged"
    );
    bench.beat(3, beat(7, 3, (5, 2), answering(asked, 0)));
    assert_eq!(bench.promotions(), [2]);
}

/// Until it confirms its role, a new primary reports its position as a replica. That position is in
/// an older history.
#[test]
fn a_position_from_before_the_primary_confirmed_is_ignored() {
    let mut bench = heard();
    bench.tell(ControllerInput::Follow);
    bench.lead();
    bench.pass(20);
    let at = |history: &str, offset| {
        Position::at(
            tenure_core::values::HistoryId::new(history).unwrap(),
            offset,
        )
    };
    let mut unconfirmed = serving(1);
    unconfirmed.report.role = None;
    unconfirmed.report.position = at("old", 10);
    bench.beat(1, beat(7, 2, (5, 2), unconfirmed));
    for node in [2, 3] {
        bench.beat(node, beat(7, 2, (5, 2), idle()));
    }
    request(&mut bench);
    bench.beat(1, beat(7, 3, (5, 3), idle()));
    let asked = survey_id(&mut bench, 2, 3).unwrap();
    for (node, history, offset) in [(2, "old", 20), (3, "new", 900)] {
        let mut answer = answering(asked, 0);
        answer.surveyed.as_mut().unwrap().position = at(history, offset);
        bench.beat(node, beat(7, 4, (5, 3), answer));
    }
    assert_eq!(bench.promotions(), [0_u64; 0], "n2 never had what n1 wrote");
}

/// An unconfirmed primary may have less data, and would overwrite the replica's data.
#[test]
fn a_replica_follows_only_after_the_primary_has_confirmed_and_permits_it() {
    let mut bench = heard();
    let mut sequence = 1;
    let mut follows = |bench: &mut Bench, status: InstanceStatus| {
        sequence += 1;
        bench.beat(1, beat(7, sequence, (5, 1), status));
        let grant = bench.answer(3, beat(7, sequence, (5, 1), idle()));
        matches!(message(&grant).0.wanted, DesiredRole::Replica { .. })
    };
    assert!(follows(&mut bench, serving(1)));
    let mut unconfirmed = serving(1);
    unconfirmed.report.role = None;
    assert!(!follows(&mut bench, unconfirmed));
    let mut closed = serving(1);
    closed.permits = vec![NodeId(2)];
    assert!(!follows(&mut bench, closed));
    assert!(!follows(&mut bench, idle()));
    assert!(follows(&mut bench, serving(1)));
}

#[test]
fn answers_to_another_survey_are_ignored() {
    let mut bench = heard();
    request(&mut bench);
    bench.beat(1, beat(7, 2, (5, 2), idle()));
    let asked = survey_id(&mut bench, 2, 2).unwrap();
    for node in [2, 3] {
        bench.beat(node, beat(7, 3, (5, 2), answering(asked - 1, 0)));
    }
    assert_eq!(bench.promotions(), [0_u64; 0]);
}

/// A member may still send an answer to an earlier leader's survey. That answer must not match.
#[test]
fn two_leaders_never_use_the_same_survey_id() {
    let mut survey_ids = Vec::new();
    for term in [5, 6] {
        let mut bench = Bench::new();
        bench.tell(ControllerInput::Follow);
        bench.term = term;
        bench.lead();
        bench.pass(20);
        for node in 1..=3 {
            bench.beat(
                node,
                beat(7, 1, (term, 1), if node == 1 { serving(1) } else { idle() }),
            );
        }
        request(&mut bench);
        bench.beat(1, beat(7, 2, (term, 2), idle()));
        survey_ids.push(survey_id(&mut bench, 2, 2).unwrap());
    }
    assert!(
        survey_ids[0].abs_diff(survey_ids[1]) > 1_000_000,
        "{survey_ids:?}"
    );
}

#[test]
fn an_older_heartbeat_is_ignored() {
    let mut bench = heard();
    bench.beat(1, beat(7, 5, (5, 2), serving(1)));
    for late in [4, 5] {
        assert_eq!(bench.beat(1, beat(7, late, (5, 2), idle())), None);
    }
    assert!(is_primary(&bench.answer(1, beat(7, 6, (5, 2), serving(1)))));
}

/// The leader must notice its own stall, even if its Raft lease outlasts the stall.
#[test]
fn a_stalled_leader_declares_no_member_dead() {
    for raft_lease in [Millis(140), Millis(5_000)] {
        let mut bench = Bench::with(raft_lease);
        // Wait until all grants of earlier leaders have expired.
        bench.pass(7_000);
        let mut bench = heard_by(bench);
        bench.now = bench.now.after(Millis(1_500));
        bench.quorum();
        bench.tell(ControllerInput::Tick);
        // Only a replica that confirms its grants is a witness of the primary's silence.
        let survey = |bench: &mut Bench, sequence| {
            let grant = bench.answer(2, beat(7, sequence, (5, u64::MAX), idle()));
            message(&grant).0.survey
        };
        for sequence in 2..=11 {
            assert_eq!(
                survey(&mut bench, sequence),
                None,
                "the leader has not listened for a lease"
            );
            bench.pass(90);
        }
        bench.pass(200);
        assert!(survey(&mut bench, 20).is_some());
    }
}

#[test]
fn no_member_is_declared_lost_while_the_relays_are_down() {
    let mut bench = heard();
    for _ in 0..100 {
        bench.now = bench.now.after(Millis(20));
        // A quorum answers, but no other server's relay is up.
        bench.tell(ControllerInput::Quorum(bench.now));
        bench.tell(ControllerInput::Tick);
    }
    assert_eq!(survey_id(&mut bench, 2, 2), None);
    assert!(matches!(serving(1).primary_state, PrimaryState::Primary(_)));
}
