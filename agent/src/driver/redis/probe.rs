//! The probe's write to Redis: a key of its own.

use std::time::Duration;

use redis::Value;
use tenure_core::{Epoch, ServiceName};

use super::super::store::{Outcome, Writer};
use super::answer::refusal;
use super::connection::{Connection, Connector, StoreError, TOO_MANY};

/// The prefix of every probe key.
pub(super) const KEY_PREFIX: &str = "tenure:probe:";

/// Writes the probe's key.
#[derive(Clone)]
pub(super) struct KeyWriter {
    connector: Connector,
    key: String,
    count: u64,
}

impl KeyWriter {
    pub(super) fn new(connector: Connector, service: &ServiceName) -> Self {
        Self {
            connector,
            key: format!("{KEY_PREFIX}{service}"),
            count: 0,
        }
    }
}

impl Writer for KeyWriter {
    const WRITE: &'static str = "a write";

    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, StoreError> {
        self.connector.open().await
    }

    async fn write(&mut self, mut conn: Connection, epoch: Epoch) -> (Outcome, Option<Connection>) {
        self.count = self.count.wrapping_add(1);
        let mut pipe = redis::Pipeline::new();
        let value = format!("{epoch}:{}", self.count);
        pipe.cmd("SET").arg(&self.key).arg(value);
        match conn.ask(&pipe, Duration::MAX).await {
            Ok(answers) => (classify(answers.first()), Some(conn)),
            Err(trouble) => {
                let trouble = self.connector.explained(trouble).await;
                let said = format!("a write is not answered: {trouble}");
                let outcome = match matches!(trouble, StoreError::Denied(_)) {
                    true => Outcome::HeldBack(said),
                    false => Outcome::Stuck(said),
                };
                (outcome, None)
            }
        }
    }

    fn is_open(conn: &Connection) -> bool {
        !conn.is_closed()
    }

    fn number(_conn: &Connection) -> Option<u32> {
        None
    }
}

/// Classifies the answer to a write. `Stuck` is only for faults that a failover would fix. A limit that all
/// instances share, or a missing right, is `HeldBack`.
fn classify(answer: Option<&Value>) -> Outcome {
    let Some(Value::ServerError(error)) = answer else {
        return Outcome::Written;
    };
    let said = refusal(error);
    match error.code() {
        _ if said.contains(TOO_MANY) => Outcome::HeldBack(said),
        "NOREPLICAS" => Outcome::HeldBack(format!("too few replicas acknowledge: {said}")),
        "READONLY" | "LOADING" => Outcome::HeldBack(said),
        "MISCONF" => Outcome::Stuck(format!("writes are refused after a disk error: {said}")),
        "BUSY" => Outcome::Stuck(format!("a script blocks all other commands: {said}")),
        _ => Outcome::HeldBack(format!("the probe's write is refused: {said}")),
    }
}
