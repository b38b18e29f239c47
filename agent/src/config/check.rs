//! Checks a configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tenure_core::records::InstanceRole;
use tenure_core::values::limits::WEIGHT_MAX;
use tenure_core::values::{Attributes, Endpoint, NodeName, ServiceName, Zone};

use super::file::{self, File};
use super::{
    AgentConfig, AgentConfigError, EMBEDDED, OnStop, PledgeAddress, ProxyConfig, ServiceConfig,
};
use crate::driver::{self, BUILT_IN, DriverKind, InstanceAt};

/// Checks the values of one file, and reports the wrong ones.
struct Checker<'a> {
    path: &'a Path,
}

type Checked<T> = Result<T, AgentConfigError>;

pub(super) fn check(path: &Path, file: File) -> Checked<AgentConfig> {
    let checker = Checker { path };
    if let Err(error) = NodeName::new(&file.cluster) {
        return checker.wrong("cluster", quoted(&file.cluster), error.to_string());
    }
    if file.state_dir.as_os_str().is_empty() {
        let why = "must be a directory that only this agent uses and that survives a reboot";
        return checker.wrong("state_dir", "\"\"", why);
    }
    let listen = match &file.listen {
        Some(listen) => Some(checker.address("listen", listen)?),
        None => None,
    };
    let pledge = match &file.pledge {
        Some(pledge) => Some(checker.pledge(pledge, listen)?),
        None => None,
    };
    Ok(AgentConfig {
        path: path.to_owned(),
        kinds: BUILT_IN.to_vec(),
        servers: checker.servers(&file.servers)?,
        node: checker.named("node", &file.node, NodeName::new(&file.node))?,
        zone: match &file.zone {
            Some(zone) => Some(checker.named("zone", zone, Zone::new(zone))?),
            None => None,
        },
        labels: match file.labels {
            Some(labels) => Some(checker.labels(labels)?),
            None => None,
        },
        weight: checker.weight(file.weight)?,
        anonymous_may_see: file.anonymous_may_see,
        agent_check: match &file.agent_check {
            Some(check) => Some(checker.address("agent_check.listen", &check.listen)?),
            None => None,
        },
        proxies: checker.proxies(&file.proxies, &file.services)?,
        services: checker.services(&file.state_dir, file.services)?,
        cluster: file.cluster,
        proxy_dir: file
            .proxy_dir
            .unwrap_or_else(|| file.state_dir.join("proxies")),
        state_dir: file.state_dir,
        credentials: file.credentials,
        listen,
        pledge,
    })
}

fn quoted(text: &str) -> String {
    format!("{text:?}")
}

impl Checker<'_> {
    fn wrong<T>(&self, key: &str, value: impl ToString, why: impl Into<String>) -> Checked<T> {
        Err(AgentConfigError::Value {
            path: self.path.to_owned(),
            key: key.to_owned(),
            value: value.to_string(),
            why: why.into(),
        })
    }

    fn named<T>(
        &self,
        key: &str,
        text: &str,
        parsed: Result<T, impl std::fmt::Display>,
    ) -> Checked<T> {
        match parsed {
            Ok(parsed) => Ok(parsed),
            Err(why) => self.wrong(key, quoted(text), why.to_string()),
        }
    }

    fn address(&self, key: &str, text: &str) -> Checked<SocketAddr> {
        match text.parse() {
            Ok(address) => Ok(address),
            Err(_) => self.wrong(
                key,
                quoted(text),
                "must be IP:PORT, such as \"127.0.0.1:7420\" or \"0.0.0.0:7420\"",
            ),
        }
    }

    fn servers(&self, servers: &[String]) -> Checked<Vec<Endpoint>> {
        if servers.is_empty() {
            let why = "must list the API endpoints of the cluster's servers as \"HOST:PORT\". List all of them, so that \
                 the agent can start while one is down";
            return self.wrong("servers", "[]", why);
        }
        let mut endpoints = Vec::new();
        for (at, text) in servers.iter().enumerate() {
            let key = format!("servers[{at}]");
            let endpoint = self.named(&key, text, Endpoint::new(text))?;
            if let Some(before) = endpoints.iter().position(|known| *known == endpoint) {
                let why = format!("this server is already listed as servers[{before}]");
                return self.wrong(&key, quoted(text), why);
            }
            endpoints.push(endpoint);
        }
        Ok(endpoints)
    }

    fn labels(&self, labels: BTreeMap<String, String>) -> Checked<Attributes> {
        let shown = format!("{labels:?}");
        match Attributes::new(labels) {
            Ok(labels) => Ok(labels),
            Err(why) => self.wrong("labels", shown, why.to_string()),
        }
    }

    fn weight(&self, weight: Option<u32>) -> Checked<Option<u32>> {
        match weight {
            Some(weight) if weight > WEIGHT_MAX => {
                let why = format!("must be from 0 to {WEIGHT_MAX}; 100 is usual");
                self.wrong("weight", weight, why)
            }
            Some(_) | None => Ok(weight),
        }
    }

    fn pledge(&self, pledge: &file::Pledge, checks: Option<SocketAddr>) -> Checked<PledgeAddress> {
        let key = "pledge.listen";
        let listen = self.address(key, &pledge.listen)?;
        if listen.port() != 0 && Some(listen) == checks {
            let why = "`listen` already uses this address. Give each a different port";
            return self.wrong(key, quoted(&pledge.listen), why);
        }
        let advertise = match &pledge.advertise {
            Some(text) => Some(self.named("pledge.advertise", text, Endpoint::new(text))?),
            None => None,
        };
        if advertise.is_none() && listen.ip().is_unspecified() {
            let why = "other agents cannot connect to a wildcard address. Set pledge.advertise to an address that they can \
                 reach";
            return self.wrong(key, quoted(&pledge.listen), why);
        }
        Ok(PledgeAddress { listen, advertise })
    }

    fn proxies(
        &self,
        proxies: &[file::Proxy],
        services: &[file::Service],
    ) -> Checked<Vec<ProxyConfig>> {
        let mut taken: Vec<&String> = services.iter().map(|service| &service.endpoint).collect();
        let mut checked = Vec::new();
        for (at, proxy) in proxies.iter().enumerate() {
            let key = |name: &str| format!("proxies[{at}].{name}");
            let (listen, service) = (&proxy.listen, &proxy.service);
            if !listen.starts_with('/') && listen.parse::<SocketAddr>().is_err() {
                let why = "must be IP:PORT or the absolute path of a Unix socket";
                return self.wrong(&key("listen"), quoted(listen), why);
            }
            if taken.contains(&listen) {
                let why =
                    "an instance or another proxy already uses this address. Choose another one";
                return self.wrong(&key("listen"), quoted(listen), why);
            }
            taken.push(listen);
            let wait = proxy
                .wait
                .unwrap_or(tenure_core::values::Period::from_millis(5_000));
            let out_of_range = |why| self.wrong(&key("wait"), format!("\"{wait}\""), why);
            let connections = proxy.connections_max.unwrap_or(10_000);
            if !(1..=500_000).contains(&connections) {
                return self.wrong(
                    &key("connections_max"),
                    connections,
                    "must be from 1 to 500000",
                );
            }
            checked.push(ProxyConfig {
                listen: listen.clone(),
                service: self.named(&key("service"), service, ServiceName::new(service))?,
                role: proxy.role.unwrap_or(InstanceRole::Primary),
                wait: wait.between(1, 600_000).or_else(out_of_range)?,
                connections_max: connections,
                delay_refusals: proxy.delay_refusals.unwrap_or(true),
                durable: proxy.durable.unwrap_or(true),
                publish: self.published(&key("publish"), proxy, services)?,
                settings: proxy.settings.clone(),
            });
        }
        Ok(checked)
    }

    fn published(
        &self,
        key: &str,
        proxy: &file::Proxy,
        services: &[file::Service],
    ) -> Checked<Option<Endpoint>> {
        let Some(text) = &proxy.publish else {
            return Ok(None);
        };
        let is_beside = services.iter().any(|service| service.name == proxy.service);
        if !is_beside || proxy.role.is_some_and(|role| role != InstanceRole::Primary) {
            let why = "only a proxy to the primary, on a node with an instance of its service, can be published";
            return self.wrong(key, quoted(text), why);
        }
        self.named(key, text, Endpoint::new(text)).map(Some)
    }

    fn services(
        &self,
        state_dir: &Path,
        services: Vec<file::Service>,
    ) -> Checked<Vec<ServiceConfig>> {
        let mut checked: Vec<ServiceConfig> = Vec::new();
        for (at, service) in services.into_iter().enumerate() {
            let key = format!("services[{at}]");
            let service = self.service(&key, state_dir, service)?;
            let same = |other: &ServiceConfig| other.name == service.name;
            if let Some(before) = checked.iter().position(same) {
                let why = format!(
                    "services[{before}] has the same name, and a node can have only one instance of a service"
                );
                return self.wrong(&format!("{key}.name"), quoted(service.name.as_str()), why);
            }
            checked.push(service);
        }
        Ok(checked)
    }

    fn service(
        &self,
        key: &str,
        state_dir: &Path,
        service: file::Service,
    ) -> Checked<ServiceConfig> {
        let name = ServiceName::new(&service.name);
        let name = self.named(&format!("{key}.name"), &service.name, name)?;
        let endpoint = Endpoint::new(&service.endpoint);
        let endpoint = self.named(&format!("{key}.endpoint"), &service.endpoint, endpoint)?;
        let on_stop = match service.on_stop.as_str() {
            "hand-over" => OnStop::HandOver,
            "leave" => OnStop::Leave,
            other => {
                let why = "must be \"hand-over\" or \"leave\"";
                return self.wrong(&format!("{key}.on_stop"), quoted(other), why);
            }
        };
        let checked = ServiceConfig {
            name,
            driver: service.driver,
            endpoint,
            preference: service.preference,
            on_stop,
            durable_proxies: service.durable_proxies,
            default_for_checks: service.default_for_checks,
            settings: service.settings,
        };
        // The program names its stores only later.
        if BUILT_IN.iter().any(|kind| kind.name == checked.driver) {
            check_driver(self.path, key, state_dir, &checked, &BUILT_IN)?;
        }
        Ok(checked)
    }
}

/// Checks the driver's settings now. Otherwise an error would show only when the instance needs its
/// driver.
pub(super) fn check_driver(
    path: &Path,
    key: &str,
    state_dir: &Path,
    service: &ServiceConfig,
    kinds: &[DriverKind],
) -> Checked<()> {
    if service.driver == EMBEDDED {
        return Ok(());
    }
    let refused = |why: driver::SettingsError| AgentConfigError::Driver {
        path: path.to_owned(),
        key: format!("{key} ({})", service.name),
        why: why.to_string(),
    };
    let at = instance_at(state_dir, service);
    let driver = driver::parse(kinds, &service.driver, at, service.settings.clone());
    driver.map(drop).map_err(refused)
}

/// The instance that a service's driver is for.
pub(crate) fn instance_at(state_dir: &Path, service: &ServiceConfig) -> InstanceAt {
    let directory: PathBuf = state_dir.join("services").join(service.name.as_str());
    InstanceAt {
        service: service.name.clone(),
        endpoint: service.endpoint.clone(),
        directory,
    }
}
