//! Keeps the log within a budget of bytes, and measures the disk of the data directory.
//!
//! The Raft core counts only entries, and one entry may have 1 MiB. So by itself it would let the
//! log fill any disk.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::access::Principal;
use tenure_core::health::{DiskUsage, Finding, Problem, Severity};
use tenure_core::records::Subject;
use tenure_core::values::{Millis, ServerId};
use tenure_host::disk_probe::DiskProbe;
use tenure_storage::{LogReader, work};
use tokio::time::{sleep, timeout};

use super::{Consensus, checkpoint};

/// How often the server measures its log and its disk.
const EVERY: Duration = Duration::from_millis(250);
/// The log gets a quarter of the disk, within these bounds. The lower one is two segments, because
/// the log cannot purge the segment that it writes.
const LOG_BYTES: (u64, u64) = (33 << 20, 512 << 20);
/// How much the log may grow on a full disk before it is compacted. That is just over one segment.
const GROWTH_WHEN_FULL: u64 = 17 << 20;

/// How many commands each identity may write into the reserve of a full disk.
const RESERVE_COMMANDS: u32 = 1_000;

/// The disk of this server's data directory.
pub(crate) struct Space {
    log: LogReader,
    /// The free and the total bytes at the latest measurement, or why it failed.
    measured: Mutex<io::Result<(u64, u64)>>,
    /// How many commands each identity has written since the disk became full.
    reserve_used: Mutex<BTreeMap<Option<Principal>, u32>>,
    /// The finding about another voter's disk, while this server leads and the voters with room are
    /// no quorum.
    quorum_shortage: Mutex<Option<Finding>>,
    /// None in a simulation.
    probe: Option<DiskProbe>,
}

impl Space {
    pub(crate) fn new(log: LogReader) -> Self {
        let measured = Mutex::new(measure(&log));
        let is_real = !tenure_proto::net::is_simulated();
        let probe = is_real.then(|| DiskProbe::start(log.dir().to_owned()));
        Self {
            log,
            measured,
            reserve_used: Mutex::default(),
            quorum_shortage: Mutex::default(),
            probe,
        }
    }

    /// The latest measurement. The error says why the data directory cannot be found.
    pub(crate) fn disk(&self) -> Result<DiskUsage, String> {
        let (free, total) = *self
            .measured
            .lock()
            .as_ref()
            .map_err(|why| format!("{}: {why}", self.log.dir().display()))?;
        let sync = Millis(
            self.log
                .sync_least()
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
        );
        Ok(DiskUsage { free, total, sync })
    }
}

impl Consensus {
    /// Why a request must not make this server write: its disk is full, or its data directory is
    /// gone. A failed write would end the server, whose memory may hold the last copy of the state.
    pub(crate) fn disk_shortage(&self) -> Option<Finding> {
        let is_gone = self
            .0
            .space
            .measured
            .lock()
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let problem = match self.disk() {
            Ok(disk) if disk.is_full() => Problem::DiskFull {
                free: disk.free,
                total: disk.total,
            },
            Err(why) if is_gone => Problem::DirectoryLost(why),
            Ok(_) | Err(_) => return None,
        };
        Some(problem.of(Subject::Server(self.id()), Severity::Critical))
    }

    /// Why a leader must keep the log from growing: its own disk is short, or that of a follower
    /// which it cannot do without.
    pub(crate) fn log_shortage(&self) -> Option<Finding> {
        self.disk_shortage()
            .or_else(|| self.0.space.quorum_shortage.lock().clone())
    }

    /// Takes note of the disks of the servers that answer this leader. A silent voter does not
    /// count as having room.
    pub(super) fn note_disks(&self, disks: &BTreeMap<ServerId, DiskUsage>) {
        let voters = Vec::from_iter(
            self.group()
                .servers
                .into_iter()
                .filter(|server| server.voter),
        );
        let heard = voters
            .iter()
            .filter_map(|voter| disks.get_key_value(&voter.peer.id));
        let (full, with_room): (Vec<_>, Vec<_>) = heard.partition(|(_, disk)| disk.is_full());
        let needed = full.first().filter(|_| with_room.len() <= voters.len() / 2);
        *self.0.space.quorum_shortage.lock() =
            needed.and_then(|(server, disk)| disk.findings(**server).next());
    }

    /// Counts one command of `by` against the disk's reserve. Returns false once that identity has
    /// had its share.
    pub(crate) fn take_from_reserve(&self, by: Option<&Principal>) -> bool {
        let mut all = self.0.space.reserve_used.lock();
        let used = all.entry(by.cloned()).or_default();
        *used = used.saturating_add(1);
        *used <= RESERVE_COMMANDS
    }

    /// Measures the disk now, and says why a checkpoint could fail.
    pub(super) async fn check_writable(&self) -> Result<(), String> {
        let log = self.0.space.log.clone();
        let Ok(Ok(measured)) = timeout(super::SHORT, work::blocking(move || measure(&log))).await
        else {
            return Err("the disk of the data directory does not answer".to_owned());
        };
        *self.0.space.measured.lock() = measured;
        let shortage = self.disk_shortage().map(|shortage| shortage.to_string());
        shortage.or_else(|| self.disk_error()).map_or(Ok(()), Err)
    }

    /// Why the disk takes no writes now. An idle log would not show that.
    pub(crate) fn disk_error(&self) -> Option<String> {
        self.0.space.probe.as_ref()?.error()
    }
}

/// Looks the directory up by its path. Open files would go on working after somebody has deleted
/// the directory.
fn measure(log: &LogReader) -> io::Result<(u64, u64)> {
    std::fs::read_dir(log.dir())?
        .next()
        .ok_or(io::ErrorKind::NotFound)??;
    tenure_host::space::free_and_total(log.dir())
}

/// Runs until the server stops. In a simulation it does nothing, because the real disk would leak
/// into the seeds.
pub(crate) async fn keep(consensus: Consensus) {
    let space = &consensus.0.space;
    // The least size of the log since the disk became full.
    let mut least_when_full = u64::MAX;
    while !consensus.is_shutting_down() && !tenure_proto::net::is_simulated() {
        sleep(EVERY).await;
        let log = space.log.clone();
        let Ok((measured, bytes)) = work::blocking(move || (measure(&log), log.file_bytes())).await
        else {
            return;
        };
        let total = measured.as_ref().map_or(u64::MAX, |(_, total)| *total);
        *space.measured.lock() = measured;
        let disk = consensus.disk().ok();
        consensus.own_settings().set_disk(disk);
        if consensus.log_shortage().is_none() {
            space.reserve_used.lock().clear();
        }
        if consensus.disk_shortage().is_some() && consensus.leads() {
            make_way(&consensus).await;
        }
        // Entries that nobody can refuse would use up the reserve. But a checkpoint needs space
        // too, and one that fails ends the server. So only a log that goes on growing is compacted
        // early.
        least_when_full = match disk.is_some_and(|disk| disk.is_full()) {
            true => least_when_full.min(bytes),
            false => u64::MAX,
        };
        let limit = least_when_full
            .saturating_add(GROWTH_WHEN_FULL)
            .min(total / 4);
        if bytes > limit.clamp(LOG_BYTES.0, LOG_BYTES.1)
            && let Err(why) = shrink(&consensus).await
        {
            tracing::warn!(server = %consensus.id(), bytes, why, "the Raft log has grown beyond its size limit, and \
                could not be compacted. The server keeps trying; check that its disk has free space");
        }
    }
}

/// A leader with a full or missing disk refuses most changes. So it hands over to a voter that has
/// room, if there is one.
async fn make_way(consensus: &Consensus) {
    let servers = consensus.group().servers;
    for other in servers
        .iter()
        .filter(|server| server.voter && !server.leader)
    {
        let asked = timeout(
            EVERY,
            consensus
                .links()
                .check_api(other.peer.id.0, &other.peer.api),
        )
        .await;
        let Ok(Ok(said)) = asked else { continue };
        let (free, total, sync) = (said.free_bytes, said.total_bytes, Millis(said.sync_ms));
        if said.directory_lost.is_empty() && !(DiskUsage { free, total, sync }).is_full() {
            let server = consensus.id();
            match consensus.transfer_leader(Some(other.peer.id)).await {
                Ok(to) => {
                    tracing::warn!(%server, %to, "handed leadership over, because this server's disk is full or its data \
                        directory is gone. `tenure status` says what to do");
                }
                Err(error) => {
                    tracing::warn!(%server, %error, "this server's disk is full or its data directory is gone, but it could \
                        not hand leadership over, so the cluster refuses most changes. `tenure status` says what to do");
                }
            }
            return;
        }
    }
}

/// Purges all entries that a new checkpoint covers. A follower that still needs them gets a
/// snapshot.
async fn shrink(consensus: &Consensus) -> Result<(), String> {
    let covered = checkpoint::write(consensus).await?;
    let purged = consensus.raft().trigger().purge_log(covered.0).await;
    purged.map_err(|why| why.to_string())
}
