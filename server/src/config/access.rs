//! The table `[access]`, and the places of a server's secrets.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::ServerConfig;

/// Something that an admin may open to anonymous clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Surface {
    Metrics,
    /// Envoy's discovery of endpoints.
    Endpoints,
    /// The web page and `/v1`, with the rights of a reader.
    Ui,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AccessConfig {
    pub(crate) open: bool,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) anonymous_may_see: Vec<Surface>,
}

impl ServerConfig {
    /// Whether the server has an identity, or makes one at its start. This reads the data
    /// directory.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        self.access.ca_file.is_some()
            || self.credentials_file().exists()
            || self.ca_keys_file().exists()
    }

    /// The server's own credentials file. Its owner is an admin.
    #[must_use]
    pub fn credentials_file(&self) -> PathBuf {
        ServerConfig::credentials_file_in(&self.data_dir)
    }

    /// Where a server with this data directory has its credentials file.
    #[must_use]
    pub fn credentials_file_in(data_dir: &Path) -> PathBuf {
        data_dir.join("access/credentials.pem")
    }

    /// Where the server keeps the private keys of the CAs.
    #[must_use]
    pub fn ca_keys_file(&self) -> PathBuf {
        ServerConfig::ca_keys_file_in(&self.data_dir)
    }

    /// Where a server with this data directory keeps the private keys of the CAs.
    #[must_use]
    pub fn ca_keys_file_in(data_dir: &Path) -> PathBuf {
        data_dir.join("access/ca.pem")
    }

    /// Whether other machines can reach a port of the server.
    pub(crate) fn is_exposed(&self) -> bool {
        !(self.raft.listen.ip().is_loopback() && self.api.listen.ip().is_loopback())
    }
}
