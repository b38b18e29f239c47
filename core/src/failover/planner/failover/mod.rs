//! Chooses the new primary. Failovers, dry runs and `what-if` all use this one function. It knows
//! nothing about time or messages.
//!
//! [`choose`] takes the first [`Ground`](crate::records::Ground) that applies: a proof by the
//! replicas, a proof by the old primary's identity, the best survivor, and then a permission.
//! [`ranking`] orders the candidates by their data, [`restarted`] has the two grounds that need the
//! old primary, [`absent`] finds the copies that may have more, and [`gap`] says why there is none.
//!
//! # The proof by the replicas
//!
//! After the fence, the leader asks the members of the service for their positions. An instance's
//! answer is part of the proof only if the chosen instance is known to have all of that instance's
//! writes. An answer therefore counts as missing if its position is unknown or not comparable, or
//! if its data are not those that the log names. The old primary does not count. The proof
//! succeeds if fewer than `acks` answers are missing, and at least one answer comes from an
//! in-sync instance. In that case the chosen instance has every acknowledged write.
//!
//! The receipt contains the positions, and `apply` derives the claim from them again
//! (`core/src/state/apply/proof.rs`). A test tries every combination from a table of answers for up
//! to four replicas, and compares both results with what the replicas really contain.

mod absent;
mod gap;
mod ranking;
mod restarted;

use crate::failover::decision::{Blocker, Excluded};
use crate::records::{
    Assignment, Completeness, Considered, Lifecycle, PassedOver, Permission, PrimaryPolicy,
    TestWrite,
};
use crate::values::limits::PROOF_ANSWERS_MAX;
use crate::values::{Comparison, DataId, Epoch, NodeId, NodeName, Position, Zone};
use ranking::Answer;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// An instance that could take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its node.
    pub node: NodeId,
    /// Its node's name.
    pub name: NodeName,
    /// Its node's zone.
    pub zone: Option<Zone>,
    /// Its preference as primary. Higher comes first.
    pub preference: u32,
    /// Its load. Less comes first.
    pub load: u32,
    /// Whether its agent is about to stop.
    pub leaves: bool,
    /// Whether it is further behind than the policy `max_lag` allows.
    pub lags: bool,
    /// Whether its definitions or rows are known to differ from the primary's.
    pub differs: bool,
    /// The major and the minor version of its store.
    pub release: (u32, u32),
    /// Its position, by its survey answer or its latest heartbeat.
    pub position: Position,
    /// The latest test write in its data.
    pub test_write: Option<TestWrite>,
    /// Whether the instance has answered the survey, after the old primary was fenced. Without a
    /// survey, this says whether the leader hears its agent, and its store has a process.
    pub answered: bool,
    /// The identity of its data. None if that is unknown.
    pub data: Option<DataId>,
    /// Whether its store keeps nothing on disk.
    pub is_volatile: bool,
    /// Whether its store has restarted from a file to which it had failed to write.
    pub is_cut_short: bool,
    /// Whether an agent has ever reported it. Otherwise it has received nothing.
    pub has_reported: bool,
    /// Whether its node has the lock for patching, which makes it the last choice.
    pub is_locked: bool,
    /// The latest epoch in which it has failed as primary, if that was a short while ago.
    pub failed_in: Option<Epoch>,
    /// Why it may not take over. None if it may.
    pub unfit: Option<PassedOver>,
}

impl Candidate {
    /// Why it may not take over while another can.
    pub(crate) fn unfit_or_locked(&self) -> Option<PassedOver> {
        let lifecycle = Lifecycle::Patching;
        let locked = self
            .is_locked
            .then_some(PassedOver::NodeNotActive { lifecycle });
        locked.or_else(|| self.unfit.clone())
    }

    fn is_running(&self) -> bool {
        let is_away = matches!(
            self.unfit,
            Some(PassedOver::Silent | PassedOver::Exited | PassedOver::Unobservable)
        );
        self.answered && !is_away
    }

    /// Whether its store runs, and has said which data it has.
    pub(crate) fn is_back(&self) -> bool {
        self.is_running() && self.data.is_some() && self.position != Position::Unknown
    }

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
pub struct FailoverInput<'a> {
    /// The assignment whose primary is replaced.
    pub assignment: &'a Assignment,
    /// The service's policy.
    pub policy: PrimaryPolicy,
    /// The latest position that the old primary is known to have reported as primary.
    pub primary: Position,
    /// Whether `primary` was reported just before the old primary stopped. Only then does it bound
    /// a loss.
    pub bounds_loss: bool,
    /// Whether the old primary may have confirmed writes that neither a replica nor its own
    /// position includes.
    pub primary_wrote_alone: bool,
    /// The position that the old primary had when it was chosen.
    pub chosen_at: Position,
    /// The zone of a node that was just lost. Candidates in other zones come first.
    pub avoid: Option<Zone>,
    /// The only node that may take over, if the operator named one.
    pub only: Option<NodeId>,
    /// The node that comes first among equals, because a switchover was meant for it.
    pub intended: Option<NodeId>,
    /// What may be lost without a proof or a best survivor.
    pub permission: Permission,
    /// All instances but the old primary, and that too if its store has restarted.
    pub candidates: Vec<Candidate>,
    /// The names of the nodes whose instances were removed, but still have a bound.
    pub removed: BTreeMap<NodeId, NodeName>,
}

impl FailoverInput<'_> {
    fn is_old_primary(&self, node: NodeId) -> bool {
        self.assignment
            .primary
            .is_some_and(|primary| primary.node == node)
    }

    /// Whether a member's data may lack writes that it has acknowledged.
    fn has_other_data(&self, candidate: &Candidate) -> bool {
        !self.policy.stateless
            && self.assignment.is_member(candidate.node)
            && !self.assignment.names(candidate.node, candidate.data)
    }
}

/// The instance that takes over, and why the others do not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailoverDecision {
    /// The node that takes over.
    pub to: NodeId,
    /// Its ground.
    pub completeness: Completeness,
    /// The old primary's position, as the decision used it.
    pub old_primary: Position,
    /// The rows of the receipt.
    pub considered: Vec<Considered>,
    /// The nodes that hold exactly what the chosen one holds, itself included.
    pub equals: BTreeSet<NodeId>,
    /// The absent copies that are no members, and may have more than the chosen one.
    pub uncovered: BTreeSet<NodeId>,
}

/// Chooses the new primary, or says why no instance may take over. Data come first, then pins and
/// policy, then the lock for patching, zone, recent failures, preference and name.
///
/// # Errors
/// The blocker, if no candidate has a ground. Later answers may change that.
pub fn choose(input: &FailoverInput<'_>) -> Result<FailoverDecision, Blocker> {
    let among_all = || choose_among_fit(input);
    if !input.candidates.iter().any(|candidate| candidate.is_locked) {
        return among_all();
    }
    // A locked machine may reboot at any moment. So it takes over only to end a block or a loss.
    let mut unlocked = input.clone();
    for candidate in &mut unlocked.candidates {
        candidate.unfit = candidate.unfit_or_locked();
    }
    let Ok(without) = choose_among_fit(&unlocked) else {
        return among_all();
    };
    let is_better = |with: &FailoverDecision| {
        !without.completeness.is_lossless()
            && (with.completeness.is_lossless() || !without.equals.contains(&with.to))
    };
    Ok(among_all().ok().filter(is_better).unwrap_or(without))
}

fn choose_among_fit(input: &FailoverInput<'_>) -> Result<FailoverDecision, Blocker> {
    let answers = ranking::ranked(input);
    let may_take_over = |answer: &&Answer<'_>| {
        let candidate = answer.candidate;
        let is_wanted = input
            .only
            .map_or(!answer.is_outsider, |only| only == candidate.node);
        candidate.unfit.is_none() && is_wanted
    };
    let eligible = || answers.iter().filter(may_take_over);
    let Some(best) = eligible().next() else {
        return Err(no_candidate(input));
    };
    let eligible = Vec::from_iter(eligible());
    let (chosen, completeness) = match input.policy.stateless {
        true => (best, Completeness::Stateless),
        false => ground(input, &answers, &eligible).ok_or_else(|| Blocker::NotProven {
            service: input.assignment.service.clone(),
            gap: gap::of(input, &answers, best),
            mode: input.policy.mode,
            storm: false,
        })?,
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
        uncovered: absent::uncovered(input, chosen)
            .map(|copy| copy.node)
            .collect(),
    })
}

/// The first ground that one of the `eligible` answers has.
fn ground<'a>(
    input: &FailoverInput<'_>,
    answers: &'a [Answer<'a>],
    eligible: &[&'a Answer<'a>],
) -> Option<(&'a Answer<'a>, Completeness)> {
    let each = || eligible.iter().copied();
    let old_primary = restarted::old_primary(input, answers);
    // A replica comes before the old primary, because the others can follow it without a copy.
    let proven = each().find_map(|answer| {
        let heard = proof(input, answers, answer)?;
        Some((answer, Completeness::Proven { heard }))
    });
    let kept = || {
        let own = each().find(|answer| input.is_old_primary(answer.candidate.node));
        let own = own.filter(|own| restarted::has_kept_all(input, answers, own));
        old_primary.and(own).map(|own| (own, Completeness::Kept))
    };
    let best_survivor = || {
        let best = old_primary.and(each().next())?;
        let has_all_that_survived = restarted::has_all_that_survived(input, answers, best);
        restarted::obstacle(input, answers, best)
            .is_none()
            .then_some((
                best,
                Completeness::BestSurvivor {
                    has_all_that_survived,
                },
            ))
    };
    let permitted = || each().find_map(|answer| Some((answer, allowed_loss(input, answer)?)));
    proven
        .or_else(kept)
        .or_else(best_survivor)
        .or_else(permitted)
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
    let covered = usable.filter(|answer| answer.is_covered_by(chosen));
    let heard: BTreeSet<NodeId> = covered.map(|answer| answer.candidate.node).collect();
    let proves =
        input.assignment.proves_complete(&heard) && !input.is_old_primary(chosen.candidate.node);
    (proves && heard.contains(&chosen.candidate.node)).then_some(heard)
}

/// What may be lost with `chosen`. None if that is not permitted.
fn allowed_loss(input: &FailoverInput<'_>, chosen: &Answer<'_>) -> Option<Completeness> {
    let lacks = chosen.position.lacks_of(&input.primary);
    let lacks = lacks.filter(|_| !input.primary_wrote_alone);
    let lacks = lacks.filter(|_| input.bounds_loss);
    let loss = lacks.map_or(Completeness::Unknown, |lacks| Completeness::Bounded {
        lacks,
    });
    input.permission.allows(lacks).then_some(loss)
}

fn no_candidate(input: &FailoverInput<'_>) -> Blocker {
    let why = |candidate: &Candidate| match &candidate.unfit {
        Some(why) => why.clone(),
        None if candidate.answered => PassedOver::OtherHistory,
        None => PassedOver::NoAnswer,
    };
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
        restarted: input.has_other_data(answer.candidate),
        passed_over: (answer.candidate.node != chosen.candidate.node)
            .then(|| passed_over(input, answer, chosen)),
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

fn passed_over(input: &FailoverInput<'_>, other: &Answer<'_>, chosen: &Answer<'_>) -> PassedOver {
    if let Some(why) = &other.candidate.unfit {
        return why.clone();
    }
    if input.has_other_data(other.candidate) && !input.has_other_data(chosen.candidate) {
        return PassedOver::Restarted;
    }
    let offsets = other.position.offset().zip(chosen.position.offset());
    let by = offsets.map_or(0, |(own, chosen)| own.abs_diff(chosen));
    match (&other.position, other.position.compare(&chosen.position)) {
        (Position::Unknown, _) => PassedOver::NoPosition,
        (_, Comparison::Equal) if other.candidate.differs => PassedOver::Differs,
        (_, Comparison::Equal) => PassedOver::LessPreferred,
        (Position::Empty, _) => PassedOver::NoData,
        (_, Comparison::Behind) => PassedOver::Behind { by },
        (_, Comparison::Ahead) => PassedOver::AheadButNotNamed { by },
        (_, Comparison::Diverged | Comparison::NotComparable) => PassedOver::OtherHistory,
    }
}

#[cfg(test)]
mod tests;
