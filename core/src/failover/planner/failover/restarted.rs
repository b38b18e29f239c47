//! The two grounds that need the old primary back: it has kept the identity of its data, or all
//! members have answered and one of them is the best survivor.

use super::{Candidate, FailoverInput, absent, ranking::Answer};
use crate::failover::decision::{Missing, ProofGap, Unusable};
use crate::records::{Mode, PassedOver};
use crate::values::count;
use crate::values::{Comparison, NodeId, Position};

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
    // A machine that was rebuilt from a snapshot brings the identity along, but not the later
    // writes.
    let bound = assignment.bounds.0.get(&own.node);
    assignment.names(own.node, own.data)
        && !bound.is_some_and(|bound| bound.is_on_former_machine)
        && own.position.history().is_some()
        && !is_behind
        && count(are_back) >= needed
        && !has_later_data
}

/// Whether the positions show that `best` has all that any instance still has.
///
/// An empty disk shows nothing. It may be the latest state, in which everything was deleted.
pub(super) fn has_all_that_survived(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    best: &Answer<'_>,
) -> bool {
    let may_be_emptied = |other: &Answer<'_>| {
        other.position == Position::Empty
            && best.position != Position::Empty
            && input.assignment.in_sync.contains(&other.candidate.node)
            && !other.candidate.is_volatile
    };
    let is_covered =
        |other: &Answer<'_>| best.position.covers(&other.position) && !may_be_emptied(other);
    input.candidates.iter().all(Candidate::is_back)
        && absent::uncovered(input, best).next().is_none()
        && answers.iter().all(is_covered)
}

/// The absent copies for which the service waits. A cache waits for none: its mode accepts a loss,
/// or it keeps nothing on disk, so that no survivor could ever cover a copy.
fn awaited_copies(input: &FailoverInput<'_>, best: &Answer<'_>) -> Option<ProofGap> {
    let accepts_loss = matches!(input.policy.mode, Mode::Asynchronous { .. });
    let awaited = absent::uncovered(input, best)
        .filter(|copy| !accepts_loss && !(copy.is_volatile && best.candidate.is_volatile));
    let nodes = Vec::from_iter(awaited.map(|copy| copy.name.clone()));
    let best = best.candidate.name.clone();
    (!nodes.is_empty()).then_some(ProofGap::CopyAway { nodes, best })
}

/// An instance that may have more than `best`, although both have the same test write.
///
/// The old primary wins such a tie, because it writes to its file before any replica does. That
/// holds only while the files can be written.
fn open_tie(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    best: &Answer<'_>,
) -> Option<ProofGap> {
    let is_cut_short = |answer: &Answer<'_>| answer.candidate.is_cut_short;
    if !is_cut_short(best) && !old_primary(input, answers).is_some_and(is_cut_short) {
        return None;
    }
    let other = answers.iter().find(|other| {
        other.candidate.test_write == best.candidate.test_write
            && !best.position.covers(&other.position)
    })?;
    Some(ProofGap::NotComparable {
        node: other.candidate.name.clone(),
        best: best.candidate.name.clone(),
    })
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
    let awaited = &assignment.in_sync | &assignment.syncing;
    let is_back = |node: &NodeId| candidate(*node).is_some_and(Candidate::is_back);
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
    if let Some(gap) = awaited_copies(input, best).or_else(|| open_tie(input, answers, best)) {
        return Some(gap);
    }
    let is_chosen = input.policy.best_survivor && best.candidate.is_back();
    (!is_chosen).then_some(ProofGap::Restarted { best: name })
}
