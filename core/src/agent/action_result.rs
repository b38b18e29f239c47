//! Handles the result of a driver's action.

use super::instance::Instance;
use super::{Action, ActionResult, Observed};
use crate::{NodeId, Position, PrimaryState, Returned, Surveyed, Wanted};

impl Instance {
    pub(super) fn did(
        &mut self,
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
                self.terms = Some((write_acks, strict));
                self.seen.role = Observed::Writable;
                // The old position is no longer valid: a new primary may begin a new history.
                self.seen.position = None;
                // If the process restarted during the promotion, the instance holds no epoch any more. It
                // is fenced next.
                if self.primary_state.writes_in() == Some(epoch) {
                    self.promoted = Some(epoch);
                    self.taken_over = false;
                }
            }
            Action::Follow { epoch, primary } => {
                self.upstream = Some(primary);
                self.follows = self.wanted_primary().map(|primary| (epoch, primary));
                self.seen.role = Observed::Following { linked: false };
                if let ActionResult::Follows(Some((rejoin, tail))) = action_result {
                    self.returned = Some(Returned {
                        epoch,
                        rejoin,
                        tail,
                    });
                }
            }
            Action::Fence { orderly } => {
                self.fenced_softly = orderly;
                self.seen.role = Observed::Fenced;
                self.seen.position = position(action_result);
                self.let_go(next);
            }
            Action::Detach => {
                self.seen.role = Observed::Following { linked: false };
                self.follows = None;
                self.answer(survey_id, position(action_result), true);
            }
            Action::Measure => self.answer(survey_id, position(action_result), false),
            Action::Quiesce { .. } => {
                if let PrimaryState::Primary(epoch) = self.primary_state {
                    self.primary_state = PrimaryState::Quiesced(epoch);
                    self.seen.position = position(action_result);
                }
            }
            Action::Resume => {
                if let PrimaryState::Quiesced(epoch) = self.primary_state {
                    self.primary_state = PrimaryState::Primary(epoch);
                }
            }
            Action::Permit { members } => {
                (self.permits, self.permit_open) = (members, false);
                // Only the position after the other replicas were detached covers all that they
                // acknowledged.
                self.seen.position = position(action_result);
            }
            Action::Probe { .. } => {
                self.sees_primary = match action_result {
                    ActionResult::Sees(answers) => Some(answers),
                    ActionResult::Done
                    | ActionResult::At(_)
                    | ActionResult::Follows(_)
                    | ActionResult::Permits(_) => None,
                };
            }
        }
    }

    fn wanted_primary(&self) -> Option<NodeId> {
        match self.directive.as_ref()?.wanted {
            Wanted::Replica { primary, .. } => Some(primary),
            Wanted::Primary { .. } | Wanted::Standby | Wanted::Peer => None,
        }
    }

    /// Answers a survey. After a detach the instance pledges nothing more to the primary of this epoch.
    fn answer(&mut self, survey_id: Option<u64>, position: Option<Position>, detached: bool) {
        self.seen.position = position.clone();
        let Some(survey_id) = survey_id else {
            return;
        };
        if detached {
            self.refuses = self.refuses.max(self.epoch);
        }
        self.surveyed = Some(Surveyed {
            survey_id,
            position,
            pledged: crate::Millis(0),
        });
    }
}

fn position(action_result: ActionResult) -> Option<Position> {
    match action_result {
        ActionResult::At(position) | ActionResult::Permits(position) => position,
        ActionResult::Done | ActionResult::Follows(_) | ActionResult::Sees(_) => None,
    }
}
