//! Converts items and their copies. The refusal of one item does not fail the request.
//! The refusal takes the place of that item's answer.

use crate::v1;
use crate::v1::admit_response::Right;
use bytes::Bytes;
use tenure_core::access::{Denied, ItemRight};
use tenure_core::copies::{
    Accepted, Checksum, CopiesRefusal, CopyState, Item, ItemName, Located, Reported,
    StorageNodeState, Summary,
};
use tenure_core::failover::controller::{RebalanceProgress, RepairProgress, VerifyProgress};
use tenure_core::values::NodeId;

/// Converts a checksum for the wire. Empty bytes mean none.
#[must_use]
pub fn checksum_to_wire(checksum: Option<&Checksum>) -> Bytes {
    checksum.map_or_else(Bytes::new, |sum| Bytes::copy_from_slice(sum.as_bytes()))
}

/// Parses a checksum. Empty bytes mean none.
///
/// # Errors
/// [`CopiesRefusal::ChecksumLength`] when it is too long.
pub fn checksum_from_wire(bytes: &[u8]) -> Result<Option<Checksum>, CopiesRefusal> {
    match bytes {
        [] => Ok(None),
        some => Checksum::new(some).map(Some),
    }
}

/// Parses the report on one item.
///
/// # Errors
/// [`CopiesRefusal::BadName`], [`CopiesRefusal::ChecksumLength`].
pub fn reported(wire: v1::ReportedItem) -> Result<Reported, CopiesRefusal> {
    Ok(Reported {
        item: ItemName::new(&wire.name)?,
        replaces: wire.replaces,
        version: wire.version,
        checksum: checksum_from_wire(&wire.checksum)?,
        size: wire.size,
        storage_nodes: wire.storage_nodes.into_iter().map(NodeId).collect(),
        directories: wire.directories,
    })
}

impl From<&Reported> for v1::ReportedItem {
    fn from(reported: &Reported) -> Self {
        Self {
            name: reported.item.as_str().to_owned(),
            replaces: reported.replaces,
            version: reported.version,
            checksum: checksum_to_wire(reported.checksum.as_ref()),
            size: reported.size,
            storage_nodes: ids(&reported.storage_nodes),
            directories: reported.directories.clone(),
        }
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

impl From<&CopiesRefusal> for v1::Reason {
    fn from(refusal: &CopiesRefusal) -> Self {
        Self::of(refusal)
    }
}

impl From<v1::Reason> for CopiesRefusal {
    fn from(wire: v1::Reason) -> Self {
        wire.read()
    }
}

/// The location of an item, or the refusal.
#[must_use]
pub fn located_to_wire(located: &Result<Located, CopiesRefusal>) -> v1::Located {
    match located {
        Ok(located) => v1::Located {
            version: located.version,
            checksum: checksum_to_wire(located.checksum.as_ref()),
            size: located.size,
            fresh: ids(&located.fresh),
            writable: ids(&located.writable),
            refusal: None,
        },
        Err(refusal) => v1::Located {
            refusal: Some(refusal.into()),
            ..v1::Located::default()
        },
    }
}

/// The outcome of a report.
#[must_use]
pub fn accepted_to_wire(
    answer: &Result<Accepted, CopiesRefusal>,
) -> v1::report_copies_response::Result {
    match answer {
        Ok(accepted) => v1::report_copies_response::Result {
            usable: accepted.usable.into(),
            missing: accepted.missing.into(),
            refusal: None,
        },
        Err(refusal) => v1::report_copies_response::Result {
            refusal: Some(refusal.into()),
            ..v1::report_copies_response::Result::default()
        },
    }
}

fn state(state: CopyState) -> v1::CopyState {
    match state {
        CopyState::InSync => v1::CopyState::InSync,
        CopyState::Syncing => v1::CopyState::Syncing,
        CopyState::Stale => v1::CopyState::Stale,
        CopyState::Leaving => v1::CopyState::Leaving,
        CopyState::Dropping => v1::CopyState::Dropping,
    }
}

/// An item with all of its copies. `is_lost` says which nodes are lost.
#[must_use]
pub fn item_to_wire(item: &Item, is_lost: impl Fn(NodeId) -> bool) -> v1::Item {
    let copy = |(node, state_of): &(NodeId, CopyState)| v1::item::Copy {
        node: node.0,
        state: state(*state_of).into(),
        lost: is_lost(*node),
    };
    let copies: Vec<v1::item::Copy> = item.copies.iter().map(copy).collect();
    let in_sync = i32::from(v1::CopyState::InSync);
    let counts = |copy: &&v1::item::Copy| copy.state == in_sync && !copy.lost;
    let counted = copies.iter().filter(counts).count();
    v1::Item {
        name: item.name.as_str().to_owned(),
        version: item.version,
        checksum: checksum_to_wire(item.checksum.as_ref()),
        size: item.size,
        wanted: item.wanted.into(),
        counted: u32::try_from(counted).unwrap_or(u32::MAX),
        copies,
    }
}

/// The counts of a service, without the progress of repairs.
#[must_use]
pub fn summary_to_wire(summary: &Summary) -> v1::CopiesStatusResponse {
    let usable = |(copies, items): (&u8, &u64)| v1::copies_status_response::Usable {
        copies: (*copies).into(),
        items: *items,
    };
    v1::CopiesStatusResponse {
        items: summary.items,
        unwritten: summary.unwritten,
        bytes: summary.bytes,
        under_replicated: summary.under_replicated,
        missing_bytes: summary.missing_bytes,
        spare: summary.spare,
        by_usable: summary.by_usable.iter().map(usable).collect(),
        ..v1::CopiesStatusResponse::default()
    }
}

impl From<&RepairProgress> for v1::RepairStatus {
    fn from(repair: &RepairProgress) -> Self {
        let waiting = repair.waiting;
        Self {
            items: repair.items,
            bytes: repair.bytes,
            running: u32::try_from(repair.running).unwrap_or(u32::MAX),
            done: repair.done,
            done_bytes: repair.done_bytes,
            bytes_per_second: repair.bytes_per_second,
            seconds: repair.seconds,
            failed: repair.failed,
            waits_for_grace: waiting.grace,
            waits_for_limits: waiting.limits,
            waits_after_failure: waiting.backoff,
            no_source: waiting.no_source,
            no_room: waiting.no_room,
            paused: repair.paused,
        }
    }
}

impl From<&RebalanceProgress> for v1::RebalanceStatus {
    fn from(rebalance: &RebalanceProgress) -> Self {
        use v1::rebalance_status::State;
        let state = if rebalance.paused {
            State::Paused
        } else {
            State::Running
        };
        Self {
            state: state.into(),
            looked: rebalance.looked,
            total: rebalance.total,
            moves: rebalance.moves,
            bytes: rebalance.bytes,
        }
    }
}

impl From<&VerifyProgress> for v1::VerifyStatus {
    fn from(verify: &VerifyProgress) -> Self {
        let differing = verify.differing.iter();
        let differing = differing.map(|(item, node, why)| v1::Differing {
            item: item.as_str().to_owned(),
            node: node.0,
            why: why.clone(),
        });
        Self {
            running: verify.running,
            copies: verify.copies,
            compared: verify.compared,
            differ: verify.differ,
            unread: verify.unread,
            differing: differing.collect(),
        }
    }
}

impl From<&StorageNodeState> for v1::StorageNodeSummary {
    fn from(storage_node: &StorageNodeState) -> Self {
        let (fresh, fresh_bytes) = storage_node.fresh();
        Self {
            node: storage_node.node().0,
            zone: storage_node
                .zone()
                .map(ToString::to_string)
                .unwrap_or_default(),
            weight: storage_node.weight(),
            lost: storage_node.is_lost(),
            draining: storage_node.is_draining(),
            items: storage_node.items(),
            fresh,
            fresh_bytes,
            ..Self::default()
        }
    }
}

/// The answer to a storage node that has asked about a caller.
#[must_use]
pub fn admission_to_wire(decision: Result<ItemRight, Denied>) -> v1::AdmitResponse {
    let right = match decision {
        Ok(ItemRight::Read) => Right::Read,
        Ok(ItemRight::Write) => Right::Write,
        Ok(ItemRight::Replicate) => Right::Replicate,
        Ok(ItemRight::Operate) => Right::Operate,
        Err(_) => Right::Unspecified,
    };
    v1::AdmitResponse {
        refusal: decision
            .err()
            .map(|why| why.to_string())
            .unwrap_or_default(),
        right: right.into(),
    }
}

/// What the servers have decided about a storage node's caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallerAccess {
    /// The caller's highest right.
    Allowed(ItemRight),
    /// The servers' reason, which the storage node passes on to the caller.
    Denied(String),
}

/// Reads the answer of [`admission_to_wire`].
#[must_use]
pub fn admission(answer: v1::AdmitResponse) -> CallerAccess {
    match answer.right() {
        Right::Read => CallerAccess::Allowed(ItemRight::Read),
        Right::Write => CallerAccess::Allowed(ItemRight::Write),
        Right::Replicate => CallerAccess::Allowed(ItemRight::Replicate),
        Right::Operate => CallerAccess::Allowed(ItemRight::Operate),
        Right::Unspecified => CallerAccess::Denied(answer.refusal),
    }
}
