//! Which nodes this leader hears, and whether another agent may join as one of them.

use super::Cluster;
use crate::failover::controller::Context;
use crate::failover::controller::times::SECOND_AGENT_REPORTED_FOR;
use crate::records::{Health, Lifecycle, NodeRecord, ServiceKind};
use crate::state::{Command, Detail, Reject, RejectCode};
use crate::values::{Incarnation, Millis, NodeId};

/// How recently the leader heard one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hearing {
    /// The node whose heartbeats this describes.
    pub node: NodeId,
    /// How long ago the leader last heard the node's agent. If it never did, how long ago the
    /// leader was elected.
    pub silent: Millis,
    /// Whether this leader has heard the agent at all.
    pub known: bool,
    /// Whether the agent has been silent for longer than its lease. Time in which the leader did
    /// not listen does not count.
    pub lost: bool,
    /// How long ago a second agent tried to speak for the node while its own agent was heard. None
    /// after a minute.
    pub doubled: Option<Millis>,
    /// Whether the node is primary of a service that the restored log lacks. Only the leader knows
    /// this.
    pub has_lost_service: bool,
}

impl Cluster {
    /// How recently this leader heard each node that ever had an agent.
    pub fn hearing(&self, ctx: Context<'_>) -> Vec<Hearing> {
        let nodes = ctx.state.nodes().values();
        nodes
            .filter_map(|node| self.hearing_of(ctx, node))
            .collect()
    }

    /// The same for one node.
    pub fn hearing_of(&self, ctx: Context<'_>, node: &NodeRecord) -> Option<Hearing> {
        if !node.is_present() || ctx.state.has_node_left(node.id) {
            return None;
        }
        let known = self.members.member(node.member());
        if known.is_none() && !has_spoken(ctx, node) {
            return None;
        }
        let since = known.map_or(self.lease.since, |known| known.heard_at);
        let doubled = known.and_then(|known| known.doubled_at);
        let doubled = doubled.map(|at| ctx.now.since(at));
        Some(Hearing {
            node: node.id,
            silent: ctx.now.since(since),
            known: known.is_some(),
            lost: self.lease.may_judge(ctx)
                && node.lifecycle != Lifecycle::Maintenance
                && self.lease.is_overdue(ctx, node.id, known),
            has_lost_service: known.is_some_and(|known| {
                known
                    .of_lost_services(ctx)
                    .any(|status| status.primary_state.writes_in().is_some())
            }),
            doubled: doubled.filter(|ago| *ago < SECOND_AGENT_REPORTED_FOR),
        })
    }

    /// Rejects a command by which a second agent would take over a node whose agent is heard.
    /// Otherwise a primary on that node would lose its role.
    pub fn check_join(&mut self, ctx: Context<'_>, command: &Command) -> Result<(), Reject> {
        if let Command::Batch(all) = command {
            return all.iter().try_for_each(|one| self.check_join(ctx, one));
        }
        let Command::JoinNode { node, .. } = command else {
            return Ok(());
        };
        match ctx.state.find_node(node) {
            Some(node) if node.incarnation > Incarnation(0) => self.check_free(ctx, node),
            Some(_) | None => Ok(()),
        }
    }

    fn check_free(&mut self, ctx: Context<'_>, node: &NodeRecord) -> Result<(), Reject> {
        let known = self.members.member(node.member());
        // After the join, the leader treats every process of the old incarnation as stopped. So the
        // old lease must have expired, and it may be longer than the node's present one.
        let longest = ctx.with_drift(ctx.state.longest_lease_on(node.id));
        let silence = self.lease.silence(ctx, known);
        // A peer has nothing that two processes could both hold. So it may come back as soon as the
        // health no longer counts it.
        let names = ctx.state.services_on(node.id);
        let services = Vec::from_iter(names.filter_map(|name| ctx.state.services().get(name)));
        let (_, heartbeat) = ctx.tempo(false);
        let is_gone_peer = !services.is_empty()
            && services
                .iter()
                .all(|service| service.kind() == ServiceKind::Peers)
            && silence.0 >= heartbeat.0.saturating_mul(3);
        let is_overdue = is_gone_peer || self.lease.is_overdue(ctx, node.id, known);
        let has_expired = is_overdue && silence >= longest;
        let is_over = has_expired || known.is_some_and(|known| known.has_ended());
        let why = match known {
            _ if is_over => return Ok(()),
            Some(known) => Detail::AgentHeard(known.silent(ctx.now)),
            None if !has_spoken(ctx, node) => return Ok(()),
            None => Detail::LeaderIsNew(ctx.now.since(self.lease.since)),
        };
        if known.is_some() {
            self.members.double(ctx.now, node.member());
        }
        Err(Reject::new(RejectCode::NodeIsHeard, &node.name).detail(why))
    }
}

/// Whether a node ever had an agent. Agents report a role, and operators report none. The leader
/// expects no heartbeats of a node without an agent.
pub(super) fn has_spoken(ctx: Context<'_>, node: &NodeRecord) -> bool {
    let instances = ctx.state.services_on(node.id);
    let mut instances = instances.filter_map(|service| ctx.state.instance(service, node.id));
    instances.any(|instance| {
        let silenced = instance.report.health == Health::Unknown && instance.reported_in.0 > 0;
        instance.report.role.is_some() || silenced
    })
}
