//! What the background tasks have observed.

pub mod traffic;
pub mod written;

use std::collections::BTreeMap;
use tenure_core::{Receipt, State};
use traffic::Traffic;
use written::Written;

/// The latest observations. Background tasks fill them in.
#[derive(Debug, Default)]
pub struct Seen {
    /// The state, from a watch.
    pub state: State,
    /// The latest receipts. A watch does not deliver them.
    pub receipts: Vec<Receipt>,
    /// The status that each server reports; None when it does not answer.
    pub said: BTreeMap<u64, Option<Said>>,
    /// The results of the writer that writes to the servers.
    pub written: Written,
    /// The results of the writer that writes to the real service.
    pub traffic: Traffic,
}

/// The status that a server reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// The server's Raft role, as a word.
    pub role: String,
    /// Whether the server is the leader.
    pub leads: bool,
    /// The server's Raft term.
    pub term: u64,
    /// The index of the last log entry that the server has applied.
    pub applied: u64,
}
