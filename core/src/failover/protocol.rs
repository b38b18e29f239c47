//! The decisions of the failover protocol that need no messages, and take the time as an argument.
//!
//! They are public so that the models in `tests/simulations/models` can check the code that runs.
//! `docs/concepts/protocol.md` states the protocol under the same names.

pub use crate::failover::agent::KnownData;
pub use crate::failover::agent::pledges::Pledges;
pub use crate::failover::controller::leases::OutstandingLeases;
pub use crate::failover::planner::failover::{Candidate, FailoverDecision, FailoverInput, choose};
pub use crate::failover::planner::first::{Holding, check_first};
pub use crate::failover::planner::members::{Heard, MemberBarrier, MemberChanges, Premise};
