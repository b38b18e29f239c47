//! The instances of one service, as far as the leader has heard of them lately.

use crate::failover::InstanceStatus;
use crate::failover::controller::Context;
use crate::failover::controller::cluster::Cluster;
use crate::records::{Health, Service, ServiceKind};
use crate::values::{NodeId, ServiceName};

/// What the leader hears of one service's instances.
pub(crate) struct Heard<'a> {
    pub ctx: Context<'a>,
    pub service: &'a Service,
    /// The status of each instance, in the order of the nodes' ids. None if no agent has reported
    /// it lately.
    pub statuses: Vec<(NodeId, Option<&'a InstanceStatus>)>,
}

impl<'a> Heard<'a> {
    pub fn of(ctx: Context<'a>, cluster: &'a Cluster, name: &ServiceName) -> Option<Self> {
        let service = ctx.state.services().get(name)?;
        let status = |node| {
            let known = cluster.members.member(ctx.member(node)?)?;
            // A peer or a slow service has a long lease, so that a pause moves nothing. The health
            // must not wait for it.
            let (lease, heartbeat) = ctx.tempo(known.is_fast);
            let fresh = if known.is_fast {
                lease.0
            } else {
                heartbeat.0.saturating_mul(3)
            };
            // A storage node is a part of its agent, and ends with it.
            let has_ended = service.kind() == ServiceKind::Copies && known.has_hung_up();
            known
                .status(name)
                .filter(|_| known.silent(ctx.now).0 < fresh && !has_ended)
        };
        let nodes = ctx
            .state
            .instances(name)
            .filter(|instance| !ctx.state.has_left(instance))
            .map(|instance| instance.node);
        Some(Self {
            ctx,
            service,
            statuses: nodes.map(|node| (node, status(node))).collect(),
        })
    }

    /// The health of the instance on a node.
    pub fn health(&self, node: NodeId) -> Health {
        let at = self.statuses.binary_search_by_key(&node, |(node, _)| *node);
        match at.ok().and_then(|at| self.statuses.get(at)?.1) {
            Some(status) => status.report.health,
            None => self.ctx.state.unheard_health(&self.service.name, node),
        }
    }
}
