//! Lets a database whose right to write has ended wait a moment for a new one before it is fenced.
//!
//! A database goes on while its agent is frozen or restarts, and the leader waits for that agent
//! for `agent_grace`. A fence at its return would end every session just before the next grant. One
//! for a late pledge would stop the service until the servers are back.
//!
//! Either wait is safe because it is no more than an absence of the agent: the instance has no
//! right to write meanwhile, and a failover takes away the replicas without which it confirms
//! nothing.

use super::Instance;
use crate::failover::store::Acks;
use crate::failover::{Directive, PledgeAnswer};
use crate::records::AckControl;
use crate::values::{Member, Millis, Moment, NodeId};

/// How long after its last full set of pledges a database waits for the next.
pub const LATE_PLEDGES_WITHIN: Millis = Millis(5_000);

impl Instance {
    /// Notes that the agent has just started, or has not run when it was due. `lease` is the
    /// cluster's.
    pub(in crate::failover::agent) fn note_return(&mut self, now: Moment, lease: Millis) {
        // Otherwise an agent that keeps stalling would never fence.
        let was_renewed = self.may_write_until() >= self.lease.asks_until;
        if self.needs_replicas() && was_renewed {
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
        let asks_until = self.lease.asks_until.max(self.awaits_pledges_until());
        match is_database && self.is_wanted_primary() {
            true => self.work.no_fence_before.max(asks_until),
            false => self.work.no_fence_before,
        }
    }

    /// Whether pledges could give the instance more time to take writes.
    pub(in crate::failover::agent) fn wants_pledges(&self, now: Moment) -> bool {
        let has_right = self.primary_by(now).is_some();
        (has_right && self.may_be_renewed()) || now < self.awaits_pledges_until()
    }

    pub(in crate::failover::agent) fn hear_pledge(
        &mut self,
        now: Moment,
        request: u64,
        from: NodeId,
        answer: PledgeAnswer,
    ) {
        let is_in_time = now < self.may_write_until();
        let is_awaited = is_in_time || now < self.awaits_pledges_until();
        let incarnation = match answer {
            PledgeAnswer::Unknown => return,
            _ if !is_awaited || !self.lease.pledges.has_asked(request) => return,
            PledgeAnswer::Refused => None,
            PledgeAnswer::Given(incarnation) => incarnation,
        };
        let is_known = incarnation.is_some_and(|incarnation| {
            let node = from;
            self.lease
                .agents
                .contains_key(&Member { node, incarnation })
        });
        match is_known {
            true => self.lease.willing.insert(from),
            false => self.lease.willing.remove(&from),
        };
        // Promise 1: once the right to write has ended, a survey may have found no pledge, and a
        // member that has rebooted since then has forgotten that it must refuse.
        if is_in_time || is_known {
            self.lease
                .pledges
                .answered(request, from, answer.is_given());
        }
    }

    /// Until when late pledges count. A primary that is cut off has not lived on pledges, and one
    /// that is being replaced hears a refusal. Neither waits.
    fn awaits_pledges_until(&self) -> Moment {
        let lease = &self.lease;
        let are_willing = lease.pledgers.as_ref().is_some_and(|pledgers| {
            !pledgers.is_empty() && pledgers.keys().all(|node| lease.willing.contains(node))
        });
        let awaits = lease.pledges.until > lease.until
            && are_willing
            && self.report.seen.facts.is_database
            // Redis would give its direct clients an OK for writes that no replica gets.
            && self.report.seen.facts.ack_control == Some(AckControl::PerReplica)
            && self.needs_replicas()
            && self.may_be_renewed()
            && !self.is_fencing();
        match awaits {
            true => lease.pledges.until.after(LATE_PLEDGES_WITHIN),
            false => Moment(0),
        }
    }

    fn may_be_renewed(&self) -> bool {
        self.directive.as_ref().is_none_or(Directive::renews_lease)
    }

    fn needs_replicas(&self) -> bool {
        matches!(self.kept().acks, Some(Acks::WaitFor(1..)))
    }
}
