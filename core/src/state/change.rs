//! A change in progress. It remembers what it replaced, so it can be rolled back or turned into
//! events.

use crate::copies::{Accepted, CopiesRefusal};
use crate::state::{Event, Key, Record, State};
use crate::values::{LogIndex, Revision};
use std::collections::BTreeMap;

/// All writes of one log entry. They either become events or are rolled back.
pub(crate) struct Change<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) revision: Revision,
    before: BTreeMap<Key, Option<Record>>,
    /// Items and stores that were changed and cannot be rolled back.
    pub(crate) touched: Vec<Key>,
    /// The answers to a batch of items.
    pub(crate) answers: Option<Vec<Result<Accepted, CopiesRefusal>>>,
}

impl<'a> Change<'a> {
    pub(crate) fn new(state: &'a mut State, index: LogIndex) -> Self {
        Self {
            revision: Revision(state.era().first_revision().0.saturating_add(index.0)),
            state,
            before: BTreeMap::new(),
            touched: Vec::new(),
            answers: None,
        }
    }

    pub(crate) fn put(&mut self, record: Record) {
        self.remember(&record.key());
        self.state.put(record);
    }

    pub(crate) fn delete(&mut self, key: &Key) {
        self.remember(key);
        self.state.delete(key);
    }

    /// The events: every record that now has another value.
    pub(crate) fn commit(self) -> Vec<Event> {
        let state = self.state;
        let differs = |(key, before): (Key, Option<Record>)| {
            let after = state.get(&key);
            (before != after).then_some(Event { key, after })
        };
        self.before.into_iter().filter_map(differs).collect()
    }

    pub(crate) fn roll_back(self) {
        for (key, before) in self.before {
            match before {
                Some(record) => self.state.put(record),
                None => self.state.delete(&key),
            }
        }
    }

    fn remember(&mut self, key: &Key) {
        if !self.before.contains_key(key) {
            self.before.insert(key.clone(), self.state.get(key));
        }
    }
}
