//! The latest reports of copy storage nodes about their disks and load. Placement of items and
//! readers use them. The log does not contain them: every server hears every member.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_core::failover::Heartbeat;
use tenure_core::values::{NodeId, ServiceName};

/// Reports older than this are dropped.
const REPORTED_WITHIN: Duration = Duration::from_secs(60);
/// A node gets no new items when less than `1 / FULL_PART` of its disk is free.
const FULL_PART: u64 = 50;

/// The last report of one storage node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskReport {
    at: Instant,
    pub(crate) free: Option<u64>,
    pub(crate) total: Option<u64>,
    pub(crate) load: u32,
}

impl DiskReport {
    /// Whether new items should go to other storage nodes.
    pub(crate) fn is_full(&self) -> bool {
        match (self.free, self.total) {
            (Some(free), Some(total)) => free <= total / FULL_PART,
            (Some(free), None) => free == 0,
            (None, _) => false,
        }
    }
}

/// The last reports of all storage nodes. Each heartbeat replaces its node's, so invented services
/// do not pile up.
#[derive(Default)]
pub(crate) struct DiskReports(Mutex<BTreeMap<NodeId, BTreeMap<ServiceName, DiskReport>>>);

impl DiskReports {
    /// Takes the reports from a member's heartbeat.
    pub(crate) fn hear(&self, node: NodeId, beat: &Heartbeat) {
        if beat
            .statuses
            .iter()
            .all(|status| status.storage_node.is_none())
        {
            return;
        }
        let at = Instant::now();
        let mut reports = BTreeMap::new();
        for status in &beat.statuses {
            if let Some(storage_node) = &status.storage_node {
                let (free, total, load) =
                    (storage_node.free, storage_node.total, storage_node.load);
                let report = DiskReport {
                    at,
                    free,
                    total,
                    load,
                };
                reports.insert(status.service.clone(), report);
            }
        }
        self.0.lock().insert(node, reports);
    }

    /// The recent reports of one service's storage nodes. Drops old ones.
    pub(crate) fn of(&self, service: &ServiceName) -> BTreeMap<NodeId, DiskReport> {
        let mut all = self.0.lock();
        all.retain(|_, reports| {
            reports
                .values()
                .any(|report| report.at.elapsed() <= REPORTED_WITHIN)
        });
        all.iter()
            .filter_map(|(node, reports)| Some((*node, *reports.get(service)?)))
            .collect()
    }
}
