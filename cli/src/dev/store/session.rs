//! The writer's connection to the primary, for every kind of store.

use super::{
    Kind,
    line::{Answer, Line},
    mysql::{PASSWORD, WRITER},
};
use mysql_async::{Conn, Error, OptsBuilder, prelude::Queryable};
use std::{io, time::Duration};
use tenure_core::Endpoint;
use tokio::time::timeout;

/// How long a Redis replica may take to receive a write, in milliseconds.
const REPLICATED_WITHIN_MS: u64 = 100;
/// Timeout of an answer. It is long because a switchover pauses writes for a moment.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Timeout of a connect. The store is on the same machine.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);

/// The Redis key with the number of the last write.
const KEY: &str = "tenure-dev:writer";
/// The MariaDB table with the number of the last write.
const TABLE: &str = "tenure_dev.writer";
/// The MariaDB error codes for a missing table and a missing database.
const NO_TABLE: [u16; 2] = [1146, 1049];

/// The writer's connection to the primary.
pub enum Session {
    /// A connection to Redis, or to the built-in service.
    Line(Line),
    /// A connection to MariaDB.
    Mysql(Box<Conn>),
}

impl Session {
    /// Connects, with a short timeout.
    ///
    /// # Errors
    /// The error of the system or the store; a retry is safe.
    pub async fn connect(kind: Kind, endpoint: &Endpoint) -> io::Result<Self> {
        match kind {
            Kind::Redis | Kind::BuiltIn => Line::connect(endpoint.as_str()).await.map(Self::Line),
            Kind::Mysql => mysql(endpoint).await.map(|it| Self::Mysql(Box::new(it))),
        }
    }

    /// The number of the last stored write; 0 when there is none.
    ///
    /// # Errors
    /// The error of the system or the store; a retry is safe.
    pub async fn last(&mut self) -> io::Result<u64> {
        match self {
            Self::Line(line) => match line.ask(&format!("GET {KEY}"), ANSWER_WITHIN).await? {
                Answer::Value(value) => Ok(value.and_then(|it| it.parse().ok()).unwrap_or(0)),
                other @ (Answer::Done(_) | Answer::Refused(_) | Answer::Number(_)) => {
                    Err(io::Error::other(format!("no value: {other:?}")))
                }
            },
            Self::Mysql(conn) => last(conn).await,
        }
    }

    /// Replaces the stored number, and waits until a replica has the write. Returns a sentence if no replica
    /// had it in time.
    ///
    /// # Errors
    /// The error of the system or the store. The write may or may not have taken effect.
    pub async fn write(&mut self, number: u64) -> io::Result<Option<String>> {
        match self {
            Self::Line(line) => write(line, number).await,
            // MariaDB answers a commit only after a replica has it.
            Self::Mysql(conn) => {
                let query = format!("REPLACE INTO {TABLE} (id, number) VALUES (1, {number})");
                answered(conn.query_drop(query)).await.map(|()| None)
            }
        }
    }
}

async fn write(line: &mut Line, number: u64) -> io::Result<Option<String>> {
    let write = format!("SET {KEY} {number}");
    let wait = format!("WAIT 1 {REPLICATED_WITHIN_MS}");
    line.send(&[&write, &wait]).await?;
    let written = line.answer(ANSWER_WITHIN).await?;
    let replicated = line.answer(ANSWER_WITHIN).await?;
    match (written, replicated) {
        (Answer::Done(_), Answer::Number(1..)) => Ok(None),
        (Answer::Done(_), Answer::Number(_)) => Ok(Some(format!(
            "no replica received a write within {REPLICATED_WITHIN_MS} ms"
        ))),
        (Answer::Refused(why), _) | (_, Answer::Refused(why)) => Err(io::Error::other(why)),
        (written, replicated) => Err(io::Error::other(format!(
            "unexpected answers to a write: {written:?}, {replicated:?}"
        ))),
    }
}

async fn mysql(endpoint: &Endpoint) -> io::Result<Conn> {
    let address: std::net::SocketAddr = endpoint.as_str().parse().map_err(io::Error::other)?;
    // The client asks the server for settings that are missing here, which costs a round trip.
    let options = OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port())
        .user(Some(WRITER))
        .pass(Some(PASSWORD))
        .prefer_socket(Some(false))
        .max_allowed_packet(Some(16 << 20))
        .wait_timeout(Some(28_800));
    let connected = timeout(CONNECT_WITHIN, Conn::new(options)).await;
    connected?.map_err(io::Error::other)
}

/// Reads the last number. Creates the table if it does not exist.
async fn last(conn: &mut Conn) -> io::Result<u64> {
    let query = format!("SELECT number FROM {TABLE} WHERE id = 1");
    let found = timeout(ANSWER_WITHIN, conn.query_first::<u64, _>(query)).await?;
    match found {
        Ok(found) => Ok(found.unwrap_or(0)),
        Err(Error::Server(why)) if NO_TABLE.contains(&why.code) => {
            let table = format!(
                "CREATE TABLE IF NOT EXISTS {TABLE} (id INT PRIMARY KEY, number BIGINT UNSIGNED NOT NULL) ENGINE = InnoDB"
            );
            for statement in ["CREATE DATABASE IF NOT EXISTS tenure_dev", &table] {
                answered(conn.query_drop(statement)).await?;
            }
            Ok(0)
        }
        Err(why) => Err(io::Error::other(why)),
    }
}

async fn answered<T>(doing: impl Future<Output = mysql_async::Result<T>>) -> io::Result<T> {
    timeout(ANSWER_WITHIN, doing)
        .await?
        .map_err(io::Error::other)
}
