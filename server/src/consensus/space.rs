//! Keeps the log within a budget of bytes, and measures the disk of the data directory.
//!
//! The Raft core counts only entries, and one entry may have 1 MiB. So by itself it would let the log fill any disk.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{DiskUsage, Millis};
use tenure_host::disk_probe::DiskProbe;
use tenure_storage::{LogReader, work};
use tokio::time::{sleep, timeout};

use super::{Consensus, checkpoint};

/// How often the server measures its log and its disk.
const EVERY: Duration = Duration::from_millis(250);
/// The log gets a quarter of the disk, within these bounds. The lower one is two segments, because the log cannot purge
/// the segment that it writes.
const LOG_BYTES: (u64, u64) = (33 << 20, 512 << 20);

/// The disk of this server's data directory.
pub(crate) struct Space {
    log: LogReader,
    /// The free and the total bytes at the latest measurement, or why it failed.
    measured: Mutex<Result<(u64, u64), String>>,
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
            probe,
        }
    }

    /// The latest measurement. The error says why the data directory cannot be found.
    pub(crate) fn disk(&self) -> Result<DiskUsage, String> {
        let (free, total) = self.measured.lock().clone()?;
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
    /// Why the disk takes no writes now. An idle log would not show that.
    pub(crate) fn disk_error(&self) -> Option<String> {
        self.0.space.probe.as_ref()?.error()
    }
}

/// Looks the directory up by its path. Open files would go on working after somebody has deleted the directory.
fn measure(log: &LogReader) -> Result<(u64, u64), String> {
    let failed = |why: io::Error| format!("{}: {why}", log.dir().display());
    let mut files = std::fs::read_dir(log.dir()).map_err(failed)?;
    files
        .next()
        .ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?
        .map_err(failed)?;
    let disk = rustix::fs::statvfs(log.dir()).map_err(|why| failed(why.into()))?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok((bytes(disk.f_bavail), bytes(disk.f_blocks)))
}

/// Runs until the server stops. In a simulation it does nothing, because the real disk would leak into the seeds.
pub(crate) async fn keep(consensus: Consensus) {
    let space = &consensus.0.space;
    while !consensus.is_shutting_down() && !tenure_proto::net::is_simulated() {
        sleep(EVERY).await;
        let log = space.log.clone();
        let Ok((measured, bytes)) = work::blocking(move || (measure(&log), log.file_bytes())).await
        else {
            return;
        };
        let total = measured.as_ref().map_or(u64::MAX, |(_, total)| *total);
        *space.measured.lock() = measured;
        if consensus.leads() && space.disk().is_ok_and(|it| it.is_full()) {
            make_way(&consensus).await;
        }
        if bytes > (total / 4).clamp(LOG_BYTES.0, LOG_BYTES.1)
            && let Err(why) = shrink(&consensus).await
        {
            tracing::warn!(server = %consensus.id(), bytes, why, "the Raft log has grown beyond its size limit, and \
                could not be compacted. The server keeps trying; check that its disk has free space");
        }
    }
}

/// A leader with a full disk refuses most changes. So it hands over to a voter that has room, if there is one.
async fn make_way(consensus: &Consensus) {
    let servers = consensus.group().servers;
    for other in servers.iter().filter(|it| it.voter && !it.leader) {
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
                    tracing::warn!(%server, %to, "handed leadership over, because this server's disk is full. Free \
                        some space on the disk of its data directory");
                }
                Err(error) => {
                    tracing::warn!(%server, %error, "this server's disk is full, but it could not hand leadership \
                        over, so the cluster refuses most changes. Free some space on the disk of its data directory");
                }
            }
            return;
        }
    }
}

/// Purges all entries that a new checkpoint covers. A follower that still needs them gets a snapshot.
async fn shrink(consensus: &Consensus) -> Result<(), String> {
    let covered = checkpoint::write(consensus).await?;
    let purged = consensus.raft().trigger().purge_log(covered.0).await;
    purged.map_err(|why| why.to_string())
}
