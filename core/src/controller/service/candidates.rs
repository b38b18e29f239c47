//! The candidates for a service's primary, and why an instance may not take over.
//!
//! If the policy allows loss, four rules keep an instance with less data from taking over too
//! early:
//!
//! - Before the leader promotes an instance that has restarted or was not in sync, it waits for the
//!   instances that were in sync (`none_awaited`).
//! - It waits up to 3 s for an in-sync replica whose answer to the survey is late.
//! - A stuck primary is given the time `agent_grace` before a stale replica replaces it.
//! - A primary whose store has restarted keeps its role unless a replica has more data.

use super::{View, observed::Observed, replicas};
use crate::decision::{Blocker, Excluded, PassedOver};
use crate::planner::failover::{Candidate, FailoverInput, another_has_more};
use crate::{
    AckControl, Health, InstanceRole, InstanceStatus, Member, Millis, Moment, NodeId, NodeRecord,
    PinKind, Position, Presence, Scope, limits::CONSIDERED_MAX,
};

/// How long an instance that was dropped waits for an in-sync one whose agent is back, but whose
/// port is still closed. MySQL opens its port only after its crash recovery.
const CRASH_RECOVERY_MAX: Millis = Millis(300_000);

/// Who wants the change of primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Initiator {
    /// The leader acts by itself, so it gives no role to a paused node.
    Leader,
    /// An operator has asked for the change, or has taken the node out of service. Pauses do not
    /// apply.
    Operator,
}

/// What an automatic failover would decide on, if the latest heartbeats were the answers to a
/// survey.
pub(super) fn from_heartbeats<'a>(view: &View<'a>, observed: &Observed) -> FailoverInput<'a> {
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
    let one = |node| {
        let mut candidate = candidate(view, node, survey_id, initiator)?;
        candidate.data_intact &= !observed.restarted.contains_key(&node);
        candidate.data_intact |= view.policy.stateless || has_lost_nothing(view, &candidate);
        Some(candidate)
    };
    let receipt = view.ctx.state.receipt(view.name, view.assignment.epoch);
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
        lossless: false,
        candidates: view.others().filter_map(one).collect(),
    }
}

/// Whether a restarted candidate has all that its earlier processes have acknowledged.
fn has_lost_nothing(view: &View<'_>, candidate: &Candidate) -> bool {
    match view
        .status(candidate.node)
        .map(|status| &status.before_restart)
    {
        None | Some(Position::Unknown) => false,
        // An instance that is in sync also stands for the writes from before its membership.
        Some(Position::Empty) => view.assignment.syncing.contains(&candidate.node),
        Some(earlier @ Position::Known { .. }) => candidate.position.covers(earlier),
    }
}

/// Whether a candidate is expected to have more data than the restarted primary.
pub(super) fn others_have_more(view: &View<'_>, observed: &Observed) -> bool {
    let Some(primary) = view.primary_node() else {
        return false;
    };
    let mut input = from_heartbeats(view, observed);
    input
        .candidates
        .extend(candidate(view, primary, None, Initiator::Leader));
    another_has_more(&input, primary)
}

/// Blocks an automatic failover that loses writes, while an instance with more data may be about to
/// return.
///
/// After a power cut, the machines come back one by one. The first may have the oldest data, and
/// its promotion would overwrite the others. So the leader waits for the instances that were in
/// sync: as long as they load their data, and otherwise for the agent's grace. `down_since` is the
/// old primary's last sign of life.
pub(super) fn none_awaited(
    view: &View<'_>,
    best: NodeId,
    survey_id: Option<u64>,
    down_since: Moment,
) -> Result<(), Blocker> {
    let in_sync = &view.assignment.in_sync;
    if is_current(view, best) {
        return Ok(());
    }
    let grace = view.ctx.automation().agent_grace;
    let has_started_within = |node, span| {
        let since = view
            .heard(node)
            .and_then(|known| known.running_since(view.name));
        since.is_some_and(|since| view.now.since(since) < span)
    };
    let is_stale = !in_sync.contains(&best) && !view.assignment.syncing.contains(&best);
    let is_awaited = |node: &NodeId| {
        let status = view.status(*node).filter(|status| status.has_process());
        let is_surveyed = survey_id.is_some() && view.others().any(|other| other == *node);
        let has_answered = !is_surveyed
            || candidate(view, *node, survey_id, Initiator::Leader)
                .is_some_and(|candidate| candidate.answered);
        match status.map(|status| status.report.health) {
            Some(Health::Starting) => true,
            Some(health) if health.serves() && has_answered => false,
            Some(health) if health.serves() && view.now.since(down_since) < grace => true,
            None if is_stale && view.status(*node).is_some() => {
                has_started_within(best, CRASH_RECOVERY_MAX)
            }
            Some(_) | None => has_started_within(best, grace) || has_started_within(*node, grace),
        }
    };
    let awaited = in_sync.iter().copied().filter(|node| *node != best);
    let awaited = view.names(awaited.filter(is_awaited).take(CONSIDERED_MAX));
    if awaited.is_empty() {
        return Ok(());
    }
    Err(Blocker::MayHaveMore {
        service: view.name.clone(),
        best: view.ctx.name_of(best),
        awaited,
    })
}

/// The reason not to replace `primary` by `best` yet.
pub(super) fn primary_may_have_more(view: &View<'_>, primary: NodeId, best: NodeId) -> Blocker {
    Blocker::MayHaveMore {
        service: view.name.clone(),
        best: view.ctx.name_of(best),
        awaited: vec![view.ctx.name_of(primary)],
    }
}

/// Whether an instance is in sync, and has not restarted since. Any other may lack any number of
/// writes.
pub(super) fn is_current(view: &View<'_>, node: NodeId) -> bool {
    view.assignment.in_sync.contains(&node)
        && view.status(node).is_some_and(|status| status.data_intact)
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
pub(super) fn for_switchover(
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
            .unfit
            .clone()
            .or(candidate.leaves.then_some(PassedOver::Leaving))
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
        Some(node) => Blocker::NoOtherInstance {
            service: view.name.clone(),
            node: view.ctx.name_of(node),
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
    let facts = status.map(|status| &status.report.facts);
    let version = facts.and_then(|facts| facts.version.as_ref());
    Some(Candidate {
        node,
        name: record.name.clone(),
        zone: record.zone.clone(),
        preference: instance.preference,
        release: version
            .map(|version| release(version.as_str()))
            .unwrap_or_default(),
        load: facts.and_then(|facts| facts.load).unwrap_or(0),
        leaves: view.is_leaving(node),
        lags: facts.is_some_and(|facts| facts.lags),
        position: view
            .position(reported.unwrap_or(&Position::Unknown))
            .clone(),
        test_write: facts.and_then(|facts| facts.test_write),
        answered: reported.is_some() && !pledged,
        data_intact: status.is_some_and(|status| status.data_intact),
        unfit: forbidden(view, record, initiator)
            .or_else(|| replicas::opt_out(view, node))
            .or_else(|| unable(status, pledged)),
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
            candidate.unfit = unable(view.status(candidate.node), !candidate.answered);
        }
    }
    FailoverInput {
        lossless: true,
        ..input
    }
}

/// Why the replicated state forbids an instance to become primary, whatever its agent says.
fn forbidden(view: &View<'_>, node: &NodeRecord, initiator: Initiator) -> Option<PassedOver> {
    let lifecycle = node.lifecycle;
    if !lifecycle.accepts_placement() {
        return Some(PassedOver::NodeNotActive { lifecycle });
    }
    if let Some(reason) = view.ctx.pinned(node.id, PinKind::Down).cloned() {
        return Some(PassedOver::PinnedDown { reason });
    }
    let reason = view.ctx.paused(&Scope::Node(node.id))?.clone();
    (initiator == Initiator::Leader).then_some(PassedOver::Paused { reason })
}

/// Why an instance cannot become primary, by its agent's report.
fn unable(status: Option<&InstanceStatus>, pledged: bool) -> Option<PassedOver> {
    let Some(status) = status else {
        return Some(PassedOver::Silent);
    };
    if pledged {
        return Some(PassedOver::Pledged);
    }
    if status.report.facts.never_primary && status.report.facts.opt_out.is_none() {
        return Some(PassedOver::SuspectData);
    }
    let health = status.report.health;
    match status.presence {
        Presence::Exited => Some(PassedOver::Exited),
        Presence::Unknown => Some(PassedOver::Unobservable),
        Presence::Running => (!health.serves()).then_some(PassedOver::Unhealthy { health }),
    }
}

/// The first two numbers of a version, such as `8.4.3-log`.
fn release(version: &str) -> (u32, u32) {
    let mut numbers = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}
