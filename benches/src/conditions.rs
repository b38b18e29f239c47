//! The conditions of a measurement, which a reader needs to judge its figures.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::time::Instant;

use procfs::process::{MountInfo, Process};
use procfs::{CpuInfo, Current as _, LoadAverage};
use serde::{Deserialize, Serialize};

use crate::summary::median;

const SYNC_PROBES: usize = 200;
const SYNC_RECORD_BYTES: usize = 512;

/// Machine and file system of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// Cores that the bench and all servers share.
    pub cores: usize,
    /// The processor as the kernel names it.
    pub processor: String,
    /// The kernel's release.
    pub kernel: String,
    /// Type of the file system that holds the servers' data.
    pub file_system: String,
    /// Load average over the last minute when the run began: above 0.5 something else was running.
    pub load_average: f64,
    /// Median milliseconds of a 512-byte write and its `fdatasync` on a file that grows.
    pub fdatasync_growing_ms: f64,
    /// Median milliseconds of the same write and `fdatasync` on a preallocated file.
    pub fdatasync_preallocated_ms: f64,
}

impl Machine {
    /// Inspects this machine, and times `fdatasync` in `dir`.
    ///
    /// # Errors
    /// `dir` cannot be written; retrying is safe.
    pub fn look(dir: &Path) -> io::Result<Self> {
        let dir = dir.canonicalize()?;
        let (growing, preallocated) = time_syncs(&dir)?;
        Ok(Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            processor: processor().unwrap_or_else(|| "unknown".to_owned()),
            kernel: rustix::system::uname()
                .release()
                .to_string_lossy()
                .into_owned(),
            file_system: file_system_of(&dir, &mounts()).unwrap_or_else(|| "unknown".to_owned()),
            load_average: LoadAverage::current().map_or(f64::NAN, |load| {
                (f64::from(load.one) * 100.0).round() / 100.0
            }),
            fdatasync_growing_ms: growing,
            fdatasync_preallocated_ms: preallocated,
        })
    }

    /// Whether the data is in memory. No write is durable then, so the write figures are worthless.
    #[must_use]
    pub fn data_in_memory(&self) -> bool {
        matches!(self.file_system.as_str(), "tmpfs" | "ramfs")
    }
}

fn processor() -> Option<String> {
    Some(CpuInfo::current().ok()?.model_name(0)?.to_owned())
}

fn mounts() -> Vec<MountInfo> {
    let mounts = Process::myself().and_then(|process| process.mountinfo());
    mounts.map(|mounts| mounts.0).unwrap_or_default()
}

/// The type of the innermost mount above `dir`.
fn file_system_of(dir: &Path, mounts: &[MountInfo]) -> Option<String> {
    mounts
        .iter()
        .filter(|mount| dir.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.as_os_str().len())
        .map(|mount| mount.fs_type.clone())
}

/// Returns the median `fdatasync` time in milliseconds: on a growing file, then on its preallocated
/// blocks.
fn time_syncs(dir: &Path) -> io::Result<(f64, f64)> {
    let mut file = tempfile::tempfile_in(dir)?;
    let growing = time_pass(&mut file)?;
    file.seek(SeekFrom::Start(0))?;
    let preallocated = time_pass(&mut file)?;
    Ok((growing, preallocated))
}

fn time_pass(file: &mut File) -> io::Result<f64> {
    let record = [0x5a; SYNC_RECORD_BYTES];
    let mut millis = Vec::with_capacity(SYNC_PROBES);
    for _probe in 0..SYNC_PROBES {
        let begun = Instant::now();
        file.write_all(&record)?;
        file.sync_data()?;
        millis.push(begun.elapsed().as_secs_f64() * 1_000.0);
    }
    Ok(median(&millis).unwrap_or(f64::NAN))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
30 22 0:25 / /tmp rw shared:2 master:1 - tmpfs tmpfs rw
31 22 0:26 / /tmpfiles rw - xfs /dev/vdb rw";

    #[test]
    fn the_innermost_mount_decides() {
        let mounts: Vec<_> = MOUNTS
            .lines()
            .map(|line| MountInfo::from_line(line).unwrap())
            .collect();
        let kind = |dir: &str| file_system_of(Path::new(dir), &mounts);
        assert_eq!(kind("/tmp/bench").as_deref(), Some("tmpfs"));
        assert_eq!(kind("/tmpfiles").as_deref(), Some("xfs"));
        assert_eq!(kind("/var/tmp").as_deref(), Some("ext4"));
        assert_eq!(file_system_of(Path::new("/x"), &[]), None);
    }

    #[test]
    fn the_conditions_of_this_machine_are_read() {
        let dir = tempfile::tempdir().expect("a temp directory");
        let machine = Machine::look(dir.path()).expect("the directory can be written");
        assert!(machine.cores >= 1);
        assert_ne!(machine.kernel, "unknown");
        assert!(machine.fdatasync_growing_ms.is_finite());
    }
}
