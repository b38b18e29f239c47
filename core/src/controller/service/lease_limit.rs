//! Keeps a fitted lease in the log, so that an outage objective holds even if the leader is lost
//! with the primary.
//!
//! The command `LimitLease` records the limit in the assignment, and a new leader relies on it. So
//! no grant may exceed a limit that is committed, or one that is proposed and may still be
//! committed (promise 1).

use super::{RETRY_AFTER, View, observed::Observed};
use crate::controller::effects::{Effects, Proposal};
use crate::{Command, Millis, Moment, Revision};

#[derive(Debug, Clone, Default)]
pub(super) struct LeaseLimit(Option<Proposed>);

/// The proposals for one revision of the assignment. None of them can be committed once that has
/// changed.
#[derive(Debug, Clone, Copy)]
struct Proposed {
    expected: Revision,
    shortest: Option<Millis>,
    at: Moment,
}

impl LeaseLimit {
    fn open(&self, view: &View<'_>) -> Option<Proposed> {
        self.0
            .filter(|proposed| proposed.expected == view.assignment.modified)
    }

    /// The longest lease that the primary may get now.
    pub fn in_force(&self, view: &View<'_>) -> Option<Millis> {
        let proposed = self.open(view).and_then(|proposed| proposed.shortest);
        shorter(proposed, view.assignment.lease_limit)
    }

    /// Proposes the primary's present lease as the limit, if the log has another.
    pub fn step(&mut self, view: &View<'_>, observed: &Observed, effects: &mut Effects) {
        let Some(primary) = view.primary().filter(|_| view.may_grant()) else {
            return;
        };
        // An objective that needs no shorter lease must not wait for the longer lease of another
        // service either.
        let has_objective = primary.fitted.is_some() || view.policy.outage_ms > Millis(0);
        let limit = has_objective.then(|| primary.intervals(view.ctx).0);
        let is_due = match self.open(view) {
            Some(open) => view.now.since(open.at) >= RETRY_AFTER,
            None => limit != view.assignment.lease_limit,
        };
        let outstanding = observed.leases.until(primary.member);
        let is_exceeded = |limit| outstanding > view.now.after(view.ctx.with_drift(limit));
        if !is_due || limit.is_some_and(is_exceeded) {
            return;
        }
        let (service, expected) = (view.name.clone(), view.assignment.modified);
        self.0 = Some(Proposed {
            expected,
            shortest: shorter(limit, self.in_force(view)),
            at: view.now,
        });
        let command = Command::LimitLease {
            service,
            expected,
            limit,
        };
        effects.propose(Proposal::LeaseLimit, command);
    }
}

fn shorter(a: Option<Millis>, b: Option<Millis>) -> Option<Millis> {
    a.into_iter().chain(b).min()
}
