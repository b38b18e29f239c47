//! Finds a primary that cannot replicate, while its replicas could serve without it (promise 12).
//!
//! Such a primary is heard, and is not stuck: it only waits for acknowledgements. That is no reason
//! for a failover if the replicas are at fault. So the leader asks them whether they reach the
//! instance that would take over.
//!
//! Replicas that reach the primary but do not keep up may have a fault that they would have with
//! any primary. The leader therefore does not repeat such a failover until a write has succeeded.

use super::failed::Failed;
use super::observed::Observed;
use super::{View, candidates, serving};
use crate::failover::controller::times::CUT_OFF_ASK_AFTER;
use crate::failover::planner::failover::choose;
use crate::failover::{PrimaryState, Writes};
use crate::records::{Cause, Evidence, Health};
use crate::values::{Endpoint, Epoch, Moment, NodeId};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CutOff {
    /// While the primary's writes fail: the instance that could replace it without a loss.
    successor: Option<NodeId>,
    /// Since when the primary's writes have failed.
    failing_since: Option<Moment>,
    /// Since when too few replicas have kept up, while there was a successor.
    since: Option<Moment>,
    /// The latest epoch in which this leader has heard of a confirmed write.
    confirmed_in: Epoch,
}

impl CutOff {
    /// The state after the latest heartbeats.
    pub fn next(self, view: &View<'_>, observed: &Observed) -> Self {
        let epoch = view.assignment.epoch;
        let writes = view
            .primary_status()
            .filter(|status| {
                view.is_confirmed() && status.primary_state == PrimaryState::Primary(epoch)
            })
            .map(|status| status.writes);
        let needed = serving::acks_needed(view);
        let fails = needed > 0 && writes == Some(Writes::Failing);
        let failing_since = fails.then(|| self.failing_since.unwrap_or(view.now));
        let has_lasted =
            failing_since.is_some_and(|since| view.now.since(since) >= CUT_OFF_ASK_AFTER);
        let decision = has_lasted.then(|| choose(&candidates::from_heartbeats(view, observed)));
        let successor = decision.and_then(Result::ok).map(|decision| decision.to);
        let keeping_up = view.others().filter(|node| keeps_up(view, *node));
        let lacks_replicas = successor.is_some() && keeping_up.count() < needed;
        Self {
            successor,
            failing_since,
            since: lacks_replicas.then(|| self.since.unwrap_or(view.now)),
            confirmed_in: match writes {
                Some(Writes::Confirmed) => epoch,
                Some(Writes::Failing | Writes::Unknown) | None => self.confirmed_in,
            },
        }
    }

    /// The endpoint that the replicas should probe.
    pub fn successor(self, view: &View<'_>) -> Option<Endpoint> {
        Some(view.instance(self.successor?)?.endpoint.clone())
    }

    /// The evidence for a failover, once it is complete.
    pub fn judge(self, view: &View<'_>) -> Option<Failed> {
        let (since, endpoint) = (self.since?, self.successor(view)?);
        let would_follow = |node: &NodeId| {
            let status = view.status(*node).filter(|_| self.successor != Some(*node));
            status.is_some_and(|status| {
                status.report.health.serves() && status.reaches.as_ref() == Some(&endpoint)
            })
        };
        let needed = serving::acks_needed(view);
        if view.others().filter(would_follow).count() < needed {
            return None;
        }
        let is_unreachable =
            view.reaching_primary().len() < needed && !view.missing_primary().is_empty();
        // Replicas that reach the primary may only be slow, or may have a fault that they would
        // have with any primary.
        let time_limit = match is_unreachable {
            true => view.stuck_after(),
            false if self.has_moved_in_vain(view) => return None,
            false => view.stuck_after().max(view.ctx.automation().agent_grace),
        };
        let (node, lasted) = (
            view.ctx.name_of(view.primary_node()?),
            view.now.since(since),
        );
        (lasted >= time_limit).then(|| Failed {
            cause: Cause::CutOff,
            base: since,
            fence: None,
            evidence: vec![Evidence::CutOff { node, lasted }],
        })
    }

    /// Whether this primary has replaced one that was cut off, and has done no better.
    fn has_moved_in_vain(self, view: &View<'_>) -> bool {
        let epoch = view.assignment.epoch;
        let receipt = view.ctx.state.receipt(view.name, epoch);
        self.confirmed_in < epoch
            && receipt.is_some_and(|receipt| receipt.account.cause == Cause::CutOff)
    }
}

/// Whether a replica has all of the primary's writes, or is receiving them. A link alone proves
/// nothing, because a store takes long to notice that its packets are dropped.
pub(super) fn keeps_up(view: &View<'_>, node: NodeId) -> bool {
    let (Some(own), Some(primary)) = (view.status(node), view.primary_status()) else {
        return false;
    };
    let moved_at = view.heard(node).and_then(|known| known.moved_at(view.name));
    let advances = moved_at.is_some_and(|at| view.now.since(at) < view.stuck_after());
    let receives = own.linked && (advances || own.report.position.covers(&primary.report.position));
    own.sees_primary != Some(false) && (receives || own.report.health == Health::Starting)
}
