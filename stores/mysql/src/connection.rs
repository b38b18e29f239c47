//! Connections to instances. The agent sends statements as text, and gets rows of text.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, IoError, OptsBuilder, Value};
use tenure_core::Endpoint;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::rustls;

use super::dialect::Dialect;
use super::process::{self, KnownProcess, Process};
use super::settings::{Login, Settings};
use super::tls;
use tenure_agent::driver::store::{Address, ConnectionLimit, Tls, unconnected};
pub(crate) use tenure_agent::driver::store::{Denial, StoreError, host_and_port};

/// The first statements on each connection. They keep the server from closing it while it is idle. They also
/// limit how long a statement waits for a lock. The other settings would change what the agent's statements mean, if the
/// session took them from the server. Only MariaDB reads the comment.
const GREETING: &str = "SET SESSION wait_timeout = 31536000, lock_wait_timeout = 5, autocommit = 1, \
                        completion_type = 0, sql_safe_updates = 0, sql_big_selects = 1, \
                        sql_select_limit = 18446744073709551615, sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION' \
                        /*M! , sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION,NO_AUTO_CREATE_USER', \
                        max_statement_time = 0 */; \
                        SHOW GLOBAL STATUS LIKE 'Uptime'; \
                        SELECT @@version AS version, @@version_comment AS comment, @@pid_file AS pid_file";

/// Begins a transaction.
const BEGUN: &str = "BEGIN;";

/// `UNLOGGED` turns the session's binary logging off, and `LOGGED` turns it on again.
const UNLOGGED: &str = "SET SESSION sql_log_bin = 0";
const LOGGED: &str = "SET SESSION sql_log_bin = 1";

fn store_error(error: Error) -> StoreError {
    let denied =
        |why: &dyn std::fmt::Display| StoreError::Denied(Denial::Login(format!("TLS: {why}")));
    match error {
        // A TLS error is an answer. If it counted as silence, an expired certificate would cause a failover.
        Error::Io(IoError::Io(why)) if why.get_ref().is_some_and(|it| it.is::<rustls::Error>()) => {
            denied(&why)
        }
        Error::Io(IoError::Tls(why)) => denied(&why),
        Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            denied(&"the instance does not offer TLS")
        }
        // MySQL hides that an account is missing, by asking for a method of login at random.
        Error::Driver(why @ DriverError::UnknownAuthPlugin { .. }) => {
            StoreError::Denied(Denial::Login(why.to_string()))
        }
        Error::Server(said) => StoreError::Server {
            code: said.code,
            message: said.message,
        },
        Error::Io(IoError::Io(error)) => unconnected(&error),
        error @ (Error::Driver(_) | Error::Other(_) | Error::Url(_)) => {
            StoreError::Unreachable(error.to_string())
        }
    }
}

/// Tells what an error of MariaDB or MySQL means for an agent that observes the instance.
pub(crate) fn at_login(error: StoreError) -> StoreError {
    let StoreError::Server { code, message } = error else {
        return error;
    };
    let why = format!("{message} (error {code})");
    match code {
        // Too many connections in total or for this user, or too many failed connections from this host.
        1040 | 1129 | 1203 | 1226 => StoreError::Denied(Denial::Full(why)),
        // A wrong name or password, an expired password, or a locked host or account.
        1045 | 1130 | 1524 | 1698 | 1820 | 1862 | 3118 | 4151 => {
            StoreError::Denied(Denial::Login(why))
        }
        3159 => StoreError::Denied(Denial::Login(format!("TLS is required: {why}"))),
        1044 | 1142 | 1143 | 1227 | 1370 => StoreError::Denied(Denial::Rights(why)),
        _ => StoreError::Server { code, message },
    }
}

/// One row of an answer, by column names in lower case. It leaves out NULL.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Row(BTreeMap<String, String>);

impl Row {
    #[cfg(test)]
    pub(crate) fn of(pairs: &[(&str, &str)]) -> Self {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self(pairs.iter().map(owned).collect())
    }

    /// Adds rows that have the columns `name` and `value`.
    pub(crate) fn with(&self, rows: &[Row]) -> Self {
        let pairs = rows.iter().map(|row| {
            (
                row.text("name").to_lowercase(),
                row.text("value").to_owned(),
            )
        });
        Self(self.0.clone().into_iter().chain(pairs).collect())
    }

    pub(crate) fn text(&self, column: &str) -> &str {
        self.0.get(column).map_or("", String::as_str)
    }

    /// The value of a row with one column, whatever its name.
    pub(crate) fn first(&self) -> &str {
        self.0.values().next().map_or("", String::as_str)
    }

    /// None if the value is NULL, missing, or not a number.
    pub(crate) fn number(&self, column: &str) -> Option<u64> {
        self.0.get(column)?.parse().ok()
    }

    /// Whether a variable is on, in any of the ways in which servers write that.
    pub(crate) fn is_on(&self, column: &str) -> bool {
        matches!(self.text(column), "1" | "ON" | "on" | "Yes" | "YES")
    }
}

/// The answers to some statements: the rows of each.
pub(crate) type Answers = Vec<Vec<Row>>;

/// The rows of one statement. None of them if there is no such statement.
pub(crate) fn rows(answers: &Answers, index: usize) -> &[Row] {
    answers.get(index).map(Vec::as_slice).unwrap_or_default()
}

/// A statement, and its purpose in errors. It may have a password, so its `Debug` form has only the purpose.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) what: String,
    pub(crate) text: String,
}

impl Statement {
    pub(crate) fn new(what: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            text: text.into(),
        }
    }
}

impl std::fmt::Debug for Statement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.what)
    }
}

/// Statements that stay out of the binary log.
pub(crate) fn unlogged(text: &str) -> String {
    format!("{UNLOGGED}; {text}; {LOGGED}")
}

fn row(row: mysql_async::Row) -> Row {
    let columns = row.columns();
    let names = columns
        .iter()
        .map(|column| column.name_str().to_lowercase());
    let texts = mysql_async::Row::unwrap(row).into_iter().map(text);
    let pairs = names.zip(texts);
    Row(pairs
        .filter_map(|(name, text)| Some((name, text?)))
        .collect())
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
    /// The instance's process on this machine. None for the instance of another node.
    process: Option<KnownProcess>,
    pub(crate) within: Duration,
    /// What the agent knows of the instance's connection limit.
    pub(crate) limit: Arc<Mutex<ConnectionLimit>>,
}

impl Connector {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            endpoint: settings.endpoint.clone(),
            place: Address::of(&settings.endpoint),
            login: Arc::new(settings.login.clone()),
            tls: settings.tls.clone(),
            process: Some(KnownProcess::default()),
            within: settings.process.connect_within,
            limit: Arc::default(),
        }
    }

    /// Reaches another instance of the service with the same settings.
    pub(crate) fn to(&self, endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            place: Address::of(endpoint),
            process: None,
            limit: Arc::default(),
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
    pub(crate) async fn tcp(&self) -> Result<TcpStream, StoreError> {
        self.place.connect(Instant::now() + self.within).await
    }

    /// Connects and logs in. Unlike [`Self::open`], this does not identify the server process. If the instance refuses
    /// the login, this retries with a changed password or certificate.
    pub(crate) async fn conn(&self) -> Result<Conn, StoreError> {
        match self.logged_in().await {
            Err(StoreError::Denied(Denial::Login(_))) if self.has_new_login() => {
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
    pub(crate) async fn certificate_days(&self) -> Result<Option<i64>, StoreError> {
        let mut conn = self.conn().await?;
        let date = ask_on(&mut conn, tls::EXPIRY, self.within).await?;
        let date = date
            .iter()
            .flatten()
            .next()
            .map_or("", |row| row.text("value"));
        let days = ask_on(&mut conn, &tls::days_until(date), self.within).await?;
        Ok(days
            .iter()
            .flatten()
            .find_map(|row| row.text("days").parse().ok()))
    }

    async fn logged_in(&self) -> Result<Conn, StoreError> {
        let until = Instant::now() + self.within;
        let mut latest = StoreError::Refused;
        for address in self.place.addresses(until).await? {
            let secure = self.tls.as_ref();
            let opts = OptsBuilder::default()
                .ssl_opts(secure.map(|it| tls::client_options(it, &self.place.host)))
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
                Err(_) => return Err(StoreError::Timeout(self.within)),
            };
            if latest.is_answer() {
                break;
            }
        }
        Err(latest)
    }

    /// Connects and logs in. Also identifies the server process and its dialect.
    pub(crate) async fn open(&self) -> Result<Connection, StoreError> {
        let until = Instant::now() + self.within;
        let mut conn = self.conn().await?;
        let asking = statements(&mut conn, GREETING);
        let answers = match timeout_at(until, asking).await {
            Ok(answers) => answers.map_err(|error| at_login(store_error(error)))?,
            Err(_) => return Err(StoreError::Timeout(self.within)),
        };
        let said = answers.last().and_then(|rows| rows.first());
        let Some(said) = said else {
            return Err(StoreError::Unreachable(
                "the instance does not report its version".to_owned(),
            ));
        };
        let uptime = answers.iter().flatten().find_map(|row| row.number("value"));
        let pid_file = said.text("pid_file");
        let known = self.process.as_ref();
        let process = known.and_then(|it| it.find(pid_file, self.place.port));
        let id = process::id(pid_file, uptime.unwrap_or(0));
        Ok(Connection {
            dialect: Dialect::of(said.text("version"), said.text("comment")),
            run: match &process {
                Some(process) => process.name.clone(),
                None => process::began(uptime.unwrap_or(0)),
            },
            id: process.as_ref().map(|process| process.local.id).or(id),
            process,
            pid_file: pid_file.to_owned(),
            conn,
        })
    }
}

/// Sends several statements at once, and gives the rows of each.
///
/// The server stops at the first statement that fails. The error arrives after the answers to the statements
/// before it. Unless every answer is read, the client library keeps the error for the next call.
async fn statements(conn: &mut Conn, text: &str) -> Result<Answers, Error> {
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

/// A connection for statements, for one caller at a time. A caller that does not wait for its answer must
/// drop the connection. Otherwise the next caller would get the late answer.
#[derive(Debug)]
pub(crate) struct Connection {
    conn: Conn,
    pub(crate) dialect: Dialect,
    /// Identifies the server process behind this connection. Compare two values with [`process::is_same`].
    pub(crate) run: String,
    pub(crate) pid_file: String,
    /// The process of the agent's own instance, if it runs on this machine.
    pub(crate) process: Option<Process>,
    /// The id of the instance's process. It is known even if the agent has no rights over the process.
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

    /// Sends several statements at once, and gives the rows of each. The server stops at the first statement
    /// that fails. The statements before it are done.
    pub(crate) async fn ask(
        &mut self,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        ask_on(&mut self.conn, text, within).await
    }
}

async fn ask_on(conn: &mut Conn, text: &str, within: Duration) -> Result<Answers, StoreError> {
    let refused = match timeout(within, statements(conn, text)).await {
        Ok(Ok(answers)) => return Ok(answers),
        Ok(Err(error)) => store_error(error),
        Err(_) => return Err(StoreError::Timeout(within)),
    };
    // The statements that end a transaction and turn the log on again did not run. Without this, later
    // statements on this connection would be refused, or would reach no replica.
    let undo: Vec<&str> = [(BEGUN, "ROLLBACK"), (UNLOGGED, LOGGED)]
        .into_iter()
        .filter_map(|(done, undo)| text.contains(done).then_some(undo))
        .collect();
    if matches!(refused, StoreError::Server { .. }) && !undo.is_empty() {
        match timeout(within, statements(conn, &undo.join("; "))).await {
            Ok(Ok(_)) => {}
            // The connection is now in an unknown state. Both errors below make the caller drop the connection.
            Ok(Err(error)) => {
                return Err(StoreError::Unreachable(format!(
                    "{refused}. After that, the agent could not end the transaction or turn the binary log on again \
                     ({error}), so it drops that connection"
                )));
            }
            Err(_) => return Err(StoreError::Timeout(within)),
        }
    }
    Err(refused)
}

/// Sends statements on the warm connection. Connects again if there is none, or if it turns out to be closed.
/// Keeps the connection if the instance answers. The statements may run twice, so they must be safe to
/// repeat.
pub(crate) async fn ask(
    warm: &mut Option<Connection>,
    connector: &Connector,
    text: &str,
    within: Duration,
) -> Result<Answers, StoreError> {
    if let Some(mut conn) = warm.take() {
        match conn.ask(text, within).await {
            Err(StoreError::Refused | StoreError::Unreachable(_) | StoreError::Denied(_)) => {}
            Err(StoreError::Timeout(within)) => return Err(StoreError::Timeout(within)),
            answered @ (Ok(_) | Err(StoreError::Server { .. })) => {
                *warm = Some(conn);
                return answered;
            }
        }
    }
    let mut conn = connector.open().await?;
    let answered = conn.ask(text, within).await;
    if matches!(answered, Ok(_) | Err(StoreError::Server { .. })) {
        *warm = Some(conn);
    }
    answered
}

/// A text as an SQL literal. It does not depend on what the SQL mode does with backslashes.
pub(crate) fn quoted(text: &str) -> String {
    let hex: String = text.bytes().map(|byte| format!("{byte:02X}")).collect();
    if text.contains(['\'', '\\', '\0']) {
        return format!("CONVERT(X'{hex}' USING utf8mb4)");
    }
    format!("'{text}'")
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod answers;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_cannot_escape_its_literal() {
        assert_eq!(quoted("0-1-3"), "'0-1-3'");
        assert_eq!(quoted("a'b"), "CONVERT(X'612762' USING utf8mb4)");
        assert!(!quoted("x\\' OR 1").contains('\\'));
    }

    #[test]
    fn null_and_non_numeric_values_are_none() {
        let row = Row::of(&[("a", "7"), ("b", "x"), ("c", "ON")]);
        assert_eq!(
            (row.number("a"), row.number("b"), row.number("d")),
            (Some(7), None, None)
        );
        assert!(row.is_on("c") && !row.is_on("a1") && row.text("d").is_empty());
    }
}
