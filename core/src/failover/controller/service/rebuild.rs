//! An operator's order to replace the data of one replica. The leader takes a working replica out
//! of the members first, so that the others have all that it has acknowledged. Then it passes the
//! order on, and waits until the replica's driver has noted it. The copy itself is an ordinary
//! attach.

use super::{View, replicas, serving, start::find};
use crate::failover::controller::Moved;
use crate::failover::controller::effects::Effects;
use crate::failover::controller::times::REBUILD_ANSWERED_WITHIN;
use crate::failover::decision::Blocker;
use crate::records::NodeRef;
use crate::values::{Moment, NodeId, Note};

#[derive(Debug, Clone)]
pub(super) struct Rebuild {
    pub ask: u64,
    pub replica: NodeId,
    /// Whether writes depended on the replica's acknowledgements when the order came.
    pub must_leave: bool,
    order: u64,
    /// The primary whose data the operator has chosen.
    source: Moved,
    since: Moment,
}

impl Rebuild {
    pub fn begin(
        view: &View<'_>,
        ask: u64,
        from: NodeRef,
        replica: NodeRef,
        effects: &mut Effects,
    ) -> Result<Self, Blocker> {
        let (from, replica) = (find(view, from)?, find(view, replica)?);
        let node = view.ctx.name_of(replica);
        if view.primary_node() == Some(replica) {
            return Err(Blocker::AlreadyPrimary { node });
        }
        if !view.is_running(replica) {
            return Err(Blocker::NotRunning { node });
        }
        let is_linked = |node: &NodeId| view.status(*node).is_some_and(|status| status.linked);
        let in_sync = view.assignment.in_sync.iter().copied();
        let others = in_sync.filter(|node| *node != replica).filter(is_linked);
        let needed = serving::acks_needed(view);
        let must_leave = needed > 0 && is_linked(&replica);
        if must_leave && others.count() < needed && !replicas::has_no_substitute(view) {
            return Err(Blocker::NotSpare { node });
        }
        Ok(Self {
            ask,
            replica,
            must_leave,
            order: effects.next_number(),
            source: Moved {
                to: from,
                epoch: view.assignment.epoch,
            },
            since: view.now,
        })
    }

    /// Promise 11: without a working primary, the replica may have the last copy of acknowledged
    /// writes.
    fn has_source(&self, view: &View<'_>) -> bool {
        view.primary_node() == Some(self.source.to)
            && view.assignment.epoch == self.source.epoch
            && view.is_confirmed()
    }

    /// The number of the order, if it is for this node and still stands.
    pub fn order_for(&self, view: &View<'_>, node: NodeId) -> Option<u64> {
        let is_early =
            self.must_leave && view.assignment.acknowledgers().any(|member| member == node);
        (node == self.replica && !is_early && self.has_source(view)).then_some(self.order)
    }

    /// The answer for the operator. None while the leader waits.
    pub fn outcome(&self, view: &View<'_>) -> Option<Result<Moved, Blocker>> {
        if !self.has_source(view) {
            let (service, node) = (view.name.clone(), view.ctx.name_of(self.source.to));
            return Some(Err(Blocker::NoSource { service, node }));
        }
        let answer = view
            .status(self.replica)
            .and_then(|status| status.rebuild.as_ref());
        let refusal = match answer.filter(|answer| answer.order == self.order) {
            Some(answer) => answer.refusal.clone(),
            None if view.now.since(self.since) < REBUILD_ANSWERED_WITHIN => return None,
            None => Some(Note::default()),
        };
        let node = view.ctx.name_of(self.replica);
        Some(refusal.map_or(Ok(self.source), |why| {
            Err(Blocker::NotRebuilt { node, why })
        }))
    }
}
