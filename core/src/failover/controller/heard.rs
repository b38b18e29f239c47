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
    cluster: &'a Cluster,
}

impl<'a> Heard<'a> {
    pub fn of(ctx: Context<'a>, cluster: &'a Cluster, name: &ServiceName) -> Option<Self> {
        let service = ctx.state.services().get(name)?;
        let status = |node| {
            let known = cluster.members.member(ctx.member(node)?)?;
            // A storage node is a part of its agent, and ends with it.
            let has_ended = service.kind() == ServiceKind::Copies && known.has_hung_up();
            known
                .status(name)
                .filter(|_| known.is_fresh(ctx) && !has_ended)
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
            cluster,
        })
    }

    /// The nodes whose agents are heard, but have stopped reporting this service.
    pub fn left_out(&self) -> impl Iterator<Item = NodeId> {
        let (ctx, name) = (self.ctx, &self.service.name);
        let unreported = self.statuses.iter().filter(|(_, status)| status.is_none());
        unreported.map(|(node, _)| *node).filter(move |node| {
            let known = ctx
                .member(*node)
                .and_then(|member| self.cluster.members.member(member));
            let instance = ctx.state.instance(name, *node);
            known.is_some_and(|known| known.is_fresh(ctx) && known.status(name).is_none())
                && instance.is_some_and(|instance| instance.report.facts.from_agent)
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
