//! Lets an agent that was absent ask the leader before it fences a database.
//!
//! A database goes on while its agent is frozen or restarts, and the leader waits for that agent
//! for `agent_grace`. A fence at its return would end every session just before the next grant.
//!
//! The wait is safe because it is no more than a longer absence: the instance has no right to write
//! meanwhile, and a failover takes away the replicas without which it confirms nothing.

use super::Instance;
use crate::failover::store::Acks;
use crate::values::{Millis, Moment};

impl Instance {
    /// Notes that the agent has just started, or has not run when it was due. `lease` is the
    /// cluster's.
    pub(in crate::failover::agent) fn note_return(&mut self, now: Moment, lease: Millis) {
        let acks = self.kept().acks;
        let needs_replicas = matches!(acks, Some(Acks::WaitFor(1..)));
        // Otherwise an agent that keeps stalling would never fence.
        let was_renewed = self.may_write_until() >= self.lease.asks_until;
        if needs_replicas && was_renewed {
            let own = self
                .directive
                .as_ref()
                .and_then(|directive| directive.lease);
            self.lease.asks_until = now.after(own.unwrap_or(lease));
        }
    }

    /// The earliest time for the next fence.
    pub(super) fn no_fence_before(&self) -> Moment {
        // A store inside the agent's process has not served during the absence.
        let is_database = self.report.seen.facts.is_database || self.seen.at == Moment(0);
        match is_database && self.is_wanted_primary() {
            true => self.work.no_fence_before.max(self.lease.asks_until),
            false => self.work.no_fence_before,
        }
    }
}
