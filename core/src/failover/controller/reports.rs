//! Writes members' reports to the log. Only changes go there, never every heartbeat.

use super::{
    Context,
    cluster::{Cluster, MemberState},
    effects::{Effects, Proposal},
    service::View,
};
use crate::failover::ProxyStatus;
use crate::failover::controller::times::{LOAD_EVERY, routed_in_silence};
use crate::records::{Health, Instance, InstanceFacts, Report, RuledOut, Uncarried, Verification};
use crate::state::Command;
use crate::values::limits::BATCH_COMMANDS_MAX;
use crate::values::{Member, Millis, Moment, NodeId, Note, ServiceName};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

type InstanceKey = (ServiceName, NodeId);
/// The lease and the heartbeat interval of each node.
type Intervals = BTreeMap<NodeId, (Millis, Millis)>;

#[derive(Debug, Clone, Default)]
pub(super) struct Reports {
    /// Instances whose report is proposed and has no outcome yet.
    proposed: BTreeSet<InstanceKey>,
    /// Services for which the old primary's return is proposed and has no outcome yet.
    returning: BTreeSet<ServiceName>,
    /// Nodes whose proxies are proposed and have no outcome yet.
    proxying: BTreeSet<NodeId>,
    /// When the leader last proposed each instance's report.
    proposed_at: BTreeMap<InstanceKey, Moment>,
}

impl Reports {
    /// Proposes a member's reports of its instances, where they differ from the replicated state.
    pub fn on_heartbeat(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        known: &MemberState,
        effects: &mut Effects,
    ) {
        if !cluster.lease.may_grant(ctx) {
            return;
        }
        let member = known.member;
        let (mut due, mut has_act) = (Vec::new(), false);
        for status in &known.beat.statuses {
            let Some(now) = ctx.state.instance(&status.service, member.node) else {
                continue;
            };
            let key = key_of(now);
            let rested = |at: &Moment| ctx.now.since(*at) >= LOAD_EVERY;
            let report = to_be_logged(ctx, now, &status.report);
            let differs = is_transition(now, member, &report)
                || (has_other_details(&now.report, &report)
                    && self.proposed_at.get(&key).is_none_or(rested));
            // The log would reject an oversized batch at every retry. So the remaining reports wait
            // for the next heartbeat.
            let fits = due.len() < BATCH_COMMANDS_MAX;
            // The history names only the first event of a batch. So a second destructive act waits
            // too.
            let [before, act] =
                [&now.report, &status.report].map(|report| report.facts.destroyed.as_ref());
            let is_new_act = act.is_some() && act != before;
            if differs && fits && !(is_new_act && has_act) && !self.proposed.contains(&key) {
                has_act |= is_new_act;
                self.proposed_at.insert(key.clone(), ctx.now);
                let command = Command::ReportInstance {
                    service: status.service.clone(),
                    member,
                    expected: None,
                    report: report.into_owned(),
                };
                due.push((key, command));
            }
        }
        let unlisted = unlisted(ctx, cluster, known)
            .filter(|instance| !self.proposed.contains(&key_of(instance)))
            .filter_map(|instance| as_unknown(ctx, instance, Some(RuledOut::Unlisted)));
        due.extend(unlisted.take(BATCH_COMMANDS_MAX.saturating_sub(due.len())));
        self.propose(due, effects);
        self.report_return(ctx, known, effects);
        self.report_proxies(ctx, known, effects);
    }

    /// Without this, a new leader, or a server without a quorum, would not know where clients
    /// connect.
    fn report_proxies(&mut self, ctx: Context<'_>, known: &MemberState, effects: &mut Effects) {
        let node = known.member.node;
        let reported = known.beat.self_tests.proxies.iter();
        let proxies = Vec::from_iter(reported.map(ProxyStatus::record));
        let logged = ctx.state.nodes().get(&node);
        let differs =
            logged.is_some_and(|logged| logged.proxies.as_deref().unwrap_or_default() != proxies);
        if differs && ctx.state.has_level(2) && self.proxying.insert(node) {
            let command = Command::NoteProxies { node, proxies };
            effects.propose(Proposal::Proxies(node), command);
        }
    }

    /// Marks the instances of silent members as unknown.
    ///
    /// All members that were lost together go into one log entry. Their last heartbeats may be one
    /// heartbeat interval apart. So the leader waits one interval before it proposes the first
    /// report.
    pub fn on_tick(&mut self, ctx: Context<'_>, cluster: &Cluster, effects: &mut Effects) {
        self.proposed_at
            .retain(|_, at| ctx.now.since(*at) < LOAD_EVERY);
        // `intervals` walks all services of a node. One call for each instance would stall a leader
        // of 2,000 services.
        let is_quiet = |node: &&NodeId| {
            cluster
                .members
                .get(**node)
                .is_none_or(|known| known.may_be_overdue(ctx))
        };
        let nodes = ctx.state.nodes().keys().filter(is_quiet);
        let intervals: &Intervals = &nodes.map(|node| (*node, ctx.intervals(*node))).collect();
        let instances = |&node: &NodeId| {
            let services = ctx.state.services_on(node);
            services.filter_map(move |service| ctx.state.instance(service, node))
        };
        let silent = |overdue| {
            intervals
                .keys()
                .flat_map(instances)
                .filter(move |instance| is_silent(ctx, cluster, intervals, instance, overdue))
                .filter(|instance| !self.proposed.contains(&key_of(instance)))
        };
        if !cluster.lease.may_judge(ctx) || silent(true).next().is_none() {
            return;
        }
        let due = silent(false).filter_map(|instance| as_unknown(ctx, instance, None));
        let due = due.take(BATCH_COMMANDS_MAX).collect();
        self.propose(due, effects);
    }

    pub fn on_outcome(&mut self, instances: &[InstanceKey]) {
        for instance in instances {
            self.proposed.remove(instance);
        }
    }

    pub fn on_proxies_outcome(&mut self, node: NodeId) {
        self.proxying.remove(&node);
    }

    pub fn on_receipt_outcome(&mut self, service: &ServiceName) {
        self.returning.remove(service);
    }

    /// Proposes all reports as one command, so that a mass loss is one log entry.
    fn propose(&mut self, due: Vec<(InstanceKey, Command)>, effects: &mut Effects) {
        let (keys, mut commands): (Vec<_>, Vec<_>) = due.into_iter().unzip();
        let command = match commands.len() {
            0 => return,
            1 => commands.remove(0),
            _ => Command::Batch(commands),
        };
        self.proposed.extend(keys.iter().cloned());
        effects.propose(Proposal::Reports(keys), command);
    }

    /// Notes in the receipt how the old primary has come back, and whose data were set aside.
    fn report_return(&mut self, ctx: Context<'_>, known: &MemberState, effects: &mut Effects) {
        let node = known.member.node;
        for status in &known.beat.statuses {
            let Some(returned) = &status.returned else {
                continue;
            };
            let receipt = ctx.state.receipt(&status.service, returned.epoch);
            let Some(receipt) = receipt.filter(|receipt| !receipt.tells_of(node, returned)) else {
                continue;
            };
            let (service, returned) = (status.service.clone(), returned.clone());
            let is_old_primary = receipt.from.is_some_and(|from| from.node == node);
            let command = if is_old_primary && receipt.returned.is_none() {
                Command::NoteReturn { service, returned }
            } else if returned.has_extra_writes() && receipt.has_room() && ctx.state.has_level(2) {
                Command::NoteSetAside {
                    service,
                    node,
                    returned,
                }
            } else {
                continue;
            };
            if self.returning.insert(status.service.clone()) {
                effects.propose(Proposal::Receipt(status.service.clone()), command);
            }
        }
    }
}

fn key_of(instance: &Instance) -> InstanceKey {
    (instance.service.clone(), instance.node)
}

/// The command that takes back an instance's report.
fn as_unknown(
    ctx: Context<'_>,
    instance: &Instance,
    why: Option<RuledOut>,
) -> Option<(InstanceKey, Command)> {
    let facts = InstanceFacts {
        ruled_out: ruled_out(ctx, instance, why),
        ..instance.report.facts.clone()
    };
    let command = Command::ReportInstance {
        service: instance.service.clone(),
        member: ctx.member(instance.node)?,
        expected: Some(instance.modified),
        report: Report {
            health: Health::Unknown,
            role: None,
            note: Note::default(),
            facts,
            ..instance.report.clone()
        },
    };
    Some((key_of(instance), command))
}

/// What the log keeps when an instance's health becomes unknown. Without it, a peer that failed its
/// last check would get requests as the last resort.
fn ruled_out(ctx: Context<'_>, instance: &Instance, why: Option<RuledOut>) -> Option<RuledOut> {
    let why = why.or((!instance.was_serving()).then_some(RuledOut::NotServing));
    why.filter(|_| ctx.state.has_level(2) && ctx.state.assignment(&instance.service).is_none())
}

/// The instances that may still get requests, although their agent no longer reports them.
fn unlisted<'a>(
    ctx: Context<'a>,
    cluster: &'a Cluster,
    known: &'a MemberState,
) -> impl Iterator<Item = &'a Instance> {
    let node = known.member.node;
    let names = ctx.state.services_on(node);
    let left_out = names.filter(|name| known.status(name).is_none());
    let instances = left_out.filter_map(move |name| ctx.state.instance(name, node));
    instances
        .map(AsRef::as_ref)
        .filter(move |instance: &&Instance| {
            let report = &instance.report;
            (report.facts.from_agent || report.role.is_some())
                && (report.health != Health::Unknown
                    || report.facts.ruled_out != ruled_out(ctx, instance, Some(RuledOut::Unlisted)))
                && !ctx.state.has_left(instance)
                && !answers_replicas(ctx, cluster, instance)
        })
}

/// Whether an instance still has a known health although its node has been silent for its lease,
/// or for less if the instance has no primary. With `overdue`, the silence must last one heartbeat
/// longer. Always false for a node without an agent.
fn is_silent(
    ctx: Context<'_>,
    cluster: &Cluster,
    intervals: &Intervals,
    instance: &Instance,
    overdue: bool,
) -> bool {
    if instance.report.health == Health::Unknown || ctx.state.has_left(instance) {
        return false;
    }
    let known = cluster.members.get(instance.node);
    // This leader may never have heard the node, if the earlier leader was lost with it. A role in
    // the report shows that the node has an agent, since operators report none.
    if known.is_none() && instance.report.role.is_none() {
        return false;
    }
    let automation = ctx.automation();
    let Some(&(lease, heartbeat)) = intervals.get(&instance.node) else {
        return false;
    };
    let lease = match ctx.state.assignment(&instance.service) {
        Some(_) => lease,
        None => lease.min(routed_in_silence(heartbeat)),
    };
    let lease = lease.plus(if overdue { heartbeat } else { Millis(0) });
    let silent = cluster.lease.silence(ctx, known);
    let over = |span| silent >= ctx.with_drift(span);
    over(lease) && (!answers_replicas(ctx, cluster, instance) || over(automation.agent_grace))
}

/// Whether this instance is the primary and still answers its replicas. Then only its agent is
/// silent. So the leader keeps sending clients to the instance during the agent's grace.
fn answers_replicas(ctx: Context<'_>, cluster: &Cluster, instance: &Instance) -> bool {
    View::of(ctx, cluster, &instance.service).is_some_and(|view| {
        view.primary_node() == Some(instance.node) && !view.reaching_primary().is_empty()
    })
}

/// A restarted agent knows nothing at first. Only a working instance can take back that it wrote
/// alone.
fn to_be_logged<'a>(ctx: Context<'_>, instance: &Instance, report: &'a Report) -> Cow<'a, Report> {
    let (logged, mut report) = (&instance.report, Cow::Borrowed(report));
    let ruled_out = ruled_out(ctx, instance, None).filter(|_| report.health == Health::Unknown);
    if report.facts.ruled_out != ruled_out {
        report.to_mut().facts.ruled_out = ruled_out;
    }
    if logged.facts.wrote_alone && !report.health.serves() {
        report.to_mut().facts.wrote_alone = true;
    }
    // The receipt of a failover names what the primary had before its crash.
    if !report.is_in_role() && report.facts.left_behind != logged.facts.left_behind {
        let kept = logged.facts.left_behind.clone();
        report.to_mut().facts.left_behind = kept;
    }
    let facts = &report.facts;
    if facts.is_cut_short || facts.stopped_for.is_some() || facts.in_the_way.is_some() {
        let facts = &mut report.to_mut().facts;
        (facts.is_cut_short, facts.stopped_for, facts.in_the_way) = (false, None, None);
    }
    if report.facts.need_level_2() && !ctx.state.has_level(2) {
        let facts = &mut report.to_mut().facts;
        (facts.left_behind, facts.run, facts.restart) = (None, None, None);
        facts.sameness = None;
    }
    report
}

/// Whether a report must go into the log at once. A new leader and the proxies decide on these
/// values.
fn is_transition(now: &Instance, member: Member, report: &Report) -> bool {
    let (logged, facts) = (&now.report, &report.facts);
    now.reported_in != member.incarnation
        || logged.health != report.health
        || logged.role != report.role
        || logged.position.history() != report.position.history()
        || logged.facts.barrier != facts.barrier
        || logged.facts.needs_agent != facts.needs_agent
        || logged.facts.ended != facts.ended
        || logged.facts.wrote_alone != facts.wrote_alone
        || logged.facts.lags != facts.lags
        || logged.facts.run != facts.run
        || logged.facts.restart != facts.restart
        || logged.facts.difference() != facts.difference()
        || verification(&logged.facts) != verification(facts)
        || !kinds(&logged.facts).eq(kinds(facts))
        // Otherwise an upgrade could be finalized just after this agent was rolled back, which
        // would lock it out.
        || logged.facts.feature_level() != facts.feature_level()
}

fn verification(facts: &InstanceFacts) -> Option<Verification> {
    facts.sameness.as_ref()?.verification
}

fn kinds(facts: &InstanceFacts) -> impl Iterator<Item = &Uncarried> {
    facts.left_behind.iter().flat_map(BTreeMap::keys)
}

/// Whether a report differs in something that may wait. The test write changes all the time, and
/// only the leader reads it.
fn has_other_details(logged: &Report, report: &Report) -> bool {
    let facts = InstanceFacts {
        test_write: logged.facts.test_write,
        ..report.facts.clone()
    };
    logged.attributes != report.attributes || logged.facts != facts
}
