//! The status of a service that keeps copies of items, and the progress of its repairs.

use super::Copies;
use crate::{
    Consistency, Error, Header, call, discovery::read_plan, rpc::Request, servers::Server,
};
use serde::Serialize;
use std::{sync::Arc, time::Duration};
use tenure_core::copies::Summary;
use tenure_core::values::NodeId;
use tenure_proto::v1;

/// The status of the items of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopiesStatus {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The numbers of items and copies.
    pub summary: Summary,
    /// The nodes that hold copies, by id.
    pub storage_nodes: Vec<StorageNodeSummary>,
    /// The progress of the repair. Only the leader knows it, so this is None when another server
    /// answered.
    pub repair: Option<RepairStatus>,
    /// The current rebalance, if there is one.
    pub rebalance: Option<RebalanceStatus>,
    /// The latest verification under the current leader, if there was one.
    pub verify: Option<VerifyStatus>,
}

/// One node that holds copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StorageNodeSummary {
    /// The node's id.
    #[serde(rename = "node_id")]
    pub node: NodeId,
    /// The node's name.
    #[serde(rename = "node")]
    pub name: String,
    /// The node's failure domain; empty when it has none.
    #[serde(serialize_with = "null_if_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub zone: String,
    /// The node's relative share of the copies.
    pub weight: u32,
    /// Whether the node is lost.
    pub lost: bool,
    /// Whether the node is draining.
    pub draining: bool,
    /// Number of items with a copy on the node, in any state.
    pub items: u64,
    /// Number of items with a fresh copy on the node.
    pub fresh: u64,
    /// The size of the fresh copies, in bytes.
    pub fresh_bytes: u64,
    /// Free space in bytes, from the latest report.
    pub free: Option<u64>,
    /// Total space in bytes.
    pub total: Option<u64>,
    /// The load of the node, in thousandths of its capacity.
    #[serde(rename = "load_permille")]
    pub load: u32,
    /// The id of its data directory. 0 if unknown.
    #[serde(skip)]
    pub directory: u64,
}

fn null_if_empty<S: serde::Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    (!text.is_empty()).then_some(text).serialize(serializer)
}

fn seconds<S: serde::Serializer>(
    time: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    time.map(|time| time.as_secs()).serialize(serializer)
}

/// The progress of the repair.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RepairStatus {
    /// Number of items that lack copies.
    pub items: u64,
    /// The size of the missing copies, in bytes.
    pub bytes: u64,
    /// Number of running transfers.
    pub running: u32,
    /// Number of copies made under the current leader.
    pub done: u64,
    /// The size of these copies, in bytes.
    pub done_bytes: u64,
    /// The latest transfer rate; 0 without recent transfers.
    pub bytes_per_second: u64,
    /// The estimated time until the repair is complete, at this rate.
    #[serde(rename = "remaining_s", serialize_with = "seconds")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<u64>"))]
    pub remaining: Option<Duration>,
    /// Number of transfers that failed under the current leader.
    pub failed: u64,
    /// Number of items that wait for the return of their lost node.
    pub waits_for_grace: u64,
    /// Number of items that wait for other transfers to finish.
    pub waits_for_limits: u64,
    /// Number of items that wait for a retry after a failed transfer.
    pub waits_after_failure: u64,
    /// Number of items without a readable fresh copy.
    pub no_source: u64,
    /// Number of items for which no other node can take a copy.
    pub no_room: u64,
    /// Whether a pause of the cluster or the service stops the repair.
    pub paused: bool,
}

/// The progress of a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RebalanceStatus {
    /// Whether the rebalance is paused.
    pub paused: bool,
    /// Number of items that the rebalance has checked in this round.
    pub looked: u64,
    /// Number of all items of the service.
    pub total: u64,
    /// Number of copies to move that were found so far.
    pub moves: u64,
    /// The size of these copies, in bytes.
    pub bytes: u64,
}

/// The progress of a verification, which compares copies with their recorded checksums.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VerifyStatus {
    /// Whether the verification runs.
    pub running: bool,
    /// Number of copies to compare.
    pub copies: u64,
    /// Number of compared copies.
    pub compared: u64,
    /// Number of copies that differ or are missing. They are marked as stale, and the cluster
    /// replaces them.
    pub differ: u64,
    /// Number of copies that changed meanwhile or could not be read in time.
    pub unread: u64,
    /// The first copies that differ.
    pub differing: Vec<Differing>,
}

/// A copy that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Differing {
    /// The name of the item.
    pub item: String,
    /// The node with the copy.
    #[serde(rename = "node_id")]
    pub node: NodeId,
    /// The difference, as a sentence.
    pub why: String,
}

impl Copies {
    /// Returns the status of the service's items. A linearizable read includes the progress of
    /// repairs.
    ///
    /// # Errors
    /// As for [`Copies::locate`]. A retry is always safe.
    pub async fn status(&self, consistency: Consistency) -> Result<CopiesStatus, Error> {
        let servers = &self.shared.servers;
        let mut others = match consistency {
            Consistency::Linearizable => servers.count().saturating_mul(2),
            Consistency::Local { .. } => 0,
        };
        loop {
            let (server, status) = self.status_at_any(consistency).await?;
            if status.repair.is_some() || others == 0 {
                return Ok(status);
            }
            // Only the leader knows the progress of repairs, so the server that answered is not the
            // leader.
            others = others.saturating_sub(1);
            servers.not_leader(&server);
        }
    }

    async fn status_at_any(
        &self,
        consistency: Consistency,
    ) -> Result<(Arc<Server>, CopiesStatus), Error> {
        let request = v1::CopiesStatusRequest {
            service: self.name(),
            consistency: consistency.to_wire(),
        };
        let send = |server: Arc<Server>| {
            let request = request.clone();
            async move {
                let answer = request.send(&server).await;
                answer.map(|answer| (server, answer))
            }
        };
        let plan = read_plan(&self.shared, consistency);
        let answer = call::call(&self.shared, &plan, send).await;
        let (server, wire) = answer.map_err(|failure| failure.error)?;
        let status = CopiesStatus {
            header: Header::from_wire(wire.header)?,
            summary: summary(&wire),
            storage_nodes: wire.storage_nodes.into_iter().map(storage_node).collect(),
            repair: wire.repair.map(repair),
            rebalance: wire.rebalance.map(rebalance),
            verify: wire.verify.map(verify),
        };
        Ok((server, status))
    }
}

fn summary(wire: &v1::CopiesStatusResponse) -> Summary {
    let usable = wire.by_usable.iter();
    let usable = usable.map(|count| (u8::try_from(count.copies).unwrap_or(u8::MAX), count.items));
    Summary {
        items: wire.items,
        unwritten: wire.unwritten,
        bytes: wire.bytes,
        by_usable: usable.collect(),
        under_replicated: wire.under_replicated,
        missing_bytes: wire.missing_bytes,
        spare: wire.spare,
    }
}

fn storage_node(wire: v1::StorageNodeSummary) -> StorageNodeSummary {
    StorageNodeSummary {
        node: NodeId(wire.node),
        name: wire.name,
        zone: wire.zone,
        weight: wire.weight,
        lost: wire.lost,
        draining: wire.draining,
        items: wire.items,
        fresh: wire.fresh,
        fresh_bytes: wire.fresh_bytes,
        free: wire.free_bytes,
        total: wire.total_bytes,
        load: wire.load_permille,
        directory: wire.directory,
    }
}

fn repair(wire: v1::RepairStatus) -> RepairStatus {
    RepairStatus {
        items: wire.items,
        bytes: wire.bytes,
        running: wire.running,
        done: wire.done,
        done_bytes: wire.done_bytes,
        bytes_per_second: wire.bytes_per_second,
        remaining: wire.seconds.map(Duration::from_secs),
        failed: wire.failed,
        waits_for_grace: wire.waits_for_grace,
        waits_for_limits: wire.waits_for_limits,
        waits_after_failure: wire.waits_after_failure,
        no_source: wire.no_source,
        no_room: wire.no_room,
        paused: wire.paused,
    }
}

fn rebalance(wire: v1::RebalanceStatus) -> RebalanceStatus {
    RebalanceStatus {
        paused: wire.state == i32::from(v1::rebalance_status::State::Paused),
        looked: wire.looked,
        total: wire.total,
        moves: wire.moves,
        bytes: wire.bytes,
    }
}

fn verify(wire: v1::VerifyStatus) -> VerifyStatus {
    let differing = |wire: v1::Differing| Differing {
        item: wire.item,
        node: NodeId(wire.node),
        why: wire.why,
    };
    VerifyStatus {
        running: wire.running,
        copies: wire.copies,
        compared: wire.compared,
        differ: wire.differ,
        unread: wire.unread,
        differing: wire.differing.into_iter().map(differing).collect(),
    }
}

impl StorageNodeSummary {
    /// Whether the node's disk is at least 85 % full.
    #[must_use]
    pub fn is_disk_low(&self) -> bool {
        self.free
            .zip(self.total)
            .is_some_and(|(free, total)| tenure_core::copies::is_disk_low(free, total))
    }
}
