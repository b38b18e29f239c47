//! Gives the proxies of a MariaDB the account for their barriers, and names the clients that go
//! past them. MySQL needs neither, because it ends no commit's wait for a `KILL`.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::{
    BarrierOffer, InspectionFinding, LentLogin, Protection, ProtectionStage,
};
use tenure_client::store::WriteAccess;
use tenure_core::values::grammar;

use crate::connection::{Connection, Connector, wrong_password};
use crate::facts::accounts::PROXY;
use crate::facts::dialect::Dialect;
use crate::facts::row::Row;
use crate::inspect::WITHIN;
use crate::settings::{Login, Settings};
use crate::{machine, sql};

/// How many clients a message has room for.
const NAMED_MAX: usize = 3;

/// The sessions that the latest round took for direct ones. A proxy shows a new port a little late,
/// so a session from its machine is named only in its second round.
#[derive(Default)]
pub(crate) struct Suspects(Mutex<BTreeSet<u64>>);

impl Suspects {
    /// Notes the rows of [`sql::clients_past_proxies`], and returns the clients to name.
    fn confirm<'a>(&self, rows: &'a [Row]) -> Vec<&'a str> {
        let now = rows.iter().filter_map(|row| row.number("id")).collect();
        let earlier = std::mem::replace(&mut *self.0.lock(), now);
        let is_direct = |row: &&Row| {
            !row.is_on("has_proxy") || row.number("id").is_some_and(|id| earlier.contains(&id))
        };
        let direct = rows.iter().filter(is_direct);
        let clients = BTreeSet::from_iter(direct.map(|row| row.text("client")));
        clients.into_iter().take(NAMED_MAX).collect()
    }
}

pub(crate) async fn protect(
    settings: &Settings,
    connector: &Connector,
    suspects: &Suspects,
    stage: ProtectionStage,
    access: &WriteAccess,
) -> Result<Protection, ConnectionError> {
    if !stage.is_managed {
        return Ok(Protection {
            barrier: BarrierOffer::Unknown,
            ..Protection::COMPLETE
        });
    }
    let mut connection = connector.open().await?;
    let found = match (connection.dialect, stage.is_finalized) {
        (Dialect::MySql, _) => Ok(Protection::COMPLETE),
        (Dialect::MariaDb, false) => postpone(&mut connection).await,
        (Dialect::MariaDb, true) => {
            lend(settings, connector, suspects, &mut connection, access).await
        }
    };
    connection.close().await;
    found
}

/// Whether the instance is a primary whose commits wait for a replica.
async fn is_relied_on(connection: &mut Connection) -> Result<bool, ConnectionError> {
    let mode = connection
        .query(&sql::commit_mode(), WITHIN)
        .await?
        .concat();
    Ok(mode
        .iter()
        .any(|mode| mode.is_on("waits") && !mode.is_on("read_only")))
}

async fn postpone(connection: &mut Connection) -> Result<Protection, ConnectionError> {
    Ok(match is_relied_on(connection).await? {
        true => Protection::postponed("after a KILL QUERY, a commit succeeds without a replica"),
        false => Protection::COMPLETE,
    })
}

async fn lend(
    settings: &Settings,
    connector: &Connector,
    suspects: &Suspects,
    connection: &mut Connection,
    access: &WriteAccess,
) -> Result<Protection, ConnectionError> {
    let (username, secret) = (PROXY.to_owned(), &settings.replication_password);
    let password = secret.of_account(PROXY);
    let as_proxy = connector.by(Login {
        username: username.clone(),
        password: Some(password.clone()),
    });
    match as_proxy.open().await {
        Ok(tried) => tried.close().await,
        Err(why) if wrong_password(&why).is_some() => {
            let opening = sql::open_proxy_account(secret, settings.tls.as_ref());
            connection.execute(&opening, WITHIN, access).await?;
        }
        Err(why) => return Err(why),
    }
    let password = password.text();
    Ok(Protection {
        lacks: Vec::from_iter(clients_at_risk(settings, suspects, connection).await?),
        barrier: BarrierOffer::Lent {
            driver: machine::DRIVER.to_owned(),
            login: LentLogin { username, password },
        },
    })
}

async fn clients_at_risk(
    settings: &Settings,
    suspects: &Suspects,
    connection: &mut Connection,
) -> Result<Option<InspectionFinding>, ConnectionError> {
    if settings.accepts(Protection::ACCEPTED) || !is_relied_on(connection).await? {
        return Ok(None);
    }
    let query = sql::clients_past_proxies(&settings.login.username);
    let rows = connection.query(&query, WITHIN).await?.concat();
    let clients = suspects.confirm(&rows);
    Ok((!clients.is_empty()).then(|| {
        InspectionFinding::warning(format!(
            "after a KILL QUERY, a failover can lose a commit of {}, because no durable proxy checks it. Connect \
             through the proxy. If you do, its log says why it is not durable",
            grammar::listed(&clients)
        ))
    }))
}
