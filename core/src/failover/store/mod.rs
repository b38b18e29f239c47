//! What passes between an agent and a store: desired state in, typed evidence out. It is the same
//! for every kind of store.
//!
//! 1. The agent's state machine derives a [`Goal`] from the leader's directive, and compares it
//!    with the latest [`StoreReport`]. If they differ in some [`Aspect`], it sends a
//!    [`StoreRequest`].
//! 2. The reconciler of the instance reads the store's facts, and asks the store's plan what comes
//!    [`Next`].
//! 3. If that is a step, the [`Pursuit`] decides whether it may be taken now. The reconciler takes
//!    it, and reads again.
//! 4. Once the facts prove the goal, the [`Reporter`] puts that into the next report.
//!
//! All of this is pure, so the simulation runs the same code as the agent.

mod goal;
mod halt;
mod intents;
mod observation;
mod plan;
mod precondition;
mod proven;
mod reconciliation;
mod remarks;
mod report;
mod wording;

pub use goal::{Acks, Aspect, FenceKind, Goal, PrimaryGoal, ReplicaKind, StoreRequest};
pub use halt::Halt;
pub use intents::{Admitted, Intent, Intents, LOST_JOURNAL, Withheld};
pub use observation::{Observation, Observed, Shape};
pub use plan::{
    Attempt, Maintenance, Next, Planned, Proof, Repair, Repairs, StepKind, Upkeep, in_one_step,
};
pub use precondition::{Precondition, StoreVersion};
pub use proven::{Attachable, Promotion, Proven, ProvenPrimary, WritePause};
pub use reconciliation::{
    AdmittedRepair, AdmittedStep, LoopTime, Pursuit, Reconciliation, RepairRound, StepOutcome, Turn,
};
pub use remarks::warn;
pub use report::{Conclusion, Reporter, RequestError, StoreReport};
pub use wording::role_not_shown;
