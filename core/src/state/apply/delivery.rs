//! The history as the queue of the hooks.

use super::ApplyResult;
use crate::records::Delivery;
use crate::state::change::Change;
use crate::state::{Key, Record, State};
use crate::values::limits::{ACCESS_HISTORY_MAX, DELIVERIES_MAX, HOOK_QUEUE_MAX};
use crate::values::{HookName, Revision};
use std::sync::Arc;

/// Advances a hook's cursor. A late command of an earlier leader does not move the cursor back.
pub(super) fn note(change: &mut Change<'_>, hook: &HookName, upto: Revision) -> ApplyResult {
    let upto = upto.min(change.state.revision);
    let known = change.state.delivery(hook).cloned();
    if known.is_none() && change.state.deliveries.len() >= DELIVERIES_MAX {
        // The state does not know which hooks are still configured. Evict the oldest cursor,
        // because a removed hook falls behind all others.
        let all = change.state.deliveries.values();
        if let Some(last) = all.min_by_key(|delivery| delivery.upto).cloned() {
            change.delete(&Key::Delivery(last.hook.clone()));
        }
    }
    change.put(Record::Delivery(Arc::new(Delivery {
        hook: hook.clone(),
        upto: known.as_ref().map_or(upto, |known| known.upto.max(upto)),
        dropped: known.map_or(0, |known| known.dropped),
    })));
    Ok(None)
}

/// Drops the oldest entries of the history over its limit. A mass failover can fill the history
/// before a hook has sent anything. So the higher limit `HOOK_QUEUE_MAX` applies to entries that a
/// hook still needs.
///
/// Any node can fill the history with its own changes. So entries about access have a limit of
/// their own.
pub(super) fn trim_history(state: &mut State, hidden: &mut Vec<Key>) {
    let max = usize::try_from(state.settings.history_max).unwrap_or(usize::MAX);
    while let routine = &state.derived.routine_history
        && routine.len() > max
        && let Some(oldest) = next_to_forget(state, max)
    {
        let is_needed = state
            .deliveries
            .values()
            .any(|delivery| delivery.upto < oldest);
        if is_needed && routine.len() <= HOOK_QUEUE_MAX as usize {
            break;
        }
        forget(state, oldest, hidden);
    }
    if state
        .history
        .len()
        .saturating_sub(state.derived.routine_history.len())
        > ACCESS_HISTORY_MAX
        && let Some(oldest) = state
            .history
            .values()
            .find(|entry| entry.what.is_about_access())
    {
        forget(state, oldest.revision, hidden);
    }
}

/// The oldest entry of a topic that fills more than a quarter of the history, or else the oldest of
/// all. Otherwise one program in a crash loop would erase the past of every other service.
fn next_to_forget(state: &State, max: usize) -> Option<Revision> {
    let largest = state
        .derived
        .topics
        .values()
        .max_by_key(|entries| entries.len());
    let flooding = largest.filter(|entries| entries.len() > (max / 4).max(1));
    flooding
        .unwrap_or(&state.derived.routine_history)
        .first()
        .copied()
}

fn forget(state: &mut State, entry: Revision, hidden: &mut Vec<Key>) {
    for behind in state
        .deliveries
        .values_mut()
        .filter(|delivery| delivery.upto < entry)
    {
        Arc::make_mut(behind).dropped = behind.dropped.saturating_add(1);
        hidden.push(Key::Delivery(behind.hook.clone()));
    }
    state.delete(&Key::History(entry));
    hidden.push(Key::History(entry));
}
