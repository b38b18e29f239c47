//! The candidates for a service's primary, and why an instance may not take over.

use super::{View, flapping, observed::Observed, replicas};
use crate::failover::decision::{Blocker, Excluded};
use crate::failover::planner::failover::{Candidate, FailoverInput};
use crate::failover::{InstanceStatus, Presence};
use crate::records::{
    AckControl, InstanceRole, NodeRecord, PassedOver, Permission, PinKind, Scope,
};
use crate::values::{Member, NodeId, Position};

/// Who wants the change of primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Initiator {
    /// The leader acts by itself, so it gives no role to a paused node.
    Leader,
    /// An operator has asked for the change, or has taken the node out of service. Pauses do not
    /// apply.
    Operator,
}

/// What an automatic failover would decide on, if the latest heartbeats were the answers to a
/// survey.
pub(crate) fn from_heartbeats<'a>(view: &View<'a>, observed: &Observed) -> FailoverInput<'a> {
    input(view, observed, None, Initiator::Leader)
}

/// The input of a failover's choice. Positions come from the answers to the survey, or else from
/// the latest heartbeats.
pub(super) fn input<'a>(
    view: &View<'a>,
    observed: &Observed,
    survey_id: Option<u64>,
    initiator: Initiator,
) -> FailoverInput<'a> {
    let one = |node| candidate(view, node, survey_id, initiator);
    let receipt = view.ctx.state.receipt(view.name, view.assignment.epoch);
    let bounded = view.assignment.bounds.0.keys();
    let removed = bounded.filter(|node| view.instance(**node).is_none());
    FailoverInput {
        assignment: view.assignment,
        policy: view.policy,
        primary: primary_position(view, observed)
            .cloned()
            .unwrap_or_default(),
        bounds_loss: observed.is_position_current(view),
        primary_wrote_alone: observed.primary_wrote_alone(view),
        chosen_at: receipt
            .map(|receipt| receipt.chosen_at().clone())
            .unwrap_or_default(),
        avoid: None,
        only: None,
        intended: None,
        permission: view.policy.mode.permission(),
        candidates: view.candidates().filter_map(one).collect(),
        removed: removed
            .map(|node| (*node, view.ctx.name_of(*node)))
            .collect(),
    }
}

/// The primary's latest position, by this leader's memory or else by the log.
pub(super) fn primary_position<'a>(
    view: &'a View<'_>,
    observed: &'a Observed,
) -> Option<&'a Position> {
    let heard = observed.primary_position(view);
    if *heard != Position::Unknown {
        return Some(heard);
    }
    // Only a report as primary of this epoch names the history that the primary wrote. A report as
    // a replica, or from another incarnation, may name another history.
    let primary = view.assignment.primary?;
    let instance = view.instance(primary.node)?;
    let as_primary = instance.reported_in == primary.incarnation
        && instance.report.role == Some((InstanceRole::Primary, view.assignment.epoch));
    as_primary.then_some(&instance.report.position)
}

/// Chooses a switchover's candidate. It must be in sync and linked, and its agent must not be about
/// to stop. Then [`Candidate::rank`] and the name decide.
pub(crate) fn for_switchover(
    view: &View<'_>,
    named: Option<NodeId>,
    initiator: Initiator,
) -> Result<Member, Blocker> {
    let (mut fit, mut excluded) = (Vec::new(), Vec::new());
    let wanted = view
        .others()
        .filter(|node| named.is_none_or(|to| to == *node));
    for candidate in wanted.filter_map(|node| candidate(view, node, None, initiator)) {
        let in_sync = view.assignment.in_sync.contains(&candidate.node);
        // A node that leaves must hand the role on at once. Two such nodes would pass it back and
        // forth.
        let unfit = candidate
            .unfit_or_locked()
            .or(candidate.leaves.then_some(PassedOver::Leaving))
            .or(candidate.differs.then_some(PassedOver::Differs))
            .or((!in_sync).then_some(PassedOver::NotInSync));
        match unfit.or((!view.is_linked(candidate.node)).then_some(PassedOver::NotLinked)) {
            Some(why) if named.is_some() => {
                return Err(Blocker::Unfit {
                    node: candidate.name,
                    why,
                });
            }
            Some(why) => excluded.push(Excluded {
                node: candidate.name,
                why,
            }),
            None => fit.push((candidate.rank(), candidate.name, candidate.node)),
        }
    }
    let best = fit.iter().min().and_then(|(.., node)| view.heard(*node));
    best.map(|known| known.member).ok_or_else(|| match named {
        Some(node) if view.primary_node() == Some(node) => Blocker::AlreadyPrimary {
            node: view.ctx.name_of(node),
        },
        Some(node) => Blocker::NoInstance {
            service: view.name.clone(),
            node: view.ctx.state.named(node),
        },
        None => Blocker::NoCandidate { excluded },
    })
}

fn candidate(
    view: &View<'_>,
    node: NodeId,
    survey_id: Option<u64>,
    initiator: Initiator,
) -> Option<Candidate> {
    let (record, instance) = (view.ctx.state.nodes().get(&node)?, view.instance(node)?);
    let status = view.status(node);
    let answer = survey_id.and_then(|id| view.answer(node, id));
    let pledged = answer.is_some_and(|answer| answer.pledged.0 > 0);
    let reported = match survey_id {
        Some(_) => answer.map(|answer| &answer.position),
        None => status.map(|status| &status.report.position),
    };
    // A store that has exited answers no survey. A dry run that counted it would have the primary
    // fenced in vain.
    let can_answer = survey_id.is_some() || status.is_some_and(InstanceStatus::has_process);
    let facts = status.map(|status| &status.report.facts);
    let known = facts.unwrap_or(&instance.report.facts);
    let version = facts.and_then(|facts| facts.version.as_ref());
    let barred = forbidden(view, record, initiator).or_else(|| replicas::opt_out(view, node));
    let is_locked = view.ctx.state.is_last_choice(record);
    let goes_on = view.primary_node() == Some(node)
        && (!view.policy.stateless || view.assignment.primary == Some(record.member()));
    Some(Candidate {
        node,
        name: record.name.clone(),
        zone: record.zone.clone(),
        preference: instance.preference,
        release: version
            .map(|version| release(version.as_str()))
            .unwrap_or_default(),
        load: facts.and_then(|facts| facts.load).unwrap_or(0),
        leaves: view.is_leaving(node) || (goes_on && (barred.is_some() || is_locked)),
        lags: facts.is_some_and(|facts| facts.lags),
        differs: known.difference().is_some(),
        position: view
            .position(reported.unwrap_or(&Position::Unknown))
            .clone(),
        test_write: facts.and_then(|facts| facts.test_write),
        answered: reported.is_some() && can_answer && !pledged,
        data: view.data(node),
        is_volatile: known.is_volatile,
        is_cut_short: known.is_cut_short,
        has_reported: view.has_reported(node),
        is_locked: is_locked && !goes_on,
        failed_in: flapping::failed_in(view, node),
        // An operator's settings keep a node from getting the role, but not from going on with it.
        unfit: barred
            .filter(|_| !goes_on)
            .or_else(|| unable(view, node, pledged)),
    })
}

/// The same input, in which those may take over that can be [interim primaries](replicas).
pub(super) fn with_interim<'a>(view: &View<'_>, mut input: FailoverInput<'a>) -> FailoverInput<'a> {
    // As a primary, an instance with less memory than the successor could evict keys.
    let memory = |node| {
        view.facts(node)
            .and_then(|facts| facts.memory)
            .map_or(u64::MAX, |memory| memory.bytes)
    };
    let successors = input
        .candidates
        .iter()
        .filter(|candidate| candidate.unfit.is_none());
    let needed = successors
        .map(|successor| memory(successor.node))
        .max()
        .unwrap_or(u64::MAX);
    for candidate in input
        .candidates
        .iter_mut()
        .filter(|candidate| memory(candidate.node) >= needed)
    {
        let has_opted_out = matches!(
            candidate.unfit,
            Some(PassedOver::PreferenceZero | PassedOver::PriorityZero)
        );
        if has_opted_out
            && replicas::ack_control(view, candidate.node) == Some(AckControl::RefusesWrites)
        {
            candidate.unfit = unable(view, candidate.node, !candidate.answered);
        }
    }
    FailoverInput {
        permission: Permission::None,
        ..input
    }
}

/// Why the replicated state forbids an instance to become primary, whatever its agent says.
fn forbidden(view: &View<'_>, node: &NodeRecord, initiator: Initiator) -> Option<PassedOver> {
    let lifecycle = node.lifecycle;
    if !lifecycle.accepts_placement() && !view.ctx.state.is_last_choice(node) {
        return Some(PassedOver::NodeNotActive { lifecycle });
    }
    if let Some(reason) = view.ctx.pinned(node.id, PinKind::Down).cloned() {
        return Some(PassedOver::PinnedDown { reason });
    }
    let reason = view.ctx.paused(&Scope::Node(node.id))?.clone();
    (initiator == Initiator::Leader).then_some(PassedOver::Paused { reason })
}

/// Why an instance cannot become primary, by its agent's report.
fn unable(view: &View<'_>, node: NodeId, pledged: bool) -> Option<PassedOver> {
    let Some(status) = view.status(node) else {
        return Some(PassedOver::Silent);
    };
    if pledged {
        return Some(PassedOver::Pledged);
    }
    // No replica could ever catch up with an instance that has written alone.
    let facts = &status.report.facts;
    if facts.wrote_alone || (facts.never_primary && facts.opt_out.is_none()) {
        return Some(PassedOver::SuspectData);
    }
    let health = status.report.health;
    match status.presence {
        Presence::Exited if view.restarted_primary() != Some(node) => Some(PassedOver::Exited),
        Presence::Unknown => Some(PassedOver::Unobservable),
        Presence::Running | Presence::Exited => {
            (!health.serves()).then_some(PassedOver::Unhealthy { health })
        }
    }
}

/// The first two numbers of a version, such as `8.4.3-log`.
fn release(version: &str) -> (u32, u32) {
    let mut numbers = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}
