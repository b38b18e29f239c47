//! Keeps writes from waiting for a full resync: sizes the backlog, and takes away the delay before
//! a copy that they need.

use super::Step;
use crate::facts::Facts;

const MIB: u64 = 1024 * 1024;
/// The defaults of `repl-backlog-size` in Redis and in Valkey. Any other size is an operator's
/// choice, and stays.
const DEFAULT_BACKLOGS: [u64; 2] = [MIB, 10 * MIB];
/// A burst comes faster than the agent can react to it.
const BACKLOG_MIN: u64 = 32 * MIB;
const BACKLOG_MAX: u64 = 256 * MIB;
/// How many seconds of writes the backlog should hold. By default, the leader drops a replica that
/// is away for longer.
const BACKLOG_SECONDS: u64 = 5;

/// Any replica may become primary, and the others can then continue only from its backlog. So this
/// applies to all instances.
pub(super) fn backlog_size(facts: &Facts) -> Option<Step> {
    let size = facts.own.backlog_size()?;
    // The backlog counts towards `maxmemory`. Once the data have grown, a larger one would evict
    // keys or cause errors.
    if facts.own.memory.limit > 0 {
        let was_raised = facts.notes.backlog_size == Some(size) && size > MIB;
        return was_raised.then_some(Step::ResizeBacklog(MIB));
    }
    let is_ours = DEFAULT_BACKLOGS.contains(&size) || facts.notes.backlog_size == Some(size);
    let needed = facts
        .chores
        .bytes_per_second
        .saturating_mul(BACKLOG_SECONDS);
    let wanted = needed.clamp(BACKLOG_MIN, BACKLOG_MAX).next_power_of_two();
    let wanted = wanted.min(facts.own.memory.room() / 8 / MIB * MIB);
    // Redis 6 empties its backlog when the size changes, so this must be rare.
    (is_ours && wanted >= size.saturating_mul(2)).then_some(Step::ResizeBacklog(wanted))
}

/// Redis delays a full resync so that more replicas can share it. That is not worth seconds without
/// writes.
pub(super) fn sync_delay(facts: &Facts) -> Option<Step> {
    let own = &facts.own;
    let acks = facts.notes.as_primary().filter(|_| facts.takes_writes());
    if acks.is_none_or(|(_, acks)| own.has_replicas(acks)) {
        return facts.notes.sync_delay.clone().map(Step::RestoreSyncDelay);
    }
    let needs_copy = own.replication.backlog_from.is_none()
        || own
            .replication
            .attached
            .iter()
            .any(|replica| replica.waits());
    let is_delayed = !["", "0"].contains(&own.get("repl-diskless-sync-delay"));
    (needs_copy && is_delayed).then_some(Step::SkipSyncDelay)
}
