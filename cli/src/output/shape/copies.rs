//! The JSON records of items and their copies.

use serde::Serialize;
use std::collections::BTreeMap;
use tenure_client::copies::{
    self, Balanced, CopiesStatus, HolderAt, HolderSummary, ItemCopies, RebalanceStatus,
    RepairStatus, VerifyStatus,
};
use tenure_core::{NodeId, ServiceName};

/// The name of a node that holds copies, or its number when the name is unknown.
pub fn holder_name(holders: &BTreeMap<NodeId, HolderAt>, node: NodeId) -> String {
    let name = holders.get(&node).and_then(|at| at.name.as_ref());
    name.map_or_else(|| format!("id:{node}"), ToString::to_string)
}

/// An item with all of its copies. `checksum` is hexadecimal; null when the service reports none.
#[derive(Debug, Serialize)]
pub struct Item {
    item: String,
    version: u64,
    checksum: Option<String>,
    bytes: u64,
    /// The number of fresh copies that the policy wants. `counted` is the number that exists.
    wanted: u32,
    counted: u32,
    copies: Vec<Copy>,
}

/// One copy: `state` is `in sync`, `syncing`, `stale`, `leaving` or `dropping`.
#[derive(Debug, Serialize)]
struct Copy {
    node: String,
    node_id: u64,
    state: String,
    /// The node is lost: Tenure neither reads nor counts this copy.
    lost: bool,
}

impl Item {
    /// The item, with the names of the nodes that hold its copies.
    pub fn new(item: &ItemCopies, holders: &BTreeMap<NodeId, HolderAt>) -> Self {
        let copy = |copy: &copies::CopyOf| Copy {
            node: holder_name(holders, copy.node),
            node_id: copy.node.0,
            state: copy.state.to_string(),
            lost: copy.lost,
        };
        Self {
            item: item.name.to_string(),
            version: item.version,
            checksum: item.checksum.map(|it| it.to_string()),
            bytes: item.size,
            wanted: item.wanted,
            counted: item.counted,
            copies: item.copies.iter().map(copy).collect(),
        }
    }
}

/// The status of the items of a service.
#[derive(Debug, Serialize)]
pub struct CopiesOf {
    service: String,
    items: u64,
    unwritten: u64,
    bytes: u64,
    under_replicated: u64,
    missing_bytes: u64,
    spare: u64,
    /// How many written items have how many fresh copies on nodes that are not lost.
    by_fresh_copies: BTreeMap<u8, u64>,
    holders: Vec<HolderSummary>,
    repair: Option<Repair>,
    rebalance: Option<RebalanceStatus>,
    verify: Option<VerifyStatus>,
}

/// The progress of the repair. `waits` counts, for each reason, the waiting items of the last check.
#[derive(Debug, Serialize)]
struct Repair {
    items: u64,
    bytes: u64,
    running: u32,
    done: u64,
    done_bytes: u64,
    failed: u64,
    bytes_per_second: u64,
    remaining_s: Option<u64>,
    paused: bool,
    waits: Waits,
}

#[derive(Debug, Serialize)]
struct Waits {
    grace: u64,
    limits: u64,
    backoff: u64,
    no_source: u64,
    no_room: u64,
}

impl CopiesOf {
    /// The status of a service.
    pub fn new(service: &ServiceName, status: &CopiesStatus) -> Self {
        let summary = &status.summary;
        Self {
            service: service.to_string(),
            items: summary.items,
            unwritten: summary.unwritten,
            bytes: summary.bytes,
            under_replicated: summary.under_replicated,
            missing_bytes: summary.missing_bytes,
            spare: summary.spare,
            by_fresh_copies: summary.by_usable.clone(),
            holders: status.holders.clone(),
            repair: status.repair.as_ref().map(Into::into),
            rebalance: status.rebalance,
            verify: status.verify.clone(),
        }
    }
}

impl From<&RepairStatus> for Repair {
    fn from(repair: &RepairStatus) -> Self {
        Self {
            items: repair.items,
            bytes: repair.bytes,
            running: repair.running,
            done: repair.done,
            done_bytes: repair.done_bytes,
            failed: repair.failed,
            bytes_per_second: repair.bytes_per_second,
            remaining_s: repair.remaining.map(|it| it.as_secs()),
            paused: repair.paused,
            waits: Waits {
                grace: repair.waits_for_grace,
                limits: repair.waits_for_limits,
                backoff: repair.waits_after_failure,
                no_source: repair.no_source,
                no_room: repair.no_room,
            },
        }
    }
}

/// What a rebalancing would move.
#[derive(Debug, Serialize)]
pub struct DryRun {
    service: String,
    #[serde(flatten)]
    balanced: Balanced,
}

impl DryRun {
    /// The moves, with the name of their service.
    pub fn new(service: &ServiceName, balanced: &Balanced) -> Self {
        Self {
            service: service.to_string(),
            balanced: balanced.clone(),
        }
    }
}
