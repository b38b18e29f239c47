//! The sessions of a member with the servers. They carry heartbeats to every server, and grants
//! from the leader.

mod connection;
mod route;
mod sessions;
mod states;

pub use sessions::Sessions;
pub use states::{SessionState, SessionStates};
