//! The probe's write to Redis: a key of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redis::Value;
use tenure_agent::driver::health::{CONFIRMED_WITHIN, ProbeOutcome, ProbeWriter};
use tenure_agent::driver::net::ConnectionError;
use tenure_core::values::{Epoch, Millis, ServiceName};

use crate::commands::{self, PROBE_NAME};
use crate::connection::answer::Refusal;
use crate::connection::{Connection, Connector};
use crate::facts::info::Process;
use crate::read::acknowledgers::Acknowledgers;
use crate::settings::Settings;

/// Redis checks the timeout of `WAIT` only ten times a second.
const ANSWER_SPARE: Duration = Duration::from_millis(300);

/// Writes the probe's key.
#[derive(Clone)]
pub(crate) struct KeyWriter {
    connector: Connector,
    service: ServiceName,
    /// The number of the latest write.
    number: u64,
    acknowledgers: Acknowledgers,
    target: ProbeTarget,
}

/// What the driver shares with the probe's task.
#[derive(Clone, Default)]
pub(crate) struct ProbeTarget {
    /// The number of the process that was promoted last; 0 while that is unknown.
    process: Arc<AtomicU64>,
    /// How many replicas must confirm a write.
    acks: Arc<AtomicU32>,
    /// How many writes were sent.
    pub(crate) sent: Arc<AtomicU64>,
}

impl ProbeTarget {
    pub(crate) fn aim(&self, process: u64, acks: u32) {
        self.process.store(process, Relaxed);
        self.acks.store(acks, Relaxed);
    }
}

impl KeyWriter {
    pub(crate) fn new(
        connector: Connector,
        service: &ServiceName,
        settings: &Settings,
        target: ProbeTarget,
    ) -> Self {
        Self {
            connector,
            service: service.clone(),
            number: 0,
            acknowledgers: Acknowledgers::new(settings.replication.username.clone()),
            target,
        }
    }

    /// None if the wait was for other replicas than are attached now.
    async fn wait_for_members(&mut self, conn: &mut Connection, acks: u32) -> Option<ProbeOutcome> {
        let awaited = self.acknowledgers.awaited(acks);
        let query = commands::wait(awaited, CONFIRMED_WITHIN)
            .and(commands::info("replication"))
            .and(self.acknowledgers.listing());
        let answers = match conn.query(&query, CONFIRMED_WITHIN + ANSWER_SPARE).await {
            Ok(answers) => answers,
            Err(error) => {
                return Some(ProbeOutcome::Untested(format!(
                    "WAIT got no reply ({error})"
                )));
            }
        };
        let (confirmed, replication, listing) =
            match (answers.get(0), answers.replication(1), answers.text(2)) {
                (Ok(Value::Int(confirmed)), Ok(replication), Ok(listing)) => {
                    (u32::try_from(*confirmed).unwrap_or(0), replication, listing)
                }
                (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => {
                    return Some(ProbeOutcome::Untested(error.to_string()));
                }
                (Ok(_), ..) => {
                    return Some(ProbeOutcome::Untested(
                        "the reply to WAIT is not a number".to_owned(),
                    ));
                }
            };
        // The agent deletes the account of an instance that is no member.
        let members =
            self.acknowledgers
                .members_among(confirmed, &listing, &replication.attached, |_| true)?;
        if members >= acks {
            return Some(ProbeOutcome::Written);
        }
        let has_waited_in_vain = confirmed < awaited;
        has_waited_in_vain.then(|| {
            ProbeOutcome::Buffered(format!(
                "only {members} of {} acknowledged the test write",
                tenure_core::values::grammar::counted(acks, "required replica")
            ))
        })
    }
}

impl ProbeWriter for KeyWriter {
    const WRITE: &'static str = "the test write";

    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, ConnectionError> {
        let mut conn = self.connector.open().await?;
        let query = commands::name_connection(PROBE_NAME).and(commands::info("server"));
        let answers = conn.query(&query, self.connector.within).await?;
        // A test write would make the data of a restarted primary look like the most recent ones.
        let promoted = self.target.process.load(Relaxed);
        let is_another = |server: String| Process::number(&Process::read(&server).run) != promoted;
        if promoted != 0 && answers.text(1).is_ok_and(is_another) {
            let why = "Redis was restarted".to_owned();
            return Err(ConnectionError::Unreachable(why));
        }
        Ok(conn)
    }

    async fn write(
        &mut self,
        mut conn: Connection,
        epoch: Epoch,
    ) -> (ProbeOutcome, Option<Connection>) {
        self.number = wall_clock_ms().max(self.number.saturating_add(1));
        let write = commands::set_probe_key(&self.service, &format!("{epoch}:{}", self.number));
        self.target.sent.fetch_add(1, Relaxed);
        match conn.signal(&write, Duration::MAX).await {
            Ok(answers) => (classify(answers.refusal(0)), Some(conn)),
            Err(error) => {
                let error = self.connector.explained(error).await;
                let said = format!("the test write gets no reply ({error})");
                let outcome = if matches!(error, ConnectionError::Denied(_)) {
                    ProbeOutcome::Untested(said)
                } else {
                    ProbeOutcome::Stuck(said)
                };
                (outcome, None)
            }
        }
    }

    /// Redis answers a write before any replica has it. So only `WAIT` shows whether they confirm.
    async fn confirm(&mut self, conn: &mut Connection) -> ProbeOutcome {
        let acks = self.target.acks.load(Relaxed);
        if acks == 0 {
            return ProbeOutcome::Written;
        }
        // The first attempt may only find out that the replicas have changed.
        for _ in 0..2 {
            if let Some(outcome) = self.wait_for_members(conn, acks).await {
                return outcome;
            }
        }
        ProbeOutcome::Untested(
            "the attached replicas keep changing, so their acknowledgements cannot be counted"
                .to_owned(),
        )
    }

    fn is_open(conn: &Connection) -> bool {
        !conn.is_closed()
    }

    fn number(_conn: &Connection) -> Option<u32> {
        None
    }
}

/// Test writes are numbered by the clock, so the numbers keep growing after a restart of the agent.
pub(super) fn wall_clock_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Millis::from(now.unwrap_or_default()).0
}

/// Classifies the answer to a write. `Stuck` is only for faults that a failover would fix. A limit
/// that all instances share is `Buffered`, and a missing right is `Untested`.
fn classify(refusal: Option<Refusal>) -> ProbeOutcome {
    let Some(refusal) = refusal else {
        return ProbeOutcome::Written;
    };
    let said = refusal.to_string();
    match refusal.code.as_str() {
        _ if refusal.is_too_many_clients() => ProbeOutcome::Untested(said),
        "NOREPLICAS" => ProbeOutcome::Buffered(format!(
            "Redis refuses writes, because too few replicas are in sync ({said}). Check the replicas"
        )),
        "READONLY" | "LOADING" | "OOM" => ProbeOutcome::Buffered(said),
        "MISCONF" => ProbeOutcome::Stuck(format!(
            "Redis refuses writes after a disk error ({said}). Check its disk"
        )),
        "BUSY" => ProbeOutcome::Stuck(format!("a script blocks all other commands ({said})")),
        _ => ProbeOutcome::Untested(format!("Redis refused the test write ({said})")),
    }
}
