//! Whether the scheduled backups are in time.

use std::time::Duration;

use tenure_core::values::Millis;
use tokio::time::Instant;

/// The longest pause between two looks at the backup directory, and before a retry.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(10);

/// How the scheduled backups of a server stand.
#[derive(Debug, Clone)]
pub(crate) struct BackupStatus {
    /// When the schedule came into effect.
    pub(crate) since: Instant,
    /// When the latest backup was written, if that is known.
    pub(crate) latest: Option<Instant>,
    /// The time that may pass between two backups.
    pub(crate) every: Millis,
    pub(crate) error: Option<String>,
}

impl BackupStatus {
    /// The age of the latest backup, and why the next one is missing. None while it is in time.
    pub(crate) fn late(&self) -> Option<(Millis, String)> {
        let age = Millis::from(self.latest.unwrap_or(self.since).elapsed());
        let overdue = age.0 > 2 * self.every.0.max(LOOK_EVERY.as_millis() as u64);
        let hangs = overdue
            .then(|| "the server has no quorum, or writes to its backup directory hang".to_owned());
        Some((age, self.error.clone().or(hangs)?))
    }
}
