//! What this server tells the leader about its settings, its disk and its latest backup.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::health::DiskUsage;
use tenure_core::values::Millis;
use tenure_proto::raft as pb;
use tokio::time::Instant;

use crate::config::shared::OwnTables;

/// What this server tells the leader and the status about its settings.
#[derive(Default)]
pub(crate) struct OwnSettings {
    /// None until the server has read its file. An empty answer would make the leader drop its
    /// tables.
    tables: Mutex<Option<OwnTables>>,
    backed_up: Mutex<Option<Instant>>,
    disk: Mutex<Option<DiskUsage>>,
    /// Why each table that is not in effect cannot be used.
    off: Mutex<BTreeMap<String, String>>,
}

impl OwnSettings {
    pub(crate) fn set_tables(&self, tables: OwnTables) {
        *self.tables.lock() = Some(tables);
    }

    /// Notes a backup that began `age` ago. If its end counted, it would pass for one from after a
    /// rotation of the CA that happened while it was being written.
    pub(crate) fn note_backup(&self, age: Duration) {
        let mut latest = self.backed_up.lock();
        *latest = Instant::now().checked_sub(age).max(*latest);
    }

    pub(crate) fn set_disk(&self, disk: Option<DiskUsage>) {
        *self.disk.lock() = disk;
    }

    pub(crate) fn set_off(&self, off: BTreeMap<String, String>) {
        *self.off.lock() = off;
    }

    pub(crate) fn off(&self) -> BTreeMap<String, String> {
        self.off.lock().clone()
    }

    pub(crate) fn answer(&self) -> Option<pb::ServerSettings> {
        let OwnTables { texts, without } = self.tables.lock().clone()?;
        let disk = *self.disk.lock();
        Some(pb::ServerSettings {
            free_bytes: disk.map_or(0, |disk| disk.free),
            total_bytes: disk.map_or(0, |disk| disk.total),
            tables: texts,
            without,
            backup_age_ms: self.backed_up.lock().map(|at| Millis::from(at.elapsed()).0),
        })
    }
}
