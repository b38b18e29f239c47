//! The grounds that need the old primary back: it has kept its data, or there is a best survivor.

use super::*;
use crate::state::apply::proof::{has_kept_all, is_best_survivor};

fn test_write(number: u64) -> Option<TestWrite> {
    let epoch = Epoch(1);
    Some(TestWrite { epoch, number })
}

/// The primary n1 and its replicas n2 and n3 are back from a restart, at these positions. None has
/// kept the identity of its data.
fn all_restarted(positions: [&str; 3]) -> Message {
    let back = |(node, at)| Candidate {
        position: position(at),
        data: OTHER_DATA,
        ..candidate(node)
    };
    Message {
        assignment: assignment(&[2, 3], &[]),
        candidates: (1..).zip(positions).map(back).collect(),
        ..message()
    }
}

/// The successor and its ground, or the gap. `apply` must agree with these two grounds.
#[track_caller]
fn outcome(message: &Message) -> Result<(u64, Completeness), ProofGap> {
    let decision = match message.choose() {
        Ok(decision) => decision,
        Err(Blocker::NotProven { gap, .. }) => return Err(gap),
        Err(other) => panic!("{other}"),
    };
    let (logged, account, to) = (
        message.logged(),
        message.account(decision.considered),
        decision.to,
    );
    if let Completeness::BestSurvivor {
        has_all_that_survived,
    } = decision.completeness
    {
        assert!(
            is_best_survivor(&logged, &account, to, has_all_that_survived),
            "{to}: {account:#?}"
        );
    } else if decision.completeness == Completeness::Kept {
        assert!(
            has_kept_all(&logged, &logged.membership(), &account, to),
            "{account:#?}"
        );
    }
    Ok((to.0, decision.completeness))
}

fn survivor(node: u64, has_all_that_survived: bool) -> Result<(u64, Completeness), ProofGap> {
    Ok((
        node,
        Completeness::BestSurvivor {
            has_all_that_survived,
        },
    ))
}

fn name(node: u64) -> NodeName {
    candidate(node).name
}

#[test]
fn a_primary_with_its_identity_has_a_proof_if_enough_members_are_back_and_none_has_more() {
    let cases: [(&str, bool, Change); 9] = [
        ("all are back", true, |_| ()),
        ("one replica is enough", true, |message| {
            message.of(3).answered = false
        }),
        ("a new identity", false, |message| {
            message.of(1).data = OTHER_DATA
        }),
        ("two replicas are needed", false, |message| {
            (message.acks, message.of(3).answered) = (2, false)
        }),
        ("the only replica is empty", false, |message| {
            (message.of(2).position, message.of(3).answered) = (Position::Empty, false)
        }),
        ("a replica is ahead", false, |message| {
            message.of(2).position = at("h", 101)
        }),
        ("it has reported more", false, |message| {
            message.primary = at("h", 101)
        }),
        ("a replica has a later test write", false, |message| {
            (message.of(1).test_write, message.of(2).test_write) = (test_write(7), test_write(8))
        }),
        ("it is empty", false, |message| {
            message.of(1).position = Position::Empty
        }),
    ];
    for (case, is_kept, change) in cases {
        let mut message = all_restarted(["h:100", "h:90", "h:80"]);
        message.of(1).data = Some(DATA);
        change(&mut message);
        assert_eq!(
            outcome(&message) == Ok((1, Completeness::Kept)),
            is_kept,
            "{case}"
        );
    }
}

/// It was rebuilt from a snapshot, which has the identity that the log names.
#[test]
fn a_primary_on_another_machine_has_not_kept_its_data() {
    let mut message = all_restarted(["h:100", "h:80", "h:70"]);
    message.of(1).data = Some(DATA);
    assert_eq!(outcome(&message), Ok((1, Completeness::Kept)));
    let former = crate::records::DataBound {
        is_on_former_machine: true,
        ..Default::default()
    };
    message.assignment.bounds.0.insert(NodeId(1), former);
    let (nodes, best) = (vec![name(1)], name(1));
    assert_eq!(outcome(&message), Err(ProofGap::CopyAway { nodes, best }));
}

#[test]
fn the_best_survivor_has_the_most_data() {
    for (positions, expected) in [
        (["h:90", "h:80", "h:70"], survivor(1, true)),
        (["h:70", "h:80", "h:90"], survivor(3, true)),
        // The empty disk may be the latest state, in which everything was deleted.
        (["empty", "h:80", "h:70"], survivor(2, false)),
        // The old primary has had the most, unless something shows that it has lost them.
        (["x:0", "y:0", "z:0"], survivor(1, false)),
    ] {
        assert_eq!(
            outcome(&all_restarted(positions)),
            expected,
            "{positions:?}"
        );
    }
}

#[test]
fn where_positions_do_not_compare_the_epoch_in_the_data_comes_before_the_test_write() {
    let mut message = all_restarted(["x:0", "y:0", "z:0"]);
    for (node, number) in [(1, 7), (2, 7), (3, 8)] {
        message.of(node).test_write = test_write(number);
    }
    assert_eq!(outcome(&message), survivor(3, false));
    for (node, epoch) in [(2, 2), (3, 1)] {
        message.of(node).position = Position::at(HistoryId::of_epoch(Epoch(epoch)), 5);
    }
    assert_eq!(outcome(&message), survivor(2, false));
}

/// The primary has loaded its append-only file, and is in a history of its own.
#[test]
fn with_the_same_test_write_a_replica_that_kept_running_wins_unless_it_was_behind() {
    for (of_n2, successor) in [("h:100", 2), ("h:90", 1)] {
        let mut message = all_restarted(["x:5", of_n2, "y:0"]);
        message.of(2).data = Some(DATA);
        for candidate in &mut message.candidates {
            candidate.test_write = test_write(7);
        }
        assert_eq!(outcome(&message), survivor(successor, false), "{of_n2}");
    }
}

#[test]
fn there_is_no_best_survivor_before_every_member_is_back() {
    let cases: [(Unusable, Change); 4] = [
        (Unusable::NoAnswer, |message| message.of(3).answered = false),
        (Unusable::NoAnswer, |message| {
            message.of(3).unfit = Some(PassedOver::Exited)
        }),
        (Unusable::NoPosition, |message| {
            message.of(3).position = Position::Unknown
        }),
        (Unusable::NoPosition, |message| message.of(3).data = None),
    ];
    for (why, change) in cases {
        let mut message = all_restarted(["h:90", "h:80", "h:70"]);
        change(&mut message);
        let missing = vec![Missing { node: name(3), why }];
        assert_eq!(outcome(&message), Err(ProofGap::NotAllBack { missing }));
    }
    let mut message = all_restarted(["h:90", "h:80", "h:70"]);
    message.candidates.remove(0);
    assert!(outcome(&message).is_err(), "the old primary is away");
}

#[test]
fn a_former_member_is_awaited_unless_the_survivor_covers_its_bound() {
    for (bound, is_awaited) in [("unknown", true), ("h:91", true), ("h:90", false)] {
        let mut message = all_restarted(["h:90", "h:80", "h:70"]);
        message.assignment = assignment(&[2], &[]);
        let bound = crate::records::DataBound {
            position: position(bound),
            ..Default::default()
        };
        message.assignment.bounds.0.insert(NodeId(3), bound);
        message.of(3).answered = false;
        assert_eq!(outcome(&message).is_err(), is_awaited);
    }
}

#[test]
fn more_empty_disks_than_acknowledgements_need_an_operator() {
    let mut message = all_restarted(["empty", "empty", "h:70"]);
    let nodes = vec![name(1), name(2)];
    assert_eq!(outcome(&message), Err(ProofGap::ReturnedEmpty { nodes }));
    message.of(2).is_volatile = true;
    assert_eq!(outcome(&message), survivor(3, false));
    message.of(1).is_volatile = true;
    assert_eq!(outcome(&message), survivor(3, true));
}

#[test]
fn no_survivor_is_chosen_against_the_policy_or_past_one_that_has_more() {
    let ahead = |why| ProofGap::AheadButUnfit {
        node: name(3),
        best: name(2),
        why,
    };
    let cases: [(ProofGap, Change); 4] = [
        (ProofGap::Restarted { best: name(3) }, |message| {
            message.best_survivor = false
        }),
        (ProofGap::PrimaryWroteAlone, |message| {
            message.primary_wrote_alone = true
        }),
        (ahead(pinned()), |message| {
            message.of(3).unfit = Some(pinned())
        }),
        (ahead(PassedOver::NotNamed), |message| {
            message.only = Some(2)
        }),
    ];
    for (gap, change) in cases {
        let mut message = all_restarted(["h:70", "h:80", "h:90"]);
        change(&mut message);
        assert_eq!(outcome(&message), Err(gap));
    }
}

/// A ground that `apply` rejects would leave the service without a primary.
#[test]
fn once_all_are_back_there_is_a_successor_that_apply_accepts_and_that_is_behind_no_other() {
    let all = [
        "empty", "b:4 a:2", "b:3 a:2", "b:1 a:1", "a:2", "a:3", "x:0", "y:6 b:3",
    ];
    let triples = all
        .iter()
        .flat_map(|a| all.iter().flat_map(move |b| all.map(|c| [*a, *b, c])));
    for positions in triples {
        for (primary, has_kept) in [("b:4 a:2", false), ("b:4 a:2", true), ("unknown", false)] {
            let mut message = all_restarted(positions);
            message.primary = position(primary);
            message
                .candidates
                .iter_mut()
                .for_each(|candidate| candidate.is_volatile = true);
            if has_kept {
                message.of(1).data = Some(DATA);
            }
            let case = format!("{positions:?} after {primary}");
            let (to, _) = outcome(&message).expect(&case);
            let chosen = message.of(to).position.seen_from(&position(primary));
            for other in &message.candidates {
                let other = other.position.seen_from(&message.primary);
                assert_ne!(chosen.compare(&other), Comparison::Behind, "{to} of {case}");
            }
        }
    }
}
