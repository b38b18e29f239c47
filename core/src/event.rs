//! Events: the difference between two states, as the new values.

use crate::{Key, Record};

/// One record that has changed. An event holds the new state, so only the latest event of a key
/// matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The key of the changed record.
    pub key: Key,
    /// The record's new value. None if the record was deleted.
    pub after: Option<Record>,
}
