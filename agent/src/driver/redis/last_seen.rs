//! Reports an instance that its agent cannot observe, from what the agent saw before.

use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{Millis, Presence};
use tokio::time::Instant;

use super::super::store::{LimitAction, by_address, warn};
use super::answer::{Answers, text};
use super::connection::{Denial, TOO_MANY};
use super::{DriverError, Redis, StoreError, ask};

/// How long an instance may be silent while its process is busy. Redis runs one command after the other,
/// and `FLUSHALL` takes a minute for 100 million keys. A failover would not help, because the new primary has
/// to run the same command.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// How long the instance's remark names a command that has blocked all others.
const NAMED_FOR: Duration = Duration::from_secs(60);
/// The shortest timeout of the query for a slow command. The agent asks only once, while Redis is still busy.
const NAMED_WITHIN: Duration = Duration::from_secs(1);

impl Redis {
    /// Observes the instance, and remembers the result in case later observations fail.
    pub(super) async fn observe_instance(&mut self) -> Observation {
        let mut seen = self.look().await;
        let was_busy = self.supervisor.saw(&seen, self.local);
        if seen.presence != Presence::Running {
            return seen;
        }
        if let Some(busy) = was_busy {
            // The probe's write has waited for the same command.
            self.supervisor.probe().forgive();
            seen.stalled = Millis(0);
            let named = self.slowest().await.unwrap_or("one command".to_owned());
            let said = format!(
                "it did not answer for {} s: {named} blocked it",
                busy.as_secs()
            );
            self.slow = Some((said, Instant::now()));
        }
        self.slow.take_if(|(_, at)| at.elapsed() > NAMED_FOR);
        warn(&mut seen, self.slow.as_ref().map(|(said, _)| said.clone()));
        if seen.health.serves() {
            self.check_tls().await;
            warn(&mut seen, self.tls_check.said());
        }
        if self.supervisor.managed {
            let ended = self.end_old_clients().await;
            warn(&mut seen, ended.err().map(|why| why.to_string()));
            self.keep_room().await;
            warn(&mut seen, self.room.said());
        }
        self.check_readiness().await;
        self.supervisor.readiness.report(&mut seen);
        seen
    }

    pub(super) async fn perform(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        self.supervisor.readiness.allows()?;
        let within = self.settings.connect_within;
        let action = match self.settings.tls.is_some() {
            // With TLS, the host name stays: the certificate may contain the name and not the address.
            true => action,
            false => by_address(action, within).await,
        };
        let done = self.carry_out(action.clone()).await;
        if done.is_ok() {
            self.supervisor.action_succeeded(&action);
        }
        done
    }

    /// Reports the instance after a failed observation.
    pub(super) async fn unseen(&mut self, trouble: StoreError) -> Observation {
        let trouble = self.connector.explained(trouble).await;
        if trouble == StoreError::Refused {
            return self.gone().await;
        }
        self.supervisor.unseen(self.run_number(), &trouble)
    }

    /// Reports the instance after an answer that lacks something, for example because the agent has no right
    /// to it.
    pub(super) async fn unread(&mut self, error: DriverError) -> Observation {
        let said = error.to_string();
        let has = |words: &[&str]| words.iter().any(|word| said.contains(word));
        let denial = if has(&[TOO_MANY]) {
            Denial::Full(said)
        } else if has(&["NOAUTH", "WRONGPASS"]) {
            Denial::Login(said)
        } else if has(&["NOPERM", "unknown command"]) {
            Denial::Rights(said)
        } else {
            return self
                .supervisor
                .unanswered(self.run_number(), Presence::Running, &said);
        };
        // The next observation logs in again.
        self.watching = None;
        self.unseen(StoreError::Denied(denial)).await
    }

    /// The name of the slowest recent command, without its arguments, which may be private.
    async fn slowest(&mut self) -> Option<String> {
        let mut pipe = Pipeline::new();
        pipe.cmd("SLOWLOG").arg("GET").arg(8);
        let within = self.settings.answer_within.max(NAMED_WITHIN);
        let answers = ask(&mut self.watching, &self.connector, &pipe, within).await;
        let entries = answers.ok()?.into_iter().next()?;
        let entries = entries.as_sequence()?.iter().filter_map(Value::as_sequence);
        let took = |entry: &&[Value]| match entry.get(2) {
            Some(Value::Int(took)) => *took,
            Some(_) | None => 0,
        };
        let slowest = entries.max_by_key(took)?;
        let name = text(slowest.get(3)?.as_sequence()?.first()?)?;
        Some(name.to_uppercase())
    }

    /// Raises `maxclients` while few connections are left for replicas and the agent.
    async fn keep_room(&mut self) {
        const WORDS: &[&str] = &["INFO clients", "CONFIG GET maxclients"];
        if !self.room.is_due() {
            return;
        }
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("clients");
        pipe.cmd("CONFIG").arg("GET").arg("maxclients");
        let within = self.settings.answer_within;
        let Ok(values) = ask(&mut self.watching, &self.connector, &pipe, within).await else {
            return;
        };
        let answers = Answers::new(WORDS, values);
        let taken = answers.text(0).ok().and_then(|text| {
            let mut lines = text.lines();
            let value = lines.find_map(|line| line.strip_prefix("connected_clients:"))?;
            value.trim().parse().ok()
        });
        let limit = answers.parameter(1).ok().and_then(|text| text.parse().ok());
        let (Some(taken), Some(mut limit)) = (taken, limit) else {
            return;
        };
        if let LimitAction::Raise(to) = self.room.needs(taken, limit) {
            let mut pipe = Pipeline::new();
            pipe.cmd("CONFIG").arg("SET").arg("maxclients").arg(to);
            let raised = ask(&mut self.watching, &self.connector, &pipe, within).await;
            if raised.is_ok_and(|values| Answers::new(&["CONFIG SET"], values).all_done().is_ok()) {
                self.room.raised(limit, to);
                limit = to;
            }
        }
        self.room.looked("maxclients", taken, limit);
    }
}
