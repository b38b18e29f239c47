//! Gives an instance back to the operator: with plain replication, its former settings and a clean
//! file.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Value;
use tenure_agent::driver::InstanceAt;
use tenure_agent::driver::health::MARK;
use tenure_agent::driver::net::{endpoint_of, host_and_port};
use tenure_agent::driver::release::{FinalRole, RoleAtRelease};
use tenure_agent::driver::settings::OnRestart;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep};

use crate::commands::{self, Change};
use crate::connection::connections::Connections;
use crate::facts::account::{PREFIX, account_of};
use crate::facts::info::Process;
use crate::facts::members::clients;
use crate::facts::notes::{CHANGED, Notes};
use crate::facts::status::Status;
use crate::read::config_file::FileError;
use crate::read::status;
use crate::run::config_file::{self, Editable, Released};
use crate::settings::Settings;

/// Redis tries to connect once a second.
const LINKED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The release of one instance.
pub(crate) struct Release<'a> {
    pub(crate) instance: &'a InstanceAt,
    pub(crate) settings: &'a Settings,
    pub(crate) editable: &'a Editable,
    pub(crate) notes: Notes,
    pub(crate) connections: Connections,
}

impl Release<'_> {
    pub(crate) async fn status(&self) -> Result<Status, StoreError> {
        let answers = self
            .connections
            .connector
            .query_once(&status::query(), self.connections.within)
            .await;
        Ok(status::parse(&answers.map_err(|why| {
            why.about(&self.settings.endpoint, "INFO")
        })?)?)
    }

    pub(crate) async fn check(&mut self) -> Result<(Status, FinalRole), StoreError> {
        let own = self.status().await?;
        let is_untouched = self.notes.role.is_none()
            && !own.is_fenced()
            && !self.is_managed(&self.settings.endpoint).await?;
        if is_untouched {
            return Ok((own, FinalRole::Untouched));
        }
        let upstream = own.replication.upstream.as_ref();
        let primary = upstream
            .filter(|_| own.follows())
            .and_then(|upstream| endpoint_of(&upstream.host, upstream.port));
        let found = match primary {
            Some(primary) => RoleAtRelease::Replica {
                is_primary_released: !self.is_managed(&primary).await?,
                primary,
            },
            None if upstream.is_some() || own.is_fenced() => RoleAtRelease::Fenced,
            None => RoleAtRelease::Primary {
                needed: own.get("min-replicas-to-write").parse().unwrap_or(0),
                attached: own.replicas() as u64,
            },
        };
        Ok((own, found.final_role()?))
    }

    /// The instance's account at its primary.
    async fn account_at(&mut self, primary: &Endpoint) -> Result<String, StoreError> {
        let server = self
            .connections
            .query_primary(primary, &commands::info("server"))
            .await?
            .text(0)?;
        let (host, port) = host_and_port(&self.instance.endpoint);
        Ok(account_of(&host, port, &Process::read(&server).run))
    }

    /// The release of a primary ends with the removal of the test write.
    async fn is_managed(&mut self, instance: &Endpoint) -> Result<bool, StoreError> {
        let asking = commands::has_probe_key(&self.instance.service).and(commands::list_clients());
        let answers = self.connections.query_primary(instance, &asking).await?;
        Ok(*answers.get(0)? != Value::Int(0)
            || clients(&answers.text(1)?)
                .iter()
                .any(|client| client.name == MARK))
    }

    /// Returns sentences on what was done, and on what is left for the operator.
    pub(crate) async fn run(mut self, access: &WriteAccess) -> Result<Vec<String>, StoreError> {
        let (own, role) = self.check().await?;
        if matches!(role, FinalRole::Untouched) {
            return Ok(Vec::from_iter(self.clean_file(&own, None, access)?));
        }
        let (settings, mut said) = self.former_settings().await;
        // The file comes first, because only that step can fail for lack of rights.
        let primary = own
            .replication
            .upstream
            .as_ref()
            .map(|upstream| (upstream.host.as_str(), upstream.port));
        said.extend(self.clean_file(
            &own,
            Some(&Released {
                primary,
                settings: &settings,
            }),
            access,
        )?);
        let mut restore = self.removal_of_unused_accounts().await?;
        for (name, value) in &settings {
            restore.push(commands::set_parameter(name, value));
        }
        self.connections
            .execute(&restore, access)
            .await?
            .all_done()?;
        if let FinalRole::ReplicaOf(primary) = role {
            self.relink(&primary, access).await?;
            said.push(format!("this instance keeps replicating from {primary}"));
        } else {
            let answers = self
                .connections
                .execute(&commands::remove_probe_key(&self.instance.service), access)
                .await?;
            answers.get(0).or(answers.get(1))?;
            said.push("this instance stays the primary".to_owned());
        }
        Ok(said)
    }

    /// Each replica deletes its own account, once it has another login.
    async fn removal_of_unused_accounts(&mut self) -> Result<Change, StoreError> {
        let mut change = Change::default();
        if self.settings.replication.username.is_some() {
            return Ok(change);
        }
        let answers = self
            .connections
            .query_after_steps(&commands::list_users().and(commands::list_replicas()))
            .await?;
        let replicas = clients(&answers.text(1)?);
        for user in answers.texts::<Vec<_>>(0)? {
            if user.starts_with(PREFIX) && replicas.iter().all(|replica| replica.user != user) {
                change.push(commands::delete_account(&user));
            }
        }
        Ok(change)
    }

    /// Whether Redis still accepts a login for replication. The operator may have changed its
    /// password since.
    async fn accepts(&self, user: &str, password: &str) -> bool {
        let auth = commands::auth(Some(user).filter(|user| !user.is_empty()), password);
        let answers = self
            .connections
            .connector
            .query_once(&auth, self.connections.within)
            .await;
        !password.is_empty() && answers.is_ok_and(|answers| answers.all_done().is_ok())
    }

    /// The settings to restore, and what the operator must know about them.
    async fn former_settings(&self) -> (BTreeMap<&'static str, String>, Vec<String>) {
        let restored = self
            .notes
            .former
            .restored(BTreeMap::new(), "min-replicas-to-write");
        let (former, mut said) = (restored.values, Vec::from_iter(restored.remark));
        let value =
            |name: &str, default: &str| former.get(name).map_or(default, String::as_str).to_owned();
        let mut settings =
            BTreeMap::from(CHANGED.map(|(name, default)| (name, value(name, default))));
        let logins = [&self.settings.replication, &self.settings.login];
        let login = logins
            .into_iter()
            .find(|credentials| credentials.username.is_some())
            .unwrap_or(logins[1]);
        let works = self
            .accepts(&settings["masteruser"], &settings["masterauth"])
            .await;
        if let Some(secret) = login.secret().filter(|_| !works) {
            settings.insert("masteruser", login.username.clone().unwrap_or_default());
            settings.insert("masterauth", secret);
            said.push("Redis had no working login for replication, so it now uses the agent's, which needs the permissions +psync \
                 +replconf +ping".to_owned());
        }
        (settings, said)
    }

    /// Only a new link proves that the former login works.
    async fn relink(&mut self, primary: &Endpoint, access: &WriteAccess) -> Result<(), StoreError> {
        if self.settings.replication.username.is_none() {
            let account = self.account_at(primary).await?;
            self.connections
                .execute_at_primary(primary, &commands::delete_account(&account), access)
                .await?
                .all_done()?;
        }
        self.connections
            .execute(&commands::disconnect_primary(), access)
            .await?
            .all_done()?;
        let until = Instant::now() + LINKED_WITHIN;
        while Instant::now() < until {
            let now = self
                .connections
                .query_after_steps(&commands::info("replication"))
                .await?
                .replication(0)?;
            if now.upstream.is_some_and(|upstream| !upstream.is_down()) {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(StoreError::Blocked(format!(
            "this replica cannot connect to {primary} with its former login; the Redis log says why. Allow that \
             login on the primary, then try again"
        )))
    }

    fn clean_file(
        &self,
        own: &Status,
        released: Option<&Released<'_>>,
        access: &WriteAccess,
    ) -> Result<Option<String>, StoreError> {
        let (place, file) = (
            super::config_place(&own.process, self.settings),
            &own.process.file,
        );
        let cleaned = match self.settings.on_restart {
            OnRestart::Fence => config_file::clean(&place, self.editable, released, access),
            OnRestart::Leave => Err(FileError::Elsewhere),
        };
        match cleaned {
            Ok(false) => Ok(None),
            Ok(true) => Ok(Some(format!(
                "{file} now has the instance's present role and login. Make the same change in any template of that file"
            ))),
            Err(FileError::Missing | FileError::Elsewhere | FileError::Foreign(_)) => Ok(released.map(|_| {
                "Tenure has not changed how Redis starts. Give its configuration the present role, and remove any fence \
                 from it".to_owned()
            })),
            Err(why) => Err(StoreError::Blocked(why.to_string())),
        }
    }
}
