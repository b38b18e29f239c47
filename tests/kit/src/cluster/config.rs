//! The configuration files of the servers under test.

use std::net::SocketAddr;
use std::path::Path;

use serde::Serialize;

use super::{Access, Elections, Keeping, Options};
use crate::Error;
use crate::deployment::config::CLUSTER;
use crate::failover::network::Host;

/// Where a server is reached.
#[derive(Clone, Debug, Serialize)]
pub struct Listed {
    /// The server's id.
    pub id: u64,
    /// `host:port` for other servers.
    pub raft: String,
    /// `host:port` for clients.
    pub api: String,
}

impl Listed {
    /// Reserves two ports of a host for the server with this id.
    pub(super) fn on(host: &Host, id: u64) -> Result<Self, Error> {
        Ok(Self {
            id,
            raft: host.free_address()?.to_string(),
            api: host.free_address()?.to_string(),
        })
    }

    /// The address for clients.
    ///
    /// # Panics
    /// When `api` has a host name in place of an IP address.
    #[must_use]
    pub fn api_address(&self) -> SocketAddr {
        self.api
            .parse()
            .expect("a server under test has an IP address")
    }
}

/// What the configuration files of one cluster's servers have in common.
#[derive(Debug)]
pub(super) struct Layout {
    /// The servers that form the cluster.
    pub(super) forming: Vec<Listed>,
    pub(super) options: Options,
    /// The `access.` keys. They must stand before the first table.
    access: String,
}

impl Layout {
    /// Reserves the servers' ports. For a secure cluster, also writes the CA's key into `dir`.
    pub(super) fn create(options: &Options, dir: &Path) -> Result<Self, Error> {
        let hosts = (1..).zip(&options.hosts);
        let forming: Result<_, _> = hosts.map(|(id, host)| Listed::on(host, id)).collect();
        let access = match options.access {
            Access::Open => "access.open = true\n".to_owned(),
            Access::Secure => {
                let file = dir.join("ca.pem");
                tenure_server::new_ca(&file).map_err(Error::file("write", &file))?;
                let public = options.public;
                format!("access.ca_file = {file:?}\naccess.anonymous_may_see = {public:?}\n")
            }
        };
        Ok(Self {
            forming: forming?,
            options: options.clone(),
            access,
        })
    }

    pub(super) fn apis(&self) -> Vec<SocketAddr> {
        self.forming.iter().map(Listed::api_address).collect()
    }

    /// The file of one server. `servers` is empty for a server that waits to be added.
    pub(super) fn text(&self, own: &Listed, data_dir: &Path, servers: &[Listed]) -> String {
        let config = ServerConfig {
            cluster: CLUSTER,
            own,
            data_dir,
            servers,
            timing: self.options.timing.elections(),
            keeping: self.options.keeping,
        };
        let place = servers.iter().position(|server| server.id == own.id);
        let tables = place.and_then(|at| self.options.tables.get(at));
        let tables = tables.map_or("", String::as_str);
        format!("{}{}\n{tables}\n", self.access, config.text())
    }
}

#[derive(Serialize)]
struct Listen<'a> {
    listen: &'a str,
}

#[derive(Serialize)]
struct File<'a> {
    cluster: &'a str,
    server: u64,
    data_dir: &'a Path,
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<bool>,
    raft: Listen<'a>,
    api: Listen<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timing: Option<Elections>,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage: Option<Keeping>,
    #[serde(skip_serializing_if = "<[Listed]>::is_empty")]
    servers: &'a [Listed],
}

/// The contents of a server's configuration file.
#[derive(Clone, Debug)]
pub struct ServerConfig<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The id and addresses of the server that reads this file.
    pub own: &'a Listed,
    /// The server's data directory.
    pub data_dir: &'a Path,
    /// The servers that form the cluster; empty for one that is added later.
    pub servers: &'a [Listed],
    /// The timing; the server's defaults when absent.
    pub timing: Option<Elections>,
    /// When the server writes checkpoints, and how much log it keeps.
    pub keeping: Option<Keeping>,
}

impl ServerConfig<'_> {
    /// The file's text.
    ///
    /// # Panics
    /// Never: TOML can express every value.
    #[must_use]
    pub fn text(&self) -> String {
        let file = File {
            cluster: self.cluster,
            server: self.own.id,
            data_dir: self.data_dir,
            join: self.servers.is_empty().then_some(true),
            raft: Listen {
                listen: &self.own.raft,
            },
            api: Listen {
                listen: &self.own.api,
            },
            timing: self.timing,
            storage: self.keeping,
            servers: self.servers,
        };
        toml::to_string(&file).expect("numbers, texts and tables have a form in TOML")
    }
}
