//! Connections to `mariadbd`, each attempt bounded.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, DriverError, Error, IoError, OptsBuilder, Result};

use super::config::Login;

/// How long a connection may take.
pub const CONNECT_BOUND: Duration = Duration::from_millis(500);
/// How long a statement may take.
pub const ANSWER_BOUND: Duration = Duration::from_secs(10);
/// How often [`ask`] connects again. A fence ends connections several times.
const RECONNECTS: u32 = 10;
/// The errors of a statement whose connection was killed.
const KILLED: [u16; 2] = [1317, 1927];

/// A connection, logged in.
///
/// # Errors
/// No connection within [`CONNECT_BOUND`], or a refused login. A retry is safe.
pub async fn connect(address: SocketAddr, login: Login) -> Result<Conn> {
    connect_within(CONNECT_BOUND, address, login).await
}

/// As [`connect`], for a caller that does not try again.
///
/// # Errors
/// No connection within `bound`, or a refused login. A retry is safe.
pub async fn connect_within(bound: Duration, address: SocketAddr, login: Login) -> Result<Conn> {
    // Without the last three options, the client would query them, which costs a round trip.
    let opts = OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port())
        .user(Some(login.name))
        .pass(Some(login.password))
        .prefer_socket(Some(false))
        .max_allowed_packet(Some(16 << 20))
        .wait_timeout(Some(28_800));
    within(bound, Conn::new(opts)).await
}

/// Runs a read-only query on a new connection, and returns all rows.
///
/// An agent ends all connections during a fence, and at a former primary. So the query is sent
/// again if the server ends its connection.
///
/// # Errors
/// No connection, no answer within ten seconds, or an error reply. A retry is safe.
pub async fn ask<T>(address: SocketAddr, login: Login, query: &str) -> Result<Vec<T>>
where
    T: FromRow + Send + 'static,
{
    for _ in 0..RECONNECTS {
        match ask_once(address, login, query).await {
            Err(error) if is_ended(&error) => {}
            answered => return answered,
        }
    }
    ask_once(address, login, query).await
}

/// Whether the server has ended the connection.
pub fn is_ended(error: &Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    match error {
        Error::Io(IoError::Io(why)) => {
            matches!(why.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
        }
        Error::Server(said) => KILLED.contains(&said.code),
        Error::Driver(why) => matches!(why, DriverError::ConnectionClosed),
        Error::Io(IoError::Tls(_)) | Error::Other(_) | Error::Url(_) => false,
    }
}

async fn ask_once<T>(address: SocketAddr, login: Login, query: &str) -> Result<Vec<T>>
where
    T: FromRow + Send + 'static,
{
    let mut connection = connect(address, login).await?;
    let rows = within(ANSWER_BOUND, connection.query(query)).await?;
    let _gone_already = within(CONNECT_BOUND, connection.disconnect()).await;
    Ok(rows)
}

/// Runs statements in order on a new connection, and discards their rows.
///
/// # Errors
/// No connection, no answer within ten seconds, or an error reply. Earlier statements are done, so
/// a retry repeats them.
pub async fn tell(address: SocketAddr, login: Login, statements: &[&str]) -> Result<()> {
    let mut connection = connect(address, login).await?;
    for statement in statements {
        within(ANSWER_BOUND, connection.query_drop(*statement)).await?;
    }
    let _gone_already = within(CONNECT_BOUND, connection.disconnect()).await;
    Ok(())
}

/// Runs `doing` with a timeout.
///
/// # Errors
/// The error of `doing`, or the timeout.
pub async fn within<T>(bound: Duration, doing: impl Future<Output = Result<T>>) -> Result<T> {
    match tokio::time::timeout(bound, doing).await {
        Ok(done) => done,
        Err(elapsed) => Err(Error::from(io::Error::from(elapsed))),
    }
}

/// The value of a variable or a state, by its statement (`SHOW GLOBAL STATUS LIKE ..`); empty when
/// there is none.
///
/// # Errors
/// See [`ask`]. A retry is safe.
pub async fn shown(address: SocketAddr, login: Login, query: &str) -> Result<String> {
    let rows: Vec<(String, String)> = ask(address, login, query).await?;
    let first = rows.into_iter().next();
    Ok(first.map(|(_name, value)| value).unwrap_or_default())
}

/// Returns the `numbers` of this writer that the server lacks.
///
/// # Errors
/// See [`ask`]. A retry is safe.
pub async fn missing(
    address: SocketAddr,
    login: Login,
    writer: &str,
    numbers: &[u64],
) -> Result<BTreeSet<u64>> {
    let query = format!("SELECT number FROM app.writes WHERE writer = '{writer}'");
    let there: Vec<u64> = ask(address, login, &query).await?;
    let there: BTreeSet<u64> = there.into_iter().collect();
    let lost = numbers.iter().filter(|number| !there.contains(number));
    Ok(lost.copied().collect())
}
