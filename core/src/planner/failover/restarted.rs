//! The two grounds that need the old primary back: it has kept the identity of its data, or all
//! members have answered and one of them is the best survivor.

use super::{FailoverInput, answers::Answer};
use crate::counting::count;
use crate::decision::{Missing, PassedOver, ProofGap, Unusable};
use crate::{Comparison, NodeId, Position};
use std::collections::BTreeSet;

/// The answer of the old primary, if its store runs again.
pub(super) fn old_primary<'a>(
    input: &FailoverInput<'_>,
    answers: &'a [Answer<'a>],
) -> Option<&'a Answer<'a>> {
    let own = answers
        .iter()
        .find(|answer| input.is_old_primary(answer.candidate.node));
    own.filter(|own| own.candidate.is_running())
}

/// Whether the old primary still has every write that it had taken.
///
/// Its identity says so, but would also come back with an image of its running machine. So as many
/// members as a write needs must be back with data, and nothing may show that it once had more.
pub(super) fn has_kept_all(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    own: &Answer<'_>,
) -> bool {
    // What it has beyond a fork of an earlier history does not make up for what it lacks.
    let is_behind = own.position.compare(&input.primary) == Comparison::Behind;
    let (assignment, own) = (input.assignment, own.candidate);
    let others = || {
        let all = answers.iter().map(|answer| answer.candidate);
        all.filter(|other| other.node != own.node)
    };
    let has_later_data = others().any(|other| {
        let test_writes = other.test_write.zip(own.test_write);
        // A former primary may go beyond it with writes that were never acknowledged.
        let is_comparable = assignment.in_sync.contains(&other.node)
            || other.position.history() == own.position.history();
        (is_comparable && other.position.goes_beyond(&own.position))
            || test_writes.is_some_and(|(theirs, own)| theirs > own)
    });
    let are_back = others().filter(|other| {
        assignment.is_member(other.node) && other.is_back() && other.position != Position::Empty
    });
    let needed = assignment.acks.min(count(assignment.acknowledgers()));
    assignment.names(own.node, own.data)
        && own.position.history().is_some()
        && !is_behind
        && count(are_back) >= needed
        && !has_later_data
}

/// The instances that must be back before one of them is the best survivor.
///
/// These are the members, unless fewer replicas are in sync than a write needs. That is so just
/// after a failover, and the other copies of the acknowledged writes are then on former members.
fn awaited(input: &FailoverInput<'_>) -> BTreeSet<NodeId> {
    let assignment = input.assignment;
    let mut awaited = &assignment.in_sync | &assignment.syncing;
    if count(assignment.in_sync.iter()) <= assignment.acks {
        awaited.extend(input.candidates.iter().map(|candidate| candidate.node));
    }
    awaited
}

/// Why `best`, which has the most data among those that may take over, is not the best survivor.
/// None if it is.
pub(super) fn obstacle(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    best: &Answer<'_>,
) -> Option<ProofGap> {
    let (assignment, name) = (input.assignment, best.candidate.name.clone());
    if input.primary_wrote_alone {
        return Some(ProofGap::PrimaryWroteAlone);
    }
    let candidate = |node: NodeId| input.candidates.iter().find(|other| other.node == node);
    let awaited = awaited(input);
    let is_back = |node: &NodeId| candidate(*node).is_some_and(super::Candidate::is_back);
    if !awaited.iter().all(is_back) {
        let away = awaited.into_iter().filter(|node| !is_back(node));
        let away = away.filter_map(candidate);
        let missing = away.map(|other| Missing {
            node: other.name.clone(),
            why: match other.is_running() {
                true => Unusable::NoPosition,
                false => Unusable::NoAnswer,
            },
        });
        let missing = missing.collect();
        return Some(ProofGap::NotAllBack { missing });
    }
    // The disks of these may only be missing, and may have the writes that all others lack.
    let in_sync = assignment.in_sync.iter().copied().filter_map(candidate);
    let empty = in_sync.filter(|other| other.position == Position::Empty && !other.is_volatile);
    let nodes = Vec::from_iter(empty.map(|other| other.name.clone()));
    if count(nodes.iter()) > assignment.acks {
        return Some(ProofGap::ReturnedEmpty { nodes });
    }
    // A replica with a proof has every acknowledged write, even if it may not take over now.
    let is_ahead = |other: &&Answer<'_>| {
        let is_proven = super::proof(input, answers, other).is_some();
        (other.candidate.is_back() && other.data > best.data)
            || (is_proven && !best.position.covers(&other.position))
    };
    if let Some(ahead) = answers.iter().find(is_ahead) {
        return Some(ProofGap::AheadButUnfit {
            node: ahead.candidate.name.clone(),
            best: name,
            why: (ahead.candidate.unfit.clone()).unwrap_or(PassedOver::NotNamed),
        });
    }
    let is_chosen = input.policy.best_survivor && best.candidate.is_back();
    (!is_chosen).then_some(ProofGap::Restarted { best: name })
}
