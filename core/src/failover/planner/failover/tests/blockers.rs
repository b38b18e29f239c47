//! Tests of every reason for which `choose` blocks a failover.

use super::*;

fn name(text: &str) -> NodeName {
    word(NodeName::new, text)
}

pub(super) fn unproven(gap: ProofGap, mode: Mode) -> Blocker {
    Blocker::NotProven {
        service: word(ServiceName::new, "db"),
        gap,
        mode,
        storm: false,
    }
}

/// The gap of a proof that lacks only the answer of `node`.
pub(super) fn one_too_few(heard: usize, node: &str, why: Unusable) -> ProofGap {
    let node = name(node);
    ProofGap::TooFewHeard {
        heard,
        members: heard.saturating_add(1),
        more_than: heard,
        missing: vec![Missing { node, why }],
    }
}

#[track_caller]
fn blocked_by(blocker: Blocker, change: Change) {
    assert_eq!(changed(change).choose(), Err(blocker));
}

#[track_caller]
fn lacks(gap: ProofGap, change: Change) {
    blocked_by(unproven(gap, Mode::STRICT), change);
}

#[test]
fn nothing_is_proven_in_the_asynchronous_mode_although_all_answer() {
    let mut message = message();
    message.lossless = true;
    for mode in [at_most(1), Mode::ASYNCHRONOUS] {
        message.mode = mode;
        assert_eq!(message.choose(), Err(unproven(ProofGap::NoWriteAcks, mode)));
    }
}

#[test]
fn a_failover_is_held_if_no_instance_may_take_over() {
    let excluded = Vec::new();
    blocked_by(Blocker::NoCandidate { excluded }, |message| {
        message.candidates.clear()
    });
    let all = [
        (name("n2"), pinned()),
        (name("n3"), PassedOver::NoAnswer),
        (name("n4"), FAILING),
    ];
    let excluded = all.map(|(node, why)| Excluded { node, why }).into();
    blocked_by(Blocker::NoCandidate { excluded }, |message| {
        message.of(2).unfit = Some(pinned());
        message.of(3).answered = false;
        message.of(4).unfit = Some(FAILING);
    });
    let (service, node) = (word(ServiceName::new, "db"), NodeId(9));
    blocked_by(
        Blocker::NoInstance {
            service,
            node: node.into(),
        },
        |message| message.only = Some(9),
    );
    let unfit = |why| Blocker::Unfit {
        node: name("n3"),
        why,
    };
    blocked_by(unfit(pinned()), |message| {
        (message.only, message.of(3).unfit) = (Some(3), Some(pinned()));
    });
    blocked_by(unfit(PassedOver::NoAnswer), |message| {
        (message.only, message.of(3).answered) = (Some(3), false);
    });
}

#[test]
fn a_failover_is_held_if_the_answers_prove_nothing() {
    lacks(ProofGap::PrimaryWroteAlone, |message| {
        message.primary_wrote_alone = true
    });
    lacks(ProofGap::NoWriteAcks, |message| message.acks = 0);
    lacks(one_too_few(2, "n4", Unusable::NoAnswer), |message| {
        message.of(4).answered = false
    });
    lacks(one_too_few(2, "n3", Unusable::Restarted), |message| {
        message.of(3).data = OTHER_DATA
    });
    lacks(ProofGap::OnlyPrimaryInSync, |message| {
        message.assignment = assignment(&[], &[2, 3, 4]);
    });
    let missing = vec![Missing {
        node: name("n2"),
        why: Unusable::NoAnswer,
    }];
    lacks(ProofGap::NoneInSyncHeard { missing }, |message| {
        message.assignment = assignment(&[2], &[3, 4]);
        (message.acks, message.of(2).answered) = (2, false);
    });
}

#[test]
fn a_failover_is_held_if_the_best_candidate_is_not_proven() {
    let ahead = |why| ProofGap::AheadButUnfit {
        node: name("n2"),
        best: name("n3"),
        why,
    };
    lacks(ahead(pinned()), |message| {
        (message.of(2).unfit, message.of(2).position) = (Some(pinned()), at("h", 101));
    });
    lacks(ahead(PassedOver::NotNamed), |message| {
        (message.only, message.of(2).position) = (Some(3), at("h", 101));
    });
    let differ = |node, best| ProofGap::NotComparable {
        node: name(node),
        best: name(best),
    };
    lacks(differ("n2", "n3"), |message| {
        (message.only, message.of(3).position) = (Some(3), at("g", 500));
        message.acks = 2;
    });
    lacks(differ("n3", "n2"), |message| {
        (message.primary, message.of(3).position) = (Position::Unknown, at("g", 5));
    });
}

#[test]
fn a_failover_is_held_if_the_best_candidate_restarted() {
    lacks(ProofGap::Restarted { best: name("n3") }, |message| {
        (message.acks, message.only, message.of(3).data) = (2, Some(3), OTHER_DATA);
    });
}

/// With one acknowledgement for each write, n3 may be the only replica that has the latest ones.
#[test]
fn a_replica_without_a_comparable_position_does_not_count_in_the_proof() {
    let gap = |why| one_too_few(2, "n3", why);
    lacks(gap(Unusable::NoPosition), |message| {
        message.of(3).position = Position::Unknown
    });
    lacks(gap(Unusable::NoData), |message| {
        message.of(3).position = Position::Empty
    });
    lacks(gap(Unusable::OtherHistory), |message| {
        message.of(3).position = at("g", 900)
    });

    // With two acknowledgements, each write is also on n2 or n4.
    let input = changed(|message| (message.acks, message.of(3).position) = (2, Position::Unknown));
    let heard = set(&[2, 4]);
    let completeness = input.choose().unwrap().completeness;
    assert_eq!(completeness, Completeness::Proven { heard });
}
