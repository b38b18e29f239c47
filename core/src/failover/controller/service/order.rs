//! An operator's order to one instance: to replace its data, to restart, or to compare its data.
//!
//! For a rebuild, the leader takes a working replica out of the members first, so that the others
//! have all that it has acknowledged. It passes each order on, and waits until the instance's
//! driver has noted it. The copy itself is an ordinary attach, and the restart an ordinary exit.

use super::{View, left_behind, replicas, restraint, serving, start::find};
use crate::failover::OperatorOrder;
use crate::failover::controller::Moved;
use crate::failover::controller::effects::Effects;
use crate::failover::controller::times::ORDER_ANSWERED_WITHIN;
use crate::failover::decision::Blocker;
use crate::records::{Discard, NodeRef, RestartNeed};
use crate::values::{Moment, NodeId, Note};

#[derive(Debug, Clone)]
pub(super) struct OpenOrder {
    pub ask: u64,
    pub node: NodeId,
    /// Whether writes depended on the replica's acknowledgements when the order to rebuild it came.
    pub must_leave: bool,
    order: OperatorOrder,
    /// The primary under which the operator has given the order.
    source: Moved,
    since: Moment,
}

/// Whether writes wait for this replica. Fails if they would stop without it, although another
/// replica could take its place.
fn is_waited_for(view: &View<'_>, replica: NodeId) -> Result<bool, Blocker> {
    let is_linked = |node: &NodeId| view.status(*node).is_some_and(|status| status.linked);
    let in_sync = view.assignment.in_sync.iter().copied();
    let others = in_sync.filter(|node| *node != replica).filter(is_linked);
    let needed = serving::acks_needed(view);
    let is_waited_for = needed > 0 && is_linked(&replica);
    if is_waited_for && others.count() < needed && !replicas::has_no_substitute(view) {
        let node = view.ctx.name_of(replica);
        return Err(Blocker::NotSpare { node });
    }
    Ok(is_waited_for)
}

fn check_running(view: &View<'_>, node: NodeId) -> Result<(), Blocker> {
    match view.is_running(node) {
        true => Ok(()),
        false => Err(Blocker::NotRunning {
            node: view.ctx.name_of(node),
        }),
    }
}

impl OpenOrder {
    pub fn rebuild(
        view: &View<'_>,
        ask: u64,
        from: NodeRef,
        replica: NodeRef,
        effects: &mut Effects,
    ) -> Result<Self, Blocker> {
        restraint::log_is_current(view)?;
        let (from, replica) = (find(view, from)?, find(view, replica)?);
        if view.primary_node() == Some(replica) {
            let node = view.ctx.name_of(replica);
            return Err(Blocker::AlreadyPrimary { node });
        }
        check_running(view, replica)?;
        Ok(Self {
            ask,
            node: replica,
            must_leave: is_waited_for(view, replica)?,
            order: OperatorOrder::Rebuild(effects.next_number()),
            source: Moved {
                to: from,
                epoch: view.assignment.epoch,
            },
            since: view.now,
        })
    }

    /// A primary restarts in its role only if its store has no other way to a setting.
    pub fn restart(
        view: &View<'_>,
        ask: u64,
        node: NodeRef,
        discard: Discard,
        effects: &mut Effects,
    ) -> Result<Self, Blocker> {
        restraint::log_is_current(view)?;
        restraint::not_leaving(view)?;
        let (node, service) = (find(view, node)?, view.name.clone());
        let primary = view.primary_node().ok_or(Blocker::NoPrimary { service })?;
        check_running(view, node)?;
        let need = view.facts(node).and_then(|facts| facts.restart);
        if node != primary {
            is_waited_for(view, node)?;
        } else if need == Some(RestartNeed::PrimaryFirst) {
            left_behind::check(view, node, discard)?;
        } else {
            let node = view.ctx.name_of(node);
            return Err(Blocker::AlreadyPrimary { node });
        }
        Ok(Self {
            ask,
            node,
            must_leave: false,
            order: OperatorOrder::Restart(effects.next_number()),
            source: Moved {
                to: primary,
                epoch: view.assignment.epoch,
            },
            since: view.now,
        })
    }

    pub fn verify(
        view: &View<'_>,
        ask: u64,
        node: NodeRef,
        effects: &mut Effects,
    ) -> Result<Self, Blocker> {
        let (node, service) = (find(view, node)?, view.name.clone());
        let primary = view.primary_node().ok_or(Blocker::NoPrimary { service })?;
        if node == primary {
            let node = view.ctx.name_of(node);
            return Err(Blocker::AlreadyPrimary { node });
        }
        check_running(view, node)?;
        Ok(Self {
            ask,
            node,
            must_leave: false,
            order: OperatorOrder::Verify(effects.next_number()),
            source: Moved {
                to: primary,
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

    /// The order, if it is for this node and still stands.
    pub fn order_for(&self, view: &View<'_>, node: NodeId) -> Option<OperatorOrder> {
        let is_early =
            self.must_leave && view.assignment.acknowledgers().any(|member| member == node);
        (node == self.node && !is_early && self.has_source(view)).then_some(self.order)
    }

    /// The answer for the operator. None while the leader waits.
    pub fn outcome(&self, view: &View<'_>) -> Option<Result<Moved, Blocker>> {
        let status = view.status(self.node);
        let answer = status.and_then(|status| status.operator_order.as_ref());
        let answer = answer.filter(|answer| answer.order == self.order.number());
        // A primary that obeys an order to restart may be gone by the time of its answer.
        let is_restarting = matches!(self.order, OperatorOrder::Restart(_)) && answer.is_some();
        if !self.has_source(view) && !is_restarting {
            let (service, node) = (view.name.clone(), view.ctx.name_of(self.source.to));
            return Some(Err(Blocker::NoSource { service, node }));
        }
        let refusal = match answer {
            Some(answer) => answer.refusal.clone(),
            None if view.now.since(self.since) < ORDER_ANSWERED_WITHIN => return None,
            None => Some(Note::default()),
        };
        let node = view.ctx.name_of(self.node);
        Some(match (refusal, self.order) {
            (None, _) => Ok(self.source),
            (Some(why), OperatorOrder::Rebuild(_)) => Err(Blocker::NotRebuilt { node, why }),
            (Some(why), OperatorOrder::Restart(_)) => Err(Blocker::NotRestarted { node, why }),
            (Some(why), OperatorOrder::Verify(_)) => Err(Blocker::NotVerified { node, why }),
        })
    }
}
