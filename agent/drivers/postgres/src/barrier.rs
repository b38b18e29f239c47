//! The barrier of the durable proxy: a commit of its own, which waits for the standbys.
//!
//! Without the guard, PostgreSQL reports success for a commit whose wait was cancelled, and shows
//! its rows to everybody. A later commit that has really waited proves that the standbys have those
//! rows too.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::{
    Barrier, BarrierSettings, Barriers, DriverFuture, PortSet, SettingsError, Unconfirmed,
};
use tenure_core::values::Endpoint;
use tokio::time::timeout;

use crate::connection::{Connection, Connector, Error, Session};
use crate::sql;

/// The account of the proxies, unless they are given another. It needs no privilege.
const USER: &str = "tenure_proxy";
const WITHIN: Duration = Duration::from_secs(1);

pub(crate) fn barriers(table: toml::Table) -> Result<Barriers, SettingsError> {
    let (login, tls) = BarrierSettings::read(table, USER)?;
    Ok(Arc::new(move |primary: &Endpoint| {
        Box::new(Commit {
            connector: Connector {
                endpoint: primary.clone(),
                login: login.clone(),
                tls: tls.clone(),
                owner: None,
                connect_within: WITHIN,
                answer_within: WITHIN,
            },
            bound_to: None,
            session: None,
            waiting: None,
            ports: PortSet::default(),
        })
    }))
}

/// A session, and the process that it leads to.
struct Open {
    connection: Connection,
    /// When the postmaster has started. With `restart_after_crash` off, that names its data.
    started_at: String,
}

struct Commit {
    connector: Connector,
    /// The process at which the first barrier was confirmed.
    bound_to: Option<String>,
    session: Option<Open>,
    /// A commit that has outlasted its call. The server keeps such a session even if it is closed,
    /// so a new one for each attempt would use up its connections.
    waiting: Option<DriverFuture<'static, (Open, Result<bool, Error>)>>,
    ports: PortSet,
}

fn unconfirmed(error: &Error) -> Unconfirmed {
    ConnectionError::from(error.clone()).into()
}

impl Commit {
    async fn open(&mut self) -> Result<Open, Unconfirmed> {
        if let Some(open) = self.session.take().filter(|open| open.connection.is_open()) {
            return Ok(open);
        }
        let opening = async {
            let connection = self.connector.open(Session::Barrier).await?;
            let started_at = connection.ask(&sql::started_at()).await?;
            Ok(Open {
                connection,
                started_at,
            })
        };
        let open = opening.await.map_err(|why| unconfirmed(&why))?;
        match self
            .bound_to
            .as_ref()
            .is_some_and(|bound| *bound != open.started_at)
        {
            true => Err(Unconfirmed::Ended),
            false => Ok(open),
        }
    }

    /// Waits for the commit that is under way, if there is one.
    async fn finish(&mut self) -> Result<(), Unconfirmed> {
        let Some(waiting) = &mut self.waiting else {
            return Ok(());
        };
        let lagging = |why: &str| Unconfirmed::Lagging(why.to_owned());
        let ended = timeout(WITHIN, waiting).await;
        let (open, outcome) =
            ended.map_err(|_| lagging("too few standbys have the primary's latest commits"))?;
        self.waiting = None;
        if outcome == Ok(true) {
            self.bound_to.get_or_insert_with(|| open.started_at.clone());
        }
        self.session = Some(open);
        match outcome.map_err(|why| unconfirmed(&why))? {
            true => Ok(()),
            false => Err(lagging("somebody has cancelled the proxy's barrier")),
        }
    }
}

impl Barrier for Commit {
    fn confirm<'a>(&'a mut self, _: &'a [Endpoint]) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        Box::pin(async {
            // An earlier commit covers only earlier answers.
            self.finish().await?;
            let (open, ports) = (self.open().await?, self.ports);
            self.waiting = Some(Box::pin(async move {
                let outcome = open.connection.barrier(ports).await;
                (open, outcome)
            }));
            self.finish().await
        })
    }

    fn show_ports(&mut self, ports: PortSet) {
        self.ports = ports;
    }
}
