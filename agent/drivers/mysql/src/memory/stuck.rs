//! Recognises a replica that stops again and again at the same transaction.

use tenure_core::values::{Millis, Moment};

use crate::facts::Retry;
use crate::facts::accounts::REPLICA_PREFIX;
use crate::facts::gtid::Gtids;
use crate::facts::status::{Replication, Status};

/// How long the agent waits before it retries a failed transaction.
const AGAIN_AFTER: Millis = Millis(1_000);

/// The pause before a retry that discards the relay log. It is longer, because a primary must send
/// that log's contents again.
const ANEW_AFTER: Millis = Millis(10_000);

/// Why a replica stopped. It has applied nothing since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stuck {
    error: String,
    /// The error of MySQL's worker. `error` says only that a worker has failed.
    of_worker: Option<String>,
    /// The transactions that the replica had applied when it stopped.
    at: Gtids,
    tried: Option<Moment>,
    /// When the agent last asked the primary for the transactions in the relay log, and whether it
    /// had them all.
    at_primary: Option<(Moment, bool)>,
}

impl Stuck {
    /// Updates this after an observation. A running applier alone does not mean that the error is
    /// gone. The agent restarts it again and again, and it shows no error until it comes to the
    /// same transaction.
    pub(crate) fn after(known: Option<Self>, own: &Replication) -> Option<Self> {
        let replica = own.replica.as_ref()?;
        let mut known = known.filter(|known| known.at == own.done);
        if let Some(known) = known.as_mut().filter(|_| replica.keeps_relay_log()) {
            known.at_primary = None;
        }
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

    fn is_due(&self, now: Moment, pause: Millis) -> bool {
        self.tried.is_none_or(|tried| now.since(tried) >= pause)
    }

    /// Why the replica will not catch up by itself.
    pub(crate) fn describe(&self) -> String {
        let error = self.of_worker.as_ref().unwrap_or(&self.error);
        let kept = match self.at_primary {
            Some((_, false)) => {
                " (the relay log may be the only copy of some transactions, and START SLAVE discards it)"
            }
            Some((_, true)) | None => "",
        };
        format!("replication has stopped{kept}: {error}")
    }
}

/// The replica's account that a replicated statement could not find here.
///
/// Each server has its own accounts. An operator may drop one at the primary without
/// `sql_log_bin = 0`. That would stop every replica that does not have it.
fn missing_account(error: &str) -> Option<String> {
    let is_about_account = error.contains("USER failed for") || error.contains("no such grant");
    let (_, rest) = error.split_once(&format!("'{REPLICA_PREFIX}"))?;
    let (digest, _) = rest.split_once('\'')?;
    let is_plain = digest
        .chars()
        .all(|character| character.is_ascii_alphanumeric());
    (is_about_account && is_plain).then(|| format!("{REPLICA_PREFIX}{digest}"))
}

/// When a stopped applier is started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryDue {
    Now,
    /// The start discards the relay log. Unless the primary confirms that it has all of that, the
    /// agent could destroy the only copy of acknowledged commits while a failover is blocked.
    IfPrimaryHasAll,
}

impl Stuck {
    /// Whether a retry is due, even if the instance has no primary to follow. The leader leaves a
    /// failing instance out until it has recovered. So the agent must not wait for the leader.
    pub(super) fn retry_due(&mut self, own: &Status, now: Moment) -> Option<RetryDue> {
        let replica = own.replica().filter(|replica| {
            !replica.applies && !replica.apply_error.is_empty() && !replica.may_repeat_at_start()
        })?;
        if !replica.discards_at_start(own.dialect) {
            return self.is_due(now, AGAIN_AFTER).then_some(RetryDue::Now);
        }
        // An earlier yes proves nothing: the primary may have died since.
        let was_refused = self
            .at_primary
            .is_some_and(|(at, has_all)| !has_all && now.since(at) < AGAIN_AFTER);
        if was_refused || !self.is_due(now, ANEW_AFTER) {
            return None;
        }
        if own.replication.unapplied().is_some() {
            return Some(RetryDue::IfPrimaryHasAll);
        }
        self.at_primary = None;
        Some(RetryDue::Now)
    }

    /// Notes whether the primary has answered, and has all that the replica has received.
    pub(super) fn note_primary(&mut self, has_all: bool, now: Moment) {
        self.at_primary = Some((now, has_all));
    }

    /// Notes that a retry is planned. `of_worker` is the error of MySQL's worker.
    pub(super) fn retry(&mut self, of_worker: Option<String>, now: Moment) -> Retry {
        self.tried = Some(now);
        // MySQL's message starts with the log position, which would push the cause out of a short
        // remark.
        self.of_worker = of_worker.map(|error| match error.split_once("; ") {
            Some((_, cause)) => cause.to_owned(),
            None => error,
        });
        Retry {
            account: missing_account(self.of_worker.as_ref().unwrap_or(&self.error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;
    use crate::facts::row::Row;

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
            ("master_host", "127.0.0.1"),
            ("master_port", "1"),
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
    fn a_relay_log_is_not_discarded_on_what_a_dead_primary_once_said() {
        let mut own = Status::read(Dialect::MariaDb, &vec![vec![], vec![Row::default()]]).unwrap();
        own.replication = seen("No", "no such table", "0-1-7");
        own.replication.replica.as_mut().unwrap().receiving = "No".to_owned();
        let mut stuck = Stuck::after(None, &own.replication).unwrap();
        stuck.note_primary(true, Moment(0));
        let due = stuck.retry_due(&own, Moment(0));
        assert_eq!(due, Some(RetryDue::IfPrimaryHasAll));
    }

    #[test]
    fn a_stuck_replica_is_retried_at_intervals() {
        let stopped = seen("No", "no such table", "0-1-7");
        let mut stuck = Stuck::after(None, &stopped).unwrap();
        let now = Moment(0);
        assert!(stuck.is_due(now, AGAIN_AFTER));
        stuck.tried = Some(now);
        let stuck = Stuck::after(Some(stuck), &stopped).unwrap();
        assert!(!stuck.is_due(now.after(Millis(500)), AGAIN_AFTER));
        assert!(stuck.is_due(now.after(AGAIN_AFTER), AGAIN_AFTER));
    }
}
