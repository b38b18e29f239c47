//! Lets a member whose agent is gone reconnect its link.
//!
//! A replica forgets its login once its link is up. If it kept the login, it would copy a primary that was rolled back, or
//! restarted with accounts that `CONFIG REWRITE` had saved. So the primary's agent does what the replica's would: it
//! compares the histories, and lends a login for one attempt. It never changes whom the replica follows.

use std::time::Duration;

use redis::Pipeline;
use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::{Every, MARK, endpoint_of, host_and_port};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::account::{account_of, fresh_secret};
use super::answer::commands;
use super::connections::{Connections, STEPS};
use super::facts::{Facts, Status};
use super::info::Replication;
use super::members::clients;
use super::settings::Login;
use super::{CLOSED, Redis};

const TRY_EVERY: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Redis tries to connect once a second.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// A full resync may need the login until its end.
const LENT_FOR: Duration = Duration::from_secs(60);

/// The latest round of help. Its task outlives a change of role, because it must take the login back.
#[derive(Debug, Default)]
pub(crate) struct Relinking {
    every: Every,
    tasks: Vec<JoinHandle<()>>,
}

impl Redis {
    /// At a primary that takes writes: helps each member that is not attached.
    pub(crate) fn relink_members(&mut self, facts: &Facts) {
        let (own, helping) = (&facts.own, &mut self.checks.relinking);
        helping.tasks.retain(|task| !task.is_finished());
        let is_away = |member: &&(String, u16)| {
            **member != facts.settings.announced
                && own
                    .replication
                    .attached
                    .iter()
                    .all(|it| it.address() != **member)
        };
        let away = Vec::from_iter(self.members.iter().flatten().filter(is_away));
        if away.is_empty() || !helping.tasks.is_empty() || !helping.every.is_due(TRY_EVERY) {
            return;
        }
        for (host, port) in away {
            let Some(replica) = endpoint_of(host, *port) else {
                continue;
            };
            let connections = |connector| Connections::new(connector, self.connections.within);
            let loan = Loan {
                primary: connections(self.connections.connector.clone()),
                replica: connections(self.connections.connector.to(&replica)),
                account: account_of(host, *port, &own.process.run),
                shared: self.settings.replication.clone(),
            };
            helping.tasks.push(tokio::spawn(async move {
                if let Err(why) = loan.run().await {
                    tracing::debug!(%replica, %why, "cannot help a replica to reconnect");
                }
            }));
        }
    }
}

struct Loan {
    primary: Connections,
    replica: Connections,
    account: String,
    shared: Login,
}

/// Sends commands on the connection for observations. That for steps belongs to the instance's own agent.
async fn ask(
    connections: &mut Connections,
    pipe: &Pipeline,
) -> Result<super::answer::Answers, DriverError> {
    let answers = connections.ask(pipe).await;
    answers.map_err(|error| {
        error.about(
            &connections.connector.endpoint,
            "reconnecting a replica that has no agent",
        )
    })
}

/// Whether the replica has lost its link to this epoch, and has nothing that the primary lacks.
fn may_reconnect(replica: &Replication, primary: &Replication) -> bool {
    replica.upstream.as_ref().is_some_and(|it| it.is_down())
        && primary.upstream.is_none()
        && replica.track.history == primary.track.history
        && replica.track.offset <= primary.track.offset
}

impl Loan {
    async fn run(mut self) -> Result<(), DriverError> {
        let asking = commands(&["INFO replication"]);
        let theirs = ask(&mut self.replica, &asking).await?.replication(0)?;
        let own = ask(&mut self.primary, &asking).await?.replication(0)?;
        let is_ours = theirs.upstream.is_some() && theirs.track.history == own.track.history;
        if (is_ours && self.announce().await?) || !may_reconnect(&theirs, &own) {
            return Ok(());
        }
        let list = ask(&mut self.replica, &commands(&["CLIENT LIST TYPE normal"]))
            .await?
            .text(0)?;
        if clients(&list)
            .iter()
            .any(|it| [MARK, STEPS].contains(&it.name.as_str()))
        {
            return Ok(());
        }
        let lent = self.lend().await;
        self.set_login(CLOSED, CLOSED).await.and(lent)
    }

    /// Makes a replica that an operator has attached announce its endpoint. Returns whether it had announced another.
    ///
    /// Otherwise the primary takes it for a non-member, which reconnects at once after each detach. And its own agent gets
    /// no role before the primary is rid of non-members.
    async fn announce(&mut self) -> Result<bool, DriverError> {
        let (host, port) = host_and_port(&self.replica.connector.endpoint);
        let wanted = [
            ("replica-announce-ip", host),
            ("replica-announce-port", port.to_string()),
        ];
        let mut pipe = Pipeline::new();
        for (name, value) in &wanted {
            pipe.cmd("CONFIG").arg("GET").arg(name);
            pipe.cmd("CONFIG").arg("SET").arg(name).arg(value);
        }
        let answers = ask(&mut self.replica, &pipe).await?;
        answers.all_done()?;
        Ok([answers.parameter(0)?, answers.parameter(2)?] != wanted.map(|it| it.1))
    }

    async fn lend(&mut self) -> Result<(), DriverError> {
        let secret = self.shared.secret().map_or_else(fresh_secret, Ok)?;
        let user = self.shared.username.clone().unwrap_or(self.account.clone());
        if self.shared.username.is_none() {
            let mut pipe = Pipeline::new();
            pipe.cmd("ACL")
                .arg("SETUSER")
                .arg(&user)
                .arg("resetpass")
                .arg(format!(">{secret}"));
            ask(&mut self.primary, &pipe).await?.all_done()?;
        }
        self.set_login(&user, &secret).await?;
        let began = Instant::now();
        while began.elapsed() < LENT_FOR {
            sleep(LOOK_EVERY).await;
            let now = Status::read(&ask(&mut self.replica, &Status::asking()).await?)?;
            let is_to_come = now.link == "connect" && began.elapsed() < CONNECTS_WITHIN;
            if !now.follows()
                || now.get("masteruser") != user
                || (now.has_spare_login() && !is_to_come)
            {
                break;
            }
        }
        tracing::warn!(replica = %self.replica.connector.endpoint, "gave a temporary login to a replica whose agent is down, so that it can reconnect");
        Ok(())
    }

    async fn set_login(&mut self, user: &str, secret: &str) -> Result<(), DriverError> {
        let mut pipe = Pipeline::new();
        pipe.cmd("CONFIG").arg("SET").arg("masteruser").arg(user);
        pipe.cmd("CONFIG").arg("SET").arg("masterauth").arg(secret);
        ask(&mut self.replica, &pipe).await?.all_done()
    }
}
