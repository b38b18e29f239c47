//! Limits on everything that can grow. A request over one of them is rejected; none of them is a
//! target.
//!
//! `apply` checks some of these limits. If they differed between two servers, the servers would
//! reject different commands. So a change of such a limit needs a new feature level.

/// Longest name of a node, service or zone, in bytes: a DNS label.
pub const NAME_BYTES_MAX: usize = 63;
/// Longest note (reason, comment), in bytes.
pub const NOTE_BYTES_MAX: usize = 512;
/// Longest name of a history of writes, in bytes.
pub const HISTORY_ID_BYTES_MAX: usize = 64;
/// Most ancestors in one position.
pub const ANCESTRY_MAX: usize = 4;
/// Most attributes on one node or instance.
pub const ATTRIBUTES_MAX: usize = 32;
/// Longest attribute value, in bytes.
pub const ATTRIBUTE_VALUE_BYTES_MAX: usize = 1024;
/// All attributes of one node or instance together, in bytes. Keeps a record well below one stored
/// row.
pub const ATTRIBUTES_BYTES_MAX: usize = 8 * 1024;
/// Longest host part of an endpoint, in bytes: what DNS allows.
pub const HOST_BYTES_MAX: usize = 253;
/// Most nodes, removed ones included (a removed node's id stays known).
pub const NODES_MAX: usize = 100_000;
/// Most services. The same limit applies to assignments, which stay after their services are
/// removed.
pub const SERVICES_MAX: usize = 10_000;
/// Most instances over all services.
pub const INSTANCES_MAX: usize = 4_000_000;
/// Most instances in one in-sync set.
pub const IN_SYNC_MAX: usize = 1_024;
/// Most servers ever admitted (a retired server's id stays known).
pub const SERVERS_MAX: usize = 1_000;
/// Most commands in one batch.
pub const BATCH_COMMANDS_MAX: usize = 4_096;
/// Most answers kept for one client: how many requests it may have under way at once.
pub const CLIENT_WINDOW_MAX: usize = 512;
/// All text (subjects and details of rejects) in the answers kept for one client, in bytes. With
/// [`CLIENT_WINDOW_MAX`] it keeps a client's record within one stored row of 64 KiB.
pub const CLIENT_TEXT_BYTES_MAX: usize = 24 * 1024;
/// Most hooks whose cursor the state keeps.
pub const DELIVERIES_MAX: usize = 64;
/// Most entries that the history keeps for a hook: one change of primary for every possible
/// service.
pub const HOOK_QUEUE_MAX: u32 = 10_000;
/// Most entries about access that the history keeps, beside its other entries.
pub const ACCESS_HISTORY_MAX: usize = 10_000;
/// Most pauses at a time.
pub const PAUSES_MAX: usize = 10_000;
/// Most receipts kept for one service; the oldest go first.
pub const RECEIPTS_PER_SERVICE_MAX: usize = 32;
/// Most sentences of evidence in one receipt.
pub const EVIDENCE_MAX: usize = 16;
/// Most candidates named in one receipt. With [`EVIDENCE_MAX`] it keeps a receipt within one stored
/// row.
pub const CONSIDERED_MAX: usize = 32;
/// Most answers that one proof of completeness counts. The receipt must list them all, and the
/// chosen candidate.
pub const PROOF_ANSWERS_MAX: usize = CONSIDERED_MAX - 1;
/// Most orders for one storage node in one grant.
pub const ORDERS_PER_GRANT_MAX: usize = 256;
/// Most orders on which one heartbeat reports.
pub const ORDER_REPORTS_MAX: usize = 512;
/// Longest sentence on why an order failed, in bytes.
pub const ORDER_WHY_BYTES_MAX: usize = 512;
/// Largest weight of a node. Weights are relative, 100 is usual.
pub const WEIGHT_MAX: u32 = 100_000;

const _: () = assert!(ATTRIBUTE_VALUE_BYTES_MAX < ATTRIBUTES_BYTES_MAX);
// A position is no larger than a note. Each of its offsets takes up to 16 bytes with its framing.
const _: () = assert!((ANCESTRY_MAX + 1) * (HISTORY_ID_BYTES_MAX + 16) <= NOTE_BYTES_MAX);
const _: () = assert!((EVIDENCE_MAX + 2 * CONSIDERED_MAX + 3) * NOTE_BYTES_MAX < 48 * 1024);
const _: () = assert!(2 * NOTE_BYTES_MAX < CLIENT_TEXT_BYTES_MAX);
