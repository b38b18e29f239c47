//! Handles commits that wait for replicas.
//!
//! No client may be told that such a commit succeeded. Three cases need help:
//!
//! * An orderly stop of MySQL reports success for waiting commits if exactly one replica is
//!   missing. So while too few are attached, the agent makes MySQL wait for one more than needed.
//!   MySQL then disconnects its clients and goes on waiting, and the agent kills it.
//! * A copy of all data waits for running commits. If these wait for the replica that the copy is
//!   for, this is a deadlock. The agent disconnects the clients once, and the copy continues.
//! * A replica acknowledges a transaction only on the connection over which it received it. If that
//!   connection breaks first, the acknowledgement is lost. The next commit makes up for it, so in
//!   MySQL the agent sends one. In MariaDB that commit would wait behind the first. This deadlock
//!   stops every write, so the agent disconnects the clients.

use std::time::Duration;

use tenure_agent::driver::health::Every;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_core::Endpoint;
use tokio::time::Instant;

use crate::connection::{Connections, On};
use crate::facts::Deadlock;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::rows;
use crate::facts::status::Status;
use crate::sql;

/// How long replicas may take to attach to a new primary before they count as missing.
const ATTACH_WITHIN: Duration = Duration::from_secs(2);
/// How often the agent checks for a deadlock. It acts if two checks in a row find the same.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// MySQL disconnects its clients 2 s after it is told to stop. A kill before that is not needed.
const STOPS_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct AckWaits {
    /// Since when too few replicas are attached.
    alone_since: Option<Instant>,
    had_replicas: bool,
    check: Every,
    /// What the primary had logged at the previous check, if that check found a deadlock.
    suspected: Option<Gtids>,
    /// The server's process, if it would hang in an orderly stop. `refused_since` says since when
    /// its port is closed.
    pub(crate) process: Option<LocalProcess>,
    refused_since: Option<Instant>,
}

impl AckWaits {
    /// The number of replicas that commits must wait for: `acks`, or one more while too few
    /// replicas are attached.
    fn count(&mut self, acks: u32, clients: u64, now: Instant) -> u64 {
        let acks = u64::from(acks);
        if clients >= acks {
            self.alone_since = None;
            self.had_replicas = true;
            return acks;
        }
        let since = *self.alone_since.get_or_insert(now);
        // Give replicas time to attach to a new primary. If the agent raised the number at once,
        // commits would still wait after enough replicas had attached.
        let is_alone = self.had_replicas || now >= since + ATTACH_WITHIN;
        acks + u64::from(is_alone)
    }

    /// How many replicas MySQL must wait for now.
    pub(crate) fn wanted_count(
        &mut self,
        connections: &Connections,
        own: &Status,
        acks: u32,
    ) -> u64 {
        let wanted = self.count(acks, own.semi.clients, Instant::now());
        let process = connections
            .watching
            .as_ref()
            .and_then(|connection| connection.process.clone());
        self.process = process
            .filter(|_| wanted > u64::from(acks))
            .map(|process| process.local);
        self.refused_since = None;
        wanted
    }

    /// Why commits would wait for ever. `members` is empty unless the probe's commit waits for
    /// replicas.
    pub(crate) async fn deadlock(
        &mut self,
        connections: &mut Connections,
        own: &Status,
        acks: u32,
        members: &[Endpoint],
    ) -> Option<Deadlock> {
        if !self.check.is_due(CHECK_EVERY) {
            return None;
        }
        let logged = own.data().gtids;
        let (is_found, deadlock) = if own.semi.clients < u64::from(acks) {
            (blocks_a_copy(connections).await, Deadlock::Copy)
        } else {
            (
                is_delivered(connections, own.dialect, &logged, members).await,
                Deadlock::LostAcks,
            )
        };
        // One more commit harms nobody, so it needs no second check.
        if deadlock == Deadlock::LostAcks && own.dialect == Dialect::MySql {
            return is_found.then_some(deadlock);
        }
        let done = is_found.then(|| own.replication.done.clone());
        self.is_confirmed(done).then_some(deadlock)
    }

    /// Records a check. True if the previous one found the same.
    fn is_confirmed(&mut self, found: Option<Gtids>) -> bool {
        let before = std::mem::replace(&mut self.suspected, found);
        before.is_some() && before == self.suspected
    }

    /// Records that the port refuses connections. True if MySQL was told to stop but still waits
    /// for replicas.
    pub(super) fn is_lingering(&mut self) -> bool {
        self.process.is_some()
            && self
                .refused_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                >= STOPS_WITHIN
    }
}

async fn blocks_a_copy(connections: &mut Connections) -> bool {
    let answers = connections
        .query(On::Watching, &sql::waiting_commits_and_copies())
        .await
        .unwrap_or_default();
    let has = |column| {
        rows(&answers, 0)
            .iter()
            .any(|row| row.number(column) > Some(0))
    };
    has("commits") && has("copies")
}

/// Whether the replicas have received these transactions. A replica that lacks some will still
/// acknowledge them. Replicas that do not answer or do not acknowledge do not count.
async fn is_delivered(
    connections: &mut Connections,
    dialect: Dialect,
    logged: &Gtids,
    members: &[Endpoint],
) -> bool {
    let mut is_delivered = false;
    for member in members {
        let seen = connections.glance(member, dialect).await;
        match seen.filter(|status| {
            status.semi.acknowledges && status.replica().is_some_and(|replica| replica.receives())
        }) {
            Some(seen) if seen.replication.all().has_all_of(logged) => is_delivered = true,
            Some(_) => return false,
            None => {}
        }
    }
    is_delivered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_wait_for_one_more_while_too_few_are_attached() {
        let mut waits = AckWaits::default();
        let now = Instant::now();
        assert_eq!(waits.count(1, 0, now), 1);
        assert_eq!(waits.count(1, 0, now + ATTACH_WITHIN), 2);
        assert_eq!(waits.count(1, 1, now + ATTACH_WITHIN), 1);
        assert_eq!(waits.count(1, 0, now + ATTACH_WITHIN), 2);
        assert_eq!((waits.count(2, 2, now), waits.count(2, 1, now)), (2, 3));
        // MySQL reports success when `clients == count - 1`.
        assert_eq!(waits.count(2, 0, now), 3);
    }

    #[test]
    fn a_deadlock_needs_the_same_delivered_transactions_twice_in_a_row() {
        let mut waits = AckWaits::default();
        let mut check = |text: Option<&str>| {
            let delivered = text.and_then(|text| Gtids::read(Dialect::MariaDb, text));
            waits.is_confirmed(delivered)
        };
        assert!(!check(None) && !check(None));
        assert!(!check(Some("0-1-7")) && !check(Some("0-1-8")));
        assert!(!check(None) && !check(Some("0-1-8")));
        assert!(check(Some("0-1-8")));
    }
}
