//! Numbered writes to Redis.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use redis::Value;
use redis::aio::{ConnectionLike as _, MultiplexedConnection};

use super::link;
use crate::Error;
use crate::failover::trace::Outcome;
use crate::failover::writer::Protocol;

/// Writes one key with `SET`, optionally followed by `WAIT 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Set {
    /// The timeout of `WAIT 1`. With `None`, the primary alone acknowledges a write.
    pub wait_ms: Option<u64>,
    /// After this time without an answer, the writer drops the connection.
    pub timeout: Duration,
}

impl Set {
    /// Waits for a replica however long that takes. A write that Redis has run counts as
    /// unreplicated if its `WAIT` ends in any other way, even with a closed connection.
    pub const PATIENT: Self = Self {
        wait_ms: Some(0),
        timeout: Duration::MAX,
    };

    /// Counts a write as acknowledged once a replica has it.
    #[must_use]
    pub const fn replicated(wait_ms: u64) -> Self {
        Self {
            wait_ms: Some(wait_ms),
            timeout: Duration::from_millis(wait_ms + 1_000),
        }
    }
}

impl Protocol for Set {
    type Connection = MultiplexedConnection;
    const PAUSES_AFTER_UNKNOWN: bool = false;

    async fn connect(address: SocketAddr) -> Option<Self::Connection> {
        link::patient(address).await.ok()
    }

    async fn write(self, connection: &mut Self::Connection, writer: &str, number: u64) -> Outcome {
        if self == Self::PATIENT {
            return write_patiently(connection, writer, number).await;
        }
        let mut write = redis::pipe();
        write.cmd("SET").arg(key_of(writer, number)).arg(number);
        if let Some(wait_ms) = self.wait_ms {
            write.cmd("WAIT").arg(1).arg(wait_ms);
        }
        let answer = connection.req_packed_commands(&write, 0, write.len());
        let refused = |code: &str| Outcome::Refused(code.to_owned());
        match tokio::time::timeout(self.timeout, answer).await {
            Ok(Ok(values)) => match values.as_slice() {
                [Value::ServerError(error), ..] => refused(error.code()),
                [Value::Okay] if self.wait_ms.is_none() => Outcome::Acknowledged,
                [Value::Okay, Value::Int(1..)] => Outcome::Acknowledged,
                [Value::Okay, ..] => Outcome::Unreplicated,
                _other => Outcome::Unknown,
            },
            Ok(Err(error)) => error.code().map_or(Outcome::Unknown, refused),
            Err(_elapsed) => Outcome::Unknown,
        }
    }

    async fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> Result<BTreeSet<u64>, Error> {
        let keys: Vec<_> = numbers.iter().map(|n| (key_of(writer, *n), *n)).collect();
        let missing = link::missing(address, &keys).await;
        missing.map_err(Error::failed(format!("reading back from {address}")))
    }
}

/// A pipeline would lose the answer to `SET` together with the connection. So these are two
/// requests, which are sent at once.
async fn write_patiently(
    connection: &mut MultiplexedConnection,
    writer: &str,
    number: u64,
) -> Outcome {
    let (mut set, mut wait, mut same) = (redis::cmd("SET"), redis::cmd("WAIT"), connection.clone());
    let set = set
        .arg(key_of(writer, number))
        .arg(number)
        .exec_async(connection);
    let wait = wait.arg(1).arg(0).query_async::<u64>(&mut same);
    match futures::future::join(set, wait).await {
        (Ok(()), Ok(1..)) => Outcome::Acknowledged,
        (Ok(()), _) => Outcome::Unreplicated,
        (Err(error), _) => error
            .code()
            .map_or(Outcome::Unknown, |code| Outcome::Refused(code.to_owned())),
    }
}

fn key_of(writer: &str, number: u64) -> String {
    format!("{writer}:{number}")
}
