//! The decisions of the one loop that brings a store to a goal: read the facts, choose one step,
//! take it, and read again.
//!
//! The agent and the simulation both run this code, and add only the reads, the steps and the
//! passing of time. A [`Pursuit`] is one request for a goal, and a [`RepairRound`] is the repairs
//! after one observation. The [`Reconciliation`] outlives both.
//!
//! The loop keeps these rules for every kind of store:
//!
//! 1. Only facts prove a goal. The outcome of a step proves nothing.
//! 2. A step is taken only as an [`AdmittedStep`], which has passed the checks of maintenance, of
//!    its preconditions and of the journal.
//! 3. Data whose run number was not reported yet are neither promoted nor measured, because the
//!    leader does not know that they may lack writes.
//! 4. After a lost journal, the instance has no position.

use super::remarks::{Remarks, warn};
use super::wording;
use super::{
    Admitted, Aspect, Attempt, Goal, Halt, Intents, LOST_JOURNAL, Maintenance, Next, Observation,
    Observed, Planned, Proof, Repair, Repairs, RequestError, StepKind, StoreRequest, Upkeep,
    Withheld,
};
use crate::failover::Presence;
use crate::values::{Note, Position, Timestamp};
use std::{fmt, time::Duration};

/// The present time, as the loop needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoopTime {
    /// The time since any fixed moment. It never goes back, and plans wait for fractions of a
    /// millisecond by it.
    pub elapsed: Duration,
    /// The wall clock, for the journal.
    pub wall: Timestamp,
}

impl From<&Halt> for RequestError {
    fn from(halt: &Halt) -> Self {
        let why = Note::truncated(&halt.to_string());
        match halt {
            Halt::NotYet(_) => Self::NotYet(why),
            Halt::Unreported | Halt::Blocked(_) | Halt::Withheld(_) => Self::Refused(why),
            Halt::NoEffect { .. } | Halt::NoOpenAct => Self::Unknown(why),
        }
    }
}

/// What follows a reading for a goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turn<Step> {
    /// Take this step, tell [`Pursuit::took`], and read again.
    Take(AdmittedStep<Step>),
    /// Read again after this time.
    ReadAgain(Duration),
    /// The facts prove the goal.
    Reached(Proof),
}

/// A step that may be taken now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmittedStep<Step> {
    planned: Planned<Step>,
    admitted: Admitted,
}

impl<Step> AdmittedStep<Step> {
    /// The step itself.
    pub fn step(&self) -> &Step {
        &self.planned.step
    }

    /// Whether the step destroys something, so that [`Reconciliation::intents`] must be on disk
    /// before it begins.
    pub fn is_journalled(&self) -> bool {
        self.admitted != Admitted::Harmless
    }
}

/// How a step has ended. Each failure has the sentence of its error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepOutcome {
    /// The store has answered that the step is done.
    Done,
    /// The step has not begun: an operator has to decide first, or the journal cannot be written.
    NotBegun(String),
    /// The store has not answered in time.
    Silent(String),
    /// Any other failure. The step may have taken effect.
    Failed(String),
}

/// What the loop knows about one instance, beside the facts.
#[derive(Debug, Clone, Default)]
pub struct Reconciliation {
    maintenance: Maintenance,
    /// The [`Observation::run`] of the latest observation that had one; 0 if none had.
    run: u64,
    intents: Intents,
    remarks: Remarks,
}

impl Reconciliation {
    /// The loop of an agent that has just started. `intents` are from its journal, and `run` is the
    /// run number that an earlier agent has reported, or 0.
    #[must_use]
    pub fn resumed(intents: Intents, run: u64) -> Self {
        Self {
            run,
            intents,
            ..Self::default()
        }
    }

    /// The record of destructive acts. Any call may change it, and the caller keeps it in the
    /// journal.
    #[must_use]
    pub fn intents(&self) -> &Intents {
        &self.intents
    }

    /// The run number that was reported last; 0 if there was none.
    #[must_use]
    pub fn reported_run(&self) -> u64 {
        self.run
    }

    /// Says whether the node is in maintenance. The end of a maintenance means that an operator has
    /// looked at the instance, so destructive acts that did not help before may be tried again.
    /// Returns whether one has ended.
    pub fn set_maintenance(&mut self, maintenance: Maintenance) -> bool {
        let before = std::mem::replace(&mut self.maintenance, maintenance);
        let has_ended = before == Maintenance::On && maintenance == Maintenance::Off;
        if has_ended {
            self.intents.reset();
        }
        has_ended
    }

    /// Takes the sentences for the agent's log that have arisen since the last call.
    pub fn take_news(&mut self) -> Vec<String> {
        self.remarks.take_news()
    }

    /// Returns the position that a fence has proven, given the observation right after it.
    ///
    /// # Errors
    /// The observation does not show that the instance refuses writes.
    pub fn fenced_at(&self, seen: Observation) -> Result<Position, Halt> {
        match (seen.presence, seen.role) {
            (Presence::Exited, _)
            | (_, Observed::Fenced | Observed::Following { .. } | Observed::Peer) => {
                // Promise 3: the leader does not know of a restart yet, and would take this
                // position for that of intact data.
                Ok(if self.is_unreported(seen.run) {
                    Position::Unknown
                } else {
                    seen.position
                })
            }
            (_, Observed::Nothing) => Err(Halt::NotYet(seen.note.to_string())),
            (_, Observed::Writable) => Err(Halt::NotYet(wording::role_not_shown(seen.role))),
        }
    }

    /// Hears that the store has fulfilled a request, and returns the proof for the leader.
    pub fn fulfilled(&mut self, request: &StoreRequest, mut proof: Proof) -> Proof {
        if matches!(request, StoreRequest::Rebuild(_)) {
            self.intents.forget_attempts();
        }
        // The data of a primary are the reference, whatever the journal has said.
        if matches!(request.of_primary(), Some((_, Aspect::Members))) {
            self.intents.accept_loss();
        }
        if self.intents.is_lost() {
            proof.position = Position::Unknown;
        }
        proof
    }

    /// Hears that an observation is about to be reported, and adds what only the loop knows.
    pub fn observed(&mut self, seen: &mut Observation, now: LoopTime) {
        if seen.run != 0 {
            self.run = seen.run;
        }
        self.remarks.add_to(seen, now.elapsed);
        seen.facts.destroyed = self
            .intents
            .recent(now.wall)
            .map(|(intent, at)| Note::truncated(&wording::act_begun(intent, Some(at))));
        if self.intents.is_lost() {
            seen.position = Position::Unknown;
            seen.facts.never_primary = true;
            warn(seen, Some(LOST_JOURNAL.to_owned()));
        }
    }

    fn is_unreported(&self, run: u64) -> bool {
        self.run != 0 && self.run != run
    }

    fn took<Step>(&mut self, step: &AdmittedStep<Step>, outcome: &StepOutcome, now: LoopTime) {
        if let (Admitted::Begins, StepKind::Destructive(intent)) =
            (step.admitted, &step.planned.kind)
        {
            match outcome {
                StepOutcome::NotBegun(_) => self.intents.withdraw(),
                StepOutcome::Done | StepOutcome::Silent(_) | StepOutcome::Failed(_) => {
                    let sentence = wording::act_begun(intent, None);
                    self.remarks.notice(sentence, now.elapsed);
                }
            }
        }
        if *outcome == StepOutcome::Done {
            for notice in &step.planned.notices {
                self.remarks.notice(notice.clone(), now.elapsed);
            }
        }
    }
}

/// One request for a goal.
#[derive(Debug, Clone)]
pub struct Pursuit<Step> {
    attempt: Attempt<Step>,
    began: Duration,
    /// When the latest step ended, or else when the request began.
    stepped: Duration,
}

impl<Step: fmt::Display> Pursuit<Step> {
    /// Begins to pursue this part of a goal.
    #[must_use]
    pub fn new(aspect: Aspect, now: LoopTime) -> Self {
        Self {
            attempt: Attempt::new(aspect),
            began: now.elapsed,
            stepped: now.elapsed,
        }
    }

    /// The part of the goal for which the facts must be read.
    #[must_use]
    pub fn aspect(&self) -> Aspect {
        self.attempt.aspect
    }

    /// Whether a step was sent. An error no longer means that nothing has changed then.
    #[must_use]
    pub fn has_stepped(&self) -> bool {
        !self.attempt.taken.is_empty()
    }

    /// Decides what follows a reading. `run` is the run number of the data that were read, and
    /// `plan` is the store's plan for those facts.
    ///
    /// # Errors
    /// Why the request ends without its goal. A new request is always safe.
    pub fn turn(
        &mut self,
        state: &mut Reconciliation,
        goal: &Goal,
        run: u64,
        plan: impl FnOnce(&Attempt<Step>) -> Next<Step>,
        now: LoopTime,
    ) -> Result<Turn<Step>, Halt> {
        let attempt = &mut self.attempt;
        if goal.relies_on_data(attempt.aspect) && state.is_unreported(run) {
            return Err(Halt::Unreported);
        }
        attempt.waited = now.elapsed.saturating_sub(self.began);
        attempt.since_step = now.elapsed.saturating_sub(self.stepped);
        attempt.open_intent = state.intents.open().cloned();
        let next = plan(attempt);
        if *goal != Goal::Idle && !matches!(next, Next::NotYet(_) | Next::Wait(_)) {
            state.remarks.set_unmet(None);
        }
        match next {
            Next::Reached(proof) => Ok(Turn::Reached(proof)),
            Next::NotYet(what) => Err(Halt::NotYet(what)),
            Next::Blocked(why) => Err(Halt::Blocked(why)),
            Next::Wait(pause) => Ok(Turn::ReadAgain(pause)),
            Next::CloseIntent if attempt.open_intent.is_none() => Err(Halt::NoOpenAct),
            Next::CloseIntent => {
                state.intents.close();
                Ok(Turn::ReadAgain(Duration::ZERO))
            }
            Next::Take(planned) if attempt.taken.len() == Attempt::<Step>::STEPS_MAX => {
                let step = planned.step.to_string();
                Err(Halt::NoEffect { step })
            }
            Next::Take(planned) => {
                match planned.admit(state.maintenance, &mut state.intents, now.wall) {
                    Ok(admitted) => Ok(Turn::Take(AdmittedStep { planned, admitted })),
                    Err(withheld) => {
                        if matches!(withheld, Withheld::Unmet { .. }) {
                            state.remarks.set_unmet(Some(withheld.to_string()));
                        }
                        Err(Halt::Withheld(withheld))
                    }
                }
            }
        }
    }

    /// Hears how a step has ended. Unless it is done, the caller ends the request with its error.
    pub fn took(
        &mut self,
        state: &mut Reconciliation,
        step: AdmittedStep<Step>,
        outcome: &StepOutcome,
        now: LoopTime,
    ) {
        state.took(&step, outcome, now);
        self.attempt.taken.push(step.planned.step);
        self.stepped = now.elapsed;
    }
}

/// A repair that may be made now.
#[derive(Debug)]
pub struct AdmittedRepair<Step> {
    problem: String,
    /// Its step.
    pub step: AdmittedStep<Step>,
}

/// The repairs that the facts of one observation demand.
#[derive(Debug)]
pub struct RepairRound<Step> {
    pending: std::vec::IntoIter<Repair<Step>>,
    has_stepped: bool,
    /// Why the first repair that waits for the end of a maintenance is not made.
    postponed: Option<Withheld>,
}

impl<Step: fmt::Display> RepairRound<Step> {
    /// Begins a round. `goal` is what the instance should be, and `repairs` is the store's plan for
    /// the facts of the observation.
    pub fn new(
        state: &mut Reconciliation,
        goal: Option<&Goal>,
        repairs: impl FnOnce(Upkeep<'_>) -> Repairs<Step>,
    ) -> Self {
        let repairs = repairs(Upkeep {
            goal,
            open_intent: state.intents.open(),
            maintenance: state.maintenance,
        });
        if repairs.closes_intent {
            state.intents.close();
        }
        Self {
            pending: repairs.steps.into_iter(),
            has_stepped: false,
            postponed: None,
        }
    }

    /// The next repair to make, whose outcome [`Self::took`] must hear. None ends the round.
    pub fn admit_next(
        &mut self,
        state: &mut Reconciliation,
        now: LoopTime,
    ) -> Option<AdmittedRepair<Step>> {
        for repair in self.pending.by_ref() {
            match repair.admit(state.maintenance, &mut state.intents, now.wall) {
                Ok(admitted) => {
                    self.has_stepped = true;
                    let Repair { problem, planned } = repair;
                    let step = AdmittedStep { planned, admitted };
                    return Some(AdmittedRepair { problem, step });
                }
                Err(why @ (Withheld::Maintenance { .. } | Withheld::MaintenanceUnknown { .. })) => {
                    self.postponed.get_or_insert(why);
                }
                Err(
                    why @ (Withheld::Unmet { .. }
                    | Withheld::JournalLost(_)
                    | Withheld::TriedTooOften(_)),
                ) => {
                    let why = why.to_string();
                    state.remarks.unrepaired(repair.problem, &why, now.elapsed);
                }
            }
        }
        None
    }

    /// Hears how a repair has ended.
    pub fn took(
        &mut self,
        state: &mut Reconciliation,
        repair: AdmittedRepair<Step>,
        outcome: &StepOutcome,
        now: LoopTime,
    ) {
        state.took(&repair.step, outcome, now);
        match outcome {
            StepOutcome::Done => state.remarks.repaired(&repair.problem),
            StepOutcome::NotBegun(why) | StepOutcome::Silent(why) | StepOutcome::Failed(why) => {
                state.remarks.unrepaired(repair.problem, why, now.elapsed);
            }
        }
        // Each further repair would wait as long, and delay the next request.
        if matches!(outcome, StepOutcome::Silent(_)) {
            self.pending = Vec::new().into_iter();
        }
    }

    /// Whether a step was sent, so that the facts must be read again for the report.
    #[must_use]
    pub fn has_stepped(&self) -> bool {
        self.has_stepped
    }

    /// Ends the round. An operator who works on a running store expects no repairs, but may wonder
    /// why a stopped one is not started, so the observation then says why.
    pub fn finish(self, seen: &mut Observation) {
        if seen.presence != Presence::Running {
            warn(seen, self.postponed.map(|why| why.to_string()));
        }
    }
}
