//! Lets a member whose agent is gone reconnect its link.
//!
//! A replica forgets its login once its link is up. If it kept the login, it would copy a primary
//! that was rolled back, or restarted with accounts that `CONFIG REWRITE` had saved. So the
//! primary's agent does what the replica's would: it compares the histories, and lends a login for
//! one attempt. It never changes whom the replica follows.

use std::time::Duration;

use tenure_agent::driver::health::MARK;
use tenure_agent::driver::net::{ConnectionError, endpoint_of, host_and_port};
use tenure_client::store::{StoreError, WriteAccess};

use tokio::time::{Instant, sleep};

use super::login::password;
use crate::commands::{self, Change, Query, STEPS_NAME};
use crate::connection::answer::Replies;
use crate::connection::connections::Connections;
use crate::facts::account::account_of;
use crate::facts::info::Replication;
use crate::facts::members::{Members, clients};
use crate::read::status;
use crate::settings::Login;

/// The pause between two rounds of help.
pub(crate) const TRY_EVERY: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Redis tries to connect once a second.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// A full resync may need the login until its end.
const LENT_FOR: Duration = Duration::from_secs(60);

/// Helps each of these members. `run` is the primary's run id.
///
/// Each loan has a task of its own that nothing stops, not even a change of role, because it must
/// take the login back.
pub(super) fn help(
    away: &Members,
    primary: &Connections,
    run: &str,
    shared: &Login,
    access: WriteAccess,
) -> impl Future<Output = Result<(), StoreError>> + use<> {
    let mut loans = Vec::new();
    for (host, port) in away {
        let Some(replica) = endpoint_of(host, *port) else {
            continue;
        };
        let loan = Loan {
            primary: Connections::new(primary.connector.clone(), primary.within),
            replica: Connections::new(primary.connector.to(&replica), primary.within),
            account: account_of(host, *port, run),
            shared: shared.clone(),
        };
        let access = access.clone();
        loans.push(tokio::spawn(async move {
            if let Err(why) = loan.run(&access).await {
                tracing::debug!(%replica, %why, "cannot help a replica to reconnect");
            }
        }));
    }
    async {
        for loan in loans {
            let _logged_by_itself = loan.await;
        }
        Ok(())
    }
}

struct Loan {
    primary: Connections,
    replica: Connections,
    account: String,
    shared: Login,
}

async fn query(connections: &mut Connections, query: &Query) -> Result<Replies, StoreError> {
    let answers = connections.query(query).await;
    answers.map_err(|error| failed(error, connections))
}

/// Sends a change on the connection for observations. That for steps belongs to the instance's own
/// agent.
async fn execute(
    connections: &mut Connections,
    change: &Change,
    access: &WriteAccess,
) -> Result<Replies, StoreError> {
    let answers = connections
        .execute_unclaimed(change, connections.within, access)
        .await;
    let answers = answers.map_err(|error| failed(error, connections))?;
    answers.all_done()?;
    Ok(answers)
}

fn failed(error: ConnectionError, connections: &Connections) -> StoreError {
    error.about(
        &connections.connector.endpoint,
        "reconnecting a replica that has no agent",
    )
}

/// Whether the replica has lost its link to this epoch, and has nothing that the primary lacks.
pub(crate) fn may_reconnect(replica: &Replication, primary: &Replication) -> bool {
    replica
        .upstream
        .as_ref()
        .is_some_and(|upstream| upstream.is_down())
        && primary.upstream.is_none()
        && replica.track.history == primary.track.history
        && replica.track.offset <= primary.track.offset
}

impl Loan {
    async fn run(mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let asking = commands::info("replication");
        let theirs = query(&mut self.replica, &asking).await?.replication(0)?;
        let own = query(&mut self.primary, &asking).await?.replication(0)?;
        let is_ours = theirs.upstream.is_some() && theirs.track.history == own.track.history;
        if (is_ours && self.announce(access).await?) || !may_reconnect(&theirs, &own) {
            return Ok(());
        }
        let list = query(&mut self.replica, &commands::list_clients())
            .await?
            .text(0)?;
        if clients(&list)
            .iter()
            .any(|client| [MARK, STEPS_NAME].contains(&client.name.as_str()))
        {
            return Ok(());
        }
        let lent = self.lend(access).await;
        execute(
            &mut self.replica,
            &commands::close_replication_login(),
            access,
        )
        .await
        .and(lent)
    }

    /// Makes a replica that an operator has attached announce its endpoint. Returns whether it had
    /// announced another.
    ///
    /// Otherwise the primary takes it for a non-member, which reconnects at once after each detach.
    /// And its own agent gets no role before the primary is rid of non-members.
    async fn announce(&mut self, access: &WriteAccess) -> Result<bool, StoreError> {
        let (host, port) = host_and_port(&self.replica.connector.endpoint);
        let wanted = [
            ("replica-announce-ip", host),
            ("replica-announce-port", port.to_string()),
        ];
        let mut change = Change::default();
        for (name, value) in &wanted {
            change.push(commands::get_parameter(name));
            change.push(commands::set_parameter(name, value));
        }
        let answers = execute(&mut self.replica, &change, access).await?;
        Ok([answers.parameter(0)?, answers.parameter(2)?] != wanted.map(|setting| setting.1))
    }

    async fn lend(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let secret = password(&self.shared)?;
        let user = self.shared.username.clone().unwrap_or(self.account.clone());
        if self.shared.username.is_none() {
            execute(
                &mut self.primary,
                &commands::set_account_password(&user, &secret),
                access,
            )
            .await?;
        }
        execute(
            &mut self.replica,
            &commands::set_replication_login(&user, &secret),
            access,
        )
        .await?;
        let began = Instant::now();
        while began.elapsed() < LENT_FOR {
            sleep(LOOK_EVERY).await;
            let now = status::parse(&query(&mut self.replica, &status::query()).await?)?;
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
}
