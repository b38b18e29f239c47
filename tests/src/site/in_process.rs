//! Servers that run inside the test's process. Every failure panics.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use tenure_server::{Backup, Config, KeySource, Recovery, Running, Server};

use super::config;
use crate::failover::network::Host;

/// The servers of a cluster, indexed from 0.
pub struct Servers {
    /// The running servers.
    pub running: BTreeMap<usize, Running>,
    /// The API addresses of all servers.
    pub apis: Vec<SocketAddr>,
    configs: Vec<String>,
}

impl Servers {
    /// Starts `count` servers with their data below `dir`.
    pub async fn new(count: usize, dir: &Path) -> Self {
        let (configs, apis) = config::servers(&vec![Host::LOOPBACK; count], dir).expect("ports");
        let running = BTreeMap::new();
        let mut servers = Self {
            running,
            apis,
            configs,
        };
        servers.start_all().await;
        servers
    }

    /// Starts a stopped server.
    pub async fn start(&mut self, at: usize) {
        let config = Config::parse(Path::new("server.toml"), &self.configs[at]);
        let server = Server::start(config.expect("a valid configuration")).await;
        self.running.insert(at, server.expect("the server starts"));
    }

    /// Restores a stopped server from a backup, and starts it.
    pub async fn restore(&mut self, at: usize, file: &Path) {
        let config = Config::parse(Path::new("server.toml"), &self.configs[at])
            .expect("a valid configuration");
        let (backup, keys) = (Backup::read(file).expect("a backup"), KeySource::default());
        let recovery = Recovery::plan(config, backup, &keys, tenure_core::Note::default()).await;
        recovery
            .expect("a plan")
            .carry_out()
            .await
            .expect("restored");
        self.start(at).await;
    }

    /// Starts all servers. None may be running.
    pub async fn start_all(&mut self) {
        for at in 0..self.configs.len() {
            self.start(at).await;
        }
    }

    /// Shuts a running server down.
    pub async fn stop(&mut self, at: usize) {
        let server = self.running.remove(&at).expect("the server runs");
        server.shutdown().await;
    }

    /// Shuts the running servers down, one after the other.
    pub async fn stop_all(&mut self) {
        while let Some((_, server)) = self.running.pop_first() {
            server.shutdown().await;
        }
    }

    /// The index of a server that believes it is the leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let mut running = self.running.iter();
        running.find_map(|(at, server)| server.consensus().leads().then_some(*at))
    }
}
