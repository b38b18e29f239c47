//! Gives an instance back to the operator: with plain replication, its former settings and a clean file.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_agent::driver::health::MARK;
use tenure_agent::driver::net::{endpoint_of, host_and_port};
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_agent::driver::{DESERTED, InstanceAt};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::Endpoint;
use tokio::time::{Instant, sleep};

use crate::commands::{self, Change};
use crate::connection::connections::Connections;
use crate::facts::account::account_of;
use crate::facts::info::Process;
use crate::facts::members::clients;
use crate::facts::notes::{CHANGED, Former};
use crate::facts::status::Status;
use crate::read::status;
use crate::run::config_file;
use crate::settings::Settings;

/// Redis tries to connect once a second.
const LINKED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The release of one instance.
pub(crate) struct Release<'a> {
    pub(crate) instance: &'a InstanceAt,
    pub(crate) settings: &'a Settings,
    pub(crate) former: &'a Former,
    pub(crate) connections: Connections,
    pub(crate) access: &'a WriteAccess,
}

impl Release<'_> {
    /// Returns sentences on what was done, and on what is left for the operator.
    pub(crate) async fn run(mut self) -> Result<Vec<String>, StoreError> {
        let own = status::parse(&self.connections.query_after_steps(&status::query()).await?)?;
        let upstream = own.replication.upstream.as_ref();
        let primary = upstream
            .filter(|_| own.follows())
            .and_then(|it| endpoint_of(&it.host, it.port));
        if primary.is_none() && (upstream.is_some() || own.is_fenced()) {
            return Err(StoreError::Blocked(
                "this instance is fenced and replicates from no primary. Run the agent until `tenure status` shows \
                 the instance's role, then try again".to_owned(),
            ));
        }
        let needed = own.get("min-replicas-to-write").parse().unwrap_or(0);
        if primary.is_none() && !own.has_replicas(needed) {
            return Err(StoreError::Blocked(DESERTED.to_owned()));
        }
        let account = match &primary {
            Some(primary) => Some(self.account_at(primary).await?),
            None => None,
        };
        let (settings, mut said) = self.former_settings();
        let mut restore = Change::default();
        for (name, value) in &settings {
            restore.push(commands::set_parameter(name, value));
        }
        self.connections
            .execute(&restore, self.access)
            .await?
            .all_done()?;
        match primary.as_ref().zip(account) {
            Some((primary, account)) => self.relink(primary, &account).await?,
            None => {
                let expire = commands::expire_probe_key(&self.instance.service);
                let _stays_otherwise = self.connections.execute(&expire, self.access).await;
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
        let former = &self.former.0;
        let mut said = Vec::new();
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
    async fn account_at(&mut self, primary: &Endpoint) -> Result<String, StoreError> {
        let asking = commands::info("server").and(commands::list_clients());
        let answers = self.connections.query_primary(primary, &asking).await?;
        if clients(&answers.text(1)?).iter().any(|it| it.name == MARK) {
            return Err(StoreError::Blocked(format!(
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
    async fn relink(&mut self, primary: &Endpoint, account: &str) -> Result<(), StoreError> {
        if self.settings.replication.username.is_none() {
            self.connections
                .execute_at_primary(primary, &commands::delete_account(account), self.access)
                .await?
                .all_done()?;
        }
        self.connections
            .execute(&commands::disconnect_primary(), self.access)
            .await?
            .all_done()?;
        let until = Instant::now() + LINKED_WITHIN;
        while Instant::now() < until {
            let now = self
                .connections
                .query_after_steps(&commands::info("replication"))
                .await?
                .replication(0)?;
            if now.upstream.is_some_and(|it| !it.is_down()) {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(StoreError::Blocked(format!(
            "this replica cannot connect to {primary} with its former login; the Redis log says why. Allow that \
             login on the primary, then try again"
        )))
    }

    async fn clean_file(
        &mut self,
        own: &Status,
        settings: &BTreeMap<&str, String>,
    ) -> Result<String, StoreError> {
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
        match config_file::clean(process.as_ref(), file, primary, settings, self.access) {
            Ok(()) => Ok(format!(
                "{file} now has the instance's role, and the agent's lines are removed"
            )),
            Err(why) => Err(StoreError::Blocked(format!(
                "Redis runs with its former settings again, but {file} {why}. Try again as a user who may change the \
                 file, or run CONFIG REWRITE"
            ))),
        }
    }
}
