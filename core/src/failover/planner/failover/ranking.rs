//! Judges the answers to a survey: which of them a proof may use, and which instance has the most
//! data.

use super::{Candidate, FailoverInput};
use crate::failover::decision::Unusable;
use crate::records::TestWrite;
use crate::values::{Comparison, Epoch, HistoryId, Position};
use std::cmp::Reverse;

/// A candidate that has answered.
#[derive(Debug, Clone)]
pub(super) struct Answer<'a> {
    pub candidate: &'a Candidate,
    /// The candidate's position, [as seen from](Position::seen_from) the old primary.
    pub position: Position,
    /// Why a proof must not use this answer. None if it may.
    pub unusable: Option<Unusable>,
    pub data: Data,
    /// Whether the instance is a newcomer that has received nothing from the primary yet.
    is_unreached: bool,
    /// Whether it has brought [stray](is_stray) data from outside the members. Only an operator
    /// makes those the service's.
    pub is_outsider: bool,
}

impl Answer<'_> {
    /// Whether `chosen` has every write that this instance can have acknowledged.
    pub fn is_covered_by(&self, chosen: &Self) -> bool {
        self.is_unreached || chosen.position.covers(&self.position)
    }
}

/// How much data an instance is expected to have. More is greater, and the fields count in their
/// order.
///
/// Positions alone cannot order all instances: after a power cut, each may be in a history of its
/// own. An instance inherits the evidence of every other one that it covers. So where positions do
/// compare, they decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Data {
    evidence: SurveyEvidence,
    /// How many answers the instance covers.
    covered: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SurveyEvidence {
    /// The latest epoch that the data record. What an earlier primary has beyond its successor was
    /// never acknowledged, or was given up.
    epoch: Option<Epoch>,
    test_write: Option<TestWrite>,
    /// Data of the service, then stray data of a member, then none.
    has_own_data: bool,
    has_data: bool,
    /// A member that cannot tell its position has still received writes for longer than an instance
    /// that was dropped.
    is_member: bool,
    knows_position: bool,
    standing: SyncStatus,
}

/// What the assignment says about an instance's data, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SyncStatus {
    /// The instance was dropped, or never was a member. It may be behind by any amount.
    NotAMember,
    Syncing,
    InSync,
    /// A replica that is in the old primary's history, but has not caught up.
    Following,
    /// A replica that is in sync, but lacks writes that the old primary has reported.
    Behind,
    /// The old primary itself, after a restart.
    Primary,
    /// A replica that is in sync, and is not known to lack anything. It has kept running, or its
    /// position compares with the old primary's.
    Measured,
}

/// The answers, with the best successor first.
pub(super) fn ranked<'a>(input: &'a FailoverInput<'_>) -> Vec<Answer<'a>> {
    let answered = input
        .candidates
        .iter()
        .filter(|candidate| candidate.answered);
    let answered =
        answered.map(|candidate| (candidate, candidate.position.seen_from(&input.primary)));
    let answered: Vec<(&Candidate, Position)> = answered.collect();
    // Otherwise a member that cannot read its test write would rank below one with much older data.
    let is_member = |candidate: &Candidate| {
        standing(input, candidate, &candidate.position) != SyncStatus::NotAMember
    };
    let is_stray = |candidate: &Candidate| is_stray(input, candidate);
    let is_outsider = |candidate: &Candidate| {
        is_stray(candidate) && (!is_member(candidate) || is_unreached(input, candidate))
    };
    let mut fit_members = answered.iter().filter(|(candidate, _)| {
        candidate.unfit.is_none() && is_member(candidate) && !is_stray(candidate)
    });
    let have_test_writes = fit_members.all(|(candidate, position)| {
        candidate.test_write.is_some() || *position == Position::Empty
    });
    let evidence = |(candidate, position): &(&Candidate, Position)| SurveyEvidence {
        epoch: position.history().and_then(HistoryId::epoch),
        test_write: candidate.test_write.filter(|_| have_test_writes),
        has_own_data: *position != Position::Empty && !is_stray(candidate),
        has_data: *position != Position::Empty && !is_outsider(candidate),
        is_member: is_member(candidate) && !is_outsider(candidate),
        knows_position: *position != Position::Unknown,
        standing: standing(input, candidate, position),
    };
    let answer = |own: &(&'a Candidate, Position)| {
        let (candidate, position) = own;
        // Any data cover an empty instance, but those of an outsider must not inherit its rank.
        let covered = covered_by(position, &answered).into_iter();
        let covered = Vec::from_iter(covered.filter(|_| !is_outsider(candidate))).into_iter();
        Answer {
            candidate,
            position: position.clone(),
            unusable: unusable(input, candidate, position),
            is_unreached: is_unreached(input, candidate),
            is_outsider: is_outsider(candidate),
            data: Data {
                evidence: covered.clone().map(evidence).fold(evidence(own), Ord::max),
                covered: covered.len(),
            },
        }
    };
    let mut answers: Vec<Answer<'a>> = answered.iter().map(answer).collect();
    answers.sort_by_key(|answer| {
        let candidate = answer.candidate;
        let is_avoided = input.avoid.is_some() && candidate.zone == input.avoid;
        let preference = (
            candidate.unfit.is_some(),
            candidate.differs,
            input.intended != Some(candidate.node),
            is_avoided,
            candidate.failed_in,
            candidate.rank(),
            !input.is_old_primary(candidate.node),
            &candidate.name,
        );
        (Reverse(answer.data), preference)
    });
    answers
}

/// The answers whose writes `position` has. A store may name only its latest ancestors, so this
/// includes those that it covers by way of another answer.
fn covered_by<'a, T>(position: &Position, answered: &'a [(T, Position)]) -> Vec<&'a (T, Position)> {
    let (mut covered, mut rest) = (Vec::new(), Vec::from_iter(answered));
    let mut open = vec![position];
    while let Some(through) = open.pop() {
        for answer in rest.extract_if(.., |(_, other)| through.covers(other)) {
            open.push(&answer.1);
            covered.push(answer);
        }
    }
    covered
}

fn unusable(
    input: &FailoverInput<'_>,
    candidate: &Candidate,
    position: &Position,
) -> Option<Unusable> {
    if input.has_other_data(candidate) {
        return Some(Unusable::Restarted);
    }
    match position {
        Position::Unknown => Some(Unusable::NoPosition),
        // A new replica has acknowledged nothing yet. One that is in sync has lost its data without
        // a restart.
        Position::Empty => {
            let is_in_sync = input.assignment.in_sync.contains(&candidate.node);
            is_in_sync.then_some(Unusable::NoData)
        }
        Position::Known { .. } if is_unreached(input, candidate) => None,
        Position::Known { .. } => is_foreign(input, position).then_some(Unusable::OtherHistory),
    }
}

/// Whether nothing ties an instance's data to the service: no test write, no epoch, no identity in
/// the log, and no history in common with the old primary or a member.
fn is_stray(input: &FailoverInput<'_>, candidate: &Candidate) -> bool {
    let Some(history) = candidate.position.history() else {
        return false;
    };
    let (assignment, node) = (input.assignment, candidate.node);
    let is_logged = assignment.names(node, candidate.data) && !is_unreached(input, candidate);
    let members = input.candidates.iter();
    let members = members.filter(|other| other.node != node && assignment.is_member(other.node));
    let mut known = members
        .map(|member| &member.position)
        .chain([&input.primary, &input.chosen_at]);
    !is_logged
        && candidate.test_write.is_none()
        && history.epoch().is_none()
        && known.all(|position| position.shared_with(&candidate.position).is_none())
}

fn is_unreached(input: &FailoverInput<'_>, candidate: &Candidate) -> bool {
    let identity = input.assignment.identities.get(&candidate.node);
    input.assignment.syncing.contains(&candidate.node)
        && identity.is_some_and(|identity| identity.is_unreached(&candidate.position))
}

/// Whether a position has nothing in common with the old primary. Somebody has then replaced the
/// instance's data.
///
/// Not every store reports an ancestry. So the history in which the primary was chosen counts as
/// its own too.
fn is_foreign(input: &FailoverInput<'_>, position: &Position) -> bool {
    input.primary.history().is_some()
        && position.shared_with(&input.primary).is_none()
        && position.shared_with(&input.chosen_at).is_none()
}

fn standing(input: &FailoverInput<'_>, candidate: &Candidate, position: &Position) -> SyncStatus {
    let (assignment, node) = (input.assignment, candidate.node);
    let is_in_sync = assignment.in_sync.contains(&node);
    if !is_in_sync && !assignment.syncing.contains(&node) {
        return SyncStatus::NotAMember;
    }
    let follows_primary =
        position.history().is_some() && position.history() == input.primary.history();
    let has_older_writes = unusable(input, candidate, position).is_none()
        || position.shared_with(&input.primary).is_some();
    let is_behind = position.compare(&input.primary) == Comparison::Behind;
    if is_in_sync && has_older_writes && is_behind {
        SyncStatus::Behind
    } else if is_in_sync && has_older_writes {
        SyncStatus::Measured
    } else if input.is_old_primary(node) {
        SyncStatus::Primary
    } else if follows_primary {
        SyncStatus::Following
    } else if is_in_sync {
        SyncStatus::InSync
    } else {
        SyncStatus::Syncing
    }
}
