//! How the proxy process reaches Tenure's servers.
//!
//! It faces the applications, so it never has the node's key. The agent gets it one of its own,
//! which may only read the topology, and which the process then renews by itself.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tenure_client::{Client, Credentials};
use tenure_core::values::Endpoint;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::AgentConfig;

/// The client of the proxies. A new one replaces it when the servers or the key change. None while
/// a secure cluster has given them no key.
pub(super) type Clients = watch::Receiver<Option<Client>>;

pub(super) struct ServerAccess {
    publish: watch::Sender<Option<Client>>,
    /// The servers that the agent has named.
    told: Vec<Endpoint>,
    renewing: JoinSet<()>,
}

impl ServerAccess {
    pub(super) fn new(config: &AgentConfig) -> Self {
        let mut access = Self {
            publish: watch::Sender::new(None),
            told: Vec::new(),
            renewing: JoinSet::new(),
        };
        access.connect(config);
        access
    }

    pub(super) fn clients(&self) -> Clients {
        self.publish.subscribe()
    }

    pub(super) fn has_key(&self) -> bool {
        let client = self.publish.borrow();
        client
            .as_ref()
            .is_some_and(|client| client.credentials().is_some())
    }

    /// Takes the agent's servers, if one of them is new. So it is after a restore at new addresses.
    pub(super) fn learn(&mut self, config: &AgentConfig, servers: Vec<Endpoint>) {
        let known = self.publish.borrow().as_ref().map(Client::servers);
        let known = BTreeSet::from_iter(known.into_iter().flatten().map(|server| server.api));
        if servers
            .iter()
            .any(|api| !known.contains(api.as_str()) && !self.told.contains(api))
        {
            self.told = servers;
            self.connect(config);
        }
    }

    /// Saves a new credentials file, and connects with it.
    pub(super) async fn take_key(&mut self, config: &AgentConfig, text: String) {
        let file = credentials_file(config);
        let write = move || tenure_host::secret::write(&file, text.as_bytes());
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => self.connect(config),
            Ok(Err(why)) => {
                tracing::error!(%why, "cannot save the key of the proxies. Check the disk of their proxy_dir")
            }
            Err(_runtime_stops) => {}
        }
    }

    /// Replaces the client.
    pub(super) fn connect(&mut self, config: &AgentConfig) {
        let file = credentials_file(config);
        let credentials = file.exists().then(|| Credentials::load(&file)).transpose();
        let credentials = credentials.unwrap_or_else(|why| {
            tracing::warn!(%why, "the proxies cannot use their key, and wait for a new one from the agent");
            None
        });
        if credentials.is_none() && config.credentials.is_some() {
            return;
        }
        let mut config = config.clone();
        config.servers.extend(self.told.iter().cloned());
        match crate::config::client::client(&config, credentials) {
            Ok(client) => {
                self.renewing = JoinSet::new();
                self.renewing.spawn(client.access().keep_credentials());
                self.publish.send_replace(Some(client));
            }
            Err(why) => tracing::error!(%why, "the proxies cannot connect to Tenure's servers"),
        }
    }
}

fn credentials_file(config: &AgentConfig) -> PathBuf {
    config.proxy_dir.join("credentials.pem")
}

/// Runs `task` with the present client, and begins it anew with each later one. Never returns.
pub(super) async fn with_each_client<Task: Future<Output = ()>>(
    mut clients: Clients,
    task: impl Fn(Client) -> Task,
) {
    loop {
        let client = clients.borrow_and_update().clone();
        let running = async {
            if let Some(client) = client {
                task(client).await;
            }
            std::future::pending::<()>().await;
        };
        // A proxy that drains keeps its client.
        tokio::select! {
            Ok(()) = clients.changed() => {}
            () = running => {}
        }
    }
}
