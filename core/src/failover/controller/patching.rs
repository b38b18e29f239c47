//! Ends the lock of a node that has been patched, once its instances are in sync and its proxies
//! work.
//!
//! The lock is the node's lifecycle, so the log keeps it through the node's reboot. No timeout ends
//! it: a machine that does not come back must stop the patching of the others.

use super::{
    Context,
    cluster::Cluster,
    heard::Heard,
    service::{View, has_its_place},
};
use crate::failover::controller::times::PATCHED_WELL_FOR;
use crate::records::Lifecycle;
use crate::state::Command;
use crate::values::{Moment, NodeId, Note, Revision, ServiceName};

/// Since when the holder of the lock has looked well, and the revision of its record at that time.
#[derive(Debug, Clone, Default)]
pub(super) struct Return(Option<(Revision, Moment)>);

impl Return {
    /// The command that makes the holder of the lock active again, once that is due.
    pub fn release(&mut self, ctx: Context<'_>, cluster: &Cluster) -> Option<Command> {
        let earlier = self.0.take();
        let node = ctx.state.patch_lock_holder()?;
        if node.lifecycle != Lifecycle::Returning || !looks_well(ctx, cluster, node.id) {
            return None;
        }
        let earlier = earlier.filter(|(revision, _)| *revision == node.modified);
        let (_, since) = *self.0.insert(earlier.unwrap_or((node.modified, ctx.now)));
        (ctx.now.since(since) >= PATCHED_WELL_FOR).then(|| Command::SetLifecycle {
            node: node.id.into(),
            expected: node.modified,
            to: Lifecycle::Active,
            reason: Note::default(),
            accept_loss: false,
        })
    }
}

fn looks_well(ctx: Context<'_>, cluster: &Cluster, node: NodeId) -> bool {
    let Some(known) = cluster.heard(ctx, node) else {
        return false;
    };
    let mut proxies = known.beat.self_tests.proxies.iter();
    let mut services = ctx.state.services_on(node);
    proxies.all(|proxy| proxy.error.is_none())
        && services.all(|service| is_in_sync(ctx, cluster, service, node))
}

fn is_in_sync(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName, node: NodeId) -> bool {
    let serves = Heard::of(ctx, cluster, service).is_some_and(|heard| heard.health(node).serves());
    serves && View::of(ctx, cluster, service).is_none_or(|view| has_its_place(&view, node))
}
