//! Numbered writes to PostgreSQL.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::config::WRITER;
use super::link::{self, ANSWER_BOUND};
use crate::Error;
use crate::failover::trace::Outcome;
use crate::failover::writer::Protocol;

/// The statements that create the writers' table.
pub const TABLE: &str = "CREATE TABLE IF NOT EXISTS writes (writer text, number bigint, \
    tries int NOT NULL DEFAULT 1, PRIMARY KEY (writer, number)); GRANT ALL ON writes TO app";

/// Writes one row in its own transaction.
#[derive(Clone, Copy, Debug)]
pub struct Insert;

impl Protocol for Insert {
    type Connection = Client;

    const PAUSES_AFTER_UNKNOWN: bool = true;

    async fn connect(address: SocketAddr) -> Option<Client> {
        link::connect(address, WRITER).await.ok()
    }

    async fn write(self, connection: &mut Client, writer: &str, number: u64) -> Outcome {
        // A statement that changes nothing does not wait for a standby. So a retry changes `tries`.
        let write = format!(
            "INSERT INTO writes VALUES ('{writer}', {number}) \
             ON CONFLICT (writer, number) DO UPDATE SET tries = writes.tries + 1"
        );
        match tokio::time::timeout(ANSWER_BOUND, connection.batch_execute(&write)).await {
            Ok(Ok(())) => Outcome::Acknowledged,
            Ok(Err(error)) if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {
                Outcome::Refused("read-only".to_owned())
            }
            Ok(Err(_)) | Err(_) => Outcome::Unknown,
        }
    }

    async fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> Result<BTreeSet<u64>, Error> {
        let query = format!("SELECT number FROM writes WHERE writer = '{writer}'");
        let rows = link::ask(address, &query).await?;
        let present: BTreeSet<u64> = rows.iter().filter_map(|row| row.parse().ok()).collect();
        Ok(&BTreeSet::from_iter(numbers.iter().copied()) - &present)
    }
}

/// Creates the writers' table.
///
/// # Errors
/// See [`link::ask`]. A retry is safe.
pub async fn prepare(primary: SocketAddr) -> Result<(), Error> {
    link::ask(primary, TABLE).await.map(drop)
}
