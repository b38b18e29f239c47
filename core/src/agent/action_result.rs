//! Handles the result of a driver's action.

use super::instance::{Instance, Link};
use super::{Action, ActionError, ActionResult, Observed};
use crate::{DesiredRole, Moment, NodeId, Position, PrimaryState, Returned, Surveyed};

impl Instance {
    pub(super) fn did(
        &mut self,
        now: Moment,
        next: u64,
        what: Action,
        survey_id: Option<u64>,
        action_result: ActionResult,
    ) {
        match what {
            Action::Promote {
                epoch,
                write_acks,
                strict,
            } => {
                self.effects.ack_settings = Some(super::AckSettings { write_acks, strict });
                self.observation.seen.role = Observed::Writable;
                // The old position is no longer valid: a new primary may begin a new history.
                self.observation.seen.position = Position::Unknown;
                // If the process restarted during the promotion, the instance holds no epoch any more. It
                // is fenced next.
                if self.primary_state.writes_in() == Some(epoch) {
                    self.effects.promoted = Some(epoch);
                    self.effects.taken_over = false;
                }
            }
            Action::Follow { epoch, primary } => {
                let link = self
                    .wanted_primary()
                    .map(|node| Link::To(epoch, node, primary));
                self.effects.link = link.unwrap_or(Link::Unknown);
                self.effects.partly_fenced_at = None;
                self.observation.seen.role = Observed::Following { linked: false };
                if let ActionResult::Follows(Some((rejoin, tail))) = action_result {
                    self.answers.returned = Some(Returned {
                        epoch,
                        rejoin,
                        tail,
                    });
                }
            }
            Action::Fence { orderly } => {
                self.effects.partly_fenced_at = orderly.then_some(now);
                self.effects.link.suspect();
                self.observation.seen.role = Observed::Fenced;
                self.observation.seen.position = position(action_result);
                self.let_go(next);
            }
            Action::Detach => {
                self.observation.seen.role = Observed::Following { linked: false };
                self.effects.link = Link::Detached;
                self.answer(survey_id, position(action_result), true);
            }
            Action::Measure => self.answer(survey_id, position(action_result), false),
            Action::Quiesce { .. } => {
                if let PrimaryState::Primary(epoch) = self.primary_state {
                    self.primary_state = PrimaryState::Quiesced(epoch);
                    self.observation.seen.position = position(action_result);
                }
            }
            Action::Resume => {
                self.effects.may_be_quiesced = false;
                if let PrimaryState::Quiesced(epoch) = self.primary_state {
                    self.primary_state = PrimaryState::Primary(epoch);
                }
            }
            Action::Permit { members } => {
                (self.effects.permits, self.effects.permit_open) = (members, false);
                // Only the position after the other replicas were detached covers all that they
                // acknowledged.
                self.observation.seen.position = position(action_result);
            }
            Action::Probe { .. } => {
                self.answers.sees_primary = match action_result {
                    ActionResult::Sees(answers) => Some(answers),
                    ActionResult::Done
                    | ActionResult::At(_)
                    | ActionResult::Follows(_)
                    | ActionResult::Permits(_) => None,
                };
            }
        }
    }

    /// Handles an action that has failed.
    pub(super) fn failed(&mut self, now: Moment, what: &Action, failure: &ActionError) {
        self.observation.seen.note = failure.why().clone();
        if matches!(what, Action::Probe { .. }) {
            self.answers.sees_primary = None;
        }
        if matches!(failure, ActionError::Unknown(_)) {
            self.may_have_done(now, what);
        }
        self.wait(now, what);
    }

    /// Stops relying on whatever an action with an unknown outcome may have changed.
    pub(super) fn may_have_done(&mut self, now: Moment, what: &Action) {
        let effects = &mut self.effects;
        match what {
            Action::Follow { epoch, primary } => {
                if !matches!(&effects.link, Link::To(of, _, at) if of == epoch && at == primary) {
                    effects.link = Link::Unknown;
                }
            }
            Action::Detach => effects.link = Link::Unknown,
            Action::Quiesce { .. } | Action::Resume => {
                effects.may_be_quiesced = true;
                if let PrimaryState::Quiesced(epoch) = self.primary_state {
                    self.primary_state = PrimaryState::Primary(epoch);
                }
            }
            // If the lease is renewed before a fence succeeds, only another promotion restores the terms.
            Action::Fence { .. } => {
                effects.ack_settings = None;
                effects.partly_fenced_at.get_or_insert(now);
            }
            // The agent doubts these two from their beginning, because it may end before their result.
            Action::Promote { .. } | Action::Permit { .. } => {}
            Action::Measure | Action::Probe { .. } => {}
        }
    }

    fn wanted_primary(&self) -> Option<NodeId> {
        match self.directive.as_ref()?.wanted {
            DesiredRole::Replica { primary, .. } => Some(primary),
            DesiredRole::Primary { .. } | DesiredRole::Standby | DesiredRole::Peer => None,
        }
    }

    /// Answers a survey. After a detach the instance pledges nothing more to the primary of this epoch.
    fn answer(&mut self, survey_id: Option<u64>, position: Position, detached: bool) {
        self.observation.seen.position = position.clone();
        let Some(survey_id) = survey_id else {
            return;
        };
        if detached {
            self.pledge.refuses = self.pledge.refuses.max(self.epoch);
        }
        self.answers.surveyed = Some(Surveyed {
            survey_id,
            position,
            pledged: crate::Millis(0),
        });
    }
}

fn position(action_result: ActionResult) -> Position {
    match action_result {
        ActionResult::At(position) | ActionResult::Permits(position) => position,
        ActionResult::Done | ActionResult::Follows(_) | ActionResult::Sees(_) => Position::Unknown,
    }
}
