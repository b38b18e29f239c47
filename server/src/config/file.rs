//! The configuration as written in the file.

use std::path::PathBuf;

use serde::Deserialize;
use tenure_core::values::Period;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) cluster: String,
    pub(super) server: u64,
    pub(super) data_dir: PathBuf,
    #[serde(default)]
    pub(super) join: bool,
    #[serde(default)]
    pub(super) ui_hosts: Vec<String>,
    #[serde(default)]
    pub(super) without: Vec<String>,
    pub(super) raft: Address,
    pub(super) api: Address,
    #[serde(default)]
    pub(super) servers: Vec<Server>,
    #[serde(default)]
    pub(super) hooks: Vec<super::hooks::HookTable>,
    pub(super) traces: Option<super::hooks::TracesTable>,
    #[serde(default)]
    pub(super) timing: Timing,
    pub(super) backup: Option<super::backup::Schedule>,
    pub(super) sentinel: Option<super::ports::Sentinel>,
    pub(super) dns: Option<super::ports::Dns>,
    pub(super) consul: Option<super::ports::Consul>,
    #[serde(default)]
    pub(super) storage: Storage,
    #[serde(default)]
    pub(super) access: super::access::AccessConfig,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Address {
    pub(super) listen: String,
    pub(super) advertise: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Server {
    pub(super) id: u64,
    pub(super) raft: String,
    pub(super) api: String,
}

/// The defaults suit servers in one data centre that share busy machines.
///
/// A follower calls an election 230 to 260 ms after the leader's last message. That is
/// `election_max` plus a random time between the two bounds. So a lost leader is replaced in well
/// under 350 ms. An election without cause needs seven lost or late heartbeats in a row.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Timing {
    pub(super) heartbeat: Period,
    pub(super) election_min: Period,
    pub(super) election_max: Period,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat: Period::from_millis(30),
            election_min: Period::from_millis(100),
            election_max: Period::from_millis(130),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Storage {
    /// A checkpoint is written after this many committed entries.
    pub(super) checkpoint_entries: u64,
    /// Entries before the checkpoint that stay in the log, for followers that lag.
    pub(super) log_keep_entries: u64,
    /// Events that are kept for watchers that reconnect.
    pub(super) events_max: u64,
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            checkpoint_entries: 50_000,
            log_keep_entries: 20_000,
            events_max: 100_000,
        }
    }
}
