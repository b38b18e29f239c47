//! The events of a watch, and the checks that keep them gapless.

use crate::Error;
use std::collections::BTreeMap;
use tenure_core::state::{Event, Key, Record};
use tenure_core::values::{Millis, Revision};
use tenure_proto::{
    ParseError,
    v1::{self, watch_response::Kind},
};

/// An event of a watch. A watch delivers the state, not its history: several changes of a record
/// may be merged into the latest one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum WatchEvent {
    /// The complete state. It replaces everything that the watch delivered before.
    Snapshot {
        /// The revision of the snapshot.
        revision: Revision,
        /// All matching records, in key order.
        records: Vec<Record>,
    },
    /// The changes up to a revision.
    Changes {
        /// The state is now complete up to this revision.
        revision: Revision,
        /// The changed records, in key order.
        events: Vec<Event>,
    },
    /// Nothing has changed up to a revision. Comes about once a second without other events.
    Progress {
        /// The state is now complete up to this revision.
        revision: Revision,
        /// The maximum age of the state.
        age: Millis,
    },
    /// The watch fell too far behind and missed changes. A snapshot follows.
    Compacted {
        /// The oldest revision from which the server could still have resumed.
        oldest: Revision,
    },
    /// The connection is lost, and the state may be outdated. The watch reconnects by itself.
    Interrupted {
        /// The reason, as a sentence.
        why: String,
    },
}

/// A problem with a message. The watch continues at another server, or ends.
#[derive(Debug)]
pub(super) enum StreamError {
    Elsewhere(String),
    End(Error),
}

impl From<ParseError> for StreamError {
    fn from(why: ParseError) -> Self {
        Self::End(Error::unreadable(why))
    }
}

/// The position of a watch.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The revision that the watch has delivered. None before the first snapshot.
    seen: Option<Revision>,
    /// Whether the next event must be a snapshot.
    needs_snapshot: bool,
    /// The records of an incomplete snapshot.
    parts: Option<BTreeMap<Key, Record>>,
    /// The events of a revision whose changes are still incomplete.
    portions: Vec<Event>,
}

impl Cursor {
    /// The revision after which the watch resumes. None requests a snapshot.
    pub(super) fn resume_after(&self) -> Option<u64> {
        let seen = self.seen.filter(|_| !self.needs_snapshot);
        seen.map(|revision| revision.0)
    }

    /// Drops incomplete snapshots and changes after a reconnect. The new server sends them again
    /// from the start.
    pub(super) fn reconnected(&mut self) {
        self.parts = None;
        self.portions.clear();
    }

    /// Processes a message. Returns the resulting event, if there is one.
    pub(super) fn take(
        &mut self,
        message: v1::WatchResponse,
    ) -> Result<Option<WatchEvent>, StreamError> {
        let header = message.header;
        let header = header.ok_or_else(|| {
            StreamError::Elsewhere("the server sent a message without a header".to_owned())
        })?;
        let revision = Revision(header.revision);
        match message.kind {
            Some(Kind::Snapshot(part)) => self.snapshot(revision, part),
            Some(Kind::Changes(changes)) => self.changes(revision, changes),
            Some(Kind::Progress(v1::watch_response::Progress {})) => {
                Ok(self.progress(revision, Millis(header.age_ms)))
            }
            Some(Kind::Compacted(compacted)) => {
                self.needs_snapshot = true;
                self.reconnected();
                let oldest = Revision(compacted.oldest);
                Ok(Some(WatchEvent::Compacted { oldest }))
            }
            None => Ok(None),
        }
    }

    fn snapshot(
        &mut self,
        revision: Revision,
        part: v1::watch_response::Snapshot,
    ) -> Result<Option<WatchEvent>, StreamError> {
        if part.first {
            self.parts = Some(BTreeMap::new());
        }
        let Some(parts) = &mut self.parts else {
            return Err(StreamError::Elsewhere(
                "the first part of a snapshot is missing".to_owned(),
            ));
        };
        for wire in part
            .records
            .into_iter()
            .filter(|record| record.kind.is_some())
        {
            let record = Record::try_from(wire)?;
            parts.insert(record.key(), record);
        }
        for wire in part.gone.into_iter().filter(|key| key.kind.is_some()) {
            parts.remove(&Key::try_from(wire)?);
        }
        if !part.last {
            return Ok(None);
        }
        if let Some(seen) = self.seen.filter(|seen| revision < *seen) {
            let why = format!(
                "the server is at revision {revision:#}, but the watch has already seen {seen:#}, so the watch reconnects \
                 by itself to find a server that has caught up"
            );
            return Err(StreamError::Elsewhere(why));
        }
        let records = self
            .parts
            .take()
            .unwrap_or_default()
            .into_values()
            .collect();
        self.seen = Some(revision);
        self.needs_snapshot = false;
        Ok(Some(WatchEvent::Snapshot { revision, records }))
    }

    fn changes(
        &mut self,
        revision: Revision,
        changes: v1::watch_response::Changes,
    ) -> Result<Option<WatchEvent>, StreamError> {
        let seen = self.seen.filter(|_| !self.needs_snapshot);
        let Some(seen) = seen else {
            return Err(StreamError::Elsewhere(
                "the server sent changes before the snapshot".to_owned(),
            ));
        };
        if revision <= seen {
            return Ok(None);
        }
        let wanted = |event: &v1::watch_response::Event| {
            event.key.as_ref().is_none_or(|key| key.kind.is_some())
                && event
                    .after
                    .as_ref()
                    .is_none_or(|after| after.kind.is_some())
        };
        for event in changes.events.into_iter().filter(wanted) {
            self.portions.push(Event::try_from(event)?);
        }
        if changes.more {
            return Ok(None);
        }
        let events = std::mem::take(&mut self.portions);
        self.seen = Some(revision);
        Ok(Some(WatchEvent::Changes { revision, events }))
    }

    fn progress(&mut self, revision: Revision, age: Millis) -> Option<WatchEvent> {
        let seen = self.seen.filter(|_| !self.needs_snapshot)?;
        let revision = seen.max(revision);
        self.seen = Some(revision);
        Some(WatchEvent::Progress { revision, age })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::NodeId;

    fn message(revision: u64, kind: Option<Kind>) -> v1::WatchResponse {
        let header = v1::Header {
            revision,
            age_ms: 0,
            server: 1,
        };
        v1::WatchResponse {
            header: Some(header),
            kind,
        }
    }

    fn settings(modified: u64) -> v1::Record {
        let settings = v1::Settings {
            modified,
            ..v1::Settings::default()
        };
        v1::Record {
            kind: Some(v1::record::Kind::Settings(settings)),
        }
    }

    fn snapshot(revision: u64, first: bool, last: bool) -> v1::WatchResponse {
        let records = vec![settings(revision), v1::Record { kind: None }];
        let part = v1::watch_response::Snapshot {
            records,
            first,
            last,
            gone: vec![],
        };
        message(revision, Some(Kind::Snapshot(part)))
    }

    fn changes(revision: u64) -> v1::WatchResponse {
        portion(revision, 3, false)
    }

    fn portion(revision: u64, node: u64, more: bool) -> v1::WatchResponse {
        let key = Some(v1::Key {
            kind: Some(v1::key::Kind::Node(node)),
        });
        let gone = v1::watch_response::Event { key, after: None };
        let newer = v1::watch_response::Event {
            key: Some(v1::Key { kind: None }),
            after: None,
        };
        let changes = v1::watch_response::Changes {
            events: vec![gone, newer],
            more,
        };
        message(revision, Some(Kind::Changes(changes)))
    }

    fn progress(revision: u64) -> v1::WatchResponse {
        message(
            revision,
            Some(Kind::Progress(v1::watch_response::Progress {})),
        )
    }

    #[test]
    fn the_state_never_goes_backwards() {
        let mut cursor = Cursor::default();
        assert!(matches!(
            cursor.take(changes(5)),
            Err(StreamError::Elsewhere(_))
        ));
        assert_eq!(cursor.take(progress(5)).unwrap(), None);
        assert_eq!(cursor.take(snapshot(7, true, false)).unwrap(), None);
        assert_eq!(
            cursor.resume_after(),
            None,
            "an incomplete snapshot is not delivered"
        );
        let whole = cursor.take(snapshot(7, false, true)).unwrap();
        assert!(matches!(
            whole,
            Some(WatchEvent::Snapshot {
                revision: Revision(7),
                ..
            })
        ));
        assert_eq!(cursor.take(changes(7)).unwrap(), None, "seen already");
        let gone = Event {
            key: Key::Node(NodeId(3)),
            after: None,
        };
        let message = WatchEvent::Changes {
            revision: Revision(9),
            events: vec![gone],
        };
        assert_eq!(cursor.take(changes(9)).unwrap(), Some(message));
        let lagging = WatchEvent::Progress {
            revision: Revision(9),
            age: Millis(0),
        };
        assert_eq!(cursor.take(progress(8)).unwrap(), Some(lagging));
        assert!(matches!(
            cursor.take(snapshot(8, true, true)),
            Err(StreamError::Elsewhere(_))
        ));
        assert_eq!(cursor.resume_after(), Some(9));
    }

    #[test]
    fn after_compaction_only_a_snapshot_is_accepted() {
        let mut cursor = Cursor::default();
        cursor.take(snapshot(7, true, true)).unwrap();
        let compacted = v1::watch_response::Compacted { oldest: 20 };
        let message = cursor
            .take(message(20, Some(Kind::Compacted(compacted))))
            .unwrap();
        assert_eq!(
            message,
            Some(WatchEvent::Compacted {
                oldest: Revision(20)
            })
        );
        assert_eq!(cursor.resume_after(), None);
        assert!(matches!(
            cursor.take(changes(30)),
            Err(StreamError::Elsewhere(_))
        ));
        assert_eq!(cursor.take(snapshot(31, true, false)).unwrap(), None);
        cursor.reconnected();
        assert!(matches!(
            cursor.take(snapshot(31, false, true)),
            Err(StreamError::Elsewhere(_))
        ));
        assert!(cursor.take(snapshot(31, true, true)).unwrap().is_some());
        assert_eq!(cursor.resume_after(), Some(31));
    }

    #[test]
    fn a_record_removed_between_parts_of_a_snapshot_is_gone() {
        let mut cursor = Cursor::default();
        cursor.take(snapshot(7, true, false)).unwrap();
        let gone = vec![v1::Key {
            kind: Some(v1::key::Kind::Settings(true)),
        }];
        let last = v1::watch_response::Snapshot {
            records: vec![],
            first: false,
            last: true,
            gone,
        };
        let message = cursor.take(message(8, Some(Kind::Snapshot(last)))).unwrap();
        let empty = WatchEvent::Snapshot {
            revision: Revision(8),
            records: vec![],
        };
        assert_eq!(message, Some(empty));
    }

    #[test]
    fn parts_of_a_revision_are_delivered_as_one_event() {
        let mut cursor = Cursor::default();
        cursor.take(snapshot(7, true, true)).unwrap();
        assert_eq!(cursor.take(portion(9, 1, true)).unwrap(), None);
        assert_eq!(
            cursor.resume_after(),
            Some(7),
            "an incomplete revision is not delivered"
        );
        cursor.reconnected();
        assert_eq!(cursor.take(portion(9, 1, true)).unwrap(), None);
        let gone = |id| Event {
            key: Key::Node(NodeId(id)),
            after: None,
        };
        let message = WatchEvent::Changes {
            revision: Revision(9),
            events: vec![gone(1), gone(2)],
        };
        assert_eq!(cursor.take(portion(9, 2, false)).unwrap(), Some(message));
        assert_eq!(cursor.resume_after(), Some(9));
    }
}
