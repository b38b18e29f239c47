//! The switchover of a service without data.
//!
//! A program has no data, so there is nothing to catch up. The leader asks the program to stop, and
//! goes on renewing its lease until it has. The node itself ends the renewals after `stop_timeout`,
//! and reports whether the program has let go, so that the receipt can tell a handover from a lease
//! that ran out.

use super::{Step, Switchover, View};
use crate::failover::PrimaryState;
use crate::failover::controller::effects::Effects;
use crate::records::{Cause, Completeness, Considered, Phase};
use crate::values::{Millis, Position};

/// The first step that clients notice, and its budget.
pub(super) fn first_step(view: &View<'_>, cause: Cause) -> (Step, Millis) {
    // The primary may take the rest of its lease to stop.
    let fence_time = view.switchover_budget().plus(view.primary_lease());
    let is_program = view.primary_says(|facts| facts.program.is_some());
    // A stuck program does no work that is worth the wait.
    if is_program && cause != Cause::Stuck {
        (Step::WindDown, view.policy.stop_timeout().plus(fence_time))
    } else {
        (Step::Fence, fence_time)
    }
}

impl Switchover {
    /// Proposes the promotion once the primary has let go.
    pub(super) fn hand_lease_over(&mut self, view: &View<'_>, effects: &mut Effects) {
        let state = self.status(view).map(|status| status.primary_state);
        if !matches!(state, Some(PrimaryState::Idle(_))) {
            return;
        }
        // The answer to this heartbeat must not renew the lease.
        self.step = Step::Fence;
        self.change.mark(Phase::Fenced, view.now);
        let candidate = Considered {
            node: self.to.node,
            position: Position::Empty,
            passed_over: None,
            restarted: false,
        };
        let promotion = self.promotion(view, candidate, Completeness::Stateless);
        self.promote(view, promotion, effects);
    }
}
