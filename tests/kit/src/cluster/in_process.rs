//! Servers that run inside the test's process. Every failure panics.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use tenure_server::{Backup, KeySource, RestorePlan, Running, Server, ServerConfig};

use super::config::Layout;
use super::{Admin, Options};

/// The servers of a cluster, indexed from 0.
pub struct Servers {
    /// The running servers.
    pub running: BTreeMap<usize, Running>,
    /// The API addresses of all servers.
    pub apis: Vec<SocketAddr>,
    /// The cluster's administrator.
    pub admin: Admin,
    configs: Vec<ServerConfig>,
}

impl Servers {
    /// Starts the servers with their data below `dir`, and waits until they have formed a cluster.
    pub async fn new(options: Options, dir: &Path) -> Self {
        let layout = Layout::create(&options, dir).expect("ports and a CA");
        let mut configs = Vec::new();
        let mut running = BTreeMap::new();
        for (at, own) in layout.forming.iter().enumerate() {
            let data = dir.join(format!("server-{}", own.id));
            let text = layout.text(own, &data, &layout.forming);
            let config = ServerConfig::parse(Path::new("server.toml"), &text);
            let config = config.expect("a valid configuration");
            let server = Server::start(config.clone()).await;
            running.insert(at, server.expect("the server starts"));
            configs.push(config);
        }
        let apis = layout.apis();
        let admin = Admin::set_up(&apis, dir, &options).await;
        Self {
            running,
            apis,
            admin: admin.expect("a cluster"),
            configs,
        }
    }

    /// Starts a stopped server.
    pub async fn start(&mut self, at: usize) {
        let server = Server::start(self.configs[at].clone()).await;
        self.running.insert(at, server.expect("the server starts"));
    }

    /// Restores a stopped server from a backup, and starts it.
    pub async fn restore(&mut self, at: usize, file: &Path) {
        let config = self.configs[at].clone();
        let (backup, keys) = (Backup::read(file).expect("a backup"), KeySource::default());
        let recovery =
            RestorePlan::plan(config, backup, &keys, tenure_core::values::Note::default()).await;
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
