//! Handles replicas whose filter leaves transactions out (`replicate-do-db` and the like).
//!
//! The position of such a replica moves past what it left out. So the replica would count as complete, and
//! the data that it lacks would be lost with the primary. The agent gives no position for it, and remembers
//! that data is missing. When the filter is gone, the agent copies all data from the primary.

use std::path::{Path, PathBuf};

use tenure_core::Endpoint;

use super::dialect::Dialect;
use super::status::{Replica, Status};
use super::{DriverError, Mysql, Settings};

fn mark(settings: &Settings, service: &tenure_core::ServiceName) -> PathBuf {
    settings.save_dir.join(format!("{service}.lacks"))
}

/// The filter that left transactions out, as it was noted. None if no data is missing.
pub(super) fn noted(settings: &Settings, service: &tenure_core::ServiceName) -> Option<String> {
    read(&mark(settings, service))
}

fn read(path: &Path) -> Option<String> {
    match std::fs::read(path) {
        Ok(text) => Some(String::from_utf8_lossy(&text).trim().to_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        // A file that cannot be read may say that data is missing.
        Err(error) => Some(format!("{} cannot be read: {error}", path.display())),
    }
}

impl Mysql {
    /// Notes the filter of a replica durably, because the next run of the server may have no filter.
    pub(super) fn note_filter(&mut self, seen: &Status) {
        let replica = seen.replication.replica.as_ref();
        let replica = replica.filter(|_| self.supervisor.managed && !self.was_primary());
        let Some(filter) = replica.and_then(|replica| replica.filter.clone()) else {
            return;
        };
        if self.lacks.as_ref() == Some(&filter) {
            return;
        }
        let path = mark(&self.settings, &self.service);
        if let Err(error) = tenure_proto::durable::write(&path, format!("{filter}\n").as_bytes()) {
            tracing::warn!(path = %path.display(), %error, "cannot note that data is missing");
        }
        self.lacks = Some(filter);
    }

    /// Copies all data from the primary if a filter has left some out.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] while the copy runs. [`DriverError::Held`] if nothing can copy the data, or
    /// while the filter is still set.
    pub(super) async fn has_everything(
        &mut self,
        dialect: Dialect,
        replica: Option<&Replica>,
        primary: &Endpoint,
    ) -> Result<(), DriverError> {
        let Some(lacks) = self.lacks.clone() else {
            return Ok(());
        };
        if let Some(filter) = replica.and_then(|replica| replica.filter.as_ref()) {
            return Err(DriverError::Held(filtered(filter)));
        }
        let why = format!("its filter {lacks} left transactions out");
        self.resynced(dialect, primary, &why).await
    }

    /// Notes that all data was copied.
    pub(super) fn lacks_nothing(&mut self) {
        if self.lacks.take().is_some() {
            // If the file cannot be removed, the agent copies all data once more. No data is lost.
            if let Err(error) = std::fs::remove_file(mark(&self.settings, &self.service)) {
                tracing::warn!(%error, "cannot remove the note that data is missing");
            }
        }
    }
}

/// The remark that tells an operator about a replication filter.
pub(super) fn filtered(filter: &str) -> String {
    format!(
        "its replication filter leaves transactions out ({filter}), so it cannot take over: remove the \
         filter from its configuration and restart it; then the agent copies all data from the primary"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_counts_as_missing_data() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("m.lacks");
        assert_eq!(read(&path), None);
        tenure_proto::durable::write(&path, b"replicate_do_db = app\n").unwrap();
        assert_eq!(read(&path).as_deref(), Some("replicate_do_db = app"));
        assert!(read(folder.path()).is_some());
    }
}
