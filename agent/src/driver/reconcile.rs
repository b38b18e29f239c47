//! The one loop that brings a store to a goal: read the facts, choose one step, take it, and read again.
//!
//! The result of a step proves nothing. A step may fail after its effect, and its future may be dropped at any time.
//! So only [`ReconciledStore::next_step`] says that a goal is reached, and it knows nothing but the facts that were just read.
//!
//! The loop pursues a goal only while the core's action runs. Between actions it makes [`ReconciledStore::repairs`], and those
//! never let writes in. Otherwise a driver could promote an instance whose lease has ended.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::sync::Arc;
use std::time::Duration;

use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{Endpoint, Epoch, Millis, NodeId, Note, Position};
use tokio::time::{Instant, sleep};

pub use super::journal::{Intent, Journal, Notes};
use super::store::{Supervisor, warn};
use super::{CopyDriver, Driver, DriverError, DriverFuture, Inspection, PresenceWatch, ProbeTimes};

/// An action ends after this many steps, because its steps have no effect then.
const STEPS_MAX: usize = 64;
/// How long the instance's remark names a repair, so that an operator can see it.
const DONE_LOGGED_FOR: Duration = Duration::from_secs(60);
/// How long it names a repair that has failed. A store lists each repair at least once a second.
const FAILED_LOGGED_FOR: Duration = Duration::from_secs(3);

/// What must hold for an instance. Each goal is that of the [`Action`] with the same fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreGoal {
    /// It takes writes.
    Primary {
        /// The epoch of the promotion.
        epoch: Epoch,
        /// How many replicas a client should wait for.
        write_acks: u32,
        /// Whether the store must enforce `write_acks`.
        strict: bool,
    },
    /// Only these replicas are attached, and no other can attach.
    Members(BTreeMap<NodeId, Endpoint>),
    /// It holds writes back, for this long at most.
    Paused(Millis),
    /// It holds no writes back.
    Resumed,
    /// It follows a primary. The link need not be up yet.
    Replica {
        /// The epoch of the primary.
        epoch: Epoch,
        /// Where the primary is reached.
        primary: Endpoint,
    },
    /// It receives nothing.
    Detached,
    /// Its position is known.
    Measured,
}

impl Display for StoreGoal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primary { epoch, .. } => write!(f, "promoting the instance in epoch {epoch}"),
            Self::Members(_) => f.write_str("setting which replicas may attach"),
            Self::Paused(_) => f.write_str("pausing writes"),
            Self::Resumed => f.write_str("resuming writes"),
            Self::Replica { primary, .. } => write!(f, "setting up replication from {primary}"),
            Self::Detached => f.write_str("stopping replication"),
            Self::Measured => f.write_str("reading the replication position"),
        }
    }
}

/// What the loop must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next<Step> {
    /// Take this step.
    Step(Step),
    /// Write the intent into the journal, and then take this step. The store closes the journal's entry when the act
    /// has ended. In maintenance the loop takes no such step.
    Destroy(Intent, Step),
    /// The facts prove the goal.
    Reached(ActionResult),
    /// Read again after this time. The store must limit its waits by [`Attempt::waited`].
    Wait(Duration),
    /// The goal cannot be reached now, for this reason. The core tries again.
    NotYet(String),
    /// Only an operator can help. The text says how.
    Blocked(String),
}

/// What the loop has done so far for the present action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt<Step> {
    /// The time since the action began.
    pub waited: Duration,
    /// The time since the latest step ended, or else since the action began.
    pub since_step: Duration,
    /// The steps that the store has answered, the latest last.
    pub taken: Vec<Step>,
    /// Whether the node is in maintenance.
    pub in_maintenance: bool,
}

impl<Step> Default for Attempt<Step> {
    fn default() -> Self {
        Self {
            waited: Duration::ZERO,
            since_step: Duration::ZERO,
            taken: Vec::new(),
            in_maintenance: false,
        }
    }
}

impl<Step> Attempt<Step> {
    /// How many of the steps so far are of this kind.
    pub fn count(&self, is_of_kind: impl Fn(&Step) -> bool) -> usize {
        self.taken.iter().filter(|step| is_of_kind(step)).count()
    }
}

/// A step that restores something which the agent relies on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair<Step> {
    /// The step.
    pub step: Step,
    /// What is wrong. The remark puts the error after it if the step fails.
    pub error: String,
    /// What operators read after the step. Empty for routine.
    pub logged: Vec<String>,
    /// Whether the step keeps writes or acknowledgements out. Only such steps run in maintenance.
    pub is_fence: bool,
}

impl<Step> Repair<Step> {
    /// A routine repair that does not run in maintenance.
    pub fn new(error: impl Into<String>, step: Step) -> Self {
        Self {
            step,
            error: error.into(),
            logged: Vec::new(),
            is_fence: false,
        }
    }

    /// Makes the repair part of the fence.
    #[must_use]
    pub fn of_fence(self) -> Self {
        Self {
            is_fence: true,
            ..self
        }
    }

    /// Adds sentences for operators.
    #[must_use]
    pub fn telling(mut self, logged: impl IntoIterator<Item = String>) -> Self {
        self.logged.extend(logged);
        self
    }
}

/// A kind of store. Every future may be dropped at any time, and must end within a bounded time.
pub trait ReconciledStore: Send + 'static {
    /// All that [`Self::next_step`] may know: what was just read, and the notes of the journal.
    type Facts: Send + Sync;
    /// One request to the store, which is safe to repeat. Its `Debug` form goes into the log, so it must hide secrets.
    /// Its `Display` form is for operators, and names an activity, such as "stopping replication".
    type Step: Debug + Display + Send + Sync;
    /// What the store cannot tell after a restart of the agent.
    type Notes: Notes;

    /// Reads the facts that this goal needs. It first ends all abandoned requests, so that none takes effect later.
    ///
    /// # Errors
    /// The store does not answer, or it is not the process that was observed last. A retry is safe.
    fn read(
        &mut self,
        goal: &StoreGoal,
    ) -> impl Future<Output = Result<Self::Facts, DriverError>> + Send;

    /// Chooses what to do. This is a pure function.
    fn next_step(
        facts: &Self::Facts,
        goal: &StoreGoal,
        attempt: &Attempt<Self::Step>,
    ) -> Next<Self::Step>;

    /// Takes a step that was chosen from these facts.
    ///
    /// # Errors
    /// The step may have taken effect all the same.
    fn run(
        &mut self,
        step: &Self::Step,
        facts: &Self::Facts,
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// What operators read after a step towards a goal, if it affects somebody else. This is a pure function.
    fn notices(_step: &Self::Step, _facts: &Self::Facts) -> Vec<String> {
        Vec::new()
    }

    /// Hears that an action has ended: with the facts that proved its goal, or with an error.
    fn ended(&mut self, goal: &StoreGoal, result: Result<&Self::Facts, &DriverError>);

    /// The fast path of [`Action::Fence`]. It reads nothing first, and ends with the read that proves it.
    ///
    /// # Errors
    /// The instance may still take writes. A retry is safe.
    fn fence(
        &mut self,
        orderly: bool,
    ) -> impl Future<Output = Result<Position, DriverError>> + Send;

    /// Whether another instance answers.
    ///
    /// # Errors
    /// The driver cannot tell. A retry is safe.
    fn sees(
        &mut self,
        primary: &Endpoint,
    ) -> impl Future<Output = Result<bool, DriverError>> + Send;

    /// Reads the facts of an observation.
    ///
    /// # Errors
    /// The observation of an instance that cannot be read.
    fn look(
        &mut self,
        in_maintenance: bool,
    ) -> impl Future<Output = Result<Self::Facts, Box<Observation>>> + Send;

    /// The steps that restore what somebody has changed. None may let writes in. This is a pure function.
    fn repairs(facts: &Self::Facts) -> Vec<Repair<Self::Step>>;

    /// Makes the observation of these facts.
    fn report(
        &mut self,
        facts: Self::Facts,
        in_maintenance: bool,
    ) -> impl Future<Output = Observation> + Send;

    /// The store's journal.
    fn journal(&mut self) -> &mut Journal<Self::Notes>;

    /// The supervisor of the store's process, if the agent has one.
    fn supervisor(&mut self) -> Option<&mut Supervisor>;

    /// As [`Driver::presence`].
    fn presence(&mut self) -> PresenceWatch;

    /// As [`Driver::release`].
    ///
    /// # Errors
    /// As there.
    fn release(&mut self) -> impl Future<Output = Result<Vec<String>, DriverError>> + Send {
        async { Ok(Vec::new()) }
    }

    /// As [`Driver::inspect`].
    fn inspect(
        &mut self,
        _other: Option<&Endpoint>,
    ) -> impl Future<Output = Option<Inspection>> + Send {
        async { None }
    }

    /// As [`Driver::test_write`].
    fn test_write(
        &mut self,
        _at: &Endpoint,
        _epoch: Epoch,
        _acks: u32,
    ) -> impl Future<Output = Option<bool>> + Send {
        async { None }
    }

    /// As [`Driver::look_again_within`].
    fn look_again_within(&self) -> Option<Duration> {
        None
    }

    /// As [`Driver::copy_driver`].
    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        None
    }
}

/// The driver of a [`ReconciledStore`].
#[derive(Debug)]
pub struct Reconciler<S> {
    store: S,
    in_maintenance: bool,
    /// The sentences on recent repairs and destructions, each with its end.
    logged: BTreeMap<String, Instant>,
    /// By trouble: the error of its repair, and when that was.
    failed: BTreeMap<String, (String, Instant)>,
}

impl<S: ReconciledStore> Reconciler<S> {
    /// Makes the driver.
    pub fn new(store: S) -> Self {
        Self {
            store,
            in_maintenance: false,
            logged: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    async fn carry_out(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        let action = match self.store.supervisor() {
            Some(supervisor) => supervisor.admit(action).await?,
            None => action,
        };
        let mut result = match action.clone() {
            Action::Fence { orderly } => {
                let fenced = self.store.fence(orderly).await;
                ActionResult::At(fenced.map_err(DriverError::after_a_step)?)
            }
            Action::Probe { primary } => ActionResult::Sees(self.store.sees(&primary).await?),
            Action::Promote {
                epoch,
                write_acks,
                strict,
            } => {
                self.reach(&StoreGoal::Primary {
                    epoch,
                    write_acks,
                    strict,
                })
                .await?
            }
            Action::Follow { epoch, primary } => {
                self.reach(&StoreGoal::Replica { epoch, primary }).await?
            }
            Action::Permit { members } => self.reach(&StoreGoal::Members(members)).await?,
            Action::Quiesce { lasting } => self.reach(&StoreGoal::Paused(lasting)).await?,
            Action::Resume => self.reach(&StoreGoal::Resumed).await?,
            Action::Detach => self.reach(&StoreGoal::Detached).await?,
            Action::Measure => self.reach(&StoreGoal::Measured).await?,
        };
        if let Some(supervisor) = self.store.supervisor() {
            supervisor.action_succeeded(&action);
        }
        let journal = self.store.journal();
        // Only a primary gets this action. Its data are the reference, whatever the journal has said.
        if matches!(action, Action::Permit { .. }) {
            journal.start_anew();
        }
        if let ActionResult::At(position) = &mut result
            && journal.is_lost()
        {
            *position = Position::Unknown;
        }
        Ok(result)
    }

    async fn reach(&mut self, goal: &StoreGoal) -> Result<ActionResult, DriverError> {
        let mut attempt = Attempt {
            in_maintenance: self.in_maintenance,
            ..Attempt::default()
        };
        let reached = self.pursue(goal, &mut attempt).await;
        self.store
            .ended(goal, reached.as_ref().map(|(_, facts)| facts));
        match reached {
            Ok((result, _)) => Ok(result),
            Err(error) if attempt.taken.is_empty() => Err(error),
            Err(error) => Err(error.after_a_step()),
        }
    }

    async fn pursue(
        &mut self,
        goal: &StoreGoal,
        attempt: &mut Attempt<S::Step>,
    ) -> Result<(ActionResult, S::Facts), DriverError> {
        let began = Instant::now();
        let mut stepped = began;
        loop {
            let facts = self.store.read(goal).await?;
            (attempt.waited, attempt.since_step) = (began.elapsed(), stepped.elapsed());
            let mut logged = None;
            let step = match S::next_step(&facts, goal, attempt) {
                Next::Reached(result) => return Ok((result, facts)),
                Next::NotYet(what) => return Err(DriverError::UnderWay { what }),
                Next::Blocked(why) => return Err(DriverError::Blocked(why)),
                Next::Wait(pause) => {
                    if !pause.is_zero() {
                        sleep(pause).await;
                    }
                    continue;
                }
                Next::Step(step) => step,
                Next::Destroy(Intent { what, .. }, _) if self.in_maintenance => {
                    let what = format!("{what} is postponed until the node leaves maintenance");
                    return Err(DriverError::UnderWay { what });
                }
                Next::Destroy(intent, step) => {
                    let is_new = self.store.journal().begin(&intent).await?;
                    logged = is_new.then(|| {
                        format!("the agent began {}, because {}", intent.what, intent.why)
                    });
                    step
                }
            };
            if attempt.taken.len() == STEPS_MAX {
                return Err(DriverError::UnderWay {
                    what: format!("{step} has had no effect so far"),
                });
            }
            tracing::debug!(?step, after_us = attempt.waited.as_micros(), "step");
            let ran = self.store.run(&step, &facts).await;
            if ran.is_ok() {
                S::notices(&step, &facts)
                    .into_iter()
                    .for_each(|it| self.tell(it));
            }
            attempt.taken.push(step);
            match (logged, &ran) {
                (Some(_), Err(DriverError::Blocked(_))) => self.store.journal().withdraw(),
                (Some(logged), _) => self.tell(logged),
                (None, _) => {}
            }
            ran?;
            stepped = Instant::now();
        }
    }

    async fn observe_and_repair(&mut self) -> Result<Observation, Box<Observation>> {
        let in_maintenance = self.in_maintenance;
        let mut facts = self.store.look(in_maintenance).await?;
        let mut repairs = S::repairs(&facts);
        repairs.retain(|repair| repair.is_fence || !in_maintenance);
        let has_changed = !repairs.is_empty();
        for repair in repairs {
            let Err(error) = self.store.run(&repair.step, &facts).await else {
                self.failed.remove(&repair.error);
                repair
                    .logged
                    .into_iter()
                    .for_each(|logged| self.tell(logged));
                continue;
            };
            let is_silent = matches!(error, DriverError::TimedOut { .. });
            let said = format!("{}: {error}", repair.error);
            if self
                .failed
                .insert(repair.error, (said.clone(), Instant::now()))
                .is_none()
            {
                tracing::warn!("{said}");
            }
            // Each further repair would wait as long, and delay the next action.
            if is_silent {
                break;
            }
        }
        if has_changed {
            facts = self.store.look(in_maintenance).await?;
        }
        let mut seen = self.store.report(facts, in_maintenance).await;
        self.failed
            .retain(|_, (_, at)| at.elapsed() < FAILED_LOGGED_FOR);
        for (said, _) in self.failed.values() {
            warn(&mut seen, Some(said.clone()));
        }
        self.logged.retain(|_, until| Instant::now() < *until);
        if !self.logged.is_empty() {
            let said = [seen.note.as_str()].into_iter().filter(|it| !it.is_empty());
            let said: Vec<&str> = said.chain(self.logged.keys().map(String::as_str)).collect();
            seen.note = Note::truncated(&said.join("; "));
        }
        Ok(seen)
    }

    fn tell(&mut self, logged: String) {
        if self
            .logged
            .insert(logged.clone(), Instant::now() + DONE_LOGGED_FOR)
            .is_none()
        {
            tracing::warn!("{logged}");
        }
    }
}

impl<S: ReconciledStore> Driver for Reconciler<S> {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(async {
            let mut seen = self.observe_and_repair().await.unwrap_or_else(|seen| *seen);
            let journal = self.store.journal();
            seen.facts.destroyed = journal.recent().map(|it| Note::truncated(&it));
            if journal.is_lost() {
                (seen.position, seen.facts.never_primary) = (Position::Unknown, true);
                warn(&mut seen, Some(super::journal::LOST.to_owned()));
            }
            seen
        })
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(self.carry_out(action))
    }

    fn set_maintenance(&mut self, in_maintenance: bool) {
        if std::mem::replace(&mut self.in_maintenance, in_maintenance) && !in_maintenance {
            self.store.journal().reset();
        }
    }

    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        self.store.copy_driver()
    }

    fn look_again_within(&self) -> Option<Duration> {
        self.store.look_again_within()
    }

    fn release(&mut self) -> DriverFuture<'_, Result<Vec<String>, DriverError>> {
        Box::pin(self.store.release())
    }

    fn inspect<'a>(
        &'a mut self,
        other: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Option<Inspection>> {
        Box::pin(self.store.inspect(other))
    }

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        acks: u32,
    ) -> DriverFuture<'a, Option<bool>> {
        Box::pin(self.store.test_write(at, epoch, acks))
    }

    fn probe_times(&mut self) -> Option<ProbeTimes> {
        Some(self.store.supervisor()?.probe().times.clone())
    }

    fn presence(&mut self) -> PresenceWatch {
        self.store.presence()
    }
}
