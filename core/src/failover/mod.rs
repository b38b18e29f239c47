//! The failover protocol of `docs/concepts/protocol.md`, which decides who is primary.
//!
//! | module | has |
//! |---|---|
//! | [`controller`] | the leader's half, as a state machine |
//! | [`agent`] | the node's half, as a state machine |
//! | `session` | the heartbeats and grants between the two |
//! | [`store`] | what passes between an agent and its database |
//! | `planner` | the choices that need no memory, such as that of a successor |
//! | [`lease`] | the arithmetic of leases |
//! | [`decision`] | what the leader does or why it does not, as data |
//! | [`vouching`] | whether an address has the data that the log names |

pub mod agent;
pub mod controller;
pub mod decision;
pub mod lease;
pub(crate) mod planner;
pub mod protocol;
mod self_tests;
mod session;
pub mod store;
pub mod vouching;

pub use planner::balance::{Move, balance};
pub use self_tests::{Fault, FaultKind, ProxyStatus, SelfTests};
pub use session::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, OperatorOrder, OrderAnswer,
    PledgeAnswer, PledgeRequest, Pledger, Presence, PrimaryState, Surveyed, Writes,
};
