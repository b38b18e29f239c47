//! Recent answers. A change wakes all who wait for it, and most of them ask the same.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::query::Subject;

/// With more than this, the cache starts again. Clients choose the keys, so it needs a limit.
const BYTES_MAX: usize = 32 << 20;
/// What a key may take. It comes from one request.
const KEY_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Answers(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// Each answer with its index.
    by_subject: BTreeMap<Subject, (u64, Bytes)>,
    bytes: usize,
}

impl Answers {
    /// The answer at this index, which `render` makes unless it is known.
    pub(super) fn get(
        &self,
        subject: Subject,
        index: u64,
        render: impl FnOnce(&Subject) -> Bytes,
    ) -> Bytes {
        if !subject.route.follows_index() {
            return render(&subject);
        }
        if let Some((at, body)) = self.0.lock().by_subject.get(&subject)
            && *at == index
        {
            return body.clone();
        }
        // The lock is free meanwhile, so that a long answer delays no other.
        let body = render(&subject);
        let mut kept = self.0.lock();
        if kept.bytes > BYTES_MAX {
            *kept = Kept::default();
        }
        kept.bytes += KEY_BYTES + body.len();
        if let Some((_, old)) = kept.by_subject.insert(subject, (index, body.clone())) {
            kept.bytes -= KEY_BYTES + old.len();
        }
        body
    }
}
