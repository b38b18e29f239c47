//! The probe's write to Redis: a key of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use redis::Value;
use tenure_core::{Epoch, ServiceName};

use super::answer::refusal;
use super::connection::{Connection, Connector, StoreError, TOO_MANY};
use tenure_agent::driver::millis;
use tenure_agent::driver::store::{CONFIRMED_WITHIN, Outcome, Writer};

/// The prefix of every probe key.
pub(crate) const KEY_PREFIX: &str = "tenure:probe:";

/// The name of the probe's connection. Its `WAIT` must not make an orderly fence lift its pause.
pub(crate) const NAME: &str = "tenure-probe";
/// Redis checks the timeout of `WAIT` only ten times a second.
const ANSWER_SPARE: Duration = Duration::from_millis(300);

/// Writes the probe's key.
#[derive(Clone)]
pub(crate) struct KeyWriter {
    connector: Connector,
    key: String,
    count: u64,
    /// How many replicas must confirm a write. The driver sets it at each promotion.
    acks: Arc<AtomicU32>,
}

impl KeyWriter {
    pub(crate) fn new(connector: Connector, service: &ServiceName, acks: Arc<AtomicU32>) -> Self {
        Self {
            connector,
            key: format!("{KEY_PREFIX}{service}"),
            count: 0,
            acks,
        }
    }
}

impl Writer for KeyWriter {
    const WRITE: &'static str = "a write";

    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, StoreError> {
        let mut conn = self.connector.open().await?;
        let naming = super::answer::commands(&[&format!("CLIENT SETNAME {NAME}")]);
        conn.ask(&naming, self.connector.within).await?;
        Ok(conn)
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
                    true => Outcome::Untested(said),
                    false => Outcome::Stuck(said),
                };
                (outcome, None)
            }
        }
    }

    /// Redis answers a write before any replica has it. So only `WAIT` shows whether they confirm.
    async fn confirm(&mut self, conn: &mut Connection) -> Outcome {
        let acks = self.acks.load(Relaxed);
        if acks == 0 {
            return Outcome::Written;
        }
        let mut pipe = redis::Pipeline::new();
        pipe.cmd("WAIT").arg(acks).arg(millis(CONFIRMED_WITHIN).0);
        let answers = conn.ask(&pipe, CONFIRMED_WITHIN + ANSWER_SPARE).await;
        match answers.as_deref() {
            Ok([Value::Int(have)]) if *have >= acks.into() => Outcome::Written,
            Ok([Value::Int(have)]) => {
                Outcome::HeldBack(format!("{have} of {acks} replica(s) confirm a write"))
            }
            Ok([Value::ServerError(error)]) => {
                Outcome::Untested(format!("WAIT is refused: {}", refusal(error)))
            }
            Ok(_) => Outcome::Untested("the answer to WAIT is no number".to_owned()),
            Err(trouble) => Outcome::Untested(format!("WAIT is not answered: {trouble}")),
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
/// instances share is `HeldBack`, and a missing right is `Untested`.
fn classify(answer: Option<&Value>) -> Outcome {
    let Some(Value::ServerError(error)) = answer else {
        return Outcome::Written;
    };
    let said = refusal(error);
    match error.code() {
        _ if said.contains(TOO_MANY) => Outcome::Untested(said),
        "NOREPLICAS" => Outcome::HeldBack(format!("too few replicas acknowledge: {said}")),
        "READONLY" | "LOADING" | "OOM" => Outcome::HeldBack(said),
        "MISCONF" => Outcome::Stuck(format!("writes are refused after a disk error: {said}")),
        "BUSY" => Outcome::Stuck(format!("a script blocks all other commands: {said}")),
        _ => Outcome::Untested(format!("the probe's write is refused: {said}")),
    }
}
