//! Chooses the new primary. Failovers, dry runs and `what-if` all use this one function. It knows
//! nothing about time or messages.
//!
//! [`answers`] orders the candidates by their data, and [`gap`] says why no proof was found.
//!
//! # The proof of completeness
//!
//! After the fence, the leader asks the members of the service for their positions. An instance's
//! answer is part of the proof only if the chosen instance is known to have all of that instance's
//! writes. An answer therefore counts as missing if its position is unknown or not comparable, or
//! if the instance may have lost writes in a restart. The old primary does not count. The proof
//! succeeds if fewer than `write_acks` answers are missing, and at least one answer comes from an
//! in-sync instance. In that case the chosen instance has every acknowledged write.
//!
//! The receipt contains the positions, and `apply` derives the claim from them again
//! (`core/src/apply/proof.rs`). A test tries every combination from a table of answers for up to
//! four replicas, and compares both results with what the replicas really contain.
//!
//! # When the policy allows loss
//!
//! Under the policies `bounded` and `available` the primary waits for no replica
//! (`PrimaryPolicy::acks_in_force`), so there is no proof. The leader then looks for the instance
//! that loses the least, and judges the failover by the loss that the policy allows. After a power
//! cut, positions are often not comparable, so the instances are ranked by the latest of the
//! agent's test writes in their data, and then by whether they were in sync. Test writes are a
//! coarse measure, so this choice is only a best effort.

mod answers;
mod gap;

use crate::{
    Assignment, Comparison, Completeness, Considered, NodeId, NodeName, Position, PrimaryPolicy,
    TestWrite, Zone,
    decision::{Blocker, Excluded, PassedOver},
    limits::PROOF_ANSWERS_MAX,
};
use answers::Answer;
use std::{cmp::Reverse, collections::BTreeSet};

/// An instance that could take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) name: NodeName,
    pub(crate) zone: Option<Zone>,
    pub(crate) preference: u32,
    pub(crate) load: u32,
    /// Whether its agent is about to stop.
    pub(crate) leaves: bool,
    /// Whether it is further behind than the policy `max_lag` allows.
    pub(crate) lags: bool,
    /// The major and the minor version of its store.
    pub(crate) release: (u32, u32),
    /// Its position, by its survey answer or its latest heartbeat.
    pub(crate) position: Position,
    pub(crate) test_write: Option<TestWrite>,
    /// Whether the instance has answered the survey, after the old primary was fenced. Without a
    /// survey, this says whether the leader hears its agent.
    pub(crate) answered: bool,
    /// Whether it still has every write that it ever acknowledged.
    pub(crate) data_intact: bool,
    /// Why it may not take over. None if it may.
    pub(crate) unfit: Option<PassedOver>,
}

impl Candidate {
    pub(crate) fn rank(&self) -> Rank {
        Rank {
            leaves: self.leaves,
            lags: self.lags,
            preference: Reverse(self.preference),
            release: self.release,
            load: self.load,
        }
    }
}

/// The order among candidates that are equally complete. The fields are compared in this order, and
/// the least rank wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// It would have to hand the role on at once.
    leaves: bool,
    /// It would first have to apply its backlog.
    lags: bool,
    preference: Reverse<u32>,
    /// An older store often cannot follow a newer one.
    release: (u32, u32),
    load: u32,
}

/// The input of a decision.
#[derive(Debug, Clone)]
pub(crate) struct FailoverInput<'a> {
    pub(crate) assignment: &'a Assignment,
    pub(crate) policy: PrimaryPolicy,
    /// The latest position that the old primary is known to have reported as primary.
    pub(crate) primary: Position,
    /// Whether `primary` was reported just before the old primary stopped. Only then does it bound
    /// a loss.
    pub(crate) bounds_loss: bool,
    /// Whether the old primary may have confirmed writes that neither a replica nor its own
    /// position includes.
    pub(crate) primary_wrote_alone: bool,
    /// The position that the old primary had when it was chosen.
    pub(crate) chosen_at: Position,
    /// The zone of a node that was just lost. Candidates in other zones come first.
    pub(crate) avoid: Option<Zone>,
    /// The only node that may take over, if the operator named one.
    pub(crate) only: Option<NodeId>,
    /// Whether no acknowledged write may be lost, even if the policy allows loss.
    pub(crate) lossless: bool,
    pub(crate) candidates: Vec<Candidate>,
}

/// The instance that takes over, and why the others do not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FailoverDecision {
    pub(crate) to: NodeId,
    pub(crate) completeness: Completeness,
    /// The old primary's position, as the decision used it.
    pub(crate) old_primary: Position,
    pub(crate) considered: Vec<Considered>,
    /// The nodes that hold exactly what the chosen one holds, itself included.
    pub(crate) equals: BTreeSet<NodeId>,
}

/// Chooses the new primary, or says why no instance may take over. Data come first, then pins and
/// policy, then zone, [`Rank`] and name.
pub(crate) fn choose(input: &FailoverInput<'_>) -> Result<FailoverDecision, Blocker> {
    let answers = answers::ranked(input);
    let may_take_over = |answer: &&Answer<'_>| {
        let candidate = answer.candidate;
        candidate.unfit.is_none() && input.only.is_none_or(|only| only == candidate.node)
    };
    let eligible = || answers.iter().filter(may_take_over);
    let Some(best) = eligible().next() else {
        return Err(no_candidate(input));
    };
    let proven = |answer| {
        Some((
            answer,
            Completeness::Proven {
                heard: proof(input, &answers, answer)?,
            },
        ))
    };
    let allowed = |answer| Some((answer, allowed_loss(input, answer)?));
    let decided = match input.policy.stateless {
        true => Some((best, Completeness::Stateless)),
        false => eligible()
            .find_map(proven)
            .or_else(|| eligible().find_map(allowed)),
    };
    let Some((chosen, completeness)) = decided else {
        return Err(Blocker::NotProven {
            service: input.assignment.service.clone(),
            gap: gap::of(input, &answers, best),
            loss: input.policy.loss,
            storm: false,
        });
    };
    // An instance that has writes beyond the primary's history must discard its data to follow, so
    // it is not in sync.
    let is_equal = |answer: &&Answer<'_>| {
        answer.position.compare(&chosen.position) == Comparison::Equal
            && answer.position.offset() == answer.candidate.position.offset()
    };
    let equals = answers.iter().filter(is_equal).chain([chosen]);
    Ok(FailoverDecision {
        to: chosen.candidate.node,
        completeness,
        old_primary: input.primary.clone(),
        considered: considered(input, &answers, chosen),
        equals: equals.map(|answer| answer.candidate.node).collect(),
    })
}

/// Whether a candidate that may take over is expected to have more data than the old primary on
/// `node`, which is among the candidates.
pub(crate) fn another_has_more(input: &FailoverInput<'_>, node: NodeId) -> bool {
    let answers = answers::ranked(input);
    let own = answers.iter().find(|answer| answer.candidate.node == node);
    let mut fit = answers
        .iter()
        .filter(|answer| answer.candidate.unfit.is_none());
    fit.any(|answer| {
        own.is_none_or(|own| answer.data > own.data && !likely_lags(input, answer, own))
    })
}

/// Whether `replica` probably lacks writes that the restarted `primary` has, although their
/// positions do not compare.
///
/// A primary that has the same test write as a replica has lost next to nothing in its restart. It
/// then has more than a replica that is known to be behind a position which the primary had.
fn likely_lags(input: &FailoverInput<'_>, replica: &Answer<'_>, primary: &Answer<'_>) -> bool {
    let test_write = primary.candidate.test_write;
    let is_behind = |position| replica.position.compare(position) == Comparison::Behind;
    test_write.is_some()
        && test_write == replica.candidate.test_write
        && replica.position.compare(&primary.position) == Comparison::NotComparable
        && (is_behind(&input.primary) || is_behind(&input.chosen_at))
}

/// The answers which prove that `chosen` has every acknowledged write. None if there are too few.
///
/// An answer is part of the proof only if `chosen` is known to have all of its writes. So an answer
/// that is unknown or not comparable can never stand in for the writes that it may have.
fn proof(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    chosen: &Answer<'_>,
) -> Option<BTreeSet<NodeId>> {
    if input.primary_wrote_alone {
        return None;
    }
    let in_receipt = answers.iter().take(PROOF_ANSWERS_MAX);
    let usable = in_receipt.filter(|answer| answer.unusable.is_none());
    let covered = usable.filter(|answer| chosen.position.covers(&answer.position));
    let heard: BTreeSet<NodeId> = covered.map(|answer| answer.candidate.node).collect();
    let proves = input
        .assignment
        .proves_complete(&heard, input.policy.acks_in_force());
    (proves && heard.contains(&chosen.candidate.node)).then_some(heard)
}

/// What may be lost with `chosen`. None if the policy does not allow that loss.
fn allowed_loss(input: &FailoverInput<'_>, chosen: &Answer<'_>) -> Option<Completeness> {
    let lacks = chosen.position.lacks_of(&input.primary);
    let lacks = lacks.filter(|_| !input.primary_wrote_alone);
    let lacks = lacks.filter(|_| input.bounds_loss);
    let loss = lacks.map_or(Completeness::Unknown, |lacks| Completeness::Bounded {
        lacks,
    });
    (!input.lossless && input.policy.loss.allows(lacks)).then_some(loss)
}

fn no_candidate(input: &FailoverInput<'_>) -> Blocker {
    let why = |candidate: &Candidate| candidate.unfit.clone().unwrap_or(PassedOver::NoAnswer);
    let mut candidates = input.candidates.iter();
    let Some(node) = input.only else {
        let one = |candidate: &Candidate| Excluded {
            node: candidate.name.clone(),
            why: why(candidate),
        };
        let excluded = candidates.map(one).collect();
        return Blocker::NoCandidate { excluded };
    };
    match candidates.find(|candidate| candidate.node == node) {
        Some(candidate) => Blocker::Unfit {
            node: candidate.name.clone(),
            why: why(candidate),
        },
        None => Blocker::NoInstance {
            service: input.assignment.service.clone(),
            node: node.into(),
        },
    }
}

/// The rows of the receipt: the answers in their order, then the candidates that gave none. The
/// chosen one is always among them.
fn considered(
    input: &FailoverInput<'_>,
    answers: &[Answer<'_>],
    chosen: &Answer<'_>,
) -> Vec<Considered> {
    let answered = answers.iter().map(|answer| Considered {
        node: answer.candidate.node,
        position: answer.candidate.position.clone(),
        restarted: !answer.candidate.data_intact,
        passed_over: (answer.candidate.node != chosen.candidate.node)
            .then(|| passed_over(answer, chosen)),
    });
    let silent = input
        .candidates
        .iter()
        .filter(|candidate| !candidate.answered);
    let silent = silent.map(|candidate| Considered {
        node: candidate.node,
        position: Position::Unknown,
        restarted: false,
        passed_over: Some(candidate.unfit.clone().unwrap_or(PassedOver::NoAnswer)),
    });
    let rows = answered.chain(silent).enumerate();
    let kept = rows.filter(|(at, row)| *at < PROOF_ANSWERS_MAX || row.passed_over.is_none());
    kept.map(|(_, row)| row).collect()
}

fn passed_over(other: &Answer<'_>, chosen: &Answer<'_>) -> PassedOver {
    if let Some(why) = &other.candidate.unfit {
        return why.clone();
    }
    if !other.candidate.data_intact {
        return PassedOver::Restarted;
    }
    let offsets = other.position.offset().zip(chosen.position.offset());
    let by = offsets.map_or(0, |(own, chosen)| own.abs_diff(chosen));
    match (&other.position, other.position.compare(&chosen.position)) {
        (Position::Unknown, _) => PassedOver::NoPosition,
        (_, Comparison::Equal) => PassedOver::LessPreferred,
        (Position::Empty, _) => PassedOver::NoData,
        (_, Comparison::Behind) => PassedOver::Behind { by },
        (_, Comparison::Ahead) => PassedOver::AheadButNotNamed { by },
        (_, Comparison::Diverged | Comparison::NotComparable) => PassedOver::OtherHistory,
    }
}

#[cfg(test)]
mod tests;
