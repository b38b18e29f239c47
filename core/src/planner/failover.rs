//! Chooses the new primary. Failovers, dry runs and `what-if` all use this one function. It knows nothing
//! about time or messages.

use crate::{
    Assignment, Completeness, Considered, LossPolicy, NodeId, NodeName, Note, Position,
    PrimaryPolicy, Zone,
    decision::{Excluded, Gap, Hold, Missing, PassedOver},
    limits::CONSIDERED_MAX,
};
use std::{cmp::Reverse, collections::BTreeSet};

/// An instance that could take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) name: NodeName,
    pub(crate) zone: Option<Zone>,
    pub(crate) preference: u32,
    pub(crate) load: u32,
    /// The major and the minor version of its store.
    pub(crate) release: (u32, u32),
    /// Its position, by its survey answer or its latest heartbeat. None when it has none.
    pub(crate) position: Option<Position>,
    /// Whether the instance has answered the survey, after the old primary was fenced. Without a survey, this says
    /// whether the leader hears its agent.
    pub(crate) answered: bool,
    /// Whether it still has every write that it ever acknowledged.
    pub(crate) data_intact: bool,
    /// Why it may not take over. None if it may.
    pub(crate) unfit: Option<PassedOver>,
}

impl Candidate {
    /// The order among candidates that are equally complete: preference, then the oldest release, then load. An older
    /// store often cannot follow a newer one.
    pub(crate) fn rank(&self) -> (Reverse<u32>, (u32, u32), u32) {
        (Reverse(self.preference), self.release, self.load)
    }
}

/// The input of a decision.
#[derive(Debug, Clone)]
pub(crate) struct FailoverInput<'a> {
    pub(crate) assignment: &'a Assignment,
    pub(crate) policy: PrimaryPolicy,
    /// The history that the old primary wrote, if known.
    pub(crate) history: Option<Note>,
    /// The old primary's last known position.
    pub(crate) last: Option<Position>,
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
    pub(crate) considered: Vec<Considered>,
    /// The nodes that hold everything that the chosen one holds, itself included.
    pub(crate) equals: BTreeSet<NodeId>,
}

/// Chooses the new primary, or says why no instance may take over. Data come first, then pins and policy,
/// then zone, [`Candidate::rank`] and name.
pub(crate) fn choose(input: &FailoverInput<'_>) -> Result<FailoverDecision, Hold> {
    let history = history(input)?;
    let offset = |candidate: &Candidate| offset(candidate, history.as_ref());
    let mut answered: Vec<&Candidate> = input.candidates.iter().filter(|it| it.answered).collect();
    answered.sort_by_key(|it| {
        let avoided = input.avoid.is_some() && it.zone == input.avoid;
        let rank = (it.unfit.is_some(), avoided, it.rank());
        (Reverse(offset(it)), rank, it.name.clone())
    });
    let fit =
        |it: &&&Candidate| it.unfit.is_none() && input.only.is_none_or(|only| only == it.node);
    let Some(first) = answered.iter().find(fit) else {
        return Err(no_candidate(input));
    };
    // A replica without a comparable position may be ahead of all others. If it counted as heard, the proof would
    // pass although the maximum leaves its writes out.
    let counted = answered
        .iter()
        .filter(|it| it.data_intact && offset(it).is_some());
    let heard: BTreeSet<NodeId> = counted.clone().map(|it| it.node).collect();
    let most = counted.filter_map(|it| offset(it)).max();
    let acks = input.policy.write_acks;
    let proves = input.assignment.proves_complete(&heard, acks);
    // A restarted candidate may be ahead by writes that were never acknowledged, so it proves nothing.
    let complete = |it: &&&Candidate| proves && it.data_intact && offset(it) == most;
    let proven = answered.iter().filter(fit).find(complete);
    let chosen = proven.unwrap_or(first);
    let completeness = match proven {
        _ if input.policy.stateless => Completeness::Stateless,
        Some(_) => Completeness::Proven { heard },
        None => lossy(input, chosen, history.as_ref(), &answered, &heard)?,
    };
    let equal = |it: &&&Candidate| offset(it) == offset(chosen) && offset(it).is_some();
    let mut equals: BTreeSet<NodeId> = answered.iter().filter(equal).map(|it| it.node).collect();
    equals.insert(chosen.node);
    Ok(FailoverDecision {
        to: chosen.node,
        completeness,
        considered: considered(input, &answered, chosen, history.as_ref()),
        equals,
    })
}

/// The history in which the candidates' offsets are compared. Offsets of different histories do not
/// compare.
///
/// This is the old primary's history, if a candidate has any of it. Otherwise, under the policy `never`,
/// all candidates must agree on one history. That is safe, since they must still prove completeness. That proof shows
/// that a candidate has every write acknowledged in the old history. Where the policy allows loss, the history of the
/// most advanced in-sync candidate counts.
fn history(input: &FailoverInput<'_>) -> Result<Option<Note>, Hold> {
    let answered = input.candidates.iter().filter(|it| it.answered);
    let positions = answered.filter_map(|it| Some((it, it.position.as_ref()?)));
    let histories: BTreeSet<&Note> = positions.clone().map(|(_, at)| &at.history).collect();
    let known = input.history.as_ref();
    if let Some(known) = known.filter(|known| histories.contains(known)) {
        return Ok(Some(known.clone()));
    }
    if histories.len() > 1 && input.policy.loss == LossPolicy::Never {
        let gap = Gap::HistoriesDiffer {
            histories: histories.len(),
            primary_known: known.is_some(),
        };
        return Err(not_proven(input, gap));
    }
    let complete = |it: &Candidate| it.data_intact && input.assignment.in_sync.contains(&it.node);
    let best = positions.max_by_key(|(it, at)| (complete(it), at.offset, at.history.clone()));
    Ok(best.map(|(_, at)| at.history.clone()))
}

fn offset(candidate: &Candidate, history: Option<&Note>) -> Option<u64> {
    let position = candidate.position.as_ref()?;
    (Some(&position.history) == history).then_some(position.offset)
}

fn no_candidate(input: &FailoverInput<'_>) -> Hold {
    let why = |it: &Candidate| it.unfit.clone().unwrap_or(PassedOver::NoAnswer);
    let mut candidates = input.candidates.iter();
    let Some(node) = input.only else {
        let one = |it: &Candidate| Excluded {
            node: it.name.clone(),
            why: why(it),
        };
        let excluded = candidates.map(one).collect();
        return Hold::NoCandidate { excluded };
    };
    match candidates.find(|it| it.node == node) {
        Some(it) => Hold::Unfit {
            node: it.name.clone(),
            why: why(it),
        },
        None => Hold::NoInstance {
            service: input.assignment.service.clone(),
            node,
        },
    }
}

/// Says what may be lost, if the policy allows that loss. Otherwise says what the proof lacks.
fn lossy(
    input: &FailoverInput<'_>,
    chosen: &Candidate,
    history: Option<&Note>,
    answered: &[&Candidate],
    heard: &BTreeSet<NodeId>,
) -> Result<Completeness, Hold> {
    let last = input.last.as_ref();
    let last = last.filter(|last| Some(&last.history) == history);
    let bound = last.zip(offset(chosen, history));
    let lacks = bound.map(|(last, offset)| last.offset.saturating_sub(offset));
    if input.policy.loss.allows(lacks) && !input.lossless {
        return Ok(
            lacks.map_or(Completeness::Unknown, |lacks| Completeness::Bounded {
                lacks,
            }),
        );
    }
    let gap = gap(input, chosen, history, answered, heard);
    Err(not_proven(input, gap))
}

fn not_proven(input: &FailoverInput<'_>, gap: Gap) -> Hold {
    Hold::NotProven {
        service: input.assignment.service.clone(),
        gap,
        loss: input.policy.loss,
        storm: false,
    }
}

/// Says what the proof of completeness lacks.
fn gap(
    input: &FailoverInput<'_>,
    chosen: &Candidate,
    history: Option<&Note>,
    answered: &[&Candidate],
    heard: &BTreeSet<NodeId>,
) -> Gap {
    let may: BTreeSet<NodeId> = input.assignment.acknowledgers().collect();
    let acks = usize::try_from(input.policy.write_acks).unwrap_or(usize::MAX);
    let counted = heard.intersection(&may).count();
    if acks == 0 {
        return Gap::NoWriteAcks;
    }
    let all_could_count = input
        .candidates
        .iter()
        .all(|it| it.answered && it.data_intact);
    if history.is_none() && all_could_count {
        let best = chosen.name.clone();
        return Gap::HistoryLost { best };
    }
    if counted.saturating_add(acks) <= may.len() {
        return Gap::TooFewHeard {
            heard: counted,
            members: may.len(),
            more_than: may.len().saturating_sub(acks),
            missing: missing(input, &may.difference(heard).copied().collect()),
        };
    }
    let in_sync = &input.assignment.in_sync;
    if in_sync.is_disjoint(&may) {
        return Gap::OnlyPrimaryInSync;
    }
    if in_sync.intersection(&may).all(|node| !heard.contains(node)) {
        let missing = missing(input, &in_sync.intersection(&may).copied().collect());
        return Gap::NoneInSyncHeard { missing };
    }
    let (best, own) = (chosen.name.clone(), offset(chosen, history));
    let ahead = |it: &&&Candidate| it.data_intact && offset(it, history) > own;
    match answered.iter().find(ahead) {
        Some(ahead) => Gap::AheadButUnfit {
            node: ahead.name.clone(),
            best,
            why: ahead.unfit.clone().unwrap_or(PassedOver::NotNamed),
        },
        None => Gap::Restarted { best },
    }
}

/// Describes members that the proof could not count. If such a member has answered with its data intact, its position
/// was the reason.
fn missing(input: &FailoverInput<'_>, nodes: &BTreeSet<NodeId>) -> Vec<Missing> {
    let one = |it: &Candidate| Missing {
        node: it.name.clone(),
        restarted: it.answered && !it.data_intact,
        not_comparable: it.answered && it.data_intact,
    };
    let all = input.candidates.iter();
    all.filter(|it| nodes.contains(&it.node)).map(one).collect()
}

fn considered(
    input: &FailoverInput<'_>,
    answered: &[&Candidate],
    chosen: &Candidate,
    history: Option<&Note>,
) -> Vec<Considered> {
    let most = offset(chosen, history);
    let why = |it: &Candidate| match (&it.unfit, most.zip(offset(it, history))) {
        (Some(why), _) => why.clone(),
        _ if !it.answered => PassedOver::NoAnswer,
        _ if !it.data_intact => PassedOver::Restarted,
        (_, Some((most, at))) if at < most => PassedOver::Behind {
            by: most.abs_diff(at),
        },
        (_, Some((most, at))) if at > most => PassedOver::AheadButNotNamed {
            by: most.abs_diff(at),
        },
        (_, Some(_)) => PassedOver::LessPreferred,
        (_, None) => PassedOver::OtherHistory,
    };
    let silent = input.candidates.iter().filter(|it| !it.answered);
    let all = answered.iter().copied().chain(silent);
    let row = |it: &Candidate| Considered {
        node: it.node,
        position: it.position.clone().filter(|_| !input.policy.stateless),
        passed_over: (it.node != chosen.node).then(|| why(it)),
    };
    all.take(CONSIDERED_MAX).map(row).collect()
}

#[cfg(test)]
mod tests;
