//! Keeps roles away from a node that was away too long. Its replicas still catch up when it
//! returns.
//!
//! The latch is an ordinary pin, so the log keeps it and `tenure node unpin` ends it.

use super::{Cluster, hearing::has_spoken};
use crate::failover::controller::Context;
use crate::records::{Lifecycle, NodeRecord, Pin, PinKind, Scope};
use crate::state::Command;
use crate::state::RoutingRecords as _;
use crate::values::{Millis, Note, ServiceName};

impl Cluster {
    /// The command that pins down one node that was away too long. Only time in which this leader
    /// listened counts.
    pub fn ineligible(&self, ctx: Context<'_>) -> Option<Command> {
        let most = ctx.automation().away_max;
        if most == Millis(0) || !self.lease.may_judge(ctx) || ctx.paused(&Scope::Cluster).is_some()
        {
            return None;
        }
        let is_away = |node: &NodeRecord| {
            let known = self.members.member(node.member());
            self.lease.silence(ctx, known) >= most
                && self.lease.is_overdue(ctx, node.id, known)
                && (known.is_some() || has_spoken(ctx, node))
        };
        let mut nodes = ctx.state.nodes().values();
        let node = nodes.find(|node| is_away(node) && may_be_kept_out(ctx, node))?;
        Some(Command::SetPin {
            node: node.id.into(),
            expected: None,
            kind: PinKind::Down,
            until: None,
            reason: Note::truncated(Pin::AWAY),
        })
    }
}

/// An operator's decision about the node comes first. And a service may wait for this very node: a
/// pin would then prolong its outage.
fn may_be_kept_out(ctx: Context<'_>, node: &NodeRecord) -> bool {
    let does_without = |name: &ServiceName| {
        let is_needed = ctx.state.assignment(name).is_some_and(|now| {
            now.primary.is_none_or(|primary| primary.node == node.id)
                || now.in_sync.contains(&node.id)
        });
        let mut others = ctx
            .state
            .instances(name)
            .filter(|instance| instance.node != node.id);
        !is_needed
            && ctx.paused(&Scope::Service(name.clone())).is_none()
            && others.any(|instance| {
                ctx.state.takes_load(instance.node) && ctx.state.health(instance).serves()
            })
    };
    node.lifecycle == Lifecycle::Active
        && !ctx.state.has_node_left(node.id)
        && !ctx.state.pins().contains_key(&node.id)
        && ctx.paused(&Scope::Node(node.id)).is_none()
        && ctx.state.services_on(node.id).all(does_without)
}
