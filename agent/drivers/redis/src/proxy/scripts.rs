//! The scripts that the clients of one proxy have sent. Redis does not replicate them, and one
//! connection often loads a script that all others then name by its hash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use parking_lot::Mutex;
use tenure_agent::driver::PrimaryId;

/// A switchover waits while the next primary compiles them all.
const SCRIPTS_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

type Text = Arc<[u8]>;

#[derive(Default)]
pub(super) struct Scripts {
    known: Mutex<Known>,
    /// The primary that has got them all. Other connections wait here while one loads them.
    pub(super) loaded_at: tokio::sync::Mutex<Option<PrimaryId>>,
}

#[derive(Default)]
struct Known {
    texts: BTreeSet<Text>,
    by_hash: BTreeMap<Vec<u8>, Script>,
    bytes: usize,
}

struct Script {
    text: Text,
    /// Whether a client has named it. Some applications make a new text for each call.
    is_named: bool,
}

impl Scripts {
    pub(super) fn note(&self, text: &[u8]) {
        let mut known = self.known.lock();
        if known.texts.contains(text) || !known.make_room(text.len()) {
            return;
        }
        let mut hash = String::new();
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref() {
            let _never_fails = write!(hash, "{byte:02x}");
        }
        let (text, is_named) = (Text::from(text), false);
        known.bytes += text.len();
        known.texts.insert(text.clone());
        known.by_hash.insert(hash.into(), Script { text, is_named });
    }

    /// Notes that a client names a script. Returns whether the next primary will get that.
    pub(super) fn name(&self, hash: &[u8]) -> bool {
        let mut known = self.known.lock();
        let script = known.by_hash.get_mut(&hash.to_ascii_lowercase());
        script.map(|script| script.is_named = true).is_some()
    }

    pub(super) fn forget_all(&self) {
        *self.known.lock() = Known::default();
    }

    pub(super) fn texts(&self) -> Vec<Text> {
        Vec::from_iter(self.known.lock().texts.iter().cloned())
    }
}

impl Known {
    fn make_room(&mut self, bytes: usize) -> bool {
        while self.by_hash.len() == SCRIPTS_MAX || self.bytes + bytes > BYTES_MAX {
            let mut unnamed = self.by_hash.extract_if(.., |_, script| !script.is_named);
            let Some((_, script)) = unnamed.next() else {
                return false;
            };
            self.bytes -= script.text.len();
            self.texts.remove(&script.text);
        }
        true
    }
}
