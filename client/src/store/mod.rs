//! The one interface between Tenure and a kind of store. The agent's drivers implement it, and so
//! does a program with data of its own.
//!
//! Tenure says what an instance should be, as a [`Goal`]. A [`Reconciler`] then repeats three calls
//! until the facts prove that goal: [`read`](Store::read) the facts, [`plan`](Store::plan) one
//! step, and [`run`](Store::run) it. The result of a step proves nothing, because a step may fail
//! after its effect and may be cancelled at any time. Only the [`fence`](Store::fence) skips the
//! first read, because it must be fast and must work in every state.
//!
//! A store that can apply a whole goal at once uses [`Facts`] and has [`Goal`] as its only kind of
//! step, as `client/examples/store.rs` does.

pub(crate) mod describe;
mod error;
mod facts;
mod lease;
mod presence;
mod reconciler;
#[doc(hidden)]
pub mod test_lease;

pub use error::{StoreCause, StoreError};
pub use facts::{Facts, InstanceMode};
pub use lease::Validity;
pub use presence::{PresenceSender, PresenceWatch};
pub use reconciler::{IntentLog, Reconciler};
pub use tenure_core::failover::store::{
    Acks, Aspect, Attempt, FenceKind, Goal, Intent, Maintenance, Next, Observation, Observed,
    Planned, Precondition, PrimaryGoal, Proof, Repair, Repairs, StepKind, StoreRequest,
    StoreVersion, Upkeep, warn,
};

use std::fmt::{Debug, Display};
use tenure_core::values::{Endpoint, Position};

/// One instance of a service with data.
///
/// The store does its own replication. Tenure decides who is primary, and picks a successor that
/// has every acknowledged write.
///
/// Tenure calls these methods one at a time, on the thread that also keeps the lease, so they must
/// not block. It may drop any of their futures, for example to fence the instance. In the agent,
/// each call must end within a bounded time. A [`Node`](crate::Node) gives up a read after 1 s, and
/// a step or a fence after 5 s.
pub trait Store: Send + 'static {
    /// All that the plan may know.
    type Facts: Send + Sync;
    /// One change to the store, which is safe to repeat. Its `Debug` form goes into the log, so it
    /// must hide secrets. Its `Display` form is for operators, and names an activity, such as
    /// "stopping replication".
    type Step: Debug + Display + Send + Sync;

    /// Reads the facts, and changes nothing. For a goal, no command that was abandoned earlier may
    /// take effect after this has returned.
    ///
    /// # Errors
    /// The facts cannot be read. If they were for an observation, the instance counts as failing
    /// and operators see the error. A retry is safe.
    fn read(
        &mut self,
        purpose: Purpose<'_>,
    ) -> impl Future<Output = Result<Self::Facts, StoreError>> + Send;

    /// Chooses what to do next for the [aspect](Attempt::aspect) of a goal. This is a pure
    /// function.
    fn plan(facts: &Self::Facts, goal: &Goal, attempt: &Attempt<Self::Step>) -> Next<Self::Step>;

    /// Takes a step that was chosen from these facts.
    ///
    /// # Errors
    /// The step may have taken effect all the same. Tenure reads the facts again, and retries if
    /// they demand it.
    fn run(
        &mut self,
        step: &Self::Step,
        facts: &Self::Facts,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Makes the instance refuse every write, in any state. It may stop the process for that.
    ///
    /// # Errors
    /// The instance may still take writes. Tenure retries.
    fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<FenceResult, StoreError>> + Send;

    /// Says what the facts of an observation mean.
    fn report(&mut self, facts: Self::Facts) -> Observation;

    /// The [`Observation::run`] of the data from which the facts for a goal were read. If it is not
    /// the one that was reported last, the instance may lack writes unknown to the leader, so
    /// Tenure neither promotes nor measures it.
    fn run_number(&self, facts: &Self::Facts) -> u64;

    /// Chooses the steps that start a stopped store, or restore what somebody has changed. Tenure
    /// calls this with the facts of each observation. This is a pure function.
    fn repairs(_facts: &Self::Facts, _upkeep: Upkeep<'_>) -> Repairs<Self::Step> {
        Vec::new().into()
    }

    /// Whether the instance at this endpoint answers. None means that the store cannot tell. The
    /// leader waits longer for a silent primary whose instance answers, which helps only a store in
    /// another process.
    ///
    /// # Errors
    /// Why the store cannot tell. A retry is safe.
    fn answers(
        &mut self,
        _primary: &Endpoint,
    ) -> impl Future<Output = Result<Option<bool>, StoreError>> + Send {
        async { Ok(None) }
    }

    /// Notes that an operator has given up the instance's data. The next plan that makes it a
    /// replica in this epoch must replace all of them by a copy from the primary, once.
    ///
    /// # Errors
    /// [`StoreError::Blocked`] if the store cannot do that, which is the default. A retry is safe.
    fn rebuild(&mut self, _epoch: tenure_core::values::Epoch) -> Result<(), StoreError> {
        let why =
            "this driver cannot copy data. Replace the replica's data with the store's own tools";
        Err(StoreError::Blocked(why.to_owned()))
    }

    /// Begins to stop the store in order, and to start it again. It must take no writes afterwards.
    ///
    /// # Errors
    /// [`StoreError::Blocked`] if the store cannot do that, which is the default, or would not
    /// start again. A retry is safe.
    fn restart(&mut self, _: &WriteAccess) -> impl Future<Output = Result<(), StoreError>> + Send {
        let why = "this driver cannot restart its store. Restart it with the store's own tools";
        async { Err(StoreError::Blocked(why.to_owned())) }
    }

    /// Begins to compare all data of this replica with its primary's. Its reports then say how far
    /// that has come.
    ///
    /// # Errors
    /// [`StoreError::Blocked`] if the store cannot do that, which is the default. A retry is safe.
    fn verify(&mut self) -> Result<(), StoreError> {
        Err(StoreError::not_compared())
    }

    /// Hears that the leader has chosen the instance as primary. It may not take writes for that:
    /// if the lease is late, the next request is a fence.
    fn chosen(&mut self) {}

    /// Hears that the node's maintenance has ended, in which an operator may have changed the data.
    fn maintained(&mut self) {}

    /// Waits until the facts should be read ahead of time, for example because the store's process
    /// has exited.
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Hears of a request before it begins. The store may replace a host name in it by an address.
    ///
    /// # Errors
    /// The instance is not this store's to change. The request is refused.
    fn accept(
        &mut self,
        _request: &mut StoreRequest,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        async { Ok(()) }
    }

    /// Hears that a request has ended. A goal that was reached comes with the facts that proved it.
    fn concluded(
        &mut self,
        _request: &StoreRequest,
        _outcome: Result<Option<&Self::Facts>, &StoreError>,
    ) {
    }
}

/// Why the facts are read. A store may read only those that the purpose needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a store must handle every purpose")]
pub enum Purpose<'a> {
    /// For [`Store::repairs`] and [`Store::report`]. This happens twice per heartbeat.
    Observation,
    /// For [`Store::plan`].
    Goal(&'a Goal, Aspect),
}

/// What a fence has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FenceResult {
    /// The store's own answer proves that it takes no writes, and has this position.
    At(Position),
    /// The store has accepted the fence. Tenure must read the facts to prove it.
    ReadBack,
}

/// The permission to change a store. Only [`Store::run`] and [`Store::fence`] receive it.
///
/// Let each function that sends a write, edits a file or starts a process take one. The compiler
/// then proves that reading changes nothing, and that every change has passed the checks of
/// maintenance and of the journal.
#[derive(Debug, Clone)]
pub struct WriteAccess {
    lease: Option<Validity>,
}

impl WriteAccess {
    /// The permission for a change that an operator has ordered while no agent runs, such as by
    /// `tenure service leave`.
    #[must_use]
    pub fn for_operator() -> Self {
        Self { lease: None }
    }

    /// The permission for a change that only makes more commits wait for replicas. It is right in
    /// every role, so it needs no plan.
    #[must_use]
    pub fn for_protection() -> Self {
        Self { lease: None }
    }

    /// The lease, for a step towards [`Goal::Primary`]. A store in this process must check it
    /// before each write.
    #[must_use]
    pub fn lease(&self) -> Option<&Validity> {
        self.lease.as_ref()
    }
}
