//! Says what a proof of completeness lacks. This only explains; it decides nothing.

use super::{FailoverInput, ranking::Answer, restarted};
use crate::failover::decision::{Missing, ProofGap, Unusable};
use crate::records::PassedOver;
use crate::values::limits::PROOF_ANSWERS_MAX;
use crate::values::{Comparison, NodeId};
use std::collections::BTreeSet;

/// Why `best`, the candidate with the most data, is not proven to have every acknowledged write.
pub(super) fn of(input: &FailoverInput<'_>, answers: &[Answer<'_>], best: &Answer<'_>) -> ProofGap {
    if input.primary_wrote_alone {
        return ProofGap::PrimaryWroteAlone;
    }
    let of_replicas = of_replicas(input, answers, best);
    // An operator can end this gap without a loss, which is better than any survivor.
    if matches!(of_replicas, ProofGap::AheadButUnfit { .. }) {
        return of_replicas;
    }
    restarted::old_primary(input, answers)
        .and_then(|_| restarted::obstacle(input, answers, best))
        .unwrap_or(of_replicas)
}

fn of_replicas(input: &FailoverInput<'_>, answers: &[Answer<'_>], best: &Answer<'_>) -> ProofGap {
    let acks = usize::try_from(input.assignment.acks).unwrap_or(usize::MAX);
    if acks == 0 {
        return ProofGap::NoWriteAcks;
    }
    let members: BTreeSet<NodeId> = input.assignment.acknowledgers().collect();
    let usable = answers.iter().take(PROOF_ANSWERS_MAX);
    let usable = usable
        .filter(|answer| answer.unusable.is_none() && members.contains(&answer.candidate.node));
    let heard: BTreeSet<NodeId> = usable.clone().map(|answer| answer.candidate.node).collect();
    if heard.len().saturating_add(acks) <= members.len() {
        return ProofGap::TooFewHeard {
            heard: heard.len(),
            members: members.len(),
            more_than: members.len().saturating_sub(acks),
            missing: missing(
                input,
                answers,
                &members.difference(&heard).copied().collect(),
            ),
        };
    }
    let in_sync = &input.assignment.in_sync & &members;
    if in_sync.is_empty() {
        return ProofGap::OnlyPrimaryInSync;
    }
    if in_sync.is_disjoint(&heard) {
        let missing = missing(input, answers, &in_sync);
        return ProofGap::NoneInSyncHeard { missing };
    }
    let name = best.candidate.name.clone();
    let mut uncovered = usable.filter(|answer| !answer.is_covered_by(best));
    match uncovered.next() {
        Some(other) if other.position.compare(&best.position) == Comparison::Ahead => {
            ProofGap::AheadButUnfit {
                node: other.candidate.name.clone(),
                best: name,
                why: (other.candidate.unfit.clone()).unwrap_or(PassedOver::NotNamed),
            }
        }
        Some(other) => ProofGap::NotComparable {
            node: other.candidate.name.clone(),
            best: name,
        },
        None => ProofGap::Restarted { best: name },
    }
}

fn missing(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    nodes: &BTreeSet<NodeId>,
) -> Vec<Missing> {
    let candidates = input.candidates.iter();
    let candidates = candidates.filter(|candidate| nodes.contains(&candidate.node));
    let missing = candidates.map(|candidate| {
        let answer = answers
            .iter()
            .find(|answer| answer.candidate.node == candidate.node);
        Missing {
            node: candidate.name.clone(),
            why: answer.map_or(Unusable::NoAnswer, |answer| {
                answer.unusable.unwrap_or(Unusable::TooMany)
            }),
        }
    });
    missing.collect()
}
