//! The settings of the `redis` driver.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use tenure_agent::driver::net::PortOwner;
use tenure_agent::driver::settings::{
    CommonSettings, OnDiverged, OnRestart, ProcessSettings, StoreDefaults, StoreLogin, Tls,
    read_secret, within,
};
use tenure_agent::driver::{InstanceAt, SettingsError};
use tenure_core::values::{Endpoint, Period};

/// The names that `rename-command` has given, by the usual name.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Renamed(BTreeMap<String, String>);

impl Renamed {
    /// The name under which Redis knows a command.
    pub(crate) fn name<'a>(&'a self, usual: &'a str) -> &'a str {
        let found = self
            .0
            .iter()
            .find(|(command, _)| command.eq_ignore_ascii_case(usual));
        found.map_or(usual, |(_, name)| name)
    }
}

const DEFAULTS: StoreDefaults = StoreDefaults {
    answer_within: Period::from_millis(250),
    start_within: Period::from_millis(10_000),
};

/// The keys that only this driver has, as an operator writes them.
#[derive(Debug, Deserialize)]
#[serde(default)]
struct RawSettings {
    username: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    /// One login for all replicas. If it is not set, the primary's agent makes one account for each
    /// replica. Only then can the agent lock out a non-member; with one login it can only detach
    /// it.
    replication_username: Option<String>,
    replication_password: Option<String>,
    replication_password_file: Option<PathBuf>,
    renamed: Renamed,
    min_replicas_max_lag: Period,
    on_restart: OnRestart,
}

impl Default for RawSettings {
    fn default() -> Self {
        Self {
            username: None,
            password: None,
            password_file: None,
            replication_username: None,
            replication_password: None,
            replication_password_file: None,
            renamed: Renamed::default(),
            min_replicas_max_lag: Period::from_millis(3_000),
            on_restart: OnRestart::Fence,
        }
    }
}

/// A user's name and password.
pub(crate) type Login = StoreLogin<Option<String>>;

/// The settings, checked.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Where the agent reaches the instance.
    pub(crate) endpoint: Endpoint,
    /// How the agent logs in, here and at other instances of the service.
    pub(crate) login: Login,
    /// How the instance logs in at its primary.
    pub(crate) replication: Login,
    pub(crate) tls: Option<Tls>,
    pub(crate) owner: PortOwner,
    pub(crate) renamed: Renamed,
    pub(crate) process: ProcessSettings,
    /// How long one round trip may take.
    pub(crate) answer_within: Duration,
    /// How long a fence may wait for an answer. After that the agent stops or kills the instance,
    /// if the settings allow it.
    pub(crate) fence_within: Duration,
    /// How long the agent waits for the link after it has attached the instance.
    pub(crate) link_within: Duration,
    /// The names of the settings that are not compared between the instances.
    pub(crate) may_differ: Vec<String>,
    /// Redis's `min-replicas-max-lag`. It is in seconds, because Redis has no smaller unit.
    pub(crate) min_replicas_max_lag: u64,
    pub(crate) on_restart: OnRestart,
    pub(crate) on_diverged: OnDiverged,
    pub(crate) save_dir: PathBuf,
    pub(crate) saved_bytes_max: u64,
}

impl Settings {
    /// Reads the table.
    pub(crate) fn parse(instance: &InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let (common, raw) = CommonSettings::parse::<RawSettings>(instance, table, DEFAULTS)?;
        // With 0, Redis does not check replicas at all. Then no fence would work.
        let lag = within(
            "min_replicas_max_lag",
            raw.min_replicas_max_lag,
            1_000,
            3_600_000,
        )?;
        if lag.subsec_millis() != 0 {
            return Err(SettingsError(format!(
                "min_replicas_max_lag = \"{}\" must be in whole seconds, because Redis has no smaller unit",
                raw.min_replicas_max_lag
            )));
        }
        Ok(Self {
            endpoint: common.endpoint,
            login: login("", raw.username, raw.password, raw.password_file)?,
            replication: login(
                "replication_",
                raw.replication_username,
                raw.replication_password,
                raw.replication_password_file,
            )?,
            process: common.process,
            tls: common.tls,
            owner: common.owner,
            renamed: raw.renamed,
            answer_within: common.answer_within,
            fence_within: common.fence_within,
            link_within: common.link_within,
            may_differ: common.may_differ,
            min_replicas_max_lag: lag.as_secs(),
            on_restart: raw.on_restart,
            on_diverged: common.on_diverged,
            saved_bytes_max: common.saved_bytes_max,
            save_dir: common.save_dir,
        })
    }
}

/// Reads the keys of a login, which begin with `prefix`. Redis would refuse a user name without a
/// password.
pub(crate) fn login(
    prefix: &str,
    username: Option<String>,
    password: Option<String>,
    file: Option<PathBuf>,
) -> Result<Login, SettingsError> {
    let key = format!("{prefix}password");
    let password = read_secret(&key, password, file.as_ref())?;
    match (&username, &password) {
        (Some(name), None) => Err(SettingsError(format!(
            "{prefix}username = {name:?} is set without {key}. Set {key} or {key}_file too"
        ))),
        (Some(_) | None, _) => Ok(Login { username, password }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::ServiceName;

    fn parse(text: &str) -> Result<Settings, SettingsError> {
        let instance = InstanceAt {
            service: ServiceName::new("redis-server").unwrap(),
            endpoint: Endpoint::new("10.0.0.1:6379").unwrap(),
            directory: PathBuf::from("/nowhere"),
        };
        Settings::parse(&instance, text.parse().unwrap())
    }

    #[test]
    fn unset_keys_have_defaults() {
        let settings = parse("").unwrap();
        assert_eq!(settings.endpoint.as_str(), "10.0.0.1:6379");
        assert_eq!(settings.save_dir, PathBuf::from("/nowhere/tails"));
        assert!(!settings.process.kill_when_stuck && settings.process.start.is_none());
    }

    #[test]
    fn an_error_names_the_key() {
        let table = [
            (
                "endpoint = 'x'",
                "\"x\" is not HOST:PORT with a port from 1 to 65535 (IPv6 in brackets) in `endpoint`",
            ),
            ("port = 1", "unknown field `port`, expected one of"),
            (
                "probe_every = '5ms'",
                "probe_every = \"5ms\": it must be from 20ms to 1m",
            ),
            (
                "probe_every = 250",
                "expected a time in quotes: a number with ms, s, m, h or d, such as \"350ms\" or \"1h30m\", up to a year in `probe_every`",
            ),
            (
                "min_replicas_max_lag = '0s'",
                "min_replicas_max_lag = \"0s\": it must be from 1s to 1h",
            ),
            (
                "on_diverged = 'merge'",
                "unknown variant, expected `save-and-resync` or `block` in `on_diverged`",
            ),
            ("start = []", "start = [] names no program"),
            ("username = 'a'", "username = \"a\" is set without password"),
            (
                "replication_username = 'a'",
                "Set replication_password or replication_password_file too",
            ),
            (
                "password = 'a'\npassword_file = 'b'",
                "password and password_file = \"b\" are both set",
            ),
            (
                "password_file = '/nowhere/b'",
                "password_file cannot be used: /nowhere/b: No such file",
            ),
            (
                "[tls]\nca_file = '/nowhere/ca'",
                "tls.ca_file = \"/nowhere/ca\" cannot be read (No such file",
            ),
            (
                "[tls]\nca = '/nowhere/ca'",
                "unknown field `ca`, expected one of",
            ),
        ];
        for (text, sentence) in table {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains(sentence), "{text}: {refused}");
        }
    }
}
