//! Recognises a replica that stops again and again at the same transaction.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Mysql;
use super::accounts::REPLICA_PREFIX;
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::status::{Replica, Replication};

/// How long the agent waits before it retries a failed transaction.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The pause before a retry that discards the relay log. It is longer, because a primary must send that log's contents
/// again.
const ANEW_AFTER: Duration = Duration::from_secs(10);

/// How long a stuck replica's agent waits for the primary's answer. A failover waits as long.
const ASKS_WITHIN: Duration = Duration::from_millis(150);

/// Why a replica stopped. It has applied nothing since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stuck {
    error: String,
    /// The error of MySQL's worker. `error` says only that a worker has failed.
    of_worker: Option<String>,
    /// The transactions that the replica had applied when it stopped.
    at: Gtids,
    tried: Option<Instant>,
    /// When the agent last asked the primary for the transactions in the relay log, and whether it had them all.
    at_primary: Option<(Instant, bool)>,
}

impl Stuck {
    /// Updates this after an observation. A running applier alone does not mean that the error is gone. The agent
    /// restarts it again and again, and it shows no error until it comes to the same transaction.
    pub(super) fn after(known: Option<Self>, own: &Replication) -> Option<Self> {
        let replica = own.replica.as_ref()?;
        let known = known.filter(|known| known.at == own.done);
        if replica.applies || replica.apply_error.is_empty() {
            return known.filter(|_| own.unapplied().is_some());
        }
        Some(Self {
            error: replica.apply_error.clone(),
            of_worker: known.as_ref().and_then(|known| known.of_worker.clone()),
            at: own.done.clone(),
            tried: known.as_ref().and_then(|known| known.tried),
            // A running receiver adds transactions that the primary has not confirmed.
            at_primary: known
                .and_then(|known| known.at_primary)
                .filter(|_| replica.receiving == "No"),
        })
    }

    /// Whether a retry is due. If so, this call records the retry.
    pub(super) fn tries(&mut self, now: Instant) -> bool {
        self.tries_after(now, AGAIN_AFTER)
    }

    fn tries_after(&mut self, now: Instant, pause: Duration) -> bool {
        let due = self.tried.is_none_or(|tried| now >= tried + pause);
        if due {
            self.tried = Some(now);
        }
        due
    }

    /// Why the replica will not catch up by itself.
    pub(super) fn describe(&self) -> String {
        let error = self.of_worker.as_ref().unwrap_or(&self.error);
        let kept = match self.at_primary {
            Some((_, false)) => " (its relay log may be the only copy; START SLAVE discards it)",
            Some((_, true)) | None => "",
        };
        format!("replication has stopped{kept}: {error}")
    }
}

/// The replica's account that a replicated statement could not find here.
///
/// Each server has its own accounts. An operator may drop one at the primary without `sql_log_bin = 0`. That
/// would stop every replica that does not have it.
fn missing_account(error: &str) -> Option<String> {
    let is_about_account = error.contains("USER failed for") || error.contains("no such grant");
    let (_, rest) = error.split_once(&format!("'{REPLICA_PREFIX}"))?;
    let (digest, _) = rest.split_once('\'')?;
    let is_plain = digest.chars().all(|it| it.is_ascii_alphanumeric());
    (is_about_account && is_plain).then(|| format!("{REPLICA_PREFIX}{digest}"))
}

impl Mysql {
    /// MySQL's status says only that a worker has failed. This reads the worker's error.
    async fn error_of_worker(&mut self, dialect: Dialect) -> Option<String> {
        if dialect != Dialect::MySql {
            return None;
        }
        let text = "SELECT LAST_ERROR_MESSAGE AS error FROM performance_schema.replication_applier_status_by_worker \
                    WHERE LAST_ERROR_NUMBER <> 0 ORDER BY LAST_ERROR_TIMESTAMP LIMIT 1";
        let answers = self.send("reading why replication has stopped", text).await;
        let answers = answers
            .inspect_err(|error| tracing::warn!("{error}"))
            .ok()?;
        let error = answers.first()?.first()?.text("error");
        // MySQL's message starts with the log position, which would push the cause out of a short remark.
        Some(error.split_once("; ").map_or(error, |it| it.1).to_owned())
    }

    /// Whether the replica's primary has confirmed that it has all transactions of the relay log. Without this check,
    /// the agent could destroy the only copy of acknowledged commits while a failover is held.
    async fn may_discard(&mut self, own: &Replication, replica: &Replica) -> bool {
        match self.stuck.as_ref().and_then(|it| it.at_primary) {
            Some((at, has_all)) if has_all || at.elapsed() < AGAIN_AFTER => return has_all,
            Some(_) | None => {}
        }
        let has_all = own.unapplied().is_none() || {
            let logged = self.logged_by_primary(replica).await;
            logged.is_some_and(|it| it.has_all_of(&own.all()))
        };
        if let Some(stuck) = &mut self.stuck {
            stuck.at_primary = Some((Instant::now(), has_all));
        }
        has_all
    }

    /// The transactions of the server that a MariaDB replica followed last. None if it does not answer.
    async fn logged_by_primary(&mut self, replica: &Replica) -> Option<Gtids> {
        let dialect = Dialect::MariaDb;
        let primary = replica.primary()?;
        let asking = self.told_beyond(&primary, dialect.replication());
        let answers = timeout(ASKS_WITHIN, asking).await.ok()?.ok()?;
        Some(Replication::read(dialect, &answers).ok()?.done)
    }

    /// Restarts a stopped applier at intervals, even if the instance has no primary to follow now. The leader
    /// leaves a failing instance out until it has recovered. So the agent must not wait for the leader.
    pub(super) async fn apply_again(&mut self, dialect: Dialect, own: &Replication) {
        let stopped = own.replica.as_ref();
        let stopped = stopped.filter(|it| !it.applies && !it.apply_error.is_empty());
        let Some(replica) = stopped.filter(|_| self.supervisor.managed && !self.was_primary())
        else {
            return;
        };
        self.stuck = Stuck::after(self.stuck.take(), own);
        let now = Instant::now();
        let discards = replica.discards_at_start(dialect);
        if discards && !self.may_discard(own, replica).await {
            return;
        }
        let pause = if discards { ANEW_AFTER } else { AGAIN_AFTER };
        let due = self
            .stuck
            .as_mut()
            .is_some_and(|it| it.tries_after(now, pause));
        if self.copying.is_some() || !due {
            return;
        }
        if discards {
            self.is_another_store();
        }
        let of_worker = self.error_of_worker(dialect).await;
        if let Some(stuck) = &mut self.stuck {
            stuck.of_worker.clone_from(&of_worker);
        }
        if let Some(user) = missing_account(of_worker.as_ref().unwrap_or(&replica.apply_error)) {
            // If this fails, the same error shows again.
            let _ = self.half_opened(dialect).await;
            let text = self.making_replica(&user);
            let _ = self
                .send("creating the account that a statement names", &text)
                .await;
        }
        let text = dialect.start_applying();
        // The next observation shows whether this helped.
        let _ = self.send("restarting the applier", text).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::connection::Row;
    use super::super::dialect::Dialect;
    use super::*;

    #[test]
    fn an_account_that_a_statement_did_not_find_is_read_from_the_error() {
        let error = "Error 'Operation DROP USER failed for 'tenure-replica-5a99'@'%'' on query. Default \
                     database: ''. Query: 'DROP USER 'tenure-replica-5a99'@'%''";
        let account = missing_account(error);
        assert_eq!(account.as_deref(), Some("tenure-replica-5a99"));
        let other = error.replace("tenure-replica-5a99", "app");
        assert_eq!(missing_account(&other), None);
    }

    fn seen(applies: &str, error: &str, done: &str) -> Replication {
        let row = Row::of(&[
            ("slave_io_running", "Yes"),
            ("slave_sql_running", applies),
            ("master_host", "10.0.0.1"),
            ("master_port", "3306"),
            ("last_sql_error", error),
            ("using_gtid", "Slave_Pos"),
            ("gtid_io_pos", "0-1-9"),
        ]);
        let answers = vec![vec![row], vec![Row::of(&[("done", done)])]];
        Replication::read(Dialect::MariaDb, &answers).unwrap()
    }

    #[test]
    fn a_replica_is_stuck_until_it_applies_something() {
        let stopped = seen("No", "no such table", "0-1-7");
        let stuck = Stuck::after(None, &stopped);
        assert_eq!(
            stuck.as_ref().unwrap().describe(),
            "replication has stopped: no such table"
        );
        let runs_again = Stuck::after(stuck.clone(), &seen("Yes", "", "0-1-7"));
        assert_eq!(runs_again, stuck);
        assert_eq!(Stuck::after(stuck.clone(), &seen("Yes", "", "0-1-8")), None);
        assert_eq!(Stuck::after(None, &seen("Yes", "", "0-1-7")), None);
        let elsewhere = seen("No", "another", "0-1-8");
        assert!(
            Stuck::after(stuck, &elsewhere)
                .unwrap()
                .describe()
                .ends_with("another")
        );
    }

    #[test]
    fn a_stuck_replica_is_retried_at_intervals() {
        let stopped = seen("No", "no such table", "0-1-7");
        let mut stuck = Stuck::after(None, &stopped).unwrap();
        let now = Instant::now();
        assert!(stuck.tries(now));
        let mut stuck = Stuck::after(Some(stuck), &stopped).unwrap();
        assert!(!stuck.tries(now + AGAIN_AFTER / 2));
        assert!(stuck.tries(now + AGAIN_AFTER));
    }
}
