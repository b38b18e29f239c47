//! Handles commits that wait for replicas while too few are attached. It also keeps other settings as the
//! agent has set them.
//!
//! No client may be told that such a commit succeeded. Two cases need help:
//!
//! * An orderly stop of MySQL reports success for waiting commits if exactly one replica is missing. So while
//!   too few are attached, the agent makes MySQL wait for one more than needed. MySQL then disconnects its
//!   clients and goes on waiting, and the agent kills it.
//! * A copy of all data waits for running commits. If these wait for the replica that the copy is for, this
//!   is a deadlock. The agent disconnects the clients once, and the copy continues.

use std::time::Duration;

use tokio::time::Instant;

use super::super::pid::LocalProcess;
use super::dialect::Dialect;
use super::lost_acks::LostAcks;
use super::semisync::SemiSync;
use super::status::Status;
use super::{AssignedRole, Mysql};

/// How long replicas may take to attach to a new primary before they count as missing.
const ATTACH_WITHIN: Duration = Duration::from_secs(2);
/// How often the agent checks whether a copy waits for commits. It acts if two checks in a row find that.
const COPY_EVERY: Duration = Duration::from_secs(1);
/// MySQL disconnects its clients 2 s after it is told to stop. A kill before that is not needed.
const STOPS_WITHIN: Duration = Duration::from_secs(5);
const KILLED_WITHIN: Duration = Duration::from_secs(2);
/// How long after a fence its last statement may still take effect.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);

/// Counts the commits that wait for a replica, and the copies that wait for a commit.
const COPIES: &str = "SELECT SUM(STATE LIKE '%semi-sync ACK%') AS commits, \
     SUM(COMMAND = 'clone' AND STATE = 'starting' \
     OR INFO LIKE 'BACKUP STAGE%' AND STATE LIKE 'Waiting for%') AS copies \
     FROM information_schema.PROCESSLIST";

#[derive(Debug, Default)]
pub(super) struct AckWaits {
    /// Since when too few replicas are attached.
    alone_since: Option<Instant>,
    had_replicas: bool,
    /// When the agent last checked for a waiting copy, and whether it found one.
    copies: Option<(Instant, bool)>,
    /// When the agent last disconnected clients.
    cut_off: Option<Instant>,
    /// The server's process, if it would hang in an orderly stop. `refused_since` says since when its port is closed.
    process: Option<LocalProcess>,
    refused_since: Option<Instant>,
    pub(super) lost_acks: LostAcks,
}

impl AckWaits {
    pub(super) fn cuts_off(&mut self) {
        self.cut_off = Some(Instant::now());
    }

    /// The number of replicas that commits must wait for: `acks`, or one more while too few replicas are attached.
    fn count(&mut self, acks: u32, clients: u64, now: Instant) -> u64 {
        let acks = u64::from(acks);
        if clients >= acks {
            self.alone_since = None;
            self.had_replicas = true;
            return acks;
        }
        let since = *self.alone_since.get_or_insert(now);
        // Give replicas time to attach to a new primary. If the agent raised the number at once, commits would still
        // wait after enough replicas had attached.
        let is_alone = self.had_replicas || now >= since + ATTACH_WITHIN;
        acks + u64::from(is_alone)
    }

    /// Whether two checks in a row found a waiting copy.
    fn blocks_copy(&mut self, waits: bool, now: Instant) -> bool {
        let before = self.copies.replace((now, waits));
        waits && before.is_some_and(|(_, waited)| waited)
    }
}

impl Mysql {
    /// Repairs settings that differ from what the agent has set.
    pub(super) async fn keep_as_set(&mut self, dialect: Dialect, seen: &Status) {
        if dialect == Dialect::MySql {
            self.keep_sealed(dialect, seen).await;
        }
        let acks = match self.assigned {
            Some(AssignedRole::Primary { acks }) if acks > 0 && !seen.read_only => acks,
            Some(AssignedRole::Primary { .. } | AssignedRole::Replica) | None => {
                self.waits = AckWaits {
                    cut_off: self.waits.cut_off,
                    ..AckWaits::default()
                };
                return;
            }
        };
        if self.adoption.is_some() {
            return;
        }
        if dialect == Dialect::MySql {
            self.keep_count(acks, &seen.semi).await;
        }
        if seen.semi.clients < u64::from(acks) {
            self.let_copy_pass(dialect, acks).await;
        } else if dialect == Dialect::MariaDb {
            let logged = &seen.replication.done;
            self.end_waits_for_lost_acks(acks, logged).await;
        }
    }

    /// Keeps administrators from writing to a read-only MySQL, and lets clients in after a fence. The next
    /// observation retries what fails.
    async fn keep_sealed(&mut self, dialect: Dialect, seen: &Status) {
        let ours = self.waits.cut_off;
        let waits = match self.assigned {
            Some(AssignedRole::Primary { acks }) => seen.semi.gap(acks).is_none(),
            Some(AssignedRole::Replica) | None => true,
        };
        // Let clients in only if the instance is read-only or commits wait. Otherwise a commit would succeed
        // without a replica.
        let is_safe = seen.offline && (seen.read_only || waits);
        if let (true, Some(since), Some(let_in)) = (is_safe, ours, dialect.let_in()) {
            let _ = self.send("letting clients in after a fence", let_in).await;
            if since.elapsed() > CUT_OFF_FOR {
                self.waits.cut_off = None;
            }
        } else if ours.is_some_and(|since| since.elapsed() > CUT_OFF_FOR) {
            self.waits.cut_off = None;
        }
        // Super-read-only would block a copy of the data. It would block a promotion too, but no observation runs
        // during a promotion.
        if seen.read_only && !seen.sealed && self.supervisor.managed && self.copying.is_none() {
            let what = "the switch to super-read-only";
            let _ = self.send(what, dialect.close()).await;
        }
    }

    async fn keep_count(&mut self, acks: u32, semi: &SemiSync) {
        let wanted = self.waits.count(acks, semi.clients, Instant::now());
        let is_raised = wanted > u64::from(acks);
        let process = self.watching.as_ref().and_then(|it| it.process.clone());
        self.waits.process = process.filter(|_| is_raised).map(|it| it.local);
        self.waits.refused_since = None;
        if semi.enabled && semi.count != wanted {
            let text = format!("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = {wanted}");
            let what = "setting how many replicas commits wait for";
            let _ = self.send(what, &text).await;
        }
    }

    /// Breaks a deadlock: ends the commits that block a copy of all data while they wait for a replica.
    async fn let_copy_pass(&mut self, dialect: Dialect, acks: u32) {
        let now = Instant::now();
        if matches!(self.waits.copies, Some((at, _)) if now < at + COPY_EVERY) {
            return;
        }
        let Ok(answers) = self.send("the query for waiting copies", COPIES).await else {
            return;
        };
        let row = answers.first().and_then(|rows| rows.first());
        let some = |column| row.and_then(|row| row.number(column)).unwrap_or(0) > 0;
        if !self
            .waits
            .blocks_copy(some("commits") && some("copies"), now)
        {
            return;
        }
        tracing::info!(
            "a copy of all data and commits that wait for a replica are in a deadlock: ending the commits"
        );
        self.end_waiting_commits(dialect, acks).await;
    }

    /// Disconnects the clients, so that their commits end without an answer. Then lets writes in again.
    pub(super) async fn end_waiting_commits(&mut self, dialect: Dialect, acks: u32) {
        let text = match self.close(dialect, false).await {
            Ok(_) => format!("{}; {}", dialect.semi_sync(acks), dialect.open()),
            // The fence failed, for example behind a long rollback. At least make commits wait for replicas again.
            Err(_) => dialect.semi_sync(acks),
        };
        // If the instance stays read-only, the next observation shows that, and the leader promotes the instance again.
        let _ = self.send("letting writes in again", &text).await;
    }

    /// Kills MySQL if it was told to stop but still waits for replicas.
    pub(super) async fn end_lingering(&mut self) {
        let Some(process) = &self.waits.process else {
            return;
        };
        let since = *self.waits.refused_since.get_or_insert_with(Instant::now);
        if since.elapsed() < STOPS_WITHIN {
            return;
        }
        let killed = process.kill(KILLED_WITHIN).await;
        tracing::info!(
            ?killed,
            "MySQL was told to stop while commits waited for replicas, so the agent tried to kill it"
        );
        self.waits.process = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_wait_for_one_more_while_too_few_are_attached() {
        let (mut waits, now) = (AckWaits::default(), Instant::now());
        assert_eq!(waits.count(1, 0, now), 1);
        assert_eq!(waits.count(1, 0, now + ATTACH_WITHIN), 2);
        assert_eq!(waits.count(1, 1, now + ATTACH_WITHIN), 1);
        assert_eq!(waits.count(1, 0, now + ATTACH_WITHIN), 2);
        assert_eq!((waits.count(2, 2, now), waits.count(2, 1, now)), (2, 3));
        // MySQL reports success when `clients == count - 1`.
        assert_eq!(waits.count(2, 0, now), 3);
    }

    #[test]
    fn a_copy_counts_as_blocked_only_after_two_checks_in_a_row() {
        let (mut waits, now) = (AckWaits::default(), Instant::now());
        assert!(!waits.blocks_copy(true, now) && !waits.blocks_copy(false, now));
        assert!(!waits.blocks_copy(true, now) && waits.blocks_copy(true, now));
    }
}
