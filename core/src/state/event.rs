//! Events: the difference between two states, as the new values.

use crate::state::outcome::Outcome;
use crate::state::{Key, Record};

/// One record that has changed. An event holds the new state, so only the latest event of a key
/// matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The key of the changed record.
    pub key: Key,
    /// The record's new value. None if the record was deleted.
    pub after: Option<Record>,
}

/// The result of applying one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Applied {
    /// The answer for the caller.
    pub outcome: Outcome,
    /// How the visible state differs from before, in key order. Empty when it does not.
    pub events: Vec<Event>,
    /// Keys of records that changed without being visible to watchers; they too must reach the
    /// disk.
    pub hidden: Vec<Key>,
}
