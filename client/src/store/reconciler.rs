//! The one loop that brings a store to a goal: read the facts, choose one step, take it, and read
//! again. It serves every kind of store, in the agent and in the library alike.
//!
//! The loop pursues a goal only while a request of the agent's state machine runs. Between requests
//! it passes the facts of each observation to [`Store::repairs`], which starts a stopped store and
//! restores what somebody has changed. Repairs never let writes in, because they could otherwise
//! promote an instance whose lease has ended.
//!
//! Every function that changes a store takes a `WriteAccess`, which only `run` and `fence` receive.
//! The exceptions are `tenure adopt`, `tenure service leave` and the helper, which run outside the
//! agent, and the test writes and the proxy's barriers, which act as clients of the store in tasks
//! of their own.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use tenure_core::store::{
    Admitted, Aspect, Attempt, FenceKind, Goal, Intents, LOST_JOURNAL, Maintenance, Next,
    Observation, Observed, Planned, Proof, Repair, StepKind, StoreRequest, Upkeep, Withheld,
};
use tenure_core::{Health, Note, Position, Presence, Timestamp, wording};
use tokio::time::{Instant, sleep};

use super::{FenceResult, PresenceWatch, Purpose, Store, StoreError, Validity, WriteAccess};

/// How long the instance's remark names a step that affected somebody, so that an operator can see
/// it.
const NOTICE_FOR: Duration = Duration::from_secs(60);
/// How long it names a step that has failed or was not tried. A store plans such a step again at
/// least once a second.
const PROBLEM_FOR: Duration = Duration::from_secs(3);

/// Where a [`Reconciler`] keeps its record of destructive acts, so that it outlives the process.
pub trait IntentLog: Send {
    /// The record as it was saved last.
    fn load(&self) -> Intents;

    /// Replaces the record. It may reach the disk later.
    fn save(&mut self, intents: Intents);

    /// Waits until the record is on disk.
    ///
    /// # Errors
    /// The disk has failed. A retry is safe.
    fn flush(&mut self) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// Drives one [`Store`]. You may drop any of its futures, and call again.
pub struct Reconciler {
    store: Box<dyn AnyStore>,
    state: LoopState,
    presence: Option<PresenceWatch>,
}

/// What the loop knows beside the store.
#[derive(Default)]
struct LoopState {
    maintenance: Maintenance,
    /// What the instance should be, for the repairs.
    goal: Option<Goal>,
    /// The [`Observation::run`] of the latest observation that had one; 0 if none had.
    run: u64,
    intents: Intents,
    log: Option<Box<dyn IntentLog>>,
    /// The sentences on recent steps, each with its end.
    notices: BTreeMap<String, Instant>,
    /// The precondition at which the latest request has ended. The leader makes such an instance
    /// idle and asks again only much later, so a request to be idle does not clear this. Nor does a
    /// plan that waits before it gets to that step.
    unmet: Option<String>,
    /// By problem: why its step has failed or was not tried.
    problems: BTreeMap<String, Problem>,
}

struct Problem {
    sentence: String,
    at: Instant,
}

impl std::fmt::Debug for Reconciler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reconciler").finish_non_exhaustive()
    }
}

impl Reconciler {
    /// Makes the reconciler of a store. Its record of destructive acts is kept in memory only.
    pub fn new(store: impl Store) -> Self {
        Self {
            store: Box::new(store),
            state: LoopState::default(),
            presence: None,
        }
    }

    /// Keeps the record of destructive acts in this log.
    #[must_use]
    pub fn with_log(mut self, log: impl IntentLog + 'static) -> Self {
        self.state.intents = log.load();
        self.state.log = Some(Box::new(log));
        self
    }

    /// Names the [run](Store::run_number) that an earlier process has reported, which counts until
    /// the first observation.
    #[must_use]
    pub fn after_run(mut self, run: u64) -> Self {
        self.state.run = run;
        self
    }

    /// Adds a watch on the store's process. An exit is then reported at once, even while a call of
    /// the store hangs.
    #[must_use]
    pub fn with_presence(mut self, presence: PresenceWatch) -> Self {
        self.presence = Some(presence);
        self
    }

    /// The watch on the store's process, if it has one.
    #[must_use]
    pub fn presence(&self) -> Option<PresenceWatch> {
        self.presence.clone()
    }

    /// Says whether the node is in maintenance. The end of a maintenance means that an operator has
    /// looked at the instance, so destructive acts that did not help before may be tried again.
    pub fn set_maintenance(&mut self, maintenance: Maintenance) {
        let before = std::mem::replace(&mut self.state.maintenance, maintenance);
        if before == Maintenance::On && maintenance == Maintenance::Off {
            self.state.change_intents(Intents::reset);
        }
    }

    /// Says what the instance should be. The repairs see this, also while the store is stopped.
    pub fn set_goal(&mut self, goal: Option<Goal>) {
        self.state.goal = goal;
    }

    /// Reads the facts, makes the repairs that they demand, and says what the instance is.
    pub async fn observe(&mut self) -> Observation {
        let mut seen = self.store.observe(&mut self.state).await;
        if seen.run != 0 {
            self.state.run = seen.run;
        }
        self.state.add_remarks(&mut seen);
        seen
    }

    /// Fulfils a request. `lease` is that of a primary.
    ///
    /// # Errors
    /// Why the facts do not prove the request. A retry is always safe, and
    /// [`StoreError::retry_helps`] says whether it can help.
    pub async fn carry_out(
        &mut self,
        request: StoreRequest,
        lease: Option<Validity>,
    ) -> Result<Proof, StoreError> {
        let is_of_members = matches!(request.of_primary(), Some((_, Aspect::Members)));
        let state = &mut self.state;
        let mut proof = self.store.carry_out(state, request, lease).await?;
        // The data of a primary are the reference, whatever the journal has said.
        if is_of_members {
            state.change_intents(Intents::accept_loss);
        }
        if state.intents.is_lost() {
            proof.position = Position::Unknown;
        }
        Ok(proof)
    }

    /// Fences the instance and ends its replication, for the time in which no node directs it.
    pub(crate) async fn make_idle(&mut self) -> Result<(), StoreError> {
        self.carry_out(StoreRequest::Fence(FenceKind::Full), None)
            .await?;
        if matches!(self.observe().await.role, Observed::Following { .. }) {
            let detach = StoreRequest::Reach {
                goal: Goal::Idle,
                aspect: Aspect::Role,
            };
            self.carry_out(detach, None).await?;
        }
        Ok(())
    }

    /// As [`Store::changed`].
    pub async fn changed(&mut self) {
        self.store.changed().await;
    }
}

/// A [`Store`] of any type, with the loop.
trait AnyStore: Send {
    fn observe<'a>(&'a mut self, state: &'a mut LoopState) -> BoxFuture<'a, Observation>;

    fn carry_out<'a>(
        &'a mut self,
        state: &'a mut LoopState,
        request: StoreRequest,
        lease: Option<Validity>,
    ) -> BoxFuture<'a, Result<Proof, StoreError>>;

    fn changed(&mut self) -> BoxFuture<'_, ()>;
}

impl<S: Store> AnyStore for S {
    fn observe<'a>(&'a mut self, state: &'a mut LoopState) -> BoxFuture<'a, Observation> {
        Box::pin(async {
            let observed = observe_and_repair(self, state).await;
            observed.unwrap_or_else(|error| unreadable(&error))
        })
    }

    fn carry_out<'a>(
        &'a mut self,
        state: &'a mut LoopState,
        request: StoreRequest,
        lease: Option<Validity>,
    ) -> BoxFuture<'a, Result<Proof, StoreError>> {
        Box::pin(carry_out(self, state, request, WriteAccess { lease }))
    }

    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(Store::changed(self))
    }
}

async fn carry_out<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    mut request: StoreRequest,
    access: WriteAccess,
) -> Result<Proof, StoreError> {
    store.accept(&mut request).await?;
    let outcome = match &request {
        StoreRequest::Reach { goal, aspect } => {
            let mut attempt = Attempt::new(*aspect);
            match reach(store, state, goal, &mut attempt, &access).await {
                Ok((proof, facts)) => Ok((proof, Some(facts))),
                Err(error) if attempt.taken.is_empty() => Err(error),
                Err(error) => Err(error.after_a_step()),
            }
        }
        StoreRequest::Fence(kind) => match fence(store, state, *kind, &access).await {
            Ok(position) => Ok((Proof::at(position), None)),
            Err(error) => Err(error.after_a_step()),
        },
        StoreRequest::Rebuild(epoch) => store.rebuild(*epoch).map(|()| {
            state.change_intents(Intents::forget_attempts);
            (Proof::at(Position::Unknown), None)
        }),
        StoreRequest::Probe(primary) => store.answers(primary).await.map(|sees_primary| {
            let proof = Proof {
                sees_primary,
                ..Proof::at(Position::Unknown)
            };
            (proof, None)
        }),
    };
    store.concluded(&request, outcome.as_ref().map(|(_, facts)| facts.as_ref()));
    outcome.map(|(proof, _)| proof)
}

/// Returns the proof of the goal, and the facts that gave it.
async fn reach<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    goal: &Goal,
    attempt: &mut Attempt<S::Step>,
    access: &WriteAccess,
) -> Result<(Proof, S::Facts), StoreError> {
    let began = Instant::now();
    let mut stepped = began;
    loop {
        let facts = store.read(Purpose::Goal(goal, attempt.aspect)).await?;
        if goal.relies_on_data(attempt.aspect) && state.is_unreported(store.run_number(&facts)) {
            return Err(StoreError::Refused {
                what: "the leader's request".to_owned(),
                answer: "this instance may have lost writes since it was last observed, as in a restart. Tenure decides \
                         again by itself; `tenure explain` shows the outcome"
                    .to_owned(),
            });
        }
        attempt.waited = began.elapsed();
        attempt.since_step = stepped.elapsed();
        attempt.open_intent = state.intents.open().cloned();
        let next = S::plan(&facts, goal, attempt);
        if *goal != Goal::Idle && !matches!(next, Next::NotYet(_) | Next::Wait(_)) {
            state.unmet = None;
        }
        let planned = match next {
            Next::Take(planned) => planned,
            Next::Reached(proof) => return Ok((proof, facts)),
            Next::NotYet(what) => return Err(StoreError::UnderWay { what }),
            Next::Blocked(why) => return Err(StoreError::Blocked(why)),
            Next::CloseIntent if attempt.open_intent.is_none() => {
                let what = "the store's plan closes an act that is not open".to_owned();
                return Err(StoreError::Stalled { what });
            }
            Next::CloseIntent => {
                state.change_intents(Intents::close);
                continue;
            }
            // A store that reads from memory would otherwise keep the thread that renews the
            // leases.
            Next::Wait(Duration::ZERO) => {
                tokio::task::yield_now().await;
                continue;
            }
            Next::Wait(pause) => {
                sleep(pause).await;
                continue;
            }
        };
        if attempt.taken.len() == Attempt::<S::Step>::STEPS_MAX {
            let what = format!("{} has had no effect so far", planned.step);
            return Err(StoreError::Stalled { what });
        }
        let maintenance = state.maintenance;
        let admitted =
            state.change_intents(|intents| planned.admit(maintenance, intents, wall_clock()));
        if let Err(unmet @ Withheld::Unmet { .. }) = &admitted {
            state.unmet = Some(unmet.to_string());
        }
        let admitted = admitted?;
        tracing::debug!(step = ?planned.step, after_us = attempt.waited.as_micros(), "step");
        let ran = take(store, state, &planned, admitted, &facts, access).await;
        attempt.taken.push(planned.step);
        ran?;
        stepped = Instant::now();
    }
}

/// Takes a step that was admitted. This is the only caller of [`Store::run`].
async fn take<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    planned: &Planned<S::Step>,
    admitted: Admitted,
    facts: &S::Facts,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    if let Some(log) = state
        .log
        .as_mut()
        .filter(|_| admitted != Admitted::Harmless)
    {
        log.flush().await?;
    }
    let ran = store.run(&planned.step, facts, access).await;
    if let (Admitted::Begins, StepKind::Destructive(intent)) = (admitted, &planned.kind) {
        if matches!(ran, Err(StoreError::Blocked(_))) {
            state.change_intents(Intents::withdraw);
        } else {
            state.notice(format!(
                "the agent began {}, because {}",
                intent.what, intent.why
            ));
        }
    }
    ran?;
    for notice in &planned.notices {
        state.notice(notice.clone());
    }
    Ok(())
}

async fn fence<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    kind: FenceKind,
    access: &WriteAccess,
) -> Result<Position, StoreError> {
    let fenced = store.fence(kind, access).await?;
    if let FenceResult::At(position) = fenced {
        return Ok(position);
    }
    let facts = store.read(Purpose::Observation).await?;
    let seen = store.report(facts);
    let what = match (seen.presence, seen.role) {
        (Presence::Exited, _)
        | (_, Observed::Fenced | Observed::Following { .. } | Observed::Peer) => {
            // Promise 3: the leader does not know of a restart yet, and would take this position
            // for that of intact data.
            let is_restarted = state.is_unreported(seen.run);
            return Ok(if is_restarted {
                Position::Unknown
            } else {
                seen.position
            });
        }
        (_, Observed::Nothing) => seen.note.to_string(),
        (_, Observed::Writable) => wording::role_not_shown(seen.role),
    };
    Err(StoreError::UnderWay { what })
}

async fn observe_and_repair<S: Store>(
    store: &mut S,
    state: &mut LoopState,
) -> Result<Observation, StoreError> {
    let mut facts = store.read(Purpose::Observation).await?;
    let upkeep = Upkeep {
        goal: state.goal.as_ref(),
        open_intent: state.intents.open(),
        maintenance: state.maintenance,
    };
    let repairs = S::repairs(&facts, upkeep);
    if repairs.closes_intent {
        state.change_intents(Intents::close);
    }
    let mut has_run = false;
    let mut postponed = None;
    for repair in repairs.steps {
        let maintenance = state.maintenance;
        let ran = match state
            .change_intents(|intents| repair.admit(maintenance, intents, wall_clock()))
        {
            Ok(admitted) => {
                has_run = true;
                let access = WriteAccess { lease: None };
                take(store, state, &repair.planned, admitted, &facts, &access).await
            }
            Err(why @ (Withheld::Maintenance { .. } | Withheld::MaintenanceUnknown { .. })) => {
                postponed.get_or_insert(why);
                continue;
            }
            Err(withheld) => Err(withheld.into()),
        };
        let is_silent = matches!(ran, Err(StoreError::TimedOut { .. }));
        state.note_repair(repair, ran);
        // Each further repair would wait as long, and delay the next request.
        if is_silent {
            break;
        }
    }
    if has_run {
        facts = store.read(Purpose::Observation).await?;
    }
    let mut seen = store.report(facts);
    // An operator who works on a running store expects no repairs, but may wonder why a stopped one
    // is not started.
    if seen.presence != Presence::Running {
        warn(&mut seen, postponed.map(|why| why.to_string()));
    }
    Ok(seen)
}

/// The observation of an instance whose facts cannot be read. That says nothing about its process.
fn unreadable(error: &StoreError) -> Observation {
    Observation {
        health: Health::Failing,
        note: Note::truncated(&error.to_string()),
        ..Observation::nothing()
    }
}

impl LoopState {
    /// Whether the leader believes the instance to have other data than those of this run.
    fn is_unreported(&self, run: u64) -> bool {
        self.run != 0 && self.run != run
    }

    fn change_intents<T>(&mut self, change: impl FnOnce(&mut Intents) -> T) -> T {
        let before = self.intents.clone();
        let result = change(&mut self.intents);
        if let Some(log) = self.log.as_mut().filter(|_| self.intents != before) {
            log.save(self.intents.clone());
        }
        result
    }

    fn notice(&mut self, sentence: String) {
        let until = Instant::now() + NOTICE_FOR;
        if self.notices.insert(sentence.clone(), until).is_none() {
            tracing::warn!("{sentence}");
        }
    }

    fn note_repair<Step>(&mut self, repair: Repair<Step>, ran: Result<(), StoreError>) {
        let Err(error) = ran else {
            self.problems.remove(&repair.problem);
            return;
        };
        let sentence = format!("{}: {error}", repair.problem);
        if !self.problems.contains_key(&repair.problem) {
            tracing::warn!("{sentence}");
        }
        let at = Instant::now();
        self.problems
            .insert(repair.problem, Problem { sentence, at });
    }

    /// Adds to an observation what only the loop knows.
    fn add_remarks(&mut self, seen: &mut Observation) {
        // A store may have put the error of the request into its remark.
        let unmet = self
            .unmet
            .clone()
            .filter(|unmet| !seen.note.as_str().contains(unmet))
            .map(|unmet| {
                format!("{unmet} (Tenure checks again by itself, which can take over a minute)")
            });
        warn(seen, unmet);
        self.problems
            .retain(|_, problem| problem.at.elapsed() < PROBLEM_FOR);
        for problem in self.problems.values() {
            warn(seen, Some(problem.sentence.clone()));
        }
        self.notices.retain(|_, until| Instant::now() < *until);
        if !self.notices.is_empty() {
            let own = Some(seen.note.as_str()).filter(|note| !note.is_empty());
            let all = own
                .into_iter()
                .chain(self.notices.keys().map(String::as_str));
            seen.note = Note::truncated(&Vec::from_iter(all).join("; "));
        }
        seen.facts.destroyed = self.intents.recent(wall_clock()).map(|(intent, at)| {
            Note::truncated(&format!(
                "the agent began {} at {at}, because {}",
                intent.what, intent.why
            ))
        });
        if self.intents.is_lost() {
            seen.position = Position::Unknown;
            seen.facts.never_primary = true;
            warn(seen, Some(LOST_JOURNAL.to_owned()));
        }
    }
}

/// Puts a warning in front of an observation's remark. A healthy instance becomes degraded.
pub fn warn(seen: &mut Observation, warning: Option<String>) {
    let Some(warning) = warning else {
        return;
    };
    let said = [warning.as_str(), seen.note.as_str()];
    let said: Vec<&str> = said.into_iter().filter(|text| !text.is_empty()).collect();
    seen.note = Note::truncated(&said.join("; "));
    if seen.health == Health::Healthy {
        seen.health = Health::Degraded;
    }
}

fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp(u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX))
}
