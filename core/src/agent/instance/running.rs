//! The action that an instance's driver carries out.

use super::{Instance, Link};
use crate::agent::Action;
use crate::{Moment, PrimaryState};

/// An action that the driver has received.
#[derive(Debug, Clone)]
pub(in crate::agent) struct Running {
    pub(in crate::agent) id: u64,
    pub(in crate::agent) what: Action,
    /// The survey that the action answers.
    pub(in crate::agent) survey_id: Option<u64>,
}

impl Instance {
    /// Whether a promotion is running. The driver could finish a promotion that the leader no longer wants. So a fence
    /// must replace the promotion.
    pub(super) fn is_promoting(&self) -> bool {
        let running = self.work.running.as_ref();
        running.is_some_and(|running| matches!(running.what, Action::Promote { .. }))
    }

    pub(in crate::agent) fn is_fencing(&self) -> bool {
        let running = self.work.running.as_ref();
        running.is_some_and(|running| matches!(running.what, Action::Fence { .. }))
    }

    /// Whether the next action must wait. A probe of a frozen primary lasts until its timeout, and would
    /// delay the failover. So a survey does not wait for a probe.
    pub(super) fn is_occupied(&self) -> bool {
        let surveys = self
            .directive
            .as_ref()
            .is_some_and(|it| it.survey.is_some() && !it.probe);
        let running = self.work.running.as_ref();
        running.is_some_and(|it| !(surveys && matches!(it.what, Action::Probe { .. })))
    }

    /// Notes that the driver received an action.
    pub(in crate::agent) fn began(&mut self, now: Moment, id: u64, what: Action) {
        // The driver drops the action that this one replaces, so its outcome stays unknown.
        if let Some(replaced) = self.work.running.take() {
            self.may_have_done(now, &replaced.what);
        }
        let survey_id = match what {
            Action::Detach | Action::Measure => self.directive.as_ref().and_then(|it| it.survey),
            Action::Promote { epoch, .. } => {
                self.primary_state = PrimaryState::Primary(epoch);
                self.wrote_in = Some(epoch);
                // Until the driver confirms, either the old or the new terms may apply.
                self.effects.ack_settings = None;
                // From now on, the new primary's data are the reference. So the instance lacks nothing.
                self.observation.data_intact = true;
                self.effects.partly_fenced_at = None;
                self.effects.link = Link::Unknown;
                // The driver forgets the permitted replicas at a promotion, and stops maintaining their accounts. The
                // agent sends `Permit` only when the members differ from this list. So clear the list to send `Permit`
                // again.
                self.effects.permits.clear();
                None
            }
            Action::Quiesce { lasting } => {
                self.effects.quiesced_until = now.after(lasting);
                None
            }
            Action::Follow { .. } => {
                self.work.followed_at = now;
                None
            }
            Action::Probe { .. } => {
                self.work.probed_at = now;
                None
            }
            Action::Permit { .. } => {
                self.effects.permit_open = true;
                None
            }
            Action::Fence { .. } | Action::Resume => None,
        };
        self.work.running = Some(Running {
            id,
            what,
            survey_id,
        });
    }
}
