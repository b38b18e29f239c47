//! Tests of every reason for which `choose` holds a failover.

use super::*;

fn name(text: &str) -> NodeName {
    word(NodeName::new, text)
}

pub(super) fn unproven(gap: Gap, loss: LossPolicy) -> Hold {
    Hold::NotProven {
        service: word(ServiceName::new, "db"),
        gap,
        loss,
        storm: false,
    }
}

/// The gap of a proof that lacks only the answer of `node`.
pub(super) fn one_too_few(heard: usize, node: &str, restarted: bool) -> Gap {
    let node = name(node);
    Gap::TooFewHeard {
        heard,
        members: heard.saturating_add(1),
        more_than: heard,
        missing: vec![Missing {
            node,
            restarted,
            not_comparable: false,
        }],
    }
}

#[track_caller]
fn held(hold: Hold, change: Change) {
    assert_eq!(changed(change).choose(), Err(hold));
}

#[track_caller]
fn lacks(gap: Gap, change: Change) {
    held(unproven(gap, LossPolicy::Never), change);
}

#[test]
fn a_policy_can_allow_an_unproven_failover() {
    let mut told = changed(|it| it.of(4).answered = false);
    told.lossless = true;
    for loss in [LossPolicy::Bounded(1), LossPolicy::Available] {
        told.loss = loss;
        let gap = one_too_few(2, "n4", false);
        assert_eq!(told.choose(), Err(unproven(gap, loss)));
    }
}

#[test]
fn a_failover_is_held_if_no_instance_may_take_over() {
    let excluded = Vec::new();
    held(Hold::NoCandidate { excluded }, |it| it.candidates.clear());
    let all = [
        (name("n2"), pinned()),
        (name("n3"), PassedOver::NoAnswer),
        (name("n4"), FAILING),
    ];
    let excluded = all.map(|(node, why)| Excluded { node, why }).into();
    held(Hold::NoCandidate { excluded }, |it| {
        it.of(2).unfit = Some(pinned());
        it.of(3).answered = false;
        it.of(4).unfit = Some(FAILING);
    });
    let (service, node) = (word(ServiceName::new, "db"), NodeId(9));
    held(Hold::NoInstance { service, node }, |it| it.only = Some(9));
    let unfit = |why| Hold::Unfit {
        node: name("n3"),
        why,
    };
    held(unfit(pinned()), |it| {
        (it.only, it.of(3).unfit) = (Some(3), Some(pinned()));
    });
    held(unfit(PassedOver::NoAnswer), |it| {
        (it.only, it.of(3).answered) = (Some(3), false);
    });
}

#[test]
fn a_failover_is_held_if_the_answers_prove_nothing() {
    lacks(Gap::NoWriteAcks, |it| it.write_acks = 0);
    lacks(one_too_few(2, "n4", false), |it| it.of(4).answered = false);
    lacks(one_too_few(2, "n3", true), |it| {
        it.of(3).data_intact = false
    });
    lacks(Gap::OnlyPrimaryInSync, |it| {
        it.assignment = assignment(&[], &[2, 3, 4]);
    });
    let missing = vec![Missing {
        node: name("n2"),
        restarted: false,
        not_comparable: false,
    }];
    lacks(Gap::NoneInSyncHeard { missing }, |it| {
        it.assignment = assignment(&[2], &[3, 4]);
        (it.write_acks, it.of(2).answered) = (2, false);
    });
}

#[test]
fn a_failover_is_held_if_the_best_candidate_is_not_proven() {
    let ahead = |why| Gap::AheadButUnfit {
        node: name("n2"),
        best: name("n3"),
        why,
    };
    lacks(ahead(pinned()), |it| {
        (it.of(2).unfit, it.of(2).position) = (Some(pinned()), Some(at("h", 101)));
    });
    lacks(ahead(PassedOver::NotNamed), |it| {
        (it.only, it.of(2).position) = (Some(3), Some(at("h", 101)));
    });
    lacks(ahead(PassedOver::NotNamed), |it| {
        (it.only, it.of(3).position) = (Some(3), Some(at("g", 500)));
        it.write_acks = 2;
    });
    let differ = |primary_known| Gap::HistoriesDiffer {
        histories: 2,
        primary_known,
    };
    lacks(differ(false), |it| {
        (it.history, it.of(3).position) = (None, Some(at("g", 5)));
    });
    lacks(differ(true), |it| {
        (it.history, it.of(3).position) = (Some("f"), Some(at("g", 5)));
    });
}

#[test]
fn a_failover_is_held_if_the_best_candidate_restarted_or_lacks_the_history() {
    lacks(Gap::Restarted { best: name("n3") }, |it| {
        (it.write_acks, it.only, it.of(3).data_intact) = (2, Some(3), false);
    });
    lacks(Gap::HistoryLost { best: name("n2") }, |it| {
        for candidate in &mut it.candidates {
            candidate.position = None;
        }
    });
}

/// With one acknowledgement for each write, n3 may be the only replica that has the latest ones.
#[test]
fn a_replica_without_a_comparable_position_does_not_count_in_the_proof() {
    let gap = Gap::TooFewHeard {
        heard: 2,
        members: 3,
        more_than: 2,
        missing: vec![Missing {
            node: name("n3"),
            restarted: false,
            not_comparable: true,
        }],
    };
    lacks(gap.clone(), |it| it.of(3).position = None);
    lacks(gap, |it| it.of(3).position = Some(at("g", 900)));

    // With two acknowledgements, each write is also on n2 or n4.
    let input = changed(|it| (it.write_acks, it.of(3).position) = (2, None));
    let heard = set(&[2, 4]);
    let completeness = input.choose().unwrap().completeness;
    assert_eq!(completeness, Completeness::Proven { heard });
}
