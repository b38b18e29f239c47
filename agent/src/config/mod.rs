//! The configuration of one node's agent. A [`AgentConfig`] is always valid, because it is checked
//! when it is read.

mod check;
pub(crate) mod client;
mod file;
mod reload;

pub(crate) use check::instance_at;
pub(crate) use file::Page;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_core::records::{BarrierKind, InstanceRole};
use tenure_core::values::{Attributes, Endpoint, NodeName, Note, ServiceName, Zone};

use crate::driver::{BarrierSource, DriverKind, ProxyBarriers};

/// Why a configuration was not accepted. A retry cannot help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AgentConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {}: {why}", path.display())]
    Unreadable {
        /// The path of the configuration file.
        path: PathBuf,
        /// The operating system's answer.
        why: String,
    },
    /// The file holds a password, and other users have access to it.
    #[error("the configuration contains a password, so it must be private. {0}")]
    Exposed(String),
    /// The file is not TOML, lacks a key, or has an unknown one.
    #[error("{}: {why}", path.display())]
    Syntax {
        /// The path of the configuration file.
        path: PathBuf,
        /// What is wrong, with the line.
        why: String,
    },
    /// A value is invalid, or conflicts with another.
    #[error("{}: {key} = {value}: {why}", path.display())]
    Value {
        /// The path of the configuration file.
        path: PathBuf,
        /// The key whose value is wrong, such as `servers[1]`.
        key: String,
        /// The wrong value.
        value: String,
        /// What is wrong with the value, and what would be right.
        why: String,
    },
    /// The settings of a service's driver are refused.
    #[error("{}: {key}: {why}", path.display())]
    Driver {
        /// The path of the configuration file.
        path: PathBuf,
        /// The service's entry in the file, such as `services[0] (redis-server)`.
        key: String,
        /// Which setting is wrong, and what would be right.
        why: String,
    },
}

/// What the agent does with a service's primary role when it is asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnStop {
    /// The agent first hands the role to another node.
    HandOver,
    /// The agent keeps the role, because it will be back at once, for example after an upgrade.
    Leave,
}

/// The name of a driver that the embedding program provides: see
/// [`Launch::with_driver`](crate::Launch::with_driver).
pub const EMBEDDED: &str = "embedded";

/// The address at which other agents ask this agent for pledges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PledgeAddress {
    pub(crate) listen: SocketAddr,
    /// The address to tell other agents. None if they can use the address that the agent listens
    /// on.
    pub(crate) advertise: Option<Endpoint>,
}

/// One local proxy.
#[derive(Clone, PartialEq)]
pub(crate) struct ProxyConfig {
    /// `IP:PORT`, or else the path of a Unix socket.
    pub(crate) listen: String,
    pub(crate) service: ServiceName,
    pub(crate) role: InstanceRole,
    /// How long a new connection may wait for an instance.
    pub(crate) wait: Duration,
    pub(crate) connections_max: u64,
    pub(crate) delay_refusals: bool,
    pub(crate) durable: bool,
    /// The proxy's address, if clients get it in place of that of this node's instance.
    pub(crate) publish: Option<Endpoint>,
    /// The settings of the barriers.
    pub(crate) settings: toml::Table,
}

impl ProxyConfig {
    pub(crate) fn may_be_durable(&self) -> bool {
        self.durable && self.role == InstanceRole::Primary
    }
}

/// Leaves out the settings, which may hold a password.
impl std::fmt::Debug for ProxyConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({} of {})", self.listen, self.role, self.service)
    }
}

/// One service of the node.
#[derive(Clone, PartialEq)]
pub(crate) struct ServiceConfig {
    pub(crate) name: ServiceName,
    pub(crate) driver: String,
    /// Where clients and the other instances reach the instance.
    pub(crate) endpoint: Endpoint,
    /// The instance's preference for promotion. None keeps the value that the cluster has stored.
    pub(crate) preference: Option<u32>,
    pub(crate) on_stop: OnStop,
    /// Whether the service's proxies send the barriers that its driver only offers.
    pub(crate) durable_proxies: bool,
    /// Whether the checks that name no service are about this one.
    pub(crate) default_for_checks: bool,
    pub(crate) settings: toml::Table,
}

impl ServiceConfig {
    fn has_barriers_of(&self, kind: &DriverKind) -> bool {
        match kind.barriers {
            ProxyBarriers::None | ProxyBarriers::Lent(_) => false,
            ProxyBarriers::Usual(_) => true,
            ProxyBarriers::Optional(_) => self.durable_proxies,
        }
    }
}

/// The fields of [`InstanceFacts`](tenure_core::records::InstanceFacts) that follow from the
/// agent's file.
#[derive(Debug)]
pub(crate) struct ConfiguredFacts {
    pub(crate) published: Option<Endpoint>,
    pub(crate) barrier: BarrierKind,
    pub(crate) needs_agent: bool,
    pub(crate) is_database: bool,
}

/// Leaves out the settings, which may hold a password.
impl std::fmt::Debug for ServiceConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({} at {})", self.name, self.driver, self.endpoint)
    }
}

/// The valid configuration of one node's agent. `docs/examples/agent.toml` explains every key.
///
/// ```
/// # let text = r#"
/// cluster = "prod-1"
/// servers = ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"]
/// node = "db-1"
/// state_dir = "/var/lib/tenure-agent"
/// # "#;
/// # tenure_agent::AgentConfig::parse(std::path::Path::new("agent.toml"), text).unwrap();
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct AgentConfig {
    path: PathBuf,
    pub(crate) kinds: Vec<DriverKind>,
    pub(crate) cluster: String,
    pub(crate) servers: Vec<Endpoint>,
    pub(crate) node: NodeName,
    pub(crate) zone: Option<Zone>,
    /// The node's labels. None keeps the labels that the cluster has stored.
    pub(crate) labels: Option<Attributes>,
    pub(crate) weight: Option<u32>,
    pub(crate) state_dir: PathBuf,
    pub(crate) proxy_dir: PathBuf,
    pub(crate) credentials: Option<PathBuf>,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) pledge: Option<PledgeAddress>,
    pub(crate) services: Vec<ServiceConfig>,
    pub(crate) anonymous_may_see: Vec<Page>,
    pub(crate) agent_check: Option<SocketAddr>,
    pub(crate) proxies: Vec<ProxyConfig>,
}

impl AgentConfig {
    /// The id under which this node's agent has joined. This reads the agent's directory.
    #[must_use]
    pub fn joined_as(&self) -> Option<tenure_core::values::NodeId> {
        Some(crate::state::Identity::found_in(&self.state_dir)?.id)
    }

    /// The member as which this node's agent has joined since the machine booted.
    #[must_use]
    pub fn running_as(&self) -> Option<tenure_core::values::Member> {
        let identity = crate::state::Identity::found_in(&self.state_dir)?;
        (crate::state::boot_id().ok()? == identity.boot).then(|| identity.member())
    }

    /// Reads and checks a file.
    ///
    /// # Errors
    /// [`AgentConfigError`] names the file, the key, the value and what would be right.
    pub fn load(path: &Path) -> Result<AgentConfig, AgentConfigError> {
        let text = std::fs::read_to_string(path).map_err(|error| AgentConfigError::Unreadable {
            path: path.to_owned(),
            why: error.to_string(),
        })?;
        let config = AgentConfig::parse(path, &text)?;
        let tables = config.services.iter().map(|service| &service.settings);
        let tables = tables.chain(config.proxies.iter().map(|proxy| &proxy.settings));
        let mut keys = tables.flat_map(toml::Table::keys);
        if keys.any(|key| key.ends_with("password")) {
            tenure_host::secret::read(path)
                .map_err(|why| AgentConfigError::Exposed(why.to_string()))?;
        }
        Ok(config)
    }

    /// Checks the text of a configuration. Errors name `path` as its file.
    ///
    /// # Errors
    /// As for [`AgentConfig::load`].
    pub fn parse(path: &Path, text: &str) -> Result<AgentConfig, AgentConfigError> {
        let expanded = tenure_host::address::expand(path, text);
        let text = &*expanded.map_err(|why| AgentConfigError::Syntax {
            path: path.to_owned(),
            why: why.to_string(),
        })?;
        let file: file::File = toml::from_str(text).map_err(|error| AgentConfigError::Syntax {
            path: path.to_owned(),
            why: tenure_host::secret::mistake(
                text,
                error.span().map(|span| span.start),
                error.message(),
            ),
        })?;
        check::check(path, file)
    }

    /// Adds the drivers of stores, such as `tenure_redis::KIND`, and checks the settings of every
    /// service. Without this, an agent has only [`BUILT_IN`](crate::driver::BUILT_IN).
    ///
    /// # Errors
    /// As for [`AgentConfig::load`], also if a service names a driver that is still unknown.
    pub fn with_stores(mut self, stores: &[DriverKind]) -> Result<AgentConfig, AgentConfigError> {
        self = self.with_barriers_of(stores)?;
        for (at, service) in self.services.iter().enumerate() {
            let key = format!("services[{at}]");
            check::check_driver(&self.path, &key, &self.state_dir, service, &self.kinds)?;
        }
        Ok(self)
    }

    /// As [`Self::with_stores`], for the proxy process. It checks only the settings of the proxies,
    /// because that process may be unable to read the other secrets.
    ///
    /// # Errors
    /// As for [`AgentConfig::load`].
    pub fn with_barriers_of(
        mut self,
        stores: &[DriverKind],
    ) -> Result<AgentConfig, AgentConfigError> {
        self.kinds.extend(stores);
        for proxy in &self.proxies {
            self.barriers(proxy)?;
        }
        Ok(self)
    }

    /// The files with passwords that the proxies read, given the drivers of these stores.
    #[must_use]
    pub fn password_files_of_proxies(&self, stores: &[DriverKind]) -> Vec<PathBuf> {
        let sends_barriers = |service: &ServiceName| {
            let own = self.services.iter().find(|own| own.name == *service);
            let kind = own.and_then(|own| stores.iter().find(|kind| kind.name == own.driver));
            kind.is_some_and(|kind| kind.barriers.are_usual())
        };
        let of_proxy = |proxy: &ProxyConfig| {
            let inherited = self.inherited_by(proxy);
            let mut settings = inherited
                .filter(|_| sends_barriers(&proxy.service))
                .unwrap_or_default();
            settings.extend(proxy.settings.clone());
            Some(PathBuf::from(settings.get("password_file")?.as_str()?))
        };
        self.proxies.iter().filter_map(of_proxy).collect()
    }

    /// The barriers that a proxy can send, by the name of the driver. A proxy without a login of
    /// its own has that of this node's instance.
    ///
    /// Only those that the proxy is known to need are checked now. It may be unable to read the TLS
    /// files for the others, and must serve all the same.
    pub(crate) fn barriers(
        &self,
        proxy: &ProxyConfig,
    ) -> Result<BTreeMap<&'static str, BarrierSource>, AgentConfigError> {
        let own = self
            .services
            .iter()
            .find(|service| service.name == proxy.service);
        let mut barriers = BTreeMap::new();
        for kind in &self.kinds {
            let Some(make) = kind.barriers.maker() else {
                continue;
            };
            let own = own.filter(|service| service.driver == kind.name);
            let mut settings = own.and(self.inherited_by(proxy)).unwrap_or_default();
            settings.extend(proxy.settings.clone());
            let source = BarrierSource::new(make, settings);
            let is_needed =
                kind.barriers.are_usual() || own.is_some_and(|own| own.has_barriers_of(kind));
            if is_needed {
                source.with(None).map_err(|why| AgentConfigError::Driver {
                    path: self.path.clone(),
                    key: format!("the proxy at {}", proxy.listen),
                    why: why.to_string(),
                })?;
            }
            barriers.insert(kind.name, source);
        }
        Ok(barriers)
    }

    /// The settings that a proxy takes from this node's instance. None if the node has no instance
    /// of its service.
    pub(crate) fn inherited_by(&self, proxy: &ProxyConfig) -> Option<toml::Table> {
        const LOGIN: [&str; 3] = ["username", "password", "password_file"];
        let has_login = LOGIN.iter().any(|key| proxy.settings.contains_key(*key));
        let own = self
            .services
            .iter()
            .find(|service| service.name == proxy.service)?;
        let kind = self.kinds.iter().find(|kind| kind.name == own.driver);
        let is_lent = !has_login && kind.is_none_or(|kind| kind.barriers.are_usual());
        let mut settings = own.settings.clone();
        settings.retain(|key, _| {
            ["tls", "renamed", "replication_username"].contains(&key)
                || (LOGIN.contains(&key) && is_lent)
        });
        Some(settings)
    }

    /// The service of the checks that name none: the first that asks for it, or else the only one.
    pub(crate) fn default_for_checks(&self) -> Option<&ServiceName> {
        let mut all = self.services.iter();
        let only = self.services.first().filter(|_| self.services.len() == 1);
        let service = all.find(|service| service.default_for_checks).or(only)?;
        Some(&service.name)
    }

    /// Whether the file has any proxy.
    #[must_use]
    pub fn has_proxies(&self) -> bool {
        !self.proxies.is_empty()
    }

    /// The directory in which the driver of a service keeps its state.
    #[must_use]
    pub fn directory_of(&self, service: &ServiceName) -> Option<PathBuf> {
        let service = self
            .services
            .iter()
            .find(|config| config.name == *service)?;
        Some(instance_at(&self.state_dir, service).directory)
    }

    /// The same configuration without this node's instance of a service.
    #[must_use]
    pub fn without(mut self, service: &ServiceName) -> Self {
        self.services.retain(|config| config.name != *service);
        self
    }

    /// What this file says about each instance.
    pub(crate) fn configured_facts(&self) -> BTreeMap<ServiceName, ConfiguredFacts> {
        let facts = |service: &ServiceConfig| {
            let kind = self.kinds.iter().find(|kind| kind.name == service.driver);
            let mut proxies = self
                .proxies
                .iter()
                .filter(|proxy| proxy.service == service.name);
            let facts = ConfiguredFacts {
                published: proxies.find_map(|proxy| proxy.publish.clone()),
                barrier: match kind.filter(|kind| service.has_barriers_of(kind)) {
                    Some(kind) => BarrierKind::Driver(Note::truncated(kind.name)),
                    None => BarrierKind::None,
                },
                needs_agent: kind.is_some_and(|kind| kind.needs_agent),
                is_database: kind.is_some_and(|kind| kind.machine.is_some()),
            };
            (service.name.clone(), facts)
        };
        self.services.iter().map(facts).collect()
    }

    /// The addresses at which the agent listens for TCP, each with its key.
    #[must_use]
    pub fn listens(&self) -> Vec<(&'static str, SocketAddr)> {
        let own = [
            ("pledge.listen", self.pledge_address()),
            ("listen", self.listen),
            ("agent_check.listen", self.agent_check),
        ];
        let proxies = self
            .proxies
            .iter()
            .map(|proxy| ("proxies.listen", proxy.listen.parse().ok()));
        own.into_iter()
            .chain(proxies)
            .filter_map(|(key, address)| Some((key, address?)))
            .collect()
    }

    /// The address at which the agent listens for pledges. None if it is not set.
    #[must_use]
    pub fn pledge_address(&self) -> Option<SocketAddr> {
        self.pledge.as_ref().map(|pledge| pledge.listen)
    }

    /// The servers that the file names.
    #[must_use]
    pub fn servers(&self) -> &[Endpoint] {
        &self.servers
    }

    /// The service whose instance has this endpoint.
    #[must_use]
    pub fn service_at(&self, endpoint: &Endpoint) -> Option<&ServiceName> {
        self.services
            .iter()
            .find(|service| service.endpoint == *endpoint)
            .map(|service| &service.name)
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The node's name.
    #[must_use]
    pub fn node(&self) -> &NodeName {
        &self.node
    }

    /// The file with the node's identity in a secure cluster.
    #[must_use]
    pub fn credentials_file(&self) -> PathBuf {
        self.credentials
            .clone()
            .unwrap_or_else(|| self.state_dir.join("credentials.pem"))
    }

    /// Where the proxy process keeps its key, its routes and its socket.
    #[must_use]
    pub fn proxy_dir(&self) -> &Path {
        &self.proxy_dir
    }

    /// Where the agent keeps its state.
    #[must_use]
    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// The services, in the order of the file, each with what the agent does with its primary role
    /// when it is asked to stop.
    pub fn services(&self) -> impl Iterator<Item = (&ServiceName, OnStop)> {
        self.services
            .iter()
            .map(|service| (&service.name, service.on_stop))
    }
}
