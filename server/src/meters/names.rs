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
    "1 if this server knows a leader, and a quorum confirmed within the last 5 s that its state is current.",
);
pub(crate) const IS_LEADER: Metric = Metric(
    "raft_is_leader",
    &[],
    "1 if this server is the Raft leader.",
);
pub(crate) const IS_VOTER: Metric =
    Metric("raft_is_voter", &[], "1 if this server is a Raft voter.");
pub(crate) const TERM: Metric = Metric("raft_term", &[], "The current Raft term of this server.");
pub(crate) const LEADER_CHANGES: Metric = Metric(
    "raft_leader_changes_total",
    &[],
    "Changes of Raft leader that this server has seen. The first leader does not count.",
);
pub(crate) const APPLIED: Metric = Metric(
    "raft_applied_index",
    &[],
    "The index of the last Raft log entry that this server has applied.",
);
pub(crate) const VOTERS: Metric = Metric(
    "raft_voters",
    &[],
    "The number of Raft voters, as far as this server knows.",
);
pub(crate) const STATE_AGE: Metric = Metric(
    "state_age_seconds",
    &[],
    "Time since a quorum confirmed that this server's state is current; absent if none ever did.",
);
pub(crate) const LOG_SYNC: Metric = Metric(
    "log_sync_duration_seconds",
    &[],
    "Histogram of the time to write and sync one batch of the Raft log.",
);
pub(crate) const LOG_BYTES: Metric = Metric("log_bytes", &[], "The size of the Raft log on disk.");
pub(crate) const CHECKPOINT: Metric = Metric(
    "checkpoint_timestamp_seconds",
    &[],
    "When this server wrote its last checkpoint; 0 before the first.",
);
pub(crate) const PROPOSALS: Metric = Metric(
    "proposal_duration_seconds",
    &["outcome"],
    "Histogram of the time to commit a command, by outcome (done, rejected, refused or unknown).",
);
pub(crate) const REQUESTS: Metric = Metric(
    "requests_total",
    &["surface", "method", "code"],
    "Requests that this server has answered.",
);
pub(crate) const REQUEST_DURATION: Metric = Metric(
    "request_duration_seconds",
    &["surface", "method"],
    "Histogram of the time from a request to the start of its response.",
);
pub(crate) const REFUSALS: Metric = Metric(
    "access_refusals_total",
    &["reason"],
    "Requests that this server has refused because authentication or authorization failed.",
);
pub(crate) const WATCHERS: Metric = Metric("watchers", &["surface"], "Open watch streams.");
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
    "Histogram of how long a service took no writes, for each change of primary that this server led.",
);
pub(crate) const CHANGE_STEP: Metric = Metric(
    "change_step_seconds",
    &["step"],
    "Histogram of the time of each step in a change of primary (detect, fence, survey, commit and promote).",
);
pub(crate) const HOOK_ATTEMPTS: Metric = Metric(
    "hook_attempts_total",
    &["hook", "outcome"],
    "Attempts of this server to send an event to a hook, by outcome (delivered or failed).",
);

// The replicated state. Each server exports these, unless its state is older than 5 s.
pub(crate) const LIFECYCLE: Metric = Metric(
    "node_lifecycle",
    &["node", "lifecycle"],
    "1 for the current lifecycle state of a node.",
);
pub(crate) const PAUSED: Metric = Metric(
    "paused",
    &["scope", "name"],
    "1 while automation is paused for the cluster, a service or a node.",
);
pub(crate) const EPOCH: Metric = Metric(
    "service_epoch",
    &["service"],
    "The service's epoch (its fencing token), which rises with each change of primary.",
);
pub(crate) const LOSS: Metric = Metric(
    "service_loss",
    &["service"],
    "Changes of primary that may have lost acknowledged writes.",
);
pub(crate) const PRIMARY: Metric = Metric(
    "service_primary_info",
    &["service", "node", "endpoint"],
    "Always 1; the labels name the node that is assigned as primary.",
);
pub(crate) const REPLICAS: Metric = Metric(
    "service_replicas",
    &["service", "state"],
    "The number of replicas in each state (in_sync, syncing or out).",
);
pub(crate) const REPLICAS_WANTED: Metric = Metric(
    "service_replicas_wanted",
    &["service"],
    "The number of replicas that should be in sync, according to the service's policy.",
);
pub(crate) const ACKS: Metric = Metric(
    "service_acks",
    &["service"],
    "The acknowledgements in force: for how many replicas each write waits. With 0, a failover can lose writes.",
);
pub(crate) const MODE: Metric = Metric(
    "service_mode_info",
    &["service", "mode"],
    "Always 1; the label names the mode of a service that has data.",
);
pub(crate) const HEALTH: Metric = Metric(
    "instance_health",
    &["service", "node", "health"],
    "1 for the current health of an instance.",
);
pub(crate) const CHANGED: Metric = Metric(
    "change_timestamp_seconds",
    &["service"],
    "When the primary last changed.",
);
pub(crate) const LAST_OUTAGE: Metric = Metric(
    "change_last_outage_seconds",
    &["service"],
    "How long the latest change of primary stopped writes; absent until the new primary takes writes.",
);
pub(crate) const UNREVIEWED: Metric = Metric(
    "receipts_unreviewed",
    &["service"],
    "Automatic failovers that no operator has reviewed.",
);
pub(crate) const ITEMS: Metric = Metric(
    "items",
    &["service"],
    "The number of items in a service of the kind copies.",
);
pub(crate) const ITEMS_SHORT: Metric = Metric(
    "items_short",
    &["service", "fresh"],
    "Items with too few copies, by the number of up-to-date copies that they still have.",
);
pub(crate) const HOOK_QUEUE: Metric = Metric(
    "hook_queue_entries",
    &["hook"],
    "History entries that a hook has not processed yet.",
);
pub(crate) const HOOK_DELAY: Metric = Metric(
    "hook_delay_seconds",
    &["hook"],
    "The age of the oldest history entry that a hook has not processed yet; 0 if there is none.",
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
    "The cluster's health, as the exit code of `tenure status`: 0 OK, 1 warning, 2 critical, 3 unknown.",
);
pub(crate) const SERVICE_STATUS: Metric = Metric(
    "service_status",
    &["service"],
    "The health of one service: 0 OK, 1 warning (it still works), 2 critical (it is down), 3 unknown.",
);
pub(crate) const FINDINGS: Metric = Metric(
    "findings",
    &["level", "subject", "code"],
    "The number of findings that `tenure status` shows, by their runbook code.",
);
pub(crate) const CAUSES: Metric = Metric(
    "causes",
    &["level", "subject", "node", "code"],
    "The findings that follow from no other, each at the level of its worst consequence.",
);
pub(crate) const PEER_LAG: Metric = Metric(
    "raft_peer_lag_entries",
    &["peer"],
    "How many Raft log entries another server is behind the leader.",
);
pub(crate) const NODE_UP: Metric = Metric(
    "node_up",
    &["node"],
    "1 if the leader receives the node's heartbeats, 0 once they have been missing for the length of a lease.",
);
pub(crate) const FAILOVER_READY: Metric = Metric(
    "service_failover_ready",
    &["service"],
    "1 if a failover would succeed if the primary's node failed now.",
);
pub(crate) const FAILOVER_BLOCKED: Metric = Metric(
    "service_failover_blocked",
    &["service", "code"],
    "1 if a failover would be blocked if the primary's node failed now; the runbook code says why.",
);
pub(crate) const BLOCKED: Metric = Metric(
    "service_blocked",
    &["service", "code"],
    "1 while the service needs a new primary, or may need one, and the leader is waiting or blocked; the runbook code says why.",
);
pub(crate) const BEHIND: Metric = Metric(
    "instance_behind",
    &["service", "node"],
    "How far a replica is behind its primary, in the store's unit of position.",
);
pub(crate) const REPLICA_LAG: Metric = Metric(
    "instance_lag_seconds",
    &["service", "node", "stage"],
    "How long a write of the primary takes until the replica has received or applied it.",
);
pub(crate) const ORDERS: Metric = Metric(
    "copy_orders",
    &["service", "kind"],
    "Unfinished orders to storage nodes to fetch, drop or verify a copy.",
);
