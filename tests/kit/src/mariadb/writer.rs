//! Numbered writes to MariaDB and MySQL.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use super::config::{Login, OPERATOR, WRITER};
use super::link;
use crate::Error;
use crate::failover::trace::Outcome;
use crate::failover::writer::Protocol;

/// After this time without an answer, the writer drops the connection. No switchover pauses writes
/// for so long.
const ANSWER_BOUND: Duration = Duration::from_secs(10);

/// The error codes of a read-only server. The statement had no effect.
const REFUSALS: [u16; 3] = [1290, 1792, 1836];

/// The statements that create the writers' table.
pub const TABLE: [&str; 2] = [
    "CREATE DATABASE IF NOT EXISTS app",
    "CREATE TABLE IF NOT EXISTS app.writes (writer VARCHAR(64) NOT NULL, number BIGINT UNSIGNED NOT NULL, \
     tries INT UNSIGNED NOT NULL DEFAULT 1, PRIMARY KEY (writer, number)) ENGINE = InnoDB",
];

/// Writes one row in its own transaction.
#[derive(Clone, Copy, Debug)]
pub struct Insert;

impl Protocol for Insert {
    type Connection = Conn;
    const PAUSES_AFTER_UNKNOWN: bool = true;

    async fn connect(address: SocketAddr) -> Option<Conn> {
        link::connect(address, WRITER).await.ok()
    }

    async fn write(self, connection: &mut Conn, writer: &str, number: u64) -> Outcome {
        // A statement that changes nothing does not wait for a replica. So a retry changes `tries`.
        let write = format!(
            "INSERT INTO app.writes (writer, number) VALUES ('{writer}', {number}) ON DUPLICATE KEY UPDATE tries = tries + 1"
        );
        match tokio::time::timeout(ANSWER_BOUND, connection.query_drop(write)).await {
            Ok(Ok(())) => Outcome::Acknowledged,
            Ok(Err(mysql_async::Error::Server(error))) if REFUSALS.contains(&error.code) => {
                Outcome::Refused(error.code.to_string())
            }
            Ok(Err(_)) | Err(_) => Outcome::Unknown,
        }
    }

    async fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> Result<BTreeSet<u64>, Error> {
        let missing = link::missing(address, OPERATOR, writer, numbers).await;
        missing.map_err(Error::failed(format!("reading back from {address}")))
    }
}

/// Creates the writers' table.
///
/// # Errors
/// See [`link::tell`]. A retry is safe.
pub async fn prepare(primary: SocketAddr, login: Login) -> mysql_async::Result<()> {
    link::tell(primary, login, &TABLE).await
}
