//! Remembers which primary has issued each open cursor of `SCAN` and its relatives.
//!
//! Each Redis process orders its keys differently, and takes any number for a cursor. So a cursor
//! of a former primary makes a scan skip keys, without an error. A reset of the connection is not
//! enough against that: a pool sends the cursor on another connection, and some libraries send it
//! again on a new one.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_agent::driver::PrimaryId;

use super::request::Scan;
use crate::connection::resp::strings;

/// Applications abandon scans, so beyond this many cursors the older half is forgotten.
const OPEN_MAX: usize = 32_768;
/// How many of its latest open cursors a connection remembers.
const OWN_MAX: usize = 64;

/// A digest of a cursor and of what it scans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CursorId(u64);

impl CursorId {
    /// `key` is None for `SCAN`. Returns None for the cursor that begins and ends every scan.
    fn of(key: Option<&[u8]>, cursor: &[u8]) -> Option<Self> {
        let mut hasher = DefaultHasher::new();
        (key, cursor).hash(&mut hasher);
        (cursor != b"0").then(|| Self(hasher.finish()))
    }
}

/// The cursors that the clients of one proxy have received, and have not sent back.
#[derive(Default)]
pub(super) struct Cursors {
    open: BTreeMap<(CursorId, PrimaryId), Open>,
    issued: usize,
}

#[derive(Default)]
struct Open {
    /// Scans of the same data get the same cursors.
    scans: u32,
    /// The value of `issued` when a client last received the cursor.
    issued_as: usize,
}

impl Cursors {
    fn open(&mut self, cursor: CursorId, primary: PrimaryId) {
        self.issued += 1;
        let open = self.open.entry((cursor, primary)).or_default();
        (open.scans, open.issued_as) = (open.scans.saturating_add(1), self.issued);
        if self.open.len() > OPEN_MAX {
            let oldest_kept = self.issued - OPEN_MAX / 2;
            self.open.retain(|_, open| open.issued_as > oldest_kept);
        }
    }

    fn close(&mut self, cursor: CursorId, primary: PrimaryId) {
        if let Some(open) = self.open.get_mut(&(cursor, primary)) {
            open.scans -= 1;
            if open.scans == 0 {
                self.open.remove(&(cursor, primary));
            }
        }
    }

    fn is_open(&self, cursor: CursorId, primary: PrimaryId) -> bool {
        self.open.contains_key(&(cursor, primary))
    }

    /// Whether only other primaries have issued the cursor. One that is unknown may have come
    /// through another proxy, so it must pass.
    ///
    /// A yes ends one such scan. Cursors are small numbers, so an abandoned scan would otherwise
    /// fail every later one whose steps the proxy does not all see.
    fn take_stale(&mut self, cursor: CursorId, primary: PrimaryId) -> bool {
        let next = self.open.range((cursor, PrimaryId::default())..).next();
        let Some((&(issued, by), _)) = next else {
            return false;
        };
        let is_stale = issued == cursor && !self.is_open(cursor, primary);
        if is_stale {
            self.close(cursor, by);
        }
        is_stale
    }
}

/// One connection's part in the [`Cursors`] of its proxy.
#[derive(Default)]
pub(super) struct ConnectionCursors {
    all: Arc<Mutex<Cursors>>,
    pub(super) primary: PrimaryId,
    /// Those that this connection has received. Another one may have sent them back.
    received: Vec<CursorId>,
    /// The reply to a scan was within that of a transaction, or the session did not keep the
    /// request.
    has_missed_one: bool,
}

impl ConnectionCursors {
    pub(super) fn new(all: Arc<Mutex<Cursors>>) -> Self {
        Self {
            all,
            primary: PrimaryId::default(),
            received: Vec::new(),
            has_missed_one: false,
        }
    }

    pub(super) fn is_scanning(&self) -> bool {
        let all = self.all.lock();
        let is_open = |cursor: &CursorId| all.is_open(*cursor, self.primary);
        self.has_missed_one || self.received.iter().any(is_open)
    }

    /// Notes a step of a scan, by the head of its reply.
    pub(super) fn note(&mut self, request: &[u8], reply: &[u8]) {
        let Some((Scan { key, cursor }, next)) = Scan::of(request).zip(strings(reply).next())
        else {
            self.has_missed_one = true;
            return;
        };
        let mut all = self.all.lock();
        if let Some(sent) = CursorId::of(key, cursor) {
            all.close(sent, self.primary);
            if let Some(at) = self.received.iter().position(|cursor| *cursor == sent) {
                self.received.remove(at);
            }
        }
        if let Some(next) = CursorId::of(key, next) {
            all.open(next, self.primary);
            if self.received.len() == OWN_MAX {
                self.received.remove(0);
            }
            self.received.push(next);
        }
    }

    /// Makes Redis itself reply "ERR invalid cursor" to a stale cursor, in the order of the
    /// pipeline. `unsent` is the end of `request`, which may be incomplete.
    pub(super) fn spoil_if_stale(&self, request: &[u8], unsent: &mut [u8]) {
        let Some(Scan { key, cursor }) = Scan::of(request) else {
            return;
        };
        let is_stale = |cursor| self.all.lock().take_stale(cursor, self.primary);
        let last_digit = cursor
            .last()
            .and_then(|digit| request.element_offset(digit));
        if let Some(at) = last_digit.and_then(|at| at.checked_sub(request.len() - unsent.len()))
            && CursorId::of(key, cursor).is_some_and(is_stale)
        {
            unsent[at] = b'x';
        }
    }
}
