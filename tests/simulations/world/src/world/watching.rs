//! Watchers read the ring of events at their own pace. Each must end up with the state, or learn of
//! a gap.

use super::World;
use crate::Dice;
use std::collections::BTreeMap;
use tenure_core::state::{Event, Key, Record, Ring, State};
use tenure_core::values::Revision;

/// The ring is small, so that a slow watcher misses events.
const EVENTS_MAX: usize = 12;

#[derive(Clone)]
struct Watcher {
    cursor: Revision,
    copy: BTreeMap<Key, Record>,
    /// The chance that the watcher reads after an entry, in percent.
    keenness: u64,
}

#[derive(Clone)]
pub struct Watching {
    ring: Ring,
    watchers: Vec<Watcher>,
    /// A separate random source, so that watchers do not affect the rest of the run.
    dice: Dice,
    /// How often a watcher was told that it missed something.
    pub compacted: u64,
}

impl Default for Watching {
    fn default() -> Self {
        let watcher = |keenness| Watcher {
            cursor: Revision(0),
            copy: visible(&State::default()),
            keenness,
        };
        Self {
            ring: Ring::new(Revision(0), EVENTS_MAX),
            watchers: [90, 25, 4].into_iter().map(watcher).collect(),
            dice: Dice::new(1),
            compacted: 0,
        }
    }
}

fn visible(state: &State) -> BTreeMap<Key, Record> {
    let all = state.records().map(|record| (record.key(), record));
    all.filter(|(key, _)| key.is_visible()).collect()
}

impl World {
    /// Lets the watchers read after an entry. Checks promise 8: a watch has no gap, or reports the
    /// gap.
    pub(super) fn tell_watchers(&mut self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        let revision = self.state.revision();
        self.watching.ring.push(revision, events.to_vec());
        for index in 0..self.watching.watchers.len() {
            let keenness = self.watching.watchers[index].keenness;
            if self.watching.dice.percent(keenness) {
                self.watch(index);
            }
        }
    }

    /// The watchers keep their cursors, and meet servers that have just started.
    pub(super) fn restart_ring(&mut self) {
        self.watching.ring.reset(self.state.revision());
    }

    /// Changes the state without an entry of the log. No event can tell the watchers of that, so
    /// they begin anew.
    pub fn edit_state(&mut self, edit: impl FnOnce(&mut State)) {
        edit(&mut self.state);
        self.restart_ring();
        for watcher in &mut self.watching.watchers {
            (watcher.cursor, watcher.copy) = (self.state.revision(), visible(&self.state));
        }
    }

    fn watch(&mut self, index: usize) {
        // A restored server refuses watches until it has taken over. If it never does, the next
        // restore may use the same revisions.
        if self.state.awaits_agents() {
            return;
        }
        let watching = &mut self.watching;
        let watcher = &mut watching.watchers[index];
        // A server sends nothing while a cursor is ahead of its log.
        if watcher.cursor > self.state.revision() {
            return;
        }
        match watching.ring.after(watcher.cursor, usize::MAX) {
            Ok(batches) => {
                for batch in batches {
                    watcher.cursor = batch.revision;
                    for event in batch.events.iter() {
                        match &event.after {
                            Some(record) => watcher.copy.insert(event.key.clone(), record.clone()),
                            None => watcher.copy.remove(&event.key),
                        };
                    }
                }
                let seen = watcher.copy == visible(&self.state);
                if !seen {
                    self.broken(&format!("watcher {index} has a different state"));
                }
            }
            Err(_) => {
                watching.compacted += 1;
                watcher.cursor = self.state.revision();
                watcher.copy = visible(&self.state);
            }
        }
    }
}
