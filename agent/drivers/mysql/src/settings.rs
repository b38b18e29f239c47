//! What an operator can set for the `mysql` driver.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tenure_core::values::{Endpoint, Period};

use tenure_agent::driver::clients::{Pooler, PoolerPrograms};
use tenure_agent::driver::helper::{CopyLogin, Donor, Helper};
use tenure_agent::driver::net::PortOwner;
use tenure_agent::driver::settings::{
    CommonSettings, OnDiverged, OnRestart, ProcessSettings, Secret, StoreDefaults, StoreLogin, Tls,
    program, read_secret, within,
};
use tenure_agent::driver::{InstanceAt, SettingsError};

use crate::facts::CopyMethod;
use crate::facts::accounts::{PROBE, READER};
use crate::facts::dialect::Dialect;

const DEFAULTS: StoreDefaults = StoreDefaults {
    answer_within: Period::from_millis(500),
    start_within: Period::from_millis(30_000),
};

/// The keys that only this driver has, as an operator writes them.
#[derive(Debug, Deserialize)]
#[serde(default)]
struct RawSettings {
    username: String,
    password: Option<String>,
    password_file: Option<PathBuf>,
    /// The secret from which the agent derives the passwords of the accounts that it creates. By
    /// default the agent's own password.
    replication_password: Option<String>,
    replication_password_file: Option<PathBuf>,
    apply_within: Period,
    /// Accounts that read the binary log and acknowledge nothing, such as those of change capture.
    readers: Vec<String>,
    administrators: Vec<String>,
    not_compared: Vec<String>,
    pause: Option<Vec<String>>,
    resume: Option<Vec<String>>,
    pause_within: Period,
    helper: Option<Helper>,
    on_restart: OnRestart,
    backup: Option<Vec<String>>,
    reclone: Option<Vec<String>>,
    reclone_within: Period,
    copy_mib_per_second: u16,
}

impl Default for RawSettings {
    fn default() -> Self {
        Self {
            username: "tenure".to_owned(),
            password: None,
            password_file: None,
            replication_password: None,
            replication_password_file: None,
            apply_within: Period::from_millis(2_000),
            readers: Vec::new(),
            administrators: Vec::new(),
            not_compared: Vec::new(),
            pause: None,
            resume: None,
            pause_within: Period::from_millis(2_000),
            helper: None,
            on_restart: OnRestart::Fence,
            backup: None,
            reclone: None,
            reclone_within: Period::from_millis(14_400_000),
            copy_mib_per_second: 64,
        }
    }
}

/// A user's name and password.
pub(crate) type Login = StoreLogin<String>;

/// The checked settings.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Where the agent reaches the instance.
    pub(crate) endpoint: Endpoint,
    /// The name or address under which other machines reach it.
    pub(crate) node: String,
    /// How the agent logs in, here and at other instances of the service.
    pub(crate) login: Login,
    /// The secret from which the agent derives the password of each account that it creates.
    pub(crate) replication_password: Secret,
    pub(crate) tls: Option<Tls>,
    pub(crate) owner: PortOwner,
    pub(crate) process: ProcessSettings,
    /// How long one round trip may take.
    pub(crate) answer_within: Duration,
    /// How long a fence waits for running commits before it ends every connection. After twice this
    /// time, the agent stops or kills the instance if the settings allow that.
    pub(crate) fence_within: Duration,
    /// How long the agent waits for the link when an instance begins to follow.
    pub(crate) link_within: Duration,
    /// The names of the settings that are not compared between the instances.
    pub(crate) may_differ: Vec<String>,
    /// How long one call waits for the instance to apply what it received.
    pub(crate) apply_within: Duration,
    pub(crate) on_diverged: OnDiverged,
    /// Accounts that may stay attached although they are not members, because they acknowledge
    /// nothing.
    pub(crate) readers: Vec<String>,
    /// The users that may write past a fence, because no application logs in as them.
    pub(crate) administrators: Vec<String>,
    /// The schemas, and the things in them as `SCHEMA.NAME`, that may differ between the instances.
    not_compared: Vec<String>,
    pub(crate) pooler: Option<Arc<dyn Pooler>>,
    /// The timeout of each call of the pooler.
    pub(crate) pause_within: Duration,
    pub(crate) save_dir: PathBuf,
    pub(crate) saved_bytes_max: u64,
    /// None if the agent works on the server's files itself.
    pub(crate) helper: Option<Helper>,
    pub(crate) on_restart: OnRestart,
    /// A program that prints a physical copy of the primary's data, as an `xbstream`.
    pub(crate) backup: Option<Vec<String>>,
    /// A program of the operator that copies the primary's data.
    pub(crate) reclone: Option<Vec<String>>,
    pub(crate) reclone_within: Duration,
    /// How fast a copy of all data may be. None for no limit.
    pub(crate) copy_bytes_per_second: Option<NonZeroU64>,
}

impl Settings {
    pub(crate) fn copy_method(&self, dialect: Dialect) -> CopyMethod {
        match (&self.reclone, dialect) {
            (Some(_), _) => CopyMethod::Program,
            (None, Dialect::MySql) => CopyMethod::ClonePlugin,
            (None, Dialect::MariaDb) => CopyMethod::MariadbBackup,
        }
    }

    /// Whether this account may read the binary log without being a member's.
    pub(crate) fn is_reader(&self, user: &str) -> bool {
        user == READER || self.readers.iter().any(|reader| reader == user)
    }

    /// Whether the operator has listed this in `may_differ`.
    pub(crate) fn accepts(&self, risk: &str) -> bool {
        self.may_differ.iter().any(|name| name == risk)
    }

    /// Whether the operator has listed this in `not_compared`.
    pub(crate) fn leaves_out(&self, name: &str) -> bool {
        self.not_compared.iter().any(|listed| listed == name)
    }

    /// The login of the progress probe.
    pub(crate) fn probe_login(&self) -> Login {
        Login {
            username: PROBE.to_owned(),
            password: Some(self.replication_password.of_account(PROBE)),
        }
    }

    pub(crate) fn copy_login(&self) -> CopyLogin {
        CopyLogin {
            store: self.login.clone(),
            shared: self.replication_password.clone(),
        }
    }

    /// Begins to send backups of the instance to other agents, if these settings allow that.
    pub(crate) fn start_donor(&self, instance: &Endpoint) -> Option<Donor> {
        Donor::start(self.helper.clone()?, self.copy_login(), instance)
    }

    /// Reads and checks the table.
    pub(crate) fn parse(instance: &InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let (common, raw) = CommonSettings::parse::<RawSettings>(instance, table, DEFAULTS)?;
        let password = read_secret("password", raw.password, raw.password_file.as_ref())?;
        let replication_password = read_secret(
            "replication_password",
            raw.replication_password,
            raw.replication_password_file.as_ref(),
        )?;
        let Some(replication_password) = replication_password
            .or(password.clone())
            .filter(|password| !password.text().is_empty())
        else {
            return Err(SettingsError(
                "password_file is not set. Set it to a file that contains only the password of the agent's account, \
                 and that only the agent can read"
                    .to_owned(),
            ));
        };
        let argv = |key, argv: Option<Vec<String>>| argv.map(|argv| program(key, argv)).transpose();
        Ok(Self {
            endpoint: common.endpoint,
            node: instance.endpoint.bare_host().to_owned(),
            login: Login {
                username: raw.username,
                password,
            },
            replication_password,
            process: common.process,
            tls: common.tls,
            owner: common.owner,
            answer_within: common.answer_within,
            fence_within: common.fence_within,
            link_within: common.link_within,
            may_differ: common.may_differ,
            apply_within: within("apply_within", raw.apply_within, 10, 60_000)?,
            on_diverged: common.on_diverged,
            readers: raw.readers,
            administrators: raw.administrators,
            not_compared: raw.not_compared,
            pooler: PoolerPrograms::parse(&instance.service, raw.pause, raw.resume)?,
            pause_within: within("pause_within", raw.pause_within, 10, 60_000)?,
            saved_bytes_max: common.saved_bytes_max,
            save_dir: common.save_dir,
            helper: raw.helper,
            on_restart: raw.on_restart,
            backup: argv("backup", raw.backup)?,
            reclone: argv("reclone", raw.reclone)?,
            reclone_within: within("reclone_within", raw.reclone_within, 1_000, 604_800_000)?,
            copy_bytes_per_second: NonZeroU64::new(u64::from(raw.copy_mib_per_second) << 20),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::ServiceName;

    fn parse(text: &str) -> Result<Settings, SettingsError> {
        let instance = InstanceAt {
            service: ServiceName::new("mysql-server").unwrap(),
            endpoint: Endpoint::new("10.0.0.1:3306").unwrap(),
            directory: PathBuf::from("/nowhere"),
        };
        Settings::parse(&instance, text.parse().unwrap())
    }

    #[test]
    fn unset_keys_have_defaults() {
        let settings = parse("password = 'a'").unwrap();
        assert_eq!(settings.endpoint.as_str(), "10.0.0.1:3306");
        assert_eq!(settings.login.username, "tenure");
        assert_eq!(settings.replication_password.text(), "a");
        assert_eq!(settings.save_dir, PathBuf::from("/nowhere/tails"));
        assert!(!settings.process.kill_when_stuck && settings.process.start.is_none());
        assert_eq!(format!("{:?}", settings.login), "Login(\"tenure\")");
    }

    #[test]
    fn an_error_names_the_key() {
        let table = [
            ("", "password_file is not set"),
            ("port = 1", "unknown field `port`, expected one of"),
            (
                "password = 'a'\nprobe_every = '5ms'",
                "probe_every = \"5ms\": it must be from 20ms to 1m",
            ),
            (
                "password = 'a'\non_diverged = 'merge'",
                "unknown variant, expected `save-and-resync` or `block`",
            ),
            ("password = 'a'\nstart = []", "start = [] names no program"),
            (
                "password_file = '/nowhere/b'",
                "password_file cannot be used: /nowhere/b: No such file",
            ),
        ];
        for (text, sentence) in table {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains(sentence), "{text}: {refused}");
        }
    }
}
