//! The local proxy: an address that always leads to a service's primary, or to its nearest replica
//! or peer.
//!
//! The proxies of a node run in a process of their own, `tenure proxy`. So a restart of the agent
//! breaks no connection, and load on a proxy delays no heartbeat or fence. That process follows the
//! servers itself, and needs the agent only for its first key.

mod claim;
mod connection;
mod dialer;
mod follow;
mod gate;
mod listener;
mod output_commit;
mod passage;
mod refusal;
mod relay;
mod report;
mod routes;
mod saved;
mod servers;
#[cfg(test)]
mod tests;
mod vouchers;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use tenure_core::records::InstanceRole;
use tenure_core::values::{Endpoint, ServiceName};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::config::{AgentConfig, ProxyConfig};
use crate::control::{self, ControlSocket};
use crate::driver::net::prefetch_addresses;
use crate::error::Error;
use connection::Proxy;
use dialer::Dialer;
use follow::{Follower, News};
use gate::Gate;
use listener::Listener;
pub use report::ProxyReport;
pub(crate) use report::follow_reports;
use routes::Routes;
use servers::{ServerAccess, with_each_client};
use vouchers::Vouchers;

/// The control socket of the proxy process, in `proxy_dir`.
const SOCKET: &str = "proxy.sock";
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How often the process tries again to start a proxy, for example because its address did not
/// exist yet.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// The file descriptors that clients must leave for barriers and for the servers.
const RESERVED_FILES: u64 = 256;

/// A request to the proxy process of a node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyRequest {
    /// Changes nothing.
    Report,
    /// Makes it read `agent.toml` again.
    Reload,
    /// Makes it drain its connections and exit.
    Stop,
    /// Says that a service has left Tenure, so that its replicas confirm no barrier. The servers
    /// may be gone.
    Released(ServiceName),
    /// Names the servers that the agent uses.
    Servers(Vec<Endpoint>),
    /// Gives it the text of its credentials file.
    Key(String),
}

/// Leaves out the key.
impl std::fmt::Debug for ProxyRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ProxyRequest({:?})", std::mem::discriminant(self))
    }
}

impl ProxyRequest {
    /// Sends the request to the process with this `proxy_dir`. Returns the state of its proxies
    /// before the request.
    ///
    /// # Errors
    /// As for [`control::call`]. A retry is safe.
    pub async fn send(self, proxy_dir: &Path) -> io::Result<Vec<ProxyReport>> {
        let (reports, _) = control::call(&proxy_dir.join(SOCKET), &self, ANSWER_WITHIN).await?;
        Ok(reports)
    }
}

/// The proxies of one node, on the present tokio runtime. Dropping this resets their connections.
pub struct Proxies {
    config: AgentConfig,
    servers: ServerAccess,
    control: ControlSocket<ProxyRequest>,
    dialer: Arc<Dialer>,
    running: Vec<Running>,
    /// The proxies that could not be started.
    failed: Vec<ProxyReport>,
    draining: JoinSet<()>,
}

struct Running {
    config: ProxyConfig,
    /// What the proxy has taken from the settings of the node's instance.
    inherited: toml::Table,
    proxy: Arc<Proxy>,
    routes: watch::Sender<Routes>,
    news: News,
    accepting: JoinSet<()>,
    background: JoinSet<()>,
}

impl Proxies {
    /// Starts the proxies of a configuration. One that cannot start is reported through the agent,
    /// and tried again.
    ///
    /// # Errors
    /// [`Error`] if another process runs them, or their directory cannot be used. A retry is safe.
    pub fn start(config: AgentConfig) -> Result<Self, Error> {
        let path = config.proxy_dir.join(SOCKET);
        let control = ControlSocket::bind(&path).map_err(|why| Error::control(&path, &why))?;
        let mut proxies = Self {
            servers: ServerAccess::new(&config),
            config: unpublished(config),
            control,
            dialer: Arc::default(),
            running: Vec::new(),
            failed: Vec::new(),
            draining: JoinSet::new(),
        };
        proxies.start_missing();
        Ok(proxies)
    }

    /// The path of the control socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.config.proxy_dir.join(SOCKET)
    }

    /// Answers the agent until a request needs the caller, which must then reload or stop. You may
    /// drop the future and call again.
    pub async fn serve(&mut self) -> ProxyRequest {
        let mut retry = tokio::time::interval(RETRY_EVERY);
        loop {
            let (request, mut caller) = tokio::select! {
                next = self.control.next() => next,
                _ = retry.tick() => {
                    self.start_missing();
                    continue;
                }
            };
            let running = self.running.iter().map(|running| ProxyReport {
                has_key: self.servers.has_key(),
                is_cut_off: running.news.are_stale(),
                version: Some(report::VERSION.to_owned()),
                ..running.proxy.report()
            });
            let reports = Vec::from_iter(running.chain(self.failed.clone()));
            caller.answer(&reports).await;
            match request {
                ProxyRequest::Report => {}
                ProxyRequest::Released(service) => {
                    for running in self
                        .running
                        .iter()
                        .filter(|running| running.config.service == service)
                    {
                        running
                            .routes
                            .send_modify(|routes| *routes = routes.after_leaving());
                    }
                }
                ProxyRequest::Servers(servers) => self.servers.learn(&self.config, servers),
                ProxyRequest::Key(text) => self.servers.take_key(&self.config, text).await,
                ProxyRequest::Reload | ProxyRequest::Stop => return request,
            }
        }
    }

    /// Starts the new proxies of a configuration, and drains those that it removes or changes. The
    /// others notice nothing.
    pub async fn reload(&mut self, config: AgentConfig) {
        let mut config = unpublished(config);
        // The agent takes a new directory only at its next start, and must find this process.
        config.proxy_dir.clone_from(&self.config.proxy_dir);
        if config.servers != self.config.servers {
            self.servers.connect(&config);
        }
        // A service that has left takes its settings out of the file, but its proxy must go on.
        let is_outdated = |running: &mut Running| {
            !config.proxies.contains(&running.config)
                || config
                    .inherited_by(&running.config)
                    .is_some_and(|now| now != running.inherited)
        };
        for outdated in Vec::from_iter(self.running.extract_if(.., is_outdated)) {
            self.begin_to_drain(outdated).await;
        }
        self.config = config;
        self.start_missing();
    }

    /// Accepts no more connections, and ends each open one when its client has all replies. That
    /// takes a few seconds if a client is blocked, and half a minute more if the replicas stall.
    pub async fn drain(mut self) {
        for running in std::mem::take(&mut self.running) {
            self.begin_to_drain(running).await;
        }
        // A successor may start meanwhile.
        drop(self.control);
        self.draining.join_all().await;
    }

    async fn begin_to_drain(&mut self, mut running: Running) {
        running.accepting.shutdown().await;
        self.draining.spawn(async move {
            running.proxy.drain().await;
            running.background.shutdown().await;
        });
    }

    fn start_missing(&mut self) {
        let before = std::mem::take(&mut self.failed);
        for config in &self.config.proxies {
            if self.running.iter().any(|running| running.config == *config) {
                continue;
            }
            match self.start_one(config) {
                Ok(running) => self.running.push(running),
                Err(why) => {
                    let error = Some(why.to_string());
                    if before.iter().all(|report| report.error != error) {
                        tracing::error!("{why}");
                    }
                    self.failed.push(ProxyReport {
                        error,
                        ..ProxyReport::new(config)
                    });
                }
            }
        }
    }

    fn start_one(&self, config: &ProxyConfig) -> Result<Running, Error> {
        let listener = Listener::bind(&config.listen).map_err(|why| Error::Proxy {
            listen: config.listen.clone(),
            why: why.to_string(),
        })?;
        let barriers = self.config.barriers(config).map_err(|why| Error::Driver {
            service: config.service.clone(),
            why: why.to_string(),
        })?;
        let (publish, routes) = watch::channel(Routes::default());
        let limited = ProxyConfig {
            connections_max: self.connections_possible(config),
            ..config.clone()
        };
        let (mut accepting, mut background) = (JoinSet::new(), JoinSet::new());
        let follower = Follower::new(&self.config, config, publish.clone());
        let news = follower.news();
        let id = getrandom::u64().map_err(Error::system)?;
        let vouchers = Arc::new(Vouchers {
            gate: Arc::new(Gate::new(
                (config.role == InstanceRole::Primary).then_some(id),
            )),
            cluster: self.config.cluster.clone(),
            service: config.service.clone(),
            routes: publish.clone(),
            news: follower.news(),
            suspicion: Notify::new(),
            offer: watch::Sender::default(),
        });
        let dialer = self.dialer.clone();
        let proxy = Proxy::new(limited, barriers, routes, Arc::downgrade(&vouchers), dialer);
        background.spawn(follower.run(self.servers.clients()));
        if config.may_be_durable() {
            let offers = vouchers.offer.subscribe();
            background.spawn(proxy.clone().follow_offers(offers, publish.clone()));
        }
        background.spawn(vouchers.run(self.servers.clients()));
        background.spawn(proxy.clone().keep_testing());
        if config.role != InstanceRole::Peer {
            let service = config.service.clone();
            let prefetch = move |client| prefetch_addresses(client, [service.clone()].into());
            background.spawn(with_each_client(self.servers.clients(), prefetch));
        }
        accepting.spawn(proxy.clone().serve(listener));
        Ok(Running {
            config: config.clone(),
            inherited: self.config.inherited_by(config).unwrap_or_default(),
            proxy,
            routes: publish,
            news,
            accepting,
            background,
        })
    }

    /// A proxy's share of the connections that the limit of open files allows.
    fn connections_possible(&self, config: &ProxyConfig) -> u64 {
        let wanted: u64 = self
            .config
            .proxies
            .iter()
            .map(|proxy| proxy.connections_max)
            .sum();
        let needed = wanted * 2 + RESERVED_FILES;
        let files = getrlimit(Resource::Nofile).current.unwrap_or(needed);
        let possible = wanted.min(files.saturating_sub(RESERVED_FILES).max(files / 4) / 2);
        if possible < wanted {
            tracing::warn!(
                "the limit of open files allows the proxies only {possible} connections. Raise it to {needed} \
                 (LimitNOFILE in systemd), and restart the proxy process"
            );
        }
        (config.connections_max * possible).div_ceil(wanted)
    }
}

/// Only the agent uses `publish`, so a change of it must not restart a proxy.
fn unpublished(mut config: AgentConfig) -> AgentConfig {
    config
        .proxies
        .iter_mut()
        .for_each(|proxy| proxy.publish = None);
    config
}
