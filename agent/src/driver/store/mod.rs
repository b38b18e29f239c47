//! What the drivers of stores share. Each driver adds its own commands.

mod address;
mod connection_limit;
mod deposing;
mod dns;
mod error;
mod exit;
mod last_seen;
mod prefetch;
mod probe;
mod readiness;
mod recovery;
mod rejoin;
mod secret;
mod settings;
mod state_file;
mod supervisor;
mod tail_saver;
mod tls;

pub(crate) use address::connect;
pub use address::{Address, endpoint_of, host_and_port, unconnected};
pub use connection_limit::{ConnectionLimit, LimitAction};
pub use deposing::Deposing;
pub(super) use dns::by_address;
pub use error::{Denial, StoreError};
pub use exit::Canary;
pub use last_seen::warn;
pub(crate) use prefetch::prefetch_addresses;
pub use probe::{CONFIRMED_WITHIN, Probe, ProbeOutcome, ProbeStatus, ProbeWriter, Wait};
pub use readiness::{MARK, Readiness};
pub use recovery::RestartRecovery;
pub use rejoin::{PendingRejoin, RejoinResult};
pub use secret::{Secret, StoreLogin, read_secret};
pub use settings::{OnDiverged, ProcessSettings, StoreSetting, Treatment, settings_table};
pub(super) use state_file::StateFile;
pub use supervisor::Supervisor;
pub use tail_saver::TailSaver;
pub use tls::{Pem, Tls, TlsCheck, TlsSettings, days_left};

/// Why a primary without the replicas that its writes need is not released. It would take writes beside its successor.
pub const DESERTED: &str = "this primary lacks the replicas that its writes need, so another instance may be primary by now. Run the agent \
     until `tenure status` shows this instance's role, or lower write_acks if it is still the primary";

/// Locks a mutex, also after a panic of a thread that held it. Release builds abort on a panic.
pub fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Creates a directory and its missing parents. Only the agent's user may enter them: they can hold clients' data.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn create_private_directory(path: &std::path::Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

/// Lets something happen at most once in an interval.
#[derive(Debug, Default, Clone, Copy)]
pub struct Every(Option<tokio::time::Instant>);

impl Every {
    /// Whether it is due. If so, the interval begins anew. The first call is always due.
    pub fn is_due(&mut self, interval: std::time::Duration) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            self.0 = Some(tokio::time::Instant::now());
        }
        is_due
    }
}
