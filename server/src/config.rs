//! The configuration of one server. A [`ServerConfig`] is valid: everything was checked when it was
//! read.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_core::values::ServerId;
use thiserror::Error;

use crate::error::Peer;

mod access;
pub(crate) mod backup;
mod check;
mod file;
pub(crate) mod hooks;
pub(crate) mod ports;
pub(crate) mod shared;

pub(crate) use access::Surface;

/// Why a configuration was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ServerConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {}: {why}", path.display())]
    Unreadable {
        /// The configuration file.
        path: PathBuf,
        /// The operating system's answer.
        why: String,
    },
    /// The file is not TOML, lacks a key, or has an unknown one.
    #[error("{}: {why}", path.display())]
    Syntax {
        /// The configuration file.
        path: PathBuf,
        /// What is wrong, with the line.
        why: String,
    },
    /// A value is impossible, alone or together with another one.
    #[error("{}: {key} = {value}: {why}", path.display())]
    Value {
        /// The configuration file.
        path: PathBuf,
        /// The key with the invalid value.
        key: String,
        /// The invalid value.
        value: String,
        /// What is wrong with the value, and what would be right.
        why: String,
    },
}

/// Where a server listens and where others reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) listen: SocketAddr,
    /// The address that others use. None means the bound one.
    pub(crate) advertise: Option<String>,
}

/// The time limits of consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timing {
    pub(crate) heartbeat: Duration,
    pub(crate) election_min: Duration,
    pub(crate) election_max: Duration,
}

/// When checkpoints are written, and how much of the log stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) checkpoint_entries: u64,
    pub(crate) log_keep_entries: u64,
    pub(crate) events_max: usize,
}

/// The valid configuration of one server.
///
/// ```toml
/// cluster = "prod-1"
/// server = 1
/// data_dir = "/var/lib/tenure/server"
///
/// [raft]
/// listen = "10.0.0.1:7401"
///
/// [api]
/// listen = "10.0.0.1:7400"
///
/// # The servers that form the cluster, the same list on each. A server that is added later has
/// # `join = true` instead, and waits for the leader to connect.
/// [[servers]]
/// id = 1
/// raft = "10.0.0.1:7401"
/// api = "10.0.0.1:7400"
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    pub(crate) cluster: String,
    pub(crate) server: ServerId,
    pub(crate) data_dir: PathBuf,
    pub(crate) ui_hosts: Vec<String>,
    pub(crate) raft: Address,
    pub(crate) api: Address,
    pub(crate) servers: Vec<Peer>,
    /// Whether the server never founds a cluster. `servers` then only says where to look for
    /// servers that have moved.
    pub(crate) join: bool,
    pub(crate) hooks: Vec<hooks::Hook>,
    pub(crate) timing: Timing,
    pub(crate) sentinel: Option<ports::Sentinel>,
    pub(crate) dns: Option<ports::Dns>,
    pub(crate) consul: Option<ports::Consul>,
    pub(crate) keeping: Retention,
    pub(crate) access: access::AccessConfig,
    pub(crate) backup: Option<backup::Schedule>,
    pub(crate) tables: shared::OwnTables,
    pub(crate) probe: Option<PathBuf>,
    /// Whether this is the server of a drill, which must have no effect on anything else.
    pub(crate) is_isolated: bool,
}

impl ServerConfig {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// [`ServerConfigError`] names the file, the key, the value and what would be right.
    pub fn load(path: &Path) -> Result<ServerConfig, ServerConfigError> {
        let text =
            std::fs::read_to_string(path).map_err(|error| ServerConfigError::Unreadable {
                path: path.to_owned(),
                why: error.to_string(),
            })?;
        ServerConfig::parse(path, &text)
    }

    /// Checks the text of a configuration. Errors name `path` as its file.
    ///
    /// # Errors
    /// [`ServerConfigError`] names the file, the key, the value and what would be right.
    pub fn parse(path: &Path, text: &str) -> Result<ServerConfig, ServerConfigError> {
        let expanded = tenure_host::address::expand(path, text);
        let text = &*expanded.map_err(|why| ServerConfigError::Syntax {
            path: path.to_owned(),
            why: why.to_string(),
        })?;
        let file: file::File = toml::from_str(text).map_err(|error| ServerConfigError::Syntax {
            path: path.to_owned(),
            why: tenure_host::secret::mistake(
                text,
                error.span().map(|span| span.start),
                error.message(),
            ),
        })?;
        check::check(path, file, shared::texts_in(text))
    }

    /// Opens the image in a separate process first, so that a corrupt image cannot crash the
    /// server. `program` gets two arguments: `probe-image` and the directory.
    #[must_use]
    pub fn with_probe(mut self, program: PathBuf) -> ServerConfig {
        self.probe = Some(program);
        self
    }

    /// The server's id.
    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server
    }

    /// The addresses at which the server listens for TCP, each with its key.
    #[must_use]
    pub fn listens(&self) -> Vec<(&'static str, SocketAddr)> {
        let sentinel = self
            .sentinel
            .as_ref()
            .map(|sentinel| ("sentinel.listen", sentinel.listen));
        let dns = self.dns.as_ref().map(|dns| ("dns.listen", dns.listen));
        let consul = self
            .consul
            .as_ref()
            .map(|consul| ("consul.listen", consul.listen));
        let own = [
            ("api.listen", self.api.listen),
            ("raft.listen", self.raft.listen),
        ];
        own.into_iter()
            .chain(sentinel)
            .chain(dns)
            .chain(consul)
            .collect()
    }

    /// The servers that form the cluster. Empty for a server that joins later.
    #[must_use]
    pub fn servers(&self) -> &[Peer] {
        &self.servers
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The host names under which the server serves the web UI: its own ones, and the key
    /// `ui_hosts`.
    #[must_use]
    pub fn ui_hosts(&self) -> Vec<String> {
        let listed = self.servers.iter().map(|server| &server.api);
        let addresses = listed.chain(&self.api.advertise);
        let own = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()));
        let own = own.chain([format!("{}.tenure", self.cluster)]);
        own.chain(self.ui_hosts.iter().cloned()).collect()
    }

    /// The file that shows that this server's keys have belonged to a cluster. None for an open
    /// server.
    pub(crate) fn formed_file(&self) -> Option<PathBuf> {
        self.is_secure()
            .then(|| self.credentials_file().with_file_name("formed"))
    }

    /// Where the data is kept.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}
