//! The candidates for a service's primary, and why an instance may not take over.

use super::{View, observed::Observed};
use crate::decision::{Excluded, Hold, PassedOver};
use crate::planner::failover::{Candidate, FailoverInput};
use crate::{Instance, InstanceStatus, Member, Node, NodeId, PinKind, Presence, Role, Scope};

/// The input of a failover's choice. Positions come from the answers to the survey, or else from the latest
/// heartbeats.
pub(super) fn input<'a>(
    view: &View<'a>,
    observed: &Observed,
    survey_id: Option<u64>,
    automatic: bool,
) -> FailoverInput<'a> {
    let last = observed.primary_position(view);
    // Only a report as primary of this epoch names the history that the primary wrote. A report as a
    // replica, or from another incarnation, may name another history.
    let committed = view.assignment.primary.and_then(|primary| {
        let instance = view.instance(primary.node)?;
        let as_primary = instance.reported_in == primary.incarnation
            && instance.report.role == Some((Role::Primary, view.assignment.epoch));
        instance.report.position.as_ref().filter(|_| as_primary)
    });
    let one = |node| {
        let mut candidate = candidate(view, node, survey_id, automatic)?;
        candidate.data_intact &= !observed.restarted.contains_key(&node);
        candidate.data_intact |= view.policy.stateless;
        Some(candidate)
    };
    FailoverInput {
        assignment: view.assignment,
        policy: view.policy,
        history: last.as_ref().or(committed).map(|it| it.history.clone()),
        last,
        avoid: None,
        only: None,
        lossless: false,
        candidates: view.others().filter_map(one).collect(),
    }
}

/// Chooses a switchover's candidate. It must be in sync and linked; then [`Candidate::rank`] and the name decide.
pub(super) fn for_switchover(
    view: &View<'_>,
    named: Option<NodeId>,
    automatic: bool,
) -> Result<Member, Hold> {
    let (mut fit, mut excluded) = (Vec::new(), Vec::new());
    let wanted = view.others().filter(|it| named.is_none_or(|to| to == *it));
    for it in wanted.filter_map(|node| candidate(view, node, None, automatic)) {
        let in_sync = view.assignment.in_sync.contains(&it.node);
        let unfit = it
            .unfit
            .clone()
            .or((!in_sync).then_some(PassedOver::NotInSync));
        match unfit.or((!view.is_linked(it.node)).then_some(PassedOver::NotLinked)) {
            Some(why) if named.is_some() => return Err(Hold::Unfit { node: it.name, why }),
            Some(why) => excluded.push(Excluded { node: it.name, why }),
            None => fit.push((it.rank(), it.name, it.node)),
        }
    }
    let best = fit.iter().min().and_then(|(.., node)| view.heard(*node));
    best.map(|known| known.member).ok_or_else(|| match named {
        Some(node) => Hold::NoOtherInstance {
            service: view.name.clone(),
            node: view.ctx.name_of(node),
        },
        None => Hold::NoCandidate { excluded },
    })
}

fn candidate(
    view: &View<'_>,
    node: NodeId,
    survey_id: Option<u64>,
    automatic: bool,
) -> Option<Candidate> {
    let (record, instance) = (view.ctx.state.nodes().get(&node)?, view.instance(node)?);
    let status = view.status(node);
    let answer = survey_id.and_then(|id| view.answer(node, id));
    let pledged = answer.is_some_and(|it| it.pledged.0 > 0);
    let reported = match survey_id {
        Some(_) => answer.map(|answer| &answer.position),
        None => status.map(|status| &status.report.position),
    };
    let attribute = |name| status?.report.attributes.get(name);
    let load = attribute("load").and_then(|it| it.parse().ok());
    Some(Candidate {
        node,
        name: record.name.clone(),
        zone: record.zone.clone(),
        preference: instance.preference,
        release: attribute("version").map(release).unwrap_or_default(),
        load: load.unwrap_or(0),
        position: reported.and_then(|it| view.position(it.as_ref())),
        answered: reported.is_some() && !pledged,
        data_intact: status.is_some_and(|status| status.data_intact),
        unfit: forbidden(view, record, instance, automatic).or_else(|| unable(status, pledged)),
    })
}

/// Why the replicated state forbids an instance to become primary, whatever its agent says.
fn forbidden(
    view: &View<'_>,
    node: &Node,
    instance: &Instance,
    automatic: bool,
) -> Option<PassedOver> {
    let lifecycle = node.lifecycle;
    if !lifecycle.accepts_placement() {
        return Some(PassedOver::NodeNotActive { lifecycle });
    }
    if let Some(reason) = view.ctx.pinned(node.id, PinKind::Down).cloned() {
        return Some(PassedOver::PinnedDown { reason });
    }
    if instance.preference == 0 {
        return Some(PassedOver::PreferenceZero);
    }
    let reason = view.ctx.paused(&Scope::Node(node.id))?.clone();
    automatic.then_some(PassedOver::Paused { reason })
}

/// Why an instance cannot become primary, by its agent's report.
fn unable(status: Option<&InstanceStatus>, pledged: bool) -> Option<PassedOver> {
    let Some(status) = status else {
        return Some(PassedOver::Silent);
    };
    if pledged {
        return Some(PassedOver::Pledged);
    }
    // The store's own settings forbid it, such as Redis's `replica-priority 0`.
    if status.report.attributes.get("preference") == Some("0") {
        return Some(PassedOver::PreferenceZero);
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
    let mut numbers = version.split(['.', '-']).map_while(|it| it.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}
