//! The log position of each server, as the other servers have seen it.
//!
//! Without this a server could run on an old copy of its data directory. It would vote twice in one
//! term, and could elect a leader that lacks acknowledged changes. So every server remembers the
//! positions of the others, and sends each its own when they connect. A server stops when its
//! directory does not contain the position that another has seen. See
//! `tenure_storage::DirectoryHistory` for how a directory records its history.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_proto::raft as pb;
use tenure_storage::{DirectoryHistory, LogReader, Reached, Seen, work};
use tokio::sync::watch;

use super::refusal::PeerRefusal;
use super::wire::{directory_id_to_wire, parse_directory_id};

/// This server's own history, and the positions of the others.
pub(crate) struct RollbackGuard {
    directory_id: u128,
    log: LogReader,
    past: DirectoryHistory,
    others: Mutex<BTreeMap<u64, Seen>>,
    /// The latest start of each other server, as it is on disk.
    kept: Mutex<BTreeMap<u64, u64>>,
    /// Positions of this server that others have seen and that its directory contains, by the other
    /// server's id.
    vouched: Mutex<BTreeMap<u64, Reached>>,
    /// Why this server must stop. None while it may run.
    outdated: watch::Sender<Option<String>>,
}

impl RollbackGuard {
    pub(super) fn log(&self) -> &LogReader {
        &self.log
    }

    pub(crate) fn new(directory_id: u128, log: LogReader, past: DirectoryHistory) -> RollbackGuard {
        let others = past.others();
        RollbackGuard {
            directory_id,
            log,
            kept: Mutex::new(starts(&others)),
            others: Mutex::new(others),
            past,
            vouched: Mutex::default(),
            outdated: watch::Sender::new(None),
        }
    }

    /// This server's position.
    pub(super) fn reached(&self) -> pb::Reached {
        reached_to_wire(self.past.reached(self.log.durable_batch()))
    }

    /// The last position seen of another server.
    pub(super) fn seen(&self, id: u64) -> Option<pb::Seen> {
        let seen = *self.others.lock().get(&id)?;
        Some(pb::Seen {
            directory_id: directory_id_to_wire(seen.directory_id),
            reached: Some(reached_to_wire(seen.reached)),
        })
    }

    /// The position of this server that `to` has seen and that this directory contains.
    pub(super) fn vouched(&self, to: u64) -> Option<pb::Reached> {
        self.vouched.lock().get(&to).copied().map(reached_to_wire)
    }

    /// Checks the position that another server has seen of this one. `asked` says that this server
    /// called the other at its own address. Otherwise the report cannot stop this server: it could
    /// come from an anonymous client.
    ///
    /// # Errors
    /// [`PeerRefusal::Outdated`] when this server's directory does not contain that position. With
    /// `asked` this server then stops.
    pub(super) fn is_seen(
        &self,
        by: u64,
        seen: Option<&pb::Seen>,
        asked: bool,
    ) -> Result<(), PeerRefusal> {
        if let Some(why) = &*self.outdated.borrow() {
            return Err(PeerRefusal::Outdated(why.clone()));
        }
        // A position in another directory says nothing about this one.
        let seen =
            seen.filter(|seen| parse_directory_id(&seen.directory_id) == Some(self.directory_id));
        let Some(seen) = seen.and_then(|seen| seen.reached.as_ref()) else {
            self.vouched.lock().remove(&by);
            return Ok(());
        };
        let seen = reached(seen);
        if self.past.contains(seen, self.log.durable_batch()) {
            self.vouched.lock().insert(by, seen);
            return Ok(());
        }
        let why = format!(
            "server {by} has seen batch {} of this server's Raft log, but this directory does not contain \
             that batch",
            seen.batch
        );
        if !asked {
            return Err(PeerRefusal::Outdated(why));
        }
        if let Err(error) = self.past.outdate(&why) {
            tracing::error!(%error, "the data directory could not be marked as outdated. It is an old copy, so do not \
                start a server from it again");
        }
        self.outdated.send_replace(Some(why.clone()));
        Err(PeerRefusal::Outdated(why))
    }

    /// Checks a server that calls. After a restart the caller must confirm the last position that
    /// this server has seen of it. `vouched` is the position that the caller confirms.
    ///
    /// # Errors
    /// [`PeerRefusal::Unvouched`] when the caller has restarted and does not confirm that position.
    /// It must say hello again.
    pub(super) fn admits(
        &self,
        id: u64,
        directory_id: u128,
        now: Option<&pb::Reached>,
        vouched: Option<&pb::Reached>,
    ) -> Result<(), PeerRefusal> {
        let now = reached(now.ok_or(PeerRefusal::Nameless)?);
        let others = self.others.lock();
        match others
            .get(&id)
            .filter(|seen| seen.directory_id == directory_id)
        {
            Some(Seen { reached: last, .. })
                if last.start != now.start && vouched.map(reached) != Some(*last) =>
            {
                Err(PeerRefusal::Unvouched(id))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Notes the position of a server that this one has asked.
    pub(super) fn sees(&self, id: u64, directory_id: u128, now: Option<&pb::Reached>) {
        let Some(now) = now.map(reached) else { return };
        let mut others = self.others.lock();
        let seen = others.entry(id).or_insert(Seen {
            directory_id,
            reached: now,
        });
        // Answers may arrive out of order.
        let is_older = seen.directory_id == directory_id
            && seen.reached.start == now.start
            && seen.reached.batch > now.batch;
        if !is_older {
            *seen = Seen {
                directory_id,
                reached: now,
            };
        }
    }

    /// Waits until this server must stop. Returns the reason.
    pub(crate) async fn outdated(&self) -> String {
        let mut outdated = self.outdated.subscribe();
        // The wait cannot fail, because the sender lives as long as `self`.
        let why = outdated.wait_for(Option::is_some).await.ok();
        why.and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Writes the positions of the others to disk.
    pub(crate) async fn keep(self: &Arc<Self>) {
        let (this, others) = (self.clone(), self.others.lock().clone());
        let known = starts(&others);
        let kept = work::blocking(move || this.past.keep_others(others)).await;
        match kept {
            Ok(Ok(())) => *self.kept.lock() = known,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot save the other servers' log positions, which Tenure uses to detect an \
                    outdated data directory. Check this server's disk");
            }
            // This server is ending.
            Err(_) => {}
        }
    }

    /// Whether a restart of another server is not on disk yet.
    pub(super) fn lacks_a_start(&self) -> bool {
        starts(&self.others.lock()) != *self.kept.lock()
    }
}

/// The latest start of each server.
fn starts(others: &BTreeMap<u64, Seen>) -> BTreeMap<u64, u64> {
    let starts = others.iter();
    starts.map(|(id, seen)| (*id, seen.reached.start)).collect()
}

fn reached(wire: &pb::Reached) -> Reached {
    Reached {
        start: wire.start,
        batch: wire.batch,
    }
}

fn reached_to_wire(Reached { start, batch }: Reached) -> pb::Reached {
    pb::Reached { start, batch }
}
