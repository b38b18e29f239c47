//! The metrics of a server. A test compares them with `docs/reference/metrics.md`.

use super::page::Metric;

// The server itself. Each server always exports these.
pub(crate) const BUILD: Metric = Metric(
    "build_info",
    &["version"],
    "Always 1; the label has the program's version.",
);
pub(crate) const HAS_LEADER: Metric = Metric(
    "raft_has_leader",
    &[],
    "1 if this server knows a leader, and a quorum confirmed its state within 5 s.",
);
pub(crate) const IS_LEADER: Metric =
    Metric("raft_is_leader", &[], "1 if this server is that leader.");
pub(crate) const IS_VOTER: Metric = Metric("raft_is_voter", &[], "1 if this server votes.");
pub(crate) const TERM: Metric = Metric("raft_term", &[], "The term of this server.");
pub(crate) const LEADER_CHANGES: Metric = Metric(
    "raft_leader_changes_total",
    &[],
    "New leaders that this server has seen, without its first.",
);
pub(crate) const APPLIED: Metric = Metric(
    "raft_applied_index",
    &[],
    "The last log entry that this server has applied.",
);
pub(crate) const VOTERS: Metric = Metric(
    "raft_voters",
    &[],
    "Servers that vote, as far as this server knows.",
);
pub(crate) const STATE_AGE: Metric = Metric(
    "state_age_seconds",
    &[],
    "Time since a quorum confirmed this server's state; missing if none ever did.",
);
pub(crate) const LOG_SYNC: Metric = Metric(
    "log_sync_duration_seconds",
    &[],
    "Histogram of the time to write and sync one batch of the log.",
);
pub(crate) const LOG_BYTES: Metric = Metric("log_bytes", &[], "The size of the log's files.");
pub(crate) const CHECKPOINT: Metric = Metric(
    "checkpoint_timestamp_seconds",
    &[],
    "When this server wrote its last checkpoint; 0 before the first.",
);
pub(crate) const PROPOSALS: Metric = Metric(
    "proposal_duration_seconds",
    &["outcome"],
    "Histogram of the time until a command is done, rejected, refused or unknown.",
);
pub(crate) const REQUESTS: Metric = Metric(
    "requests_total",
    &["surface", "method", "code"],
    "Answered requests.",
);
pub(crate) const REQUEST_DURATION: Metric = Metric(
    "request_duration_seconds",
    &["surface", "method"],
    "Histogram of the time until an answer begins.",
);
pub(crate) const REFUSALS: Metric = Metric(
    "access_refusals_total",
    &["reason"],
    "Callers that a secure cluster has refused.",
);
pub(crate) const WATCHERS: Metric = Metric("watchers", &["surface"], "Open watches.");
pub(crate) const COMPACTIONS: Metric = Metric(
    "watch_compactions_total",
    &[],
    "Watchers that fell behind and had to start over.",
);
pub(crate) const HEARTBEAT_GAP: Metric = Metric(
    "heartbeat_gap_seconds",
    &[],
    "Histogram of the time between two heartbeats of one agent.",
);
pub(crate) const CHANGE_OUTAGE: Metric = Metric(
    "change_outage_seconds",
    &["service", "cause"],
    "Histogram of the outages of the changes of primary that this server led.",
);
pub(crate) const CHANGE_STEP: Metric = Metric(
    "change_step_seconds",
    &["step"],
    "Histogram of their steps: detect, fence, survey, commit and promote.",
);
pub(crate) const HOOK_ATTEMPTS: Metric = Metric(
    "hook_attempts_total",
    &["hook", "outcome"],
    "Attempts of this server to send an event: delivered or failed.",
);

// The replicated state. Each server exports these, unless its state is older than 5 s.
pub(crate) const LIFECYCLE: Metric = Metric(
    "node_lifecycle",
    &["node", "lifecycle"],
    "1 for the present lifecycle of a node.",
);
pub(crate) const PAUSED: Metric = Metric(
    "paused",
    &["scope", "name"],
    "1 while automation is paused for the cluster, a service or a node.",
);
pub(crate) const EPOCH: Metric = Metric(
    "service_epoch",
    &["service"],
    "The epoch; one more at each change of primary.",
);
pub(crate) const LOSS: Metric = Metric(
    "service_loss",
    &["service"],
    "Changes of primary that may have lost acknowledged writes.",
);
pub(crate) const PRIMARY: Metric = Metric(
    "service_primary_info",
    &["service", "node", "endpoint"],
    "1 for the assigned primary.",
);
pub(crate) const REPLICAS: Metric = Metric(
    "service_replicas",
    &["service", "state"],
    "Replicas that are in_sync, syncing or out.",
);
pub(crate) const REPLICAS_WANTED: Metric = Metric(
    "service_replicas_wanted",
    &["service"],
    "Replicas that the policy wants in sync.",
);
pub(crate) const HEALTH: Metric = Metric(
    "instance_health",
    &["service", "node", "health"],
    "1 for the present health of an instance.",
);
pub(crate) const CHANGED: Metric = Metric(
    "change_timestamp_seconds",
    &["service"],
    "When the primary last changed.",
);
pub(crate) const LAST_OUTAGE: Metric = Metric(
    "change_last_outage_seconds",
    &["service"],
    "The outage of that change, once the new primary has confirmed it.",
);
pub(crate) const UNACKNOWLEDGED: Metric = Metric(
    "receipts_unacknowledged",
    &["service"],
    "Automatic failovers that no operator has acknowledged.",
);
pub(crate) const ITEMS: Metric = Metric("items", &["service"], "Items of a service with copies.");
pub(crate) const ITEMS_SHORT: Metric = Metric(
    "items_short",
    &["service", "fresh"],
    "Items that lack copies, by the fresh copies that they still have.",
);
pub(crate) const HOOK_QUEUE: Metric = Metric(
    "hook_queue_entries",
    &["hook"],
    "Entries of the history that a hook has not reached.",
);
pub(crate) const HOOK_DELAY: Metric = Metric(
    "hook_delay_seconds",
    &["hook"],
    "The age of the oldest such entry; 0 if there is none.",
);
pub(crate) const HOOK_DROPPED: Metric = Metric(
    "hook_dropped_total",
    &["hook"],
    "Entries that a hook has missed because its queue was full.",
);
pub(crate) const SPACE: Metric = Metric(
    "node_space_bytes",
    &["service", "node", "state"],
    "The free and the used space that a storage node last reported.",
);

// The leader's view. Only the leader exports these.
pub(crate) const STATUS: Metric = Metric(
    "status",
    &[],
    "The health of `tenure status`, as its exit code: 0 OK, 1 warning, 2 critical, 3 unknown.",
);
pub(crate) const SERVICE_STATUS: Metric = Metric(
    "service_status",
    &["service"],
    "The same for one service. With 0 or 1 it serves, with 2 it does not.",
);
pub(crate) const FINDINGS: Metric = Metric(
    "findings",
    &["level", "subject", "code"],
    "The findings of that health.",
);
pub(crate) const PEER_LAG: Metric = Metric(
    "raft_peer_lag_entries",
    &["peer"],
    "Log entries that a server still lacks.",
);
pub(crate) const NODE_UP: Metric = Metric(
    "node_up",
    &["node"],
    "1 if the leader hears the node's agent, 0 after a lease of silence.",
);
pub(crate) const FAILOVER_READY: Metric = Metric(
    "service_failover_ready",
    &["service"],
    "1 if a failover would succeed, were the primary's node lost now.",
);
pub(crate) const FAILOVER_BLOCKED: Metric = Metric(
    "service_failover_blocked",
    &["service", "code"],
    "1 for the reason why that failover would be held.",
);
pub(crate) const BLOCKED: Metric = Metric(
    "service_blocked",
    &["service", "code"],
    "1 while something is wrong now and the leader does not act.",
);
pub(crate) const BEHIND: Metric = Metric(
    "instance_behind",
    &["service", "node"],
    "How far a replica is behind its primary, in the store's unit of position.",
);
pub(crate) const ORDERS: Metric = Metric(
    "copy_orders",
    &["service", "kind"],
    "Open orders to fetch, drop or verify a copy.",
);
