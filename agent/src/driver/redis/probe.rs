//! The probe's write to Redis: a key of its own.

use std::time::Duration;

use redis::Value;
use tenure_core::{Epoch, ServiceName};

use super::super::store::{Outcome, Writer};
use super::answer::refusal;
use super::line::{Dial, Line, TOO_MANY, Trouble};

/// The prefix of every probe key.
pub(super) const KEY_PREFIX: &str = "tenure:probe:";

/// Writes the probe's key.
#[derive(Clone)]
pub(super) struct KeyWriter {
    dial: Dial,
    key: String,
    count: u64,
}

impl KeyWriter {
    pub(super) fn new(dial: Dial, service: &ServiceName) -> Self {
        Self {
            dial,
            key: format!("{KEY_PREFIX}{service}"),
            count: 0,
        }
    }
}

impl Writer for KeyWriter {
    const WRITE: &'static str = "a write";

    type Line = Line;

    async fn connect(&self) -> Result<Line, Trouble> {
        self.dial.line().await
    }

    async fn write(&mut self, mut line: Line, epoch: Epoch) -> (Outcome, Option<Line>) {
        self.count = self.count.wrapping_add(1);
        let mut pipe = redis::Pipeline::new();
        let value = format!("{epoch}:{}", self.count);
        pipe.cmd("SET").arg(&self.key).arg(value);
        match line.ask(&pipe, Duration::MAX).await {
            Ok(answers) => (judge(answers.first()), Some(line)),
            Err(trouble) => {
                let trouble = self.dial.explained(trouble).await;
                let said = format!("a write is not answered: {trouble}");
                let outcome = match matches!(trouble, Trouble::Denied(_)) {
                    true => Outcome::HeldBack(said),
                    false => Outcome::Stuck(said),
                };
                (outcome, None)
            }
        }
    }

    fn is_open(line: &Line) -> bool {
        !line.is_closed()
    }

    fn number(_line: &Line) -> Option<u32> {
        None
    }
}

/// Classifies the answer to a write. `Stuck` is only for faults that a failover would fix. A limit that all
/// instances share, or a missing right, is `HeldBack`.
fn judge(answer: Option<&Value>) -> Outcome {
    let Some(Value::ServerError(error)) = answer else {
        return Outcome::Written;
    };
    let said = refusal(error);
    match error.code() {
        _ if said.contains(TOO_MANY) => Outcome::HeldBack(said),
        "NOREPLICAS" => Outcome::HeldBack(format!("too few replicas acknowledge: {said}")),
        "READONLY" | "LOADING" => Outcome::HeldBack(said),
        "MISCONF" => Outcome::Stuck(format!("writes are refused, its disk fails it: {said}")),
        "BUSY" => Outcome::Stuck(format!("a script blocks all other commands: {said}")),
        _ => Outcome::HeldBack(format!("the probe's write is refused: {said}")),
    }
}
