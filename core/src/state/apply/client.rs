//! Registrations of clients. With them a retried request gets its old answer and is not applied
//! again.

use super::ApplyResult;
use crate::access::Principal;
use crate::state::change::Change;
use crate::state::{ClientRecord, Created, Key, Record};
use crate::values::ClientId;
use crate::values::limits::NOTE_BYTES_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most text that one answer can hold: the subject and the detail of a reject.
pub(super) const ANSWER_TEXT_BYTES_MAX: usize = 2 * NOTE_BYTES_MAX;

pub(super) fn open(change: &mut Change<'_>, owner: Option<Principal>) -> ApplyResult {
    let (id, index) = (ClientId(change.revision.0), change.state.applied);
    let others = change.state.settings.clients_max.saturating_sub(1);
    keep_at_most(change, others);
    let client = ClientRecord {
        id,
        last_active: index,
        first_incomplete: 1,
        answers: BTreeMap::new(),
        owner,
    };
    change.put(Record::Client(Arc::new(client)));
    Ok(Some(Created::Client(id)))
}

/// Drops the least recently active registrations until at most `max` are left.
pub(super) fn keep_at_most(change: &mut Change<'_>, max: u32) {
    let max = usize::try_from(max).unwrap_or(usize::MAX);
    while change.state.clients.len() > max
        && let Some((_, idlest)) = change.state.derived.clients_by_activity.first().copied()
    {
        change.delete(&Key::Client(idlest));
    }
}

pub(super) fn close(change: &mut Change<'_>, client: ClientId) -> ApplyResult {
    change.delete(&Key::Client(client));
    Ok(None)
}
