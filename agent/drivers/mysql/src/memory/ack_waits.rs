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

use tenure_core::values::{Millis, Moment};

use super::timer::Timer;
use crate::facts::Deadlock;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::status::Status;

/// How long replicas may take to attach to a new primary before they count as missing.
const ATTACH_WITHIN: Millis = Millis(2_000);
/// How often the agent checks for a deadlock. It acts if two checks in a row find the same.
const CHECK_EVERY: Millis = Millis(1_000);
/// MySQL disconnects its clients 2 s after it is told to stop. A kill before that is not needed.
const STOPS_WITHIN: Millis = Millis(5_000);

#[derive(Debug, Clone, Default)]
pub(crate) struct AckWaits {
    /// Since when too few replicas are attached.
    alone_since: Option<Moment>,
    had_replicas: bool,
    check: Timer,
    /// What the primary had logged at the previous check, if that check found a deadlock.
    suspected: Option<Gtids>,
    /// Whether the server would hang in an orderly stop, and since when its port is closed.
    would_hang: bool,
    refused_since: Option<Moment>,
}

impl AckWaits {
    /// The number of replicas that commits must wait for: `acks`, or one more while too few
    /// replicas are attached.
    fn count(&mut self, acks: u32, clients: u64, now: Moment) -> u64 {
        let acks = u64::from(acks);
        if clients >= acks {
            self.alone_since = None;
            self.had_replicas = true;
            return acks;
        }
        let since = *self.alone_since.get_or_insert(now);
        // Give replicas time to attach to a new primary. If the agent raised the number at once,
        // commits would still wait after enough replicas had attached.
        let is_alone = self.had_replicas || now.since(since) >= ATTACH_WITHIN;
        acks + u64::from(is_alone)
    }

    /// How many replicas MySQL must wait for now.
    pub(super) fn wanted_count(&mut self, own: &Status, acks: u32, now: Moment) -> u64 {
        let wanted = self.count(acks, own.semi.clients, now);
        self.would_hang = wanted > u64::from(acks);
        self.refused_since = None;
        wanted
    }

    /// Whether it is time to look for a deadlock.
    pub(super) fn is_check_due(&mut self, now: Moment) -> bool {
        self.check.is_due(CHECK_EVERY, now)
    }

    /// Records a check while too few replicas are attached. Says whether commits would wait for
    /// ever.
    pub(super) fn blocked_copy(&mut self, own: &Status, is_blocked: bool) -> Option<Deadlock> {
        let done = is_blocked.then(|| own.replication.done.clone());
        self.is_confirmed(done).then_some(Deadlock::Copy)
    }

    /// Records a check while enough replicas are attached. `members` is empty unless the probe's
    /// commit waits for replicas.
    pub(super) fn lost_acks(&mut self, own: &Status, members: &[Status]) -> Option<Deadlock> {
        let is_found = is_delivered(&own.data().gtids, members);
        // One more commit harms nobody, so it needs no second check.
        let is_certain = match own.dialect {
            Dialect::MySql => is_found,
            Dialect::MariaDb => self.is_confirmed(is_found.then(|| own.replication.done.clone())),
        };
        is_certain.then_some(Deadlock::LostAcks)
    }

    /// Records a check. True if the previous one found the same.
    fn is_confirmed(&mut self, found: Option<Gtids>) -> bool {
        let before = std::mem::replace(&mut self.suspected, found);
        before.is_some() && before == self.suspected
    }

    /// Records that the port refuses connections. True if MySQL was told to stop but still waits
    /// for replicas.
    pub(super) fn is_lingering(&mut self, now: Moment) -> bool {
        self.would_hang && now.since(*self.refused_since.get_or_insert(now)) >= STOPS_WITHIN
    }

    /// Notes that the agent kills the process. It tries that once.
    pub(super) fn note_kill(&mut self) {
        self.would_hang = false;
    }
}

/// Whether the replicas have received these transactions. A replica that lacks some will still
/// acknowledge them. Replicas that do not acknowledge do not count.
fn is_delivered(logged: &Gtids, members: &[Status]) -> bool {
    let acknowledges = |member: &&Status| {
        member.semi.acknowledges && member.replica().is_some_and(|replica| replica.receives())
    };
    let mut counted = members.iter().filter(acknowledges).peekable();
    counted.peek().is_some() && counted.all(|member| member.replication.all().has_all_of(logged))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_wait_for_one_more_while_too_few_are_attached() {
        let mut waits = AckWaits::default();
        let now = Moment(0);
        assert_eq!(waits.count(1, 0, now), 1);
        assert_eq!(waits.count(1, 0, now.after(ATTACH_WITHIN)), 2);
        assert_eq!(waits.count(1, 1, now.after(ATTACH_WITHIN)), 1);
        assert_eq!(waits.count(1, 0, now.after(ATTACH_WITHIN)), 2);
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
