//! Gives an instance back to the operator: with plain replication, its former settings and a clean file.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Pipeline;
use serde::{Deserialize, Serialize};
use tenure_agent::driver::DriverError;
use tenure_agent::driver::pid::LocalProcess;
use tenure_agent::driver::store::{DESERTED, MARK, endpoint_of, host_and_port};
use tenure_core::Endpoint;
use tokio::time::{Instant, sleep};

use super::account::{PREFIX, account_of};
use super::answer::commands;
use super::facts::Status;
use super::info::Process;
use super::members::clients;
use super::probe::KEY_PREFIX;
use super::{CLOSED, FENCED, Redis, config_file};

/// The parameters that the agent sets, with the defaults of Redis.
const CHANGED: [(&str, &str); 8] = [
    ("min-replicas-to-write", "0"),
    ("min-replicas-max-lag", "10"),
    ("replica-read-only", "yes"),
    ("replica-ignore-maxmemory", "yes"),
    ("replica-announce-ip", ""),
    ("replica-announce-port", "0"),
    ("masteruser", ""),
    ("masterauth", ""),
];
/// Redis tries to connect once a second.
const LINKED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(crate) fn is_default(name: &str, settings: &BTreeMap<&str, String>) -> bool {
    settings
        .get(name)
        .is_some_and(|value| CHANGED.contains(&(name, value)))
}

/// The values of [`CHANGED`] before the agent's first step.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Former(BTreeMap<String, String>);

/// Leaves out the values, because one is a password.
impl std::fmt::Debug for Former {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Redis {
    /// Notes the settings of an instance that the agent has not changed yet.
    pub(crate) async fn note_former(&mut self) -> Option<()> {
        let mut pipe = Pipeline::new();
        for (name, _) in CHANGED {
            pipe.cmd("CONFIG").arg("GET").arg(name);
        }
        let answers = self.connections.ask(&pipe).await.ok()?;
        let read = |(at, (name, _)): (usize, (&str, _))| {
            Some((name.to_owned(), answers.parameter(at).ok()?))
        };
        let found = BTreeMap::from_iter(CHANGED.into_iter().enumerate().filter_map(read));
        // An agent that has lost its journal finds the settings of an earlier agent.
        let is_ours = |value: &String| {
            [FENCED, CLOSED].contains(&value.as_str()) || value.starts_with(PREFIX)
        };
        (!found.values().any(is_ours))
            .then(|| self.journal.note(|notes| notes.former = Former(found)))
    }

    pub(crate) async fn give_back(&mut self) -> Result<Vec<String>, DriverError> {
        let own = Status::read(&self.connections.send(&Status::asking()).await?)?;
        let upstream = own.replication.upstream.as_ref();
        let primary = upstream
            .filter(|_| own.follows())
            .and_then(|it| endpoint_of(&it.host, it.port));
        if primary.is_none() && (upstream.is_some() || own.is_fenced()) {
            return Err(DriverError::Blocked(
                "this instance is fenced and replicates from no primary. Run the agent until `tenure status` shows \
                 the instance's role, then try again".to_owned(),
            ));
        }
        let needed = own.get("min-replicas-to-write").parse().unwrap_or(0);
        if primary.is_none() && !own.has_replicas(needed) {
            return Err(DriverError::Blocked(DESERTED.to_owned()));
        }
        let account = match &primary {
            Some(primary) => Some(self.account_at(primary).await?),
            None => None,
        };
        let (settings, mut said) = self.former_settings();
        let mut pipe = Pipeline::new();
        for (name, value) in &settings {
            pipe.cmd("CONFIG").arg("SET").arg(name).arg(value);
        }
        self.connections.send(&pipe).await?.all_done()?;
        match primary.as_ref().zip(account) {
            Some((primary, account)) => self.relink(primary, &account).await?,
            None => {
                let mut pipe = Pipeline::new();
                // The agent's user need not have the right to `DEL`.
                pipe.cmd("SET")
                    .arg(format!("{KEY_PREFIX}{}", self.instance.service))
                    .arg("")
                    .arg("PX")
                    .arg(1);
                let _stays_otherwise = self.connections.send(&pipe).await;
            }
        }
        said.push(self.clean_file(&own, &settings).await?);
        said.push(
            primary.map_or("this instance stays the primary".to_owned(), |it| {
                format!("this instance keeps replicating from {it}")
            }),
        );
        Ok(said)
    }

    /// The settings to restore, and what the operator must know about them.
    fn former_settings(&self) -> (BTreeMap<&'static str, String>, Vec<String>) {
        let (former, mut said) = (&self.journal.notes().former.0, Vec::new());
        if former.is_empty() {
            said.push(
                "the agent has no record of the former settings, so Redis gets its defaults. If you had your own \
                 values for settings such as min-replicas-to-write, set them again"
                    .to_owned(),
            );
        }
        let value =
            |name: &str, default: &str| former.get(name).map_or(default, String::as_str).to_owned();
        let mut settings =
            BTreeMap::from(CHANGED.map(|(name, default)| (name, value(name, default))));
        let logins = [&self.settings.replication, &self.settings.login];
        let login = logins
            .into_iter()
            .find(|it| it.username.is_some())
            .unwrap_or(logins[1]);
        if let Some(secret) = login.secret().filter(|_| settings["masterauth"].is_empty()) {
            settings.insert("masteruser", login.username.clone().unwrap_or_default());
            settings.insert("masterauth", secret);
            said.push("Redis had no login for replication, so it now uses the agent's, which needs the permissions +psync \
                 +replconf +ping".to_owned());
        }
        (settings, said)
    }

    /// This replica's account at a primary that no agent manages any more.
    async fn account_at(&mut self, primary: &Endpoint) -> Result<String, DriverError> {
        let asking = commands(&["INFO server", "CLIENT LIST TYPE normal"]);
        let answers = self.connections.ask_primary(primary, &asking).await?;
        if clients(&answers.text(1)?).iter().any(|it| it.name == MARK) {
            return Err(DriverError::Blocked(format!(
                "the agent of the primary {primary} is still running, and would detach this replica. Stop that agent \
                 and release the primary first"
            )));
        }
        let (host, port) = host_and_port(&self.instance.endpoint);
        Ok(account_of(
            &host,
            port,
            &Process::read(&answers.text(0)?).run,
        ))
    }

    /// Only a new link proves that the former login works.
    async fn relink(&mut self, primary: &Endpoint, account: &str) -> Result<(), DriverError> {
        if self.settings.replication.username.is_none() {
            let mut pipe = Pipeline::new();
            pipe.cmd("ACL").arg("DELUSER").arg(account);
            self.connections
                .ask_primary(primary, &pipe)
                .await?
                .all_done()?;
        }
        self.connections
            .send(&commands(&["CLIENT KILL TYPE master"]))
            .await?
            .all_done()?;
        let until = Instant::now() + LINKED_WITHIN;
        while Instant::now() < until {
            let now = self
                .connections
                .send(&commands(&["INFO replication"]))
                .await?
                .replication(0)?;
            if now.upstream.is_some_and(|it| !it.is_down()) {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(DriverError::Blocked(format!(
            "this replica cannot connect to {primary} with its former login; the Redis log says why. Allow that \
             login on the primary, then try again"
        )))
    }

    async fn clean_file(
        &mut self,
        own: &Status,
        settings: &BTreeMap<&str, String>,
    ) -> Result<String, DriverError> {
        let file = &own.process.file;
        if file.is_empty() {
            return Ok(
                "Redis has no configuration file, so it loses its role at a restart. Start it with a configuration \
                 file that sets the role".to_owned(),
            );
        }
        let process = own
            .process
            .id
            .and_then(|id| LocalProcess::find(id, self.connections.connector.port()));
        let primary = own
            .replication
            .upstream
            .as_ref()
            .map(|it| (it.host.as_str(), it.port));
        match config_file::clean(process.as_ref(), file, primary, settings) {
            Ok(()) => Ok(format!(
                "{file} now has the instance's role, and the agent's lines are removed"
            )),
            Err(why) => Err(DriverError::Blocked(format!(
                "Redis runs with its former settings again, but {file} {why}. Try again as a user who may change the \
                 file, or run CONFIG REWRITE"
            ))),
        }
    }
}
