//! The process of an instance: its start, the proof of its exit, and its end when no command can
//! fence it.

mod exit;
mod last_seen;
pub mod pid;
pub mod program;
mod running;
mod start;
mod supervisor;

pub use exit::{Canary, ExitSign};
pub use running::{Owner, RunningProgram, failed};
pub use start::StartFacts;
pub use supervisor::{KillOrder, Supervisor};
