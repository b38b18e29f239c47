//! What an operator can set for the `postgres` driver.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use tenure_agent::driver::clients::{Pooler, PoolerPrograms};
use tenure_agent::driver::helper::Helper;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::settings::{
    CommonSettings, StoreDefaults, StoreLogin, read_secret, within,
};
use tenure_agent::driver::{InstanceAt, SettingsError};
use tenure_core::values::{Endpoint, Period};

use crate::conninfo;

use crate::pgbouncer::PgBouncer;

const DEFAULTS: StoreDefaults = StoreDefaults {
    answer_within: Period::from_millis(1_000),
    start_within: Period::from_millis(120_000),
};

/// The database in which the agent logs in. It creates nothing there.
pub(crate) const DATABASE: &str = "postgres";
/// How long both ends of a replication link wait for a sign of life. With PostgreSQL's minute, a
/// dead link would count as working for that long, and its sender would keep the standby's slot.
pub(crate) const LINK_TIMEOUT: &str = "10s";

/// The keys that only this driver has, as an operator writes them.
#[derive(Debug, Deserialize)]
#[serde(default)]
struct RawSettings {
    username: String,
    password: Option<String>,
    password_file: Option<PathBuf>,
    helper: Option<Helper>,
    unit: Option<String>,
    slots: Vec<String>,
    pooler: Option<OneOrMany>,
    pause: Option<Vec<String>>,
    resume: Option<Vec<String>>,
    pause_within: Period,
    shutdown_within: Period,
    copy_mib_per_second: u16,
    guard: bool,
    guard_dir: PathBuf,
    asynchronous_subscriptions: Vec<String>,
}

impl Default for RawSettings {
    fn default() -> Self {
        Self {
            username: "tenure".to_owned(),
            password: None,
            password_file: None,
            helper: None,
            unit: None,
            slots: Vec::new(),
            pooler: None,
            pause: None,
            resume: None,
            pause_within: Period::from_millis(2_000),
            shutdown_within: Period::from_millis(5_000),
            copy_mib_per_second: 64,
            guard: true,
            guard_dir: "/usr/lib/tenure".into(),
            asynchronous_subscriptions: Vec::new(),
        }
    }
}

/// A user's name and password.
pub(crate) type Login = StoreLogin<String>;

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "an address in quotes, or a list of them")]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

/// The checked settings.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) instance: InstanceAt,
    pub(crate) common: CommonSettings,
    /// How the agent and the standby log in, here and at the other instances.
    pub(crate) login: Login,
    /// None if the agent works on the server's files itself.
    pub(crate) helper: Option<Helper>,
    /// The systemd unit that starts the server, if `tenure adopt` cannot tell.
    pub(crate) unit: Option<String>,
    /// The operator's physical slots that every instance is to have.
    pub(crate) slots: Vec<String>,
    pub(crate) poolers: Vec<Arc<dyn Pooler>>,
    /// The timeout of each call of a pooler.
    pub(crate) pause_within: Duration,
    /// How long the fast shutdown of a switchover may take, before it becomes an immediate one.
    pub(crate) shutdown_within: Duration,
    /// How fast a copy of all data may be. 0 for no limit.
    pub(crate) copy_mib_per_second: u16,
    /// The directory with the commit guard. None if the server is not to load it.
    pub(crate) guard_dir: Option<String>,
    /// The subscriptions whose commits need not wait for a standby.
    pub(crate) asynchronous_subscriptions: Vec<String>,
}

impl Settings {
    /// Reads and checks the table.
    pub(crate) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let (common, raw) = CommonSettings::parse::<RawSettings>(&instance, table, DEFAULTS)?;
        let password = read_secret("password", raw.password, raw.password_file.as_ref())?;
        if common.process.stop.is_some() || common.process.kill_when_stuck {
            let why = "the fence of PostgreSQL always ends its processes, so stop and kill_when_stuck have no effect. \
                       Remove them";
            return Err(SettingsError(why.to_owned()));
        }
        let is_slot_name = |name: &&String| {
            let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
            (1..64).contains(&name.len()) && name.bytes().all(is_allowed)
        };
        if let Some(name) = raw.slots.iter().find(|name| !is_slot_name(name)) {
            return Err(SettingsError(format!(
                "slots has {name:?}, which is not the name of a slot. Use up to 63 lower-case letters, digits and \
                 underscores"
            )));
        }
        if raw.copy_mib_per_second > 1_024 {
            return Err(SettingsError(format!(
                "copy_mib_per_second = {} is more than pg_basebackup accepts. Use at most 1024, or 0 for no limit",
                raw.copy_mib_per_second
            )));
        }
        let login = Login {
            username: raw.username,
            password,
        };
        let mut poolers = Vec::from_iter(PoolerPrograms::parse(
            &instance.service,
            raw.pause,
            raw.resume,
        )?);
        let addresses = raw.pooler.map_or_default(|pooler| match pooler {
            OneOrMany::One(address) => vec![address],
            OneOrMany::Many(addresses) => addresses,
        });
        for address in addresses {
            poolers.push(Arc::new(PgBouncer::parse(&address, &common, &login)?));
        }
        Ok(Self {
            instance,
            common,
            login,
            helper: raw.helper,
            unit: raw.unit,
            slots: raw.slots,
            poolers,
            pause_within: within("pause_within", raw.pause_within, 10, 60_000)?,
            shutdown_within: within("shutdown_within", raw.shutdown_within, 100, 600_000)?,
            copy_mib_per_second: raw.copy_mib_per_second,
            guard_dir: raw.guard.then_some(guard_dir(&raw.guard_dir)?),
            asynchronous_subscriptions: raw.asynchronous_subscriptions,
        })
    }

    /// Whether the operator has listed this in `may_differ`.
    pub(crate) fn accepts(&self, risk: &str) -> bool {
        self.common.may_differ.iter().any(|name| name == risk)
    }

    /// Whether the agent has any way to start the server again after a fence.
    pub(crate) fn can_start(&self) -> bool {
        self.helper.is_some() || self.common.process.start.is_some()
    }

    /// The text of the file from which PostgreSQL's programs take the password.
    pub(crate) fn passfile_text(&self) -> String {
        let escape = |text: &str| text.replace('\\', "\\\\").replace(':', "\\:");
        let password = self.login.secret().unwrap_or_default();
        format!(
            "*:*:*:{}:{}\n",
            escape(&self.login.username),
            escape(&password)
        )
    }

    /// What [`Status::passfile`](crate::facts::snapshot::Status::passfile) should be.
    pub(crate) fn passfile_digest(&self) -> String {
        let sum = digest(&SHA256, self.passfile_text().as_bytes());
        sum.as_ref().iter().fold(String::new(), |mut text, byte| {
            let _never_fails = write!(text, "{byte:02x}");
            text
        })
    }

    /// How PostgreSQL's programs reach a primary, as a connection string of libpq. `passfile` has
    /// the password, because the server logs each new `primary_conninfo`. `former` is the
    /// operator's own link, whose further demands on TLS stay.
    pub(crate) fn conninfo(
        &self,
        primary: &Endpoint,
        passfile: &std::path::Path,
        former: &str,
    ) -> String {
        let (host, port) = host_and_port(primary);
        let tls = self.common.tls.as_ref();
        let mut pairs = match tls.and_then(|tls| tls.server_name.as_ref()) {
            // libpq can check another name only beside an IP address.
            Some(name) if host.parse::<std::net::IpAddr>().is_ok() => {
                vec![("host", name.to_str().into_owned()), ("hostaddr", host)]
            }
            Some(_) | None => vec![("host", host)],
        };
        pairs.extend([
            ("port", port.to_string()),
            ("user", self.login.username.clone()),
            ("dbname", DATABASE.to_owned()),
            ("passfile", passfile.display().to_string()),
            // A copy would otherwise wait for hours at a machine that has lost power.
            ("connect_timeout", "10".to_owned()),
            ("keepalives_idle", "10".to_owned()),
            ("keepalives_interval", "2".to_owned()),
        ]);
        if let Some(tls) = tls {
            pairs.push(("sslmode", "verify-full".to_owned()));
            pairs.extend(tls.settings.files().map(|(kind, path)| match kind {
                "ca" => ("sslrootcert", path),
                "cert" => ("sslcert", path),
                _ => ("sslkey", path),
            }));
            pairs.extend(conninfo::further_demands(former));
        }
        let pair = |(key, value): (&str, String)| format!("{key}={}", quoted(&value));
        Vec::from_iter(pairs.into_iter().map(pair)).join(" ")
    }

    /// The `primary_conninfo` of a standby with this `application_name`.
    pub(crate) fn standby_conninfo(
        &self,
        primary: &Endpoint,
        passfile: &std::path::Path,
        former: &str,
        name: &str,
    ) -> String {
        format!(
            "{} options=-cwal_sender_timeout={LINK_TIMEOUT} application_name={name}",
            self.conninfo(primary, passfile, former)
        )
    }
}

/// The path goes into `postgresql.conf`.
fn guard_dir(path: &std::path::Path) -> Result<String, SettingsError> {
    let text = path.to_str().filter(|text| text.chars().all(is_plain));
    let text = text.filter(|_| path.is_absolute()).map(str::to_owned);
    text.ok_or_else(|| {
        SettingsError(format!(
            "guard_dir = {path:?} cannot stand in postgresql.conf. Use an absolute path of letters, digits and /._-"
        ))
    })
}

fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "/._-:".contains(character)
}

fn quoted(value: &str) -> String {
    match !value.is_empty() && value.chars().all(is_plain) {
        true => value.to_owned(),
        false => format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'")),
    }
}
