//! What a process has used.

/// The processor time, the memory and the files of one process.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Its processor time since its start, in seconds.
    pub cpu_s: f64,
    /// Its resident memory, in megabytes.
    pub resident_mb: f64,
    /// How many files it has open.
    pub files: usize,
}

impl Usage {
    /// None if the process has ended.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        let process = procfs::process::Process::new(pid.cast_signed()).ok()?;
        let stat = process.stat().ok()?;
        Some(Self {
            cpu_s: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
            resident_mb: process.status().ok()?.vmrss? as f64 * 1_024.0 / 1e6,
            files: process.fd_count().ok()?,
        })
    }
}
