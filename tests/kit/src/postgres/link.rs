//! Connections to PostgreSQL, each attempt bounded.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::config::{Login, OPERATOR};
use crate::Error;

/// How long a connection may take.
pub const CONNECT_BOUND: Duration = Duration::from_secs(2);
/// How long a statement may take.
pub const ANSWER_BOUND: Duration = Duration::from_secs(10);

/// The library's own text is only "db error".
fn failed(what: &str, error: &tokio_postgres::Error) -> Error {
    let said = error.as_db_error().map(ToString::to_string);
    Error::failed(what)(said.unwrap_or(error.to_string()))
}

/// A connection to the database `postgres`. Dropping it closes it.
///
/// # Errors
/// No connection within [`CONNECT_BOUND`], or a refused login. A retry is safe.
pub async fn connect(address: SocketAddr, login: Login) -> Result<Client, Error> {
    let mut config = tokio_postgres::Config::new();
    config
        .user(login.name)
        .password(login.password)
        .dbname("postgres");
    let what = format!("connecting to {address}");
    let opening = async {
        let stream = TcpStream::connect(address).await;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        let stream = stream.map_err(Error::failed(&what))?;
        let opened = config.connect_raw(stream, NoTls).await;
        opened.map_err(|error| failed(&what, &error))
    };
    let opened = timeout(CONNECT_BOUND, opening).await;
    let (client, connection) = opened.map_err(Error::failed(&what))??;
    tokio::spawn(connection);
    Ok(client)
}

/// Sends statements, and returns the first column of each row as text. NULL is the empty text.
///
/// # Errors
/// No answer within [`ANSWER_BOUND`], or an error reply.
pub async fn query(client: &Client, statements: &str) -> Result<Vec<String>, Error> {
    let answer = timeout(ANSWER_BOUND, client.simple_query(statements)).await;
    let answer = answer.map_err(Error::failed(statements))?;
    let first = |message: SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else {
            return None;
        };
        Some(row.get(0).unwrap_or_default().to_owned())
    };
    let messages = answer.map_err(|error| failed(statements, &error))?;
    Ok(messages.into_iter().filter_map(first).collect())
}

/// As [`query`], on a new connection of the operator.
///
/// # Errors
/// See [`connect`] and [`query`].
pub async fn ask(address: SocketAddr, statements: &str) -> Result<Vec<String>, Error> {
    query(&connect(address, OPERATOR).await?, statements).await
}

/// The last value that [`ask`] returns. None after an error, or without a row.
pub async fn value(address: SocketAddr, statements: &str) -> Option<String> {
    ask(address, statements).await.ok()?.pop()
}
