//! Ends commits that wait for an acknowledgement which can never come.
//!
//! A MariaDB replica acknowledges a transaction only on the connection over which it received it. If that connection
//! breaks first, the acknowledgement is lost. The next commit would make up for it, but that commit waits behind the
//! first. This deadlock stops every write, although the replicas are attached and have all transactions.
//!
//! The agent disconnects the clients, and then lets writes in again. The waiting commits get no answer.
//! MySQL needs no help: it counts what a replica already has as acknowledged.

use std::time::Duration;

use tenure_core::Endpoint;
use tokio::time::Instant;

use super::Mysql;
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::status::Status;

/// How often the agent asks the replicas while commits wait. It acts if two checks in a row find the same.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The latest check for lost acknowledgements.
#[derive(Debug, Default)]
pub(super) struct LostAcks {
    checked_at: Option<Instant>,
    /// The primary's transactions, if the replicas had them all.
    delivered: Option<Gtids>,
}

impl LostAcks {
    /// Records a check. True if the previous check found the same transactions delivered.
    fn is_deadlock(&mut self, delivered: Option<Gtids>, now: Instant) -> bool {
        self.checked_at = Some(now);
        let before = std::mem::replace(&mut self.delivered, delivered);
        before.is_some() && before == self.delivered
    }
}

impl Mysql {
    /// Breaks the deadlock, if there is one. The caller has checked that enough replicas are attached.
    pub(super) async fn end_waits_for_lost_acks(&mut self, acks: u32, logged: &Gtids) {
        if !self.supervisor.probe().waits_for_replicas() {
            self.waits.lost_acks = LostAcks::default();
            return;
        }
        let checked_at = self.waits.lost_acks.checked_at;
        if checked_at.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
            return;
        }
        let delivered = self.is_delivered(logged).await.then(|| logged.clone());
        if self.waits.lost_acks.is_deadlock(delivered, Instant::now()) {
            tracing::warn!(
                service = %self.service,
                "commits wait for acknowledgements that were lost when the replicas reconnected: ending the commits"
            );
            self.end_waiting_commits(Dialect::MariaDb, acks).await;
        }
    }

    /// Whether the replicas have received these transactions. A replica that lacks some will still acknowledge them.
    /// Replicas that do not answer or do not acknowledge do not count.
    async fn is_delivered(&mut self, logged: &Gtids) -> bool {
        let mut is_delivered = false;
        for member in self.permits.clone().unwrap_or_default() {
            match self.received_by(&member).await {
                Some(received) if received.has_all_of(logged) => is_delivered = true,
                Some(_) => return false,
                None => {}
            }
        }
        is_delivered
    }

    /// The transactions of a replica that is attached and acknowledges.
    async fn received_by(&mut self, member: &Endpoint) -> Option<Gtids> {
        let dialect = Dialect::MariaDb;
        let answers = self.told_beyond(member, dialect.look()).await.ok()?;
        let seen = Status::read(dialect, &answers).ok()?;
        let receives = seen.replication.replica.as_ref()?.receives();
        (receives && seen.acknowledges).then(|| seen.replication.all())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadlock_needs_the_same_delivered_transactions_twice_in_a_row() {
        let (mut lost, now) = (LostAcks::default(), Instant::now());
        let mut check = |text: Option<&str>| {
            let delivered = text.and_then(|text| Gtids::read(Dialect::MariaDb, text));
            lost.is_deadlock(delivered, now)
        };
        assert!(!check(None) && !check(None));
        assert!(!check(Some("0-1-7")) && !check(Some("0-1-8")));
        assert!(!check(None) && !check(Some("0-1-8")));
        assert!(check(Some("0-1-8")));
    }
}
