//! Decides when an ephemeral node is gone for good.

use super::Cluster;
use crate::failover::controller::Context;
use crate::failover::controller::times::{
    DISMISS_AFTER_EXIT, DISMISS_AFTER_SILENCE, DISMISS_WHILE_RESTRAINED,
};
use crate::records::{NodeRecord, Scope};
use crate::state::Command;
use crate::values::{Member, Millis, Moment, ServiceName};
use std::collections::BTreeMap;

/// When this leader first saw each ephemeral member in the log. One that has only just joined has
/// sent no heartbeat yet.
pub(super) type FirstSeen = BTreeMap<Member, Moment>;

impl Cluster {
    /// The command that removes one ephemeral node whose process is gone.
    pub fn dismissal(&mut self, ctx: Context<'_>) -> Option<Command> {
        let nodes = ctx.state.nodes().values();
        let ephemeral = Vec::from_iter(
            nodes.filter(|node| node.is_present() && ctx.state.is_ephemeral(node.id)),
        );
        let first_seen = |member| {
            (
                member,
                self.ephemeral.get(&member).copied().unwrap_or(ctx.now),
            )
        };
        self.ephemeral = ephemeral
            .iter()
            .map(|node| first_seen(node.member()))
            .collect();
        if !self.lease.may_judge(ctx) {
            return None;
        }
        let gone = ephemeral
            .into_iter()
            .find(|node| self.is_gone(ctx, node) && !is_needed(ctx, node))?;
        Some(Command::DismissNode {
            member: gone.member(),
        })
    }

    fn is_gone(&self, ctx: Context<'_>, node: &NodeRecord) -> bool {
        let known = self.members.member(node.member());
        let has_ended =
            known.is_some_and(|known| known.has_ended()) || ctx.state.has_node_left(node.id);
        let age = self
            .ephemeral
            .get(&node.member())
            .map_or(Millis(0), |at| ctx.now.since(*at));
        let is_restrained = !node.lifecycle.accepts_placement()
            || ctx.state.pins().contains_key(&node.id)
            || ctx.paused(&Scope::Node(node.id)).is_some();
        let stays = match (is_restrained, has_ended) {
            (true, _) => DISMISS_WHILE_RESTRAINED,
            (false, true) => DISMISS_AFTER_EXIT,
            (false, false) => DISMISS_AFTER_SILENCE,
        };
        self.lease.silence(ctx, known).min(age) >= stays
    }
}

/// Whether the node is a primary, or could still prove that a silent primary gets no pledges.
fn is_needed(ctx: Context<'_>, node: &NodeRecord) -> bool {
    let needs_it = |service: &ServiceName| {
        ctx.state.assignment(service).is_some_and(|now| {
            now.recovering.is_some()
                || now.primary.is_some_and(|primary| primary.node == node.id)
                || (now.in_sync.contains(&node.id) && !ctx.state.has_confirmed_primary(service))
        })
    };
    ctx.state.services_on(node.id).any(needs_it)
}
