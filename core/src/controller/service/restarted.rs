//! A primary whose process has restarted: whether it has kept its data.
//!
//! When the primary has restarted, the leader prefers a replica that is proven complete, because
//! the others can follow it without a copy. Otherwise the primary resumes in a new epoch if its
//! driver proves that the restart has lost nothing (`core/src/agent/restart.rs`), and the receipt
//! then has the completeness `kept`. `Restarted::has_kept_all` has the further conditions.
//!
//! Without that proof, the primary resumes only if the policy allows the loss, or if an operator
//! chooses its data with `tenure service reseed`. That command can also name a replica. Its receipt
//! has the evidence `Reseeded`, for which `apply` accepts a loss under any policy.

use super::View;
use crate::{InstanceStatus, Member, NodeId};

/// The primary's instance after a restart of its process or of its machine. It runs, and takes no
/// writes.
#[derive(Clone, Copy)]
pub(super) struct Restarted<'a> {
    pub member: Member,
    pub status: &'a InstanceStatus,
}

impl<'a> Restarted<'a> {
    pub fn of(view: &View<'a>) -> Option<Self> {
        let known = view.heard(view.primary_node()?)?;
        let (member, status) = (known.member, known.status(view.name)?);
        let is_back = !status.data_intact
            && status.primary_state.writes_in().is_none()
            && status.report.health.serves()
            // Its replicas could never catch up with it.
            && !status.report.facts.wrote_alone;
        is_back.then_some(Self { member, status })
    }

    /// Promises 3 and 12: whether the instance has every write that it had taken.
    ///
    /// Its driver proves that the process left all data on disk. It cannot always tell whether
    /// somebody has put a backup there since. So the replicas that a write needs must be back too,
    /// and none may have later data.
    ///
    /// An equal test write does not rule out later data. So replicas that kept running, and whose
    /// positions cannot be compared, come first if they are enough to prove a failover.
    pub fn has_kept_all(self, view: &View<'_>) -> bool {
        let own = &self.status.report;
        let has_later_data = |node: NodeId| {
            view.status(node).is_some_and(|other| {
                let test_writes = other.report.facts.test_write.zip(own.facts.test_write);
                // A former primary may go beyond it with writes that were never acknowledged.
                let is_in_sync = view.assignment.in_sync.contains(&node);
                (is_in_sync && other.report.position.goes_beyond(&own.position))
                    || test_writes.is_some_and(|(theirs, own)| theirs > own)
            })
        };
        let replicas = || view.nodes().filter(|node| *node != self.member.node);
        let are_back = replicas().filter(|node| {
            view.is_running(*node)
                && view
                    .status(*node)
                    .is_some_and(|status| status.report.health.serves())
        });
        let needed = super::serving::acks_needed(view)
            .max(1)
            .min(replicas().count());
        let may_have_more = replicas().filter(|node| {
            view.is_running(*node)
                && view.status(*node).is_some_and(|other| {
                    let theirs = &other.report.position;
                    other.data_intact
                        && theirs.history().is_some()
                        && theirs.shared_with(&own.position).is_none()
                })
        });
        !view.policy.stateless
            && !view
                .assignment
                .proves_complete(&may_have_more.collect(), view.policy.acks_in_force())
            && has_earlier_data(self.status)
            && are_back.count() >= needed
            && !replicas().any(has_later_data)
    }
}

/// Whether a restarted instance has all the data of its earlier processes.
fn has_earlier_data(status: &InstanceStatus) -> bool {
    status.before_restart.history().is_some()
        && status.report.position.covers(&status.before_restart)
}
