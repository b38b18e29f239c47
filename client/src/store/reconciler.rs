//! Runs the loop that brings a store to a goal: read the facts, choose one step, take it, and read
//! again. It serves every kind of store, in the agent and in the library alike. The core's
//! [`Reconciliation`] makes all of its decisions, and this module adds the calls of the store, the
//! journal and the clocks.
//!
//! The loop pursues a goal only while a request of the agent's state machine runs. Between requests
//! it passes the facts of each observation to [`Store::repairs`], which starts a stopped store and
//! restores what somebody has changed. Repairs never let writes in, because they could otherwise
//! promote an instance whose lease has ended.
//!
//! Every function that changes a store takes a `WriteAccess`, which only `run`, `fence` and
//! `restart` receive. The exceptions are `tenure adopt`, `tenure service leave` and the helper,
//! which run outside the agent, and the test writes and the proxy's barriers, which act as clients
//! of the store in tasks of their own.

#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use tenure_core::failover::store::{
    AdmittedStep, Aspect, FenceKind, Goal, Intents, LoopTime, Maintenance, Observation, Observed,
    Proof, Pursuit, Reconciliation, RepairRound, StepOutcome, StoreRequest, Turn,
};
use tenure_core::records::Health;
use tenure_core::values::{Note, Position, Timestamp};
use tokio::time::{Instant, sleep};

use super::{FenceResult, PresenceWatch, Purpose, Store, StoreError, Validity, WriteAccess};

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

/// What the loop has beside the store.
struct LoopState {
    core: Reconciliation,
    /// What the instance should be, for the repairs.
    goal: Option<Goal>,
    log: Option<Box<dyn IntentLog>>,
    /// The origin of [`LoopTime::elapsed`].
    began: Instant,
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
            state: LoopState {
                core: Reconciliation::default(),
                goal: None,
                log: None,
                began: Instant::now(),
            },
            presence: None,
        }
    }

    /// Keeps the record of destructive acts in this log.
    #[must_use]
    pub fn with_log(mut self, log: impl IntentLog + 'static) -> Self {
        self.state.core = Reconciliation::resumed(log.load(), self.state.core.reported_run());
        self.state.log = Some(Box::new(log));
        self
    }

    /// Names the [run](Store::run_number) that an earlier process has reported, which counts until
    /// the first observation.
    #[must_use]
    pub fn after_run(mut self, run: u64) -> Self {
        self.state.core = Reconciliation::resumed(self.state.core.intents().clone(), run);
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

    /// As [`Reconciliation::set_maintenance`].
    pub fn set_maintenance(&mut self, maintenance: Maintenance) {
        let has_ended = self
            .state
            .decide(|core, _| core.set_maintenance(maintenance));
        if has_ended {
            self.store.maintained();
        }
    }

    /// Says what the instance should be. The repairs see this, also while the store is stopped.
    pub fn set_goal(&mut self, goal: Option<Goal>) {
        let is_primary = |goal: &Option<Goal>| matches!(goal, Some(Goal::Primary(_)));
        if is_primary(&goal) && !is_primary(&self.state.goal) {
            self.store.chosen();
        }
        self.state.goal = goal;
    }

    /// Reads the facts, makes the repairs that they demand, and says what the instance is.
    pub async fn observe(&mut self) -> Observation {
        let mut seen = self.store.observe(&mut self.state).await;
        self.state.decide(|core, now| core.observed(&mut seen, now));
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
        self.store.carry_out(&mut self.state, request, lease).await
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

    fn chosen(&mut self);

    fn maintained(&mut self);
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

    fn chosen(&mut self) {
        Store::chosen(self);
    }

    fn maintained(&mut self) {
        Store::maintained(self);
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
            let mut pursuit = Pursuit::new(*aspect, state.now());
            match reach(store, state, goal, &mut pursuit, &access).await {
                Ok((proof, facts)) => Ok((proof, Some(facts))),
                Err(error) if pursuit.has_stepped() => Err(error.after_a_step()),
                Err(error) => Err(error),
            }
        }
        StoreRequest::Fence(kind) => match fence(store, state, *kind, &access).await {
            Ok(position) => Ok((Proof::at(position), None)),
            Err(error) => Err(error.after_a_step()),
        },
        StoreRequest::Rebuild(epoch) => store
            .rebuild(*epoch)
            .map(|()| (Proof::at(Position::Unknown), None)),
        StoreRequest::Restart => {
            let begun = store.restart(&access).await;
            begun.map(|()| (Proof::at(Position::Unknown), None))
        }
        StoreRequest::Verify => store
            .verify()
            .map(|()| (Proof::at(Position::Unknown), None)),
        StoreRequest::Probe(primary) => store.answers(primary).await.map(|sees_primary| {
            let proof = Proof {
                sees_primary,
                ..Proof::at(Position::Unknown)
            };
            (proof, None)
        }),
    };
    store.concluded(&request, outcome.as_ref().map(|(_, facts)| facts.as_ref()));
    let (proof, _) = outcome?;
    Ok(state.decide(|core, _| core.fulfilled(&request, proof)))
}

/// Returns the proof of the goal, and the facts that gave it.
async fn reach<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    goal: &Goal,
    pursuit: &mut Pursuit<S::Step>,
    access: &WriteAccess,
) -> Result<(Proof, S::Facts), StoreError> {
    let began = Instant::now();
    loop {
        let facts = store.read(Purpose::Goal(goal, pursuit.aspect())).await?;
        let run = store.run_number(&facts);
        let turn = state.decide(|core, now| {
            pursuit.turn(
                core,
                goal,
                run,
                |attempt| S::plan(&facts, goal, attempt),
                now,
            )
        });
        match turn? {
            Turn::Reached(proof) => return Ok((proof, facts)),
            // A store that reads from memory would otherwise keep the thread that renews the
            // leases.
            Turn::ReadAgain(Duration::ZERO) => tokio::task::yield_now().await,
            Turn::ReadAgain(pause) => sleep(pause).await,
            Turn::Take(step) => {
                tracing::debug!(step = ?step.step(), after_us = began.elapsed().as_micros(), "step");
                let (outcome, ran) = take(store, state, &step, &facts, access).await;
                state.decide(|core, now| pursuit.took(core, step, &outcome, now));
                ran?;
            }
        }
    }
}

/// Takes a step, and says how it has ended. This is the only caller of [`Store::run`].
async fn take<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    step: &AdmittedStep<S::Step>,
    facts: &S::Facts,
    access: &WriteAccess,
) -> (StepOutcome, Result<(), StoreError>) {
    if let Some(log) = state.log.as_mut().filter(|_| step.is_journalled())
        && let Err(error) = log.flush().await
    {
        return (StepOutcome::NotBegun(error.to_string()), Err(error));
    }
    let ran = store.run(step.step(), facts, access).await;
    let outcome = match &ran {
        Ok(()) => StepOutcome::Done,
        Err(error @ StoreError::Blocked(_)) => StepOutcome::NotBegun(error.to_string()),
        Err(error @ StoreError::TimedOut { .. }) => StepOutcome::Silent(error.to_string()),
        Err(error) => StepOutcome::Failed(error.to_string()),
    };
    (outcome, ran)
}

async fn fence<S: Store>(
    store: &mut S,
    state: &mut LoopState,
    kind: FenceKind,
    access: &WriteAccess,
) -> Result<Position, StoreError> {
    match store.fence(kind, access).await? {
        FenceResult::At(position) => Ok(position),
        FenceResult::ReadBack => {
            let facts = store.read(Purpose::Observation).await?;
            Ok(state.core.fenced_at(store.report(facts))?)
        }
    }
}

async fn observe_and_repair<S: Store>(
    store: &mut S,
    state: &mut LoopState,
) -> Result<Observation, StoreError> {
    let mut facts = store.read(Purpose::Observation).await?;
    let goal = state.goal.clone();
    let mut round = state.decide(|core, _| {
        RepairRound::new(core, goal.as_ref(), |upkeep| S::repairs(&facts, upkeep))
    });
    while let Some(repair) = state.decide(|core, now| round.admit_next(core, now)) {
        let access = WriteAccess { lease: None };
        let (outcome, _) = take(store, state, &repair.step, &facts, &access).await;
        state.decide(|core, now| round.took(core, repair, &outcome, now));
    }
    if round.has_stepped() {
        facts = store.read(Purpose::Observation).await?;
    }
    let mut seen = store.report(facts);
    round.finish(&mut seen);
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
    fn now(&self) -> LoopTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let millis = since.unwrap_or_default().as_millis();
        LoopTime {
            elapsed: self.began.elapsed(),
            wall: Timestamp(u64::try_from(millis).unwrap_or(u64::MAX)),
        }
    }

    /// Calls the core, and then saves and logs what that has changed. No `await` may lie between
    /// the two, because the caller may drop the future there.
    fn decide<T>(&mut self, call: impl FnOnce(&mut Reconciliation, LoopTime) -> T) -> T {
        let before = self.core.intents().clone();
        let now = self.now();
        let result = call(&mut self.core, now);
        if let Some(log) = self.log.as_mut().filter(|_| *self.core.intents() != before) {
            log.save(self.core.intents().clone());
        }
        for sentence in self.core.take_news() {
            tracing::warn!("{sentence}");
        }
        result
    }
}
