//! The process of an instance: its start, the proof of its exit, and its end when no command can
//! fence it.

mod account;
mod exit;
mod last_seen;
pub mod pid;
pub mod program;
mod rights;
mod running;
mod start;
mod supervisor;

pub use account::UserEntry;
pub use exit::{Canary, ExitSign};
pub use rights::UserRights;
pub use running::{Owner, RunningProgram, failed};
pub use start::StartFacts;
pub use supervisor::{KillOrder, Supervisor};
