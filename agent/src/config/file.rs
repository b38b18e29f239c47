//! The format of the configuration file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use tenure_core::records::InstanceRole;
use tenure_core::values::Period;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) cluster: String,
    pub(super) servers: Vec<String>,
    pub(super) node: String,
    pub(super) zone: Option<String>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) weight: Option<u32>,
    pub(super) state_dir: PathBuf,
    pub(super) proxy_dir: Option<PathBuf>,
    pub(super) credentials: Option<PathBuf>,
    pub(super) listen: Option<String>,
    pub(super) pledge: Option<Pledge>,
    #[serde(default)]
    pub(super) services: Vec<Service>,
    #[serde(default)]
    pub(super) anonymous_may_see: Vec<Page>,
    pub(super) agent_check: Option<AgentCheck>,
    #[serde(default)]
    pub(super) proxies: Vec<Proxy>,
}

/// A page at the agent's `listen` that shows details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Page {
    /// `/status`, and the reasons in the answers to checks.
    Status,
    Metrics,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AgentCheck {
    pub(super) listen: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Proxy {
    pub(super) listen: String,
    pub(super) service: String,
    pub(super) role: Option<InstanceRole>,
    pub(super) wait: Option<Period>,
    pub(super) connections_max: Option<u64>,
    pub(super) delay_refusals: Option<bool>,
    pub(super) durable: Option<bool>,
    pub(super) publish: Option<String>,
    #[serde(default)]
    pub(super) settings: toml::Table,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pledge {
    pub(super) listen: String,
    pub(super) advertise: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) driver: String,
    pub(super) endpoint: String,
    pub(super) preference: Option<u32>,
    #[serde(default = "hand_over")]
    pub(super) on_stop: String,
    #[serde(default)]
    pub(super) durable_proxies: bool,
    #[serde(default)]
    pub(super) default_for_checks: bool,
    #[serde(default)]
    pub(super) settings: toml::Table,
}

fn hand_over() -> String {
    "hand-over".to_owned()
}
