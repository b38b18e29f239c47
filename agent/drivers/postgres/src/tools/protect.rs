//! Closes the two ways in which PostgreSQL confirms a commit that no standby has: a client ends its
//! wait, or a subscription never waits.
//!
//! The guard closes the first. A server that cannot load it gets an account for the proxies, which
//! then send barriers.

use parking_lot::Mutex;
use tenure_agent::driver::{
    BarrierOffer, InspectionFinding, LentLogin, Protection, ProtectionStage,
};
use tenure_client::store::WriteAccess;
use tenure_core::values::grammar;

use crate::connection::{Connection, Error};
use crate::facts::safeguards::{Safeguards, Sessions};
use crate::machine;
use crate::run::send;
use crate::settings::Settings;
use crate::sql::{self, protection, protection::BARRIER_USER};

/// What one round leaves for the next. It only saves work.
#[derive(Default)]
pub(super) struct Done {
    /// All sessions from before this time have the guard.
    guarded_until: Mutex<Option<String>>,
    /// The password that this agent has given the proxies' account.
    lent: Mutex<Option<String>>,
}

/// One round at the node's own server.
pub(super) struct Round<'a> {
    pub(super) settings: &'a Settings,
    pub(super) connection: &'a Connection,
    pub(super) done: &'a Done,
    pub(super) access: &'a WriteAccess,
}

pub(super) async fn read(
    settings: &Settings,
    connection: &Connection,
) -> Result<Safeguards, Error> {
    let query = protection::safeguards(settings.guard_dir.as_deref());
    connection.ask(&query).await
}

/// The subscriptions that do not wait, although the operator has not exempted them.
pub(super) fn unwaiting(settings: &Settings, found: &Safeguards) -> Vec<String> {
    let all = found.subscriptions.iter().filter(|one| !one.waits());
    let names = all.map(|subscription| subscription.name.clone());
    Vec::from_iter(names.filter(|name| !settings.asynchronous_subscriptions.contains(name)))
}

impl Round<'_> {
    pub(super) async fn run(&self, stage: ProtectionStage) -> Result<Protection, Error> {
        let found = read(self.settings, self.connection).await?;
        let is_relied_on = stage.is_managed && found.is_primary && found.commits_wait;
        if !stage.is_finalized {
            return Ok(match is_relied_on {
                true => Protection::postponed(&self.risks(&found)),
                false => Protection::COMPLETE,
            });
        }
        let obstacle = self.keep_guard(&found).await?;
        let mut protection = Protection::COMPLETE;
        if (obstacle.is_some() || found.exempted.is_some()) && stage.is_managed {
            protection.barrier = self.offer(&found).await?;
        }
        if is_relied_on {
            self.keep_subscriptions(&found).await?;
            let lacks = [
                self.subscriptions_at_risk(&found, obstacle.as_deref())
                    .await?,
                self.sessions_at_risk(&found, obstacle).await?,
            ];
            let lacks = lacks.into_iter().flatten();
            protection
                .lacks
                .extend(lacks.map(InspectionFinding::warning));
        }
        Ok(protection)
    }

    fn risks(&self, found: &Safeguards) -> String {
        let subscriptions = match unwaiting(self.settings, found).as_slice() {
            [] => String::new(),
            names => format!(" or of the subscription {}", grammar::listed(names)),
        };
        format!("a commit that is cancelled{subscriptions} succeeds without a standby")
    }

    /// Makes new sessions load the guard. Returns why they cannot.
    async fn keep_guard(&self, found: &Safeguards) -> Result<Option<String>, Error> {
        let (guard_dir, file) = (self.settings.guard_dir.as_deref(), &found.config_file);
        let obstacle = found.obstacle(guard_dir);
        let mut statements = Vec::new();
        match guard_dir {
            None if found.has_guard_line => statements.push(protection::remove_guard_line(file)),
            _ if found.loads_guard => return Ok(None),
            Some(directory) if obstacle.is_none() => {
                let trial = protection::try_guard(directory);
                if let Some(why) = self.refusal(&trial).await? {
                    return Ok(Some(format!("it cannot be loaded: {why}")));
                }
                let adding = protection::add_guard_line(file, directory);
                if !found.has_guard_line && self.refusal(&adding).await?.is_some() {
                    let line = protection::guard_line(directory);
                    return Ok(Some(format!("{file} lacks the line `{line}`")));
                }
                tracing::info!(%file, "new sessions of the server now load the commit guard");
            }
            Some(_) | None => return Ok(obstacle),
        }
        statements.push(sql::reload());
        send(self.connection, &statements, self.access).await?;
        Ok(obstacle)
    }

    /// Sends a statement, and returns the server's reason if it refuses.
    async fn refusal(&self, statement: &sql::Statement) -> Result<Option<String>, Error> {
        match self.connection.change(statement, self.access).await {
            Ok(()) => Ok(None),
            Err(Error::Statement { message, .. }) => Ok(Some(message)),
            Err(other) => Err(other),
        }
    }

    async fn offer(&self, found: &Safeguards) -> Result<BarrierOffer, Error> {
        let Some(secret) = &self.settings.login.password else {
            return Ok(BarrierOffer::NotNeeded);
        };
        let password = secret.of_account(BARRIER_USER).text();
        let is_set = self.done.lent.lock().as_ref() == Some(&password);
        if found.is_primary && !(is_set && found.has_barrier_account) {
            let creating = protection::create_barrier_account(&machine::escape(&password));
            self.connection.change(&creating, self.access).await?;
            *self.done.lent.lock() = Some(password.clone());
        }
        Ok(BarrierOffer::Lent {
            driver: machine::DRIVER.to_owned(),
            login: LentLogin {
                username: BARRIER_USER.to_owned(),
                password,
            },
        })
    }

    async fn keep_subscriptions(&self, found: &Safeguards) -> Result<(), Error> {
        for subscription in &found.subscriptions {
            let (id, name) = (subscription.id, &subscription.name);
            let is_exempt = self.settings.asynchronous_subscriptions.contains(name);
            let (statement, what) = match (is_exempt, &subscription.former) {
                (true, Some(former)) => (
                    protection::restore_subscription(id, former),
                    "the subscription has its own synchronous_commit again",
                ),
                (false, _) if !subscription.waits() => (
                    protection::make_subscription_wait(id, &subscription.commit),
                    "the subscription's commits now wait for a standby, so that a failover loses no row",
                ),
                (true, None) | (false, _) => continue,
            };
            self.connection.change(&statement, self.access).await?;
            tracing::info!(subscription = %name, "{what}");
        }
        Ok(())
    }

    async fn subscriptions_at_risk(
        &self,
        found: &Safeguards,
        obstacle: Option<&str>,
    ) -> Result<Option<String>, Error> {
        if found.subscriptions.is_empty() {
            return Ok(None);
        }
        let query = protection::unguarded_subscriptions();
        let names: Vec<String> = self.connection.ask(&query).await?;
        if names.is_empty() {
            return Ok(None);
        }
        if let Some(directory) = &self.settings.guard_dir {
            let renewing = protection::renew_workers(directory);
            self.connection.change(&renewing, self.access).await?;
        }
        let why = obstacle
            .unwrap_or("the worker is older than the guard, or you set dynamic_library_path");
        Ok((!self.settings.accepts(Protection::ACCEPTED)).then(|| {
            format!(
                "a failover can lose a row of the subscription {} if somebody ends its worker, which lacks the commit \
                 guard, because {why}. Change that if this lasts",
                grammar::listed(&names)
            )
        }))
    }

    async fn sessions_at_risk(
        &self,
        found: &Safeguards,
        obstacle: Option<String>,
    ) -> Result<Option<String>, Error> {
        if self.settings.accepts(Protection::ACCEPTED) {
            return Ok(None);
        }
        if let Some(place) = found.displaced_by() {
            return Ok(Some(format!(
                "a failover can lose a cancelled commit, because {place} sets session_preload_libraries, which \
                 turns the commit guard off. Change that, or use the proxy, and admit {BARRIER_USER} in pg_hba.conf"
            )));
        }
        let since = self.done.guarded_until.lock().clone();
        let query = protection::unprotected_sessions(found.loads_guard, since.as_deref());
        let sessions: Sessions = self.connection.ask(&query).await?;
        if sessions.unguarded.is_empty() {
            *self.done.guarded_until.lock() = Some(sessions.covered_until.clone());
        }
        let remedy = match obstacle {
            None => "They lack the commit guard, which a session gets at its login, unless its role or database \
                     sets session_preload_libraries. Let them reconnect"
                .to_owned(),
            Some(why) => format!(
                "The commit guard is off, because {why}. Change that, or use the proxy, and admit {BARRIER_USER} in \
                 pg_hba.conf"
            ),
        };
        let at_risk = sessions.unprotected();
        Ok(at_risk.map(|who| format!("a failover can lose a cancelled commit of {who}. {remedy}")))
    }
}

/// Undoes all of it. Returns sentences on what was done.
pub(super) async fn release(
    settings: &Settings,
    connection: &Connection,
    access: &WriteAccess,
) -> Result<Vec<String>, Error> {
    let found = read(settings, connection).await?;
    let mut said = Vec::new();
    if found.has_guard_line {
        let file = &found.config_file;
        match connection.change(&protection::remove_guard_line(file), access).await {
            Ok(()) => connection.change(&sql::reload(), access).await?,
            Err(Error::Statement { .. }) => said.push(format!(
                "{file} does not belong to the server's user. Remove the line for tenure_guard.conf from it, and reload"
            )),
            Err(other) => return Err(other),
        }
    }
    if !found.is_primary {
        return Ok(said);
    }
    for subscription in &found.subscriptions {
        if let Some(former) = &subscription.former {
            let restoring = protection::restore_subscription(subscription.id, former);
            connection.change(&restoring, access).await?;
            let name = &subscription.name;
            said.push(format!(
                "the subscription {name} has synchronous_commit = {former} again"
            ));
        }
    }
    if found.has_barrier_account {
        connection
            .change(&protection::drop_barrier_account(), access)
            .await?;
    }
    Ok(said)
}
