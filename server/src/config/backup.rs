//! The table `[backup]`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use serde::Deserialize;
use tenure_core::values::Period;

/// Where and how often a server writes backups.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Schedule {
    pub(crate) dir: PathBuf,
    #[serde(default = "hourly")]
    pub(crate) every: Period,
    #[serde(default = "of_a_day")]
    pub(crate) keep: NonZeroUsize,
    pub(crate) passphrase_file: Option<PathBuf>,
}

impl Schedule {
    /// Finds the first mistake in `[backup]`.
    pub(super) fn mistake(&self) -> Option<super::ports::Mistake> {
        let is_too_often = std::time::Duration::from(self.every).as_secs() == 0;
        is_too_often.then(|| {
            (
                "backup.every",
                format!("\"{}\"", self.every),
                "use 1s or more",
            )
        })
    }
}

fn hourly() -> Period {
    Period::from_millis(3_600_000)
}

fn of_a_day() -> NonZeroUsize {
    NonZeroUsize::MIN.saturating_add(23)
}
