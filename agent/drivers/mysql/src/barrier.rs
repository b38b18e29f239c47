//! The barrier of the durable proxy for MariaDB: a look at two of the primary's counters.
//!
//! `KILL QUERY` ends a commit's wait for the replicas, also for the other clients of its group, and
//! so does a shutdown. They are all told OK, but the server first counts them in `no_tx`. So while
//! that count stays the same, every confirmed commit is on a replica. After a change, the barrier
//! waits for `yes_tx` to grow. Commits wait in the order of the log, so a later acknowledgement
//! covers the earlier ones. The agent's test writes see to it that one comes.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::{
    Barrier, BarrierSettings, Barriers, DriverFuture, PortSet, SettingsError, Unconfirmed,
};
use tenure_core::values::Endpoint;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Connector};
use crate::facts::accounts::PROXY;
use crate::facts::row::{ResultSets, Row};
use crate::sql::{self, Query};

const WITHIN: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(5);
const NO_BINLOG: u16 = 1381;

pub(crate) fn barriers(table: toml::Table) -> Result<Barriers, SettingsError> {
    let (login, tls) = BarrierSettings::read(table, PROXY)?;
    Ok(Arc::new(move |primary: &Endpoint| {
        Box::new(Counters {
            connector: Connector::at(primary, login.clone(), tls.clone(), WITHIN),
            connection: None,
            started: None,
            proof: Proof::default(),
            ports: PortSet::default(),
            shown: Shown::Nothing,
        })
    }))
}

/// How many waits have ended without an acknowledgement, and how many with one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Counts {
    released: u64,
    acknowledged: u64,
}

impl Counts {
    fn of(answers: &ResultSets) -> Option<Self> {
        let count = |ending: &str| {
            let mut rows = answers.iter().flatten();
            let row = rows.find(|row| row.text("variable_name").ends_with(ending))?;
            row.number("value")
        };
        Some(Self {
            released: count("_no_tx")?,
            acknowledged: count("_yes_tx")?,
        })
    }

    /// Whether there is no sign of a release or of a reset since the earlier reading.
    fn continues(self, earlier: Self) -> bool {
        self.released == earlier.released && self.acknowledged >= earlier.acknowledged
    }
}

/// Which of the released commits are known to be on a replica.
#[derive(Debug)]
struct Proof {
    /// The latest reading at which they all were.
    proven: Counts,
    /// The first reading since the latest change that is not proven.
    awaited: Option<Counts>,
}

impl Default for Proof {
    /// A retry can find the row of any commit that was released before the proxy has started. And
    /// `FLUSH STATUS` hides those, so only an acknowledgement since then gives a count of 0 a
    /// meaning.
    fn default() -> Self {
        let proven = Counts {
            released: 0,
            acknowledged: 1,
        };
        Self {
            proven,
            awaited: None,
        }
    }
}

impl Proof {
    /// Whether this reading shows that the replicas have every commit that was confirmed before it.
    fn holds_at(&mut self, now: Counts) -> bool {
        let holds = match self.awaited {
            None if now.continues(self.proven) => true,
            Some(awaited) if now.continues(awaited) => awaited.acknowledged < now.acknowledged,
            None | Some(_) => {
                self.awaited = Some(now);
                false
            }
        };
        if holds {
            self.accept(now);
        }
        holds
    }

    fn accept(&mut self, now: Counts) {
        (self.proven, self.awaited) = (now, None);
    }
}

struct Counters {
    connector: Connector,
    connection: Option<Connection>,
    /// When the process of the first barrier has started.
    started: Option<u64>,
    proof: Proof,
    /// Those of the proxy's connections.
    ports: PortSet,
    shown: Shown,
}

/// What the present connection shows the primary's agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    Nothing,
    Ports(PortSet),
    /// Something between the proxy and the primary translates the ports, so they would mislead.
    Never,
}

/// Whether a socket of this machine has the port. The client library does not show its own.
fn is_in_use(port: u16) -> bool {
    let any = [
        (
            TcpSocket::new_v4(),
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        ),
        (
            TcpSocket::new_v6(),
            SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        ),
    ];
    any.into_iter().any(|(socket, address)| {
        let bound = socket.and_then(|socket| socket.bind(address));
        bound.is_err_and(|why| why.kind() == ErrorKind::AddrInUse)
    })
}

async fn mode_of(connection: &mut Connection) -> Result<Row, Unconfirmed> {
    let answers = connection.query(&sql::commit_mode(), WITHIN).await;
    let row = answers.map_err(Unconfirmed::from)?.concat().pop();
    row.ok_or_else(unreadable)
}

fn unreadable() -> Unconfirmed {
    Unconfirmed::Refused("the primary does not show the counters of MariaDB".to_owned())
}

/// Whether the leader has let the primary take writes alone. A fenced one waits for nobody either.
async fn writes_alone(connection: &mut Connection) -> Result<bool, Unconfirmed> {
    let mode = mode_of(connection).await?;
    Ok(!mode.is_on("waits") && !mode.is_on("read_only"))
}

impl Counters {
    async fn open(&mut self) -> Result<Connection, Unconfirmed> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let opened = self.connector.open().await;
        let mut connection = opened.map_err(Unconfirmed::from)?;
        let mode = mode_of(&mut connection).await?;
        let started = mode.number("started").ok_or_else(unreadable)?;
        self.shown = match mode.text("port").parse().is_ok_and(is_in_use) {
            true => Shown::Nothing,
            false => Shown::Never,
        };
        match *self.started.get_or_insert(started) == started {
            true => Ok(connection),
            false => Err(Unconfirmed::Ended),
        }
    }

    async fn show(&mut self, connection: &mut Connection) -> Result<(), Unconfirmed> {
        if ![Shown::Never, Shown::Ports(self.ports)].contains(&self.shown) {
            let showing = sql::show_ports(self.ports);
            connection.query(&showing, WITHIN).await?;
            self.shown = Shown::Ports(self.ports);
        }
        Ok(())
    }

    /// The inner error leaves the connection usable.
    async fn look(
        &mut self,
        connection: &mut Connection,
        query: &Query,
    ) -> Result<Result<(), &'static str>, Unconfirmed> {
        let (counts, lack) = match connection.query(query, WITHIN).await {
            Ok(answers) => {
                let counts = Counts::of(&answers).ok_or_else(unreadable)?;
                if self.proof.holds_at(counts) {
                    return Ok(Ok(()));
                }
                (
                    Some(counts),
                    "a commit's wait was cut short, and no replica has acknowledged a later one",
                )
            }
            Err(ConnectionError::Server {
                code: NO_BINLOG, ..
            }) => (
                None,
                "the primary has turned its binary log off, so no replica gets its commits",
            ),
            Err(why) => return Err(Unconfirmed::from(why)),
        };
        if !writes_alone(connection).await? {
            return Ok(Err(lack));
        }
        counts.inspect(|counts| self.proof.accept(*counts));
        Ok(Ok(()))
    }
}

impl Barrier for Counters {
    fn confirm<'a>(&'a mut self, _: &'a [Endpoint]) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        Box::pin(async {
            let query = sql::together(&[&sql::commit_counts(), &sql::require_binlog()]);
            let (mut connection, until) = (self.open().await?, Instant::now() + WITHIN);
            self.show(&mut connection).await?;
            // While this call lasts, the proxy forwards requests, and any commit ends the wait.
            let mut found = self.look(&mut connection, &query).await?;
            while found.is_err() && Instant::now() < until {
                sleep(LOOK_EVERY).await;
                found = self.look(&mut connection, &query).await?;
            }
            self.connection = Some(connection);
            found.map_err(|why| Unconfirmed::Lagging(why.to_owned()))
        })
    }

    fn show_ports(&mut self, ports: PortSet) {
        self.ports = ports;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledgement_after_a_release_covers_it() {
        let mut proof = Proof::default();
        for (released, acknowledged, holds) in [
            // These were released before the proxy has started.
            (3, 10, false),
            (3, 11, true),
            // That acknowledgement may have come before the release.
            (4, 12, false),
            (4, 12, false),
            (5, 13, false),
            (5, 14, true),
            (5, 14, true),
            // The counters are reset after a release, and reach the old count again.
            (6, 14, false),
            (5, 0, false),
            (5, 1, true),
            (0, 0, false),
            (0, 7, true),
            // A release and a reset come between two readings.
            (0, 0, false),
            (0, 0, false),
            (0, 1, true),
        ] {
            let now = Counts {
                released,
                acknowledged,
            };
            assert_eq!(proof.holds_at(now), holds, "{now:?}");
        }
    }

    #[test]
    fn a_first_reading_without_a_release_needs_an_acknowledgement() {
        for (acknowledged, holds) in [(0, false), (1, true)] {
            let now = Counts {
                released: 0,
                acknowledged,
            };
            assert_eq!(Proof::default().holds_at(now), holds);
        }
    }
}
