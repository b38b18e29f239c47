//! Connections to instances. The agent sends the statements of `sql.rs` as text, and gets rows of
//! text.

pub(crate) mod commit_group;
mod connections;
pub(crate) mod process;
#[cfg(test)]
mod tests;
pub(crate) mod tls;

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, IoError, OptsBuilder, Value};
use tenure_agent::driver::net::{Address, ConnectionError, Denial, PortOwner, unconnected};
use tenure_agent::driver::settings::Tls;
use tenure_client::store::WriteAccess;
use tenure_core::values::{Endpoint, Epoch};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::rustls;

use crate::facts::dialect::Dialect;
use crate::facts::row::{ResultSets, Row};
use crate::settings::{Login, Settings};
use crate::sql::{self, Change, Query};
pub(crate) use connections::{Connections, NO_TABLE, On};
use process::{KnownProcess, Process};

fn store_error(error: Error) -> ConnectionError {
    let denied =
        |why: &dyn std::fmt::Display| ConnectionError::Denied(Denial::Login(format!("TLS: {why}")));
    match error {
        // A TLS error is an answer. If it counted as silence, an expired certificate would cause a
        // failover.
        Error::Io(IoError::Io(why))
            if why
                .get_ref()
                .is_some_and(|inner| inner.is::<rustls::Error>()) =>
        {
            denied(&why)
        }
        Error::Io(IoError::Tls(why)) => denied(&why),
        Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            denied(&"the instance does not offer TLS")
        }
        // MySQL hides that an account is missing, by asking for a method of login at random.
        Error::Driver(why @ DriverError::UnknownAuthPlugin { .. }) => {
            ConnectionError::Denied(Denial::Login(why.to_string()))
        }
        Error::Server(said) => ConnectionError::Server {
            code: said.code,
            message: said.message,
        },
        Error::Io(IoError::Io(error)) => unconnected(&error),
        error @ (Error::Driver(_) | Error::Other(_) | Error::Url(_)) => {
            ConnectionError::Unreachable(error.to_string())
        }
    }
}

/// Tells what an error of MariaDB or MySQL means for an agent that observes the instance.
pub(crate) fn at_login(error: ConnectionError) -> ConnectionError {
    let ConnectionError::Server { code, message } = error else {
        return error;
    };
    let why = format!("{message} (error {code})");
    match code {
        // Too many connections in total or for this user, or too many failed connections from this
        // host.
        1040 | 1129 | 1203 | 1226 => ConnectionError::Denied(Denial::Full(why)),
        // A wrong name or password, an expired password, or a locked host or account.
        1045 | 1130 | 1184 | 1524 | 1698 | 1820 | 1862 | 3118 | 4151 => {
            ConnectionError::Denied(Denial::Login(why))
        }
        3159 => ConnectionError::Denied(Denial::Login(format!("TLS is required: {why}"))),
        1044 | 1142 | 1143 | 1227 | 1370 => ConnectionError::Denied(Denial::Rights(why)),
        _ => ConnectionError::Server { code, message },
    }
}

/// The server's words if it has refused the user's name or password. None for any other error.
pub(crate) fn wrong_password(error: &ConnectionError) -> Option<&str> {
    if let ConnectionError::Denied(Denial::Login(why)) = error
        && !why.starts_with("TLS")
    {
        return Some(why);
    }
    None
}

/// What a connection sends.
#[derive(Clone, Copy)]
enum Request<'a> {
    Query(&'a Query),
    Change(&'a Change),
}

fn row(row: mysql_async::Row) -> Row {
    let columns = row.columns();
    let names = columns
        .iter()
        .map(|column| column.name_str().to_lowercase());
    let texts = mysql_async::Row::unwrap(row).into_iter().map(text);
    let pairs = names.zip(texts);
    pairs
        .filter_map(|(name, text)| Some((name, text?)))
        .collect()
}

fn text(value: Value) -> Option<String> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Value::Int(number) => Some(number.to_string()),
        Value::UInt(number) => Some(number.to_string()),
        other @ (Value::Float(_) | Value::Double(_) | Value::Date(..) | Value::Time(..)) => {
            Some(other.as_sql(true))
        }
    }
}

/// How to reach an instance.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    pub(crate) endpoint: Endpoint,
    place: Address,
    login: Arc<Login>,
    tls: Option<Tls>,
    owner: Option<PortOwner>,
    /// The instance's process on this machine. None for the instance of another node.
    process: Option<KnownProcess>,
    pub(crate) within: Duration,
}

impl Connector {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            endpoint: settings.endpoint.clone(),
            place: Address::of(&settings.endpoint),
            login: Arc::new(settings.login.clone()),
            tls: settings.tls.clone(),
            owner: Some(settings.owner.clone()),
            process: Some(KnownProcess::default()),
            within: settings.process.connect_within,
        }
    }

    /// For a proxy, which has no instance of its own.
    pub(crate) fn at(
        endpoint: &Endpoint,
        login: Login,
        tls: Option<Tls>,
        within: Duration,
    ) -> Self {
        Self {
            endpoint: endpoint.clone(),
            place: Address::of(endpoint),
            login: Arc::new(login),
            tls,
            owner: None,
            process: None,
            within,
        }
    }

    /// Reaches another instance of the service with the same settings.
    pub(crate) fn to(&self, endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            place: Address::of(endpoint),
            process: None,

            ..self.clone()
        }
    }

    /// Reaches the same instance with another login.
    pub(crate) fn by(&self, login: Login) -> Self {
        Self {
            login: Arc::new(login),
            ..self.clone()
        }
    }

    /// A TCP connection without a login. It shows whether a process listens.
    pub(crate) async fn tcp(&self) -> Result<TcpStream, ConnectionError> {
        self.place.connect(Instant::now() + self.within).await
    }

    /// Connects and logs in. Unlike [`Self::open`], this does not identify the server process. If
    /// the instance refuses the login, this retries with a changed password or certificate.
    pub(crate) async fn conn(&self) -> Result<Conn, ConnectionError> {
        match self.logged_in().await {
            Err(ConnectionError::Denied(Denial::Login(_))) if self.has_new_login() => {
                self.logged_in().await
            }
            answered => answered,
        }
    }

    /// Reads the files of the password and the certificates again. True if one has changed.
    fn has_new_login(&self) -> bool {
        let password = self.login.has_changed();
        self.tls.as_ref().is_some_and(Tls::has_changed) || password
    }

    /// The days until the certificate that the instance shows now expires.
    pub(crate) async fn certificate_days(&self) -> Result<Option<i64>, ConnectionError> {
        let mut conn = self.conn().await?;
        let expiry = sql::certificate_expiry();
        let date = send(&mut conn, Request::Query(&expiry), self.within).await?;
        let date = date
            .iter()
            .flatten()
            .next()
            .map_or("", |row| row.text("value"));
        let days_until = sql::days_until(date);
        let days = send(&mut conn, Request::Query(&days_until), self.within).await?;
        Ok(days
            .iter()
            .flatten()
            .find_map(|row| row.text("days").parse().ok()))
    }

    async fn logged_in(&self) -> Result<Conn, ConnectionError> {
        let until = Instant::now() + self.within;
        if let Some(owner) = &self.owner {
            owner.check(&self.endpoint, until).await?;
        }
        let mut latest = ConnectionError::Refused;
        for address in self.place.addresses(until).await? {
            let secure = self.tls.as_ref();
            let opts = OptsBuilder::default()
                .ssl_opts(secure.map(|secure| tls::client_options(secure, &self.place.host)))
                .ip_or_hostname(address.to_string())
                .tcp_port(self.place.port)
                .user(Some(self.login.username.clone()))
                .pass(self.login.secret())
                .prefer_socket(false)
                .tcp_nodelay(true)
                .stmt_cache_size(0)
                // Without these two values the client would ask the server for them.
                .max_allowed_packet(Some(16 * 1024 * 1024))
                .wait_timeout(Some(31_536_000));
            latest = match timeout_at(until, Conn::new(opts)).await {
                Ok(Ok(conn)) => {
                    self.place.works(address);
                    return Ok(conn);
                }
                Ok(Err(error)) => at_login(store_error(error)),
                Err(_) => return Err(ConnectionError::Timeout(self.within)),
            };
            if latest.is_answer() {
                break;
            }
        }
        Err(latest)
    }

    /// Connects and logs in. Also identifies the server process and its dialect.
    pub(crate) async fn open(&self) -> Result<Connection, ConnectionError> {
        let until = Instant::now() + self.within;
        let mut conn = self.conn().await?;
        let greeting = sql::greeting();
        let asking = statements(&mut conn, greeting.text());
        let answers = match timeout_at(until, asking).await {
            Ok(answers) => answers.map_err(|error| at_login(store_error(error)))?,
            Err(_) => return Err(ConnectionError::Timeout(self.within)),
        };
        let said = answers.last().and_then(|rows| rows.first());
        let Some(said) = said else {
            return Err(ConnectionError::Unreachable(
                "the instance does not report its version".to_owned(),
            ));
        };
        let uptime = answers.iter().flatten().find_map(|row| row.number("value"));
        let pid_file = said.text("pid_file");
        let known = self.process.as_ref();
        let process = known.and_then(|known| known.find(pid_file, self.place.port));
        let id = match (&process, known) {
            (Some(process), _) => Some(process.local.id),
            (None, Some(_)) => process::id(pid_file, self.place.port, uptime.unwrap_or(0)),
            // Another node's server may have the same path for its file as the server on this
            // machine.
            (None, None) => None,
        };
        Ok(Connection {
            dialect: Dialect::of(said.text("version"), said.text("comment")),
            run: match &process {
                Some(process) => process.name.clone(),
                None => process::began(uptime.unwrap_or(0)),
            },
            id,
            process,
            pid_file: pid_file.to_owned(),
            conn,
        })
    }
}

/// Sends several statements at once, and gives the rows of each.
///
/// The server stops at the first statement that fails. The error arrives after the answers to the
/// statements before it. Unless every answer is read, the client library keeps the error for the
/// next call.
async fn statements(conn: &mut Conn, text: &str) -> Result<ResultSets, Error> {
    let mut result = conn.query_iter(text).await?;
    let mut answers = Vec::new();
    while result.columns().is_some() {
        let rows: Vec<mysql_async::Row> = result.collect().await?;
        answers.push(rows.into_iter().map(row).collect());
    }
    // There is no next answer. Either all statements are done, or the next one failed.
    result.drop_result().await?;
    Ok(answers)
}

/// A connection for statements, for one caller at a time. A caller that does not wait for its
/// answer must drop the connection. Otherwise the next caller would get the late answer.
#[derive(Debug)]
pub(crate) struct Connection {
    conn: Conn,
    pub(crate) dialect: Dialect,
    /// Identifies the server process behind this connection. Compare two values with
    /// [`process::is_same`].
    pub(crate) run: String,
    pub(crate) pid_file: String,
    /// The process of the agent's own instance, if it runs on this machine.
    pub(crate) process: Option<Process>,
    /// The id of the instance's process. It is known even if the agent has no rights over the
    /// process.
    pub(crate) id: Option<i32>,
}

impl Connection {
    /// Says goodbye. The server logs a connection that ends without that.
    pub(crate) async fn close(self) {
        let _gone = timeout(Duration::from_millis(100), self.conn.disconnect()).await;
    }

    /// The server's id of this connection.
    pub(crate) fn id(&self) -> u32 {
        self.conn.id()
    }

    /// Reads, and gives the rows of each statement.
    pub(crate) async fn query(
        &mut self,
        query: &Query,
        within: Duration,
    ) -> Result<ResultSets, ConnectionError> {
        send(&mut self.conn, Request::Query(query), within).await
    }

    /// The probe's write. It may take any time.
    pub(crate) async fn test_write(&mut self, epoch: Epoch) -> Result<(), ConnectionError> {
        let change = sql::test_write(epoch);
        send(&mut self.conn, Request::Change(&change), Duration::MAX)
            .await
            .map(drop)
    }

    /// Changes the server. The server stops at the first statement that fails. The statements
    /// before it are done.
    pub(crate) async fn execute(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        send(&mut self.conn, Request::Change(change), within)
            .await
            .map(drop)
    }
}

async fn send(
    conn: &mut Conn,
    request: Request<'_>,
    within: Duration,
) -> Result<ResultSets, ConnectionError> {
    let text = match request {
        Request::Query(query) => query.text(),
        Request::Change(change) => change.text(),
    };
    let refused = match timeout(within, statements(conn, text)).await {
        Ok(Ok(answers)) => return Ok(answers),
        Ok(Err(error)) => store_error(error),
        Err(_) => return Err(ConnectionError::Timeout(within)),
    };
    if let Request::Change(change) = request
        && matches!(refused, ConnectionError::Server { .. })
        && let Some(clean_up) = sql::clean_up_after(change)
    {
        match timeout(within, statements(conn, clean_up.text())).await {
            Ok(Ok(_)) => {}
            // The connection is now in an unknown state. Both errors below make the caller drop the
            // connection.
            Ok(Err(error)) => {
                return Err(ConnectionError::Unreachable(format!(
                    "{refused}. After that, the agent could not end the transaction or turn the binary log on again \
                     ({error}), so it drops that connection"
                )));
            }
            Err(_) => return Err(ConnectionError::Timeout(within)),
        }
    }
    Err(refused)
}

/// Reads on the warm connection. Connects again if there is none, or if it turns out to be closed.
/// Keeps the connection if the instance answers.
pub(crate) async fn query_warm(
    warm: &mut Option<Connection>,
    connector: &Connector,
    query: &Query,
    within: Duration,
) -> Result<ResultSets, ConnectionError> {
    send_warm(warm, connector, Request::Query(query), within).await
}

/// The statements may run twice, so they must be safe to repeat.
async fn send_warm(
    warm: &mut Option<Connection>,
    connector: &Connector,
    request: Request<'_>,
    within: Duration,
) -> Result<ResultSets, ConnectionError> {
    if let Some(mut conn) = warm.take() {
        match send(&mut conn.conn, request, within).await {
            Err(
                ConnectionError::Refused
                | ConnectionError::Unreachable(_)
                | ConnectionError::Denied(_),
            ) => {}
            Err(ConnectionError::Timeout(within)) => return Err(ConnectionError::Timeout(within)),
            answered @ (Ok(_) | Err(ConnectionError::Server { .. })) => {
                *warm = Some(conn);
                return answered;
            }
        }
    }
    let mut conn = connector.open().await?;
    let answered = send(&mut conn.conn, request, within).await;
    if matches!(answered, Ok(_) | Err(ConnectionError::Server { .. })) {
        *warm = Some(conn);
    }
    answered
}
