//! `adopted.toml`: what root has seen when this node joined, and when it adopted its databases.
//!
//! The agent's user can start a release as root, and controls the credentials file, the journal
//! and, through the database's port, the database's answers. So root compares them with this
//! record.

use crate::exit::CommandError;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};
use tenure_agent::driver::StoreFile;
use tenure_core::values::ServiceName;
use tenure_host::pinned;

pub const FILE: &str = "adopted.toml";
const VERSION: u32 = 1;
const BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptionRecord {
    version: u32,
    /// The cluster's CAs as PEM. None in an open cluster. A rotation changes nothing here, because
    /// each CA endorses its successor.
    pub cas: Option<String>,
    #[serde(default)]
    pub databases: BTreeMap<ServiceName, AdoptedDatabase>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptedDatabase {
    /// The user who listened at its port. None if it has no socket on this machine.
    pub user: Option<u32>,
    /// The only file that a release may change.
    pub configuration: Option<StoreFile>,
}

/// Why there is no record to rely on.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    #[error("cannot read {} ({})", .0.display(), .1)]
    Unreadable(PathBuf, #[source] io::Error),
    #[error("users other than root can change {}", .0.display())]
    NotRoots(PathBuf),
    #[error("{} is damaged ({})", .0.display(), .1.message())]
    Damaged(PathBuf, #[source] Box<toml::de::Error>),
    #[error("{} has format version {}, but this program reads version {VERSION}", .0.display(), .1)]
    Version(PathBuf, u32),
}

impl Default for AdoptionRecord {
    fn default() -> Self {
        Self {
            version: VERSION,
            cas: None,
            databases: BTreeMap::new(),
        }
    }
}

impl AdoptionRecord {
    /// Reads the record that lies beside an `agent.toml`.
    pub fn read(agent_file: &Path) -> Result<Self, AdoptionError> {
        let path = agent_file.with_file_name(FILE);
        let is_trusted = !rustix::process::geteuid().is_root() || pinned::is_roots_alone(&path);
        let text = pinned::read_text(&path, BYTES_MAX)
            .map_err(|why| AdoptionError::Unreadable(path.clone(), why))?;
        if !is_trusted {
            return Err(AdoptionError::NotRoots(path));
        }
        match toml::from_str::<Self>(&text) {
            Ok(record) if record.version == VERSION => Ok(record),
            Ok(record) => Err(AdoptionError::Version(path, record.version)),
            Err(why) => Err(AdoptionError::Damaged(path, Box::new(why))),
        }
    }

    /// Changes the record. One that cannot be relied on is begun anew.
    pub fn change(agent_file: &Path, change: impl FnOnce(&mut Self)) -> Result<(), CommandError> {
        let mut record = Self::read(agent_file).unwrap_or_default();
        change(&mut record);
        let text = toml::to_string(&record).map_err(CommandError::local)?;
        let text = format!(
            "# Written by `tenure join` and `tenure adopt`. Do not edit it, or change its owner.\n{text}"
        );
        crate::own_file::write_own(
            &agent_file.with_file_name(FILE),
            &text,
            crate::own_file::PUBLIC,
        )
        .map(drop)
    }

    /// The user whom the operator has accepted as that of a database.
    pub fn user_of(&self, service: &ServiceName) -> Option<u32> {
        self.databases.get(service)?.user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [`AdoptionRecord::change`] replaces a record that it cannot read, so only this test notices
    /// a changed format.
    #[test]
    fn every_released_record_is_read() {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
        let entries = releases.read_dir().unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        for directory in paths.filter(|path| path.is_dir()) {
            let text = std::fs::read_to_string(directory.join(FILE)).unwrap();
            let record: AdoptionRecord = toml::from_str(&text).unwrap();
            assert_eq!(record.version, VERSION);
            assert!(record.user_of(&ServiceName::new("pg").unwrap()).is_some());
        }
    }
}
