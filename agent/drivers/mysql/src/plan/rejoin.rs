//! What happens to a former primary or a replica that returns with writes of its own.
//!
//! Such writes are *errant transactions*: the instance has them, and its primary does not. A
//! primary that crashes has usually logged a few that no replica received, and an operator may have
//! written to a replica. The instance cannot follow while it has them. It stays read-only, and
//! `replica.rs` lets it stand still and compares the histories. Then:
//!
//! 1. **The agent saves them** ([`Step::SaveTail`]). It copies them from the binary logs into a
//!    file in `save_dir`, which the receipt names. Nothing ever replays that file. Only a server
//!    without any data skips this, and with `on_diverged = "block"` the transactions are only
//!    counted.
//! 2. **If they changed no data**, like the agent's own test writes or a `FLUSH`, the data stay. In
//!    MySQL the primary commits their GTIDs as empty transactions ([`Step::CommitEmpty`]).
//!    Otherwise the agent keeps the binary logs, and resets them to the fork ([`Step::Rewind`]).
//! 3. **If they changed data**, the agent replaces all data with a copy of the primary
//!    ([`Step::Copy`]). The instance has no position until the agent has verified that copy, and an
//!    interrupted copy is made again.
//! 4. **The instance stays fenced until an operator decides** if `on_diverged` is `block`, or if
//!    its logs no longer have all those transactions and a copy would not keep the old data.
//!    Promise 11: nothing is destroyed on a guess.
//!
//! A copy begins only at a reader. A member asks the leader first ([`Step::AskForCopy`]), and goes
//! on acknowledging if it can, until the primary can do without it.
//!
//! The agent also copies all data to an instance whose GTIDs do not describe its data
//! ([`Suspicion`]), that is empty, or that needs logs which the primary has purged. The rewind and
//! the copy are destructive steps, so the journal records each of them first.

use tenure_core::store::{Next, Planned, Precondition, StepKind, StoreVersion};
use tenure_core::{CopyNeed, Endpoint, Rejoin, wording};

use super::replica::Choice;
use super::{COPY, RESEED, REWIND, Step, destroy, reset, take};
use crate::facts::accounts::REPLICA_PREFIX;
use crate::facts::comparison::{Comparison, compare};
use crate::facts::gtid::Gtids;
use crate::facts::lineage::SCHEMA;
use crate::facts::status::Status;
use crate::facts::{CopyMethod, Suspicion, Tail, TailKey};

/// The most empty commits for one instance. Each waits for the primary's disk and for a replica.
const EMPTY_COMMITS_MAX: u64 = 256;

impl Choice<'_> {
    /// Saves the transactions that only this instance has, and removes the difference.
    pub(super) fn with_own_transactions(&self, found: Option<Comparison>) -> Next<Step> {
        if let Some(wait) = self.with_outdated_goal() {
            return wait;
        }
        let facts = self.facts;
        let own = &self.facts.own;
        if self.has_no_data() {
            return reset(self.epoch);
        }
        let key = TailKey::of(own, found.as_ref());
        let alone = &key.own;
        let Some((_, tail)) = facts.tail.as_ref().filter(|(saved, _)| *saved == key) else {
            // With `on_diverged = "block"` the step only counts the transactions.
            let room = facts
                .room
                .for_tail
                .clone()
                .filter(|_| facts.settings.may_resync);
            let saving = Planned::new(StepKind::Role, Step::SaveTail(self.epoch, found));
            return Next::Take(saving.needing(room));
        };
        let errant = match &found {
            Some(found) if found.fork.is_empty() => format!("up to {alone}"),
            Some(found) => format!("up to {alone}, after {}", found.fork),
            None => format!("up to {alone}, nothing in common with the primary"),
        };
        let rejoin = found
            .as_ref()
            .map_or(Rejoin::NotCompared, |found| found.rejoin);
        // Data of another history have no position in this one, whatever their transactions have
        // changed.
        let is_related =
            |found: &Comparison| !found.fork.is_empty() || own.lineage.epoch().is_none();
        if let Some(found) = found.filter(|found| tail.is_harmless() && is_related(found)) {
            return self.without_a_copy(&found);
        }
        let here = &facts.settings.endpoint;
        let primary = self.primary;
        let error = if !tail.is_complete {
            format!(
                "{here} has errant transactions that {primary} lacks ({errant}), and its binary logs no longer have \
                 them all, or are encrypted"
            )
        } else if tail.has_gap {
            format!(
                "{here} lacks transactions of {primary}, because it has logged errant transactions of its own \
                 ({errant})"
            )
        } else {
            format!(
                "{here} has {} that {primary} lacks ({errant})",
                wording::counted(tail.transactions, "errant transaction")
            )
        };
        if !tail.is_complete && !facts.settings.copy_method.keeps_old_data() {
            return Next::Blocked(format!("{error}. Save what you need, then run {RESEED}"));
        }
        if !facts.settings.may_resync {
            return Next::Blocked(format!(
                "{error}, and on_diverged is \"block\". Save what you need and run {RESEED}, or set \
                 on_diverged = \"save-and-resync\""
            ));
        }
        self.copying(
            "it has transactions that the primary lacks",
            Some((rejoin, saved(tail, &errant))),
        )
    }

    /// An agent that is cut off from the servers keeps an old goal, and a later primary at the same
    /// endpoint may have started empty. This instance would then have the last copy of the data,
    /// which neither the agent nor an operator should replace. None if the goal is current.
    fn with_outdated_goal(&self) -> Option<Next<Step>> {
        let primary = self.primary;
        // A dump may have brought the primary an epoch of another cluster, which the goal would
        // never catch up with. So an instance does not wait if it records that epoch too, or if it
        // has nothing to lose.
        let known = match self.facts.own.lineage.epoch() {
            Some(recorded) => recorded.max(self.epoch.0),
            None if self.has_no_data() => return None,
            None => self.epoch.0,
        };
        (self.theirs.status.lineage.epoch() > Some(known)).then(|| {
            Next::NotYet(format!(
                "waiting to hear from the servers, because {primary} is the primary of a later epoch than {}",
                self.epoch
            ))
        })
    }

    /// Whether the instance is known to have no schema except the agent's own.
    fn has_no_data(&self) -> bool {
        let schemas = self.facts.schemas.as_ref();
        schemas.is_some_and(|all| all.iter().all(|schema| schema == SCHEMA))
    }

    /// Removes a difference that changes only the agent's own tables. The primary's transactions
    /// overwrite those.
    fn without_a_copy(&self, found: &Comparison) -> Next<Step> {
        let own = &self.facts.own;
        let theirs = &self.theirs.status;
        // The rows of epochs that ended before they reached a replica.
        let oldest = theirs.lineage.changes().last().map(|change| change.epoch);
        let epochs = own.lineage.changes().iter().map(|change| change.epoch);
        if let Some(epoch) = epochs
            .filter(|epoch| Some(*epoch) > oldest)
            .find(|epoch| !theirs.lineage.has(*epoch))
        {
            return take(Step::DeleteEpoch(epoch));
        }
        // This keeps the binary logs. It is impossible while commits wait for this very replica.
        let can_commit = !theirs.semi.enabled || theirs.semi.clients >= theirs.semi.count;
        // The primary may have used one of these GTIDs again, for a transaction that the replica
        // would then skip.
        let are_unused = found.own.without(&theirs.data().gtids) == found.own;
        if let Some(each) = found
            .own
            .each(EMPTY_COMMITS_MAX)
            .filter(|_| can_commit && are_unused)
        {
            return take(Step::CommitEmpty(self.primary.clone(), each));
        }
        if let Some(replica) = own
            .replica()
            .filter(|replica| replica.applies || replica.has_receiver())
        {
            return take(if replica.has_receiver() {
                Step::StopReceiver
            } else {
                Step::StopApplier
            });
        }
        let rejoin = if theirs.data().gtids.count() > found.fork.count() {
            Rejoin::Behind
        } else {
            Rejoin::Identical
        };
        let said = "it has no extra writes, except writes of the agent".to_owned();
        let why = format!("only they have {}, which changed no data", found.own);
        let step = Step::Rewind(found.fork.clone(), (rejoin, said));
        let rewind = destroy(REWIND, &why, self.epoch, &found.fork, step);
        Next::Take(rewind.needing(self.facts.room.for_logs.clone()))
    }

    /// Copies all data to an instance that has no transactions of its own.
    pub(super) fn copy(&self, why: &str) -> Next<Step> {
        if let Some(wait) = self.with_outdated_goal() {
            return wait;
        }
        if self.facts.settings.may_resync {
            self.copying(
                why,
                self.facts.was_primary().then(|| {
                    (
                        Rejoin::NotCompared,
                        format!("all data was copied from the primary, because {why}"),
                    )
                }),
            )
        } else {
            Next::Blocked(format!(
                "{why}, and on_diverged is \"block\". Save what you need, then run {RESEED}"
            ))
        }
    }

    /// Copies all data, whatever the instance has. The operator has accepted their loss.
    pub(super) fn on_order(&self) -> Next<Step> {
        if let Some(wait) = self.with_outdated_goal() {
            return wait;
        }
        let why = "an operator has ordered it";
        let said = format!("all data was copied from the primary, because {why}");
        self.copying(
            why,
            self.facts
                .was_primary()
                .then_some((Rejoin::NotCompared, said)),
        )
    }

    fn copying(&self, why: &str, result: Option<(Rejoin, String)>) -> Next<Step> {
        let facts = self.facts;
        if let Some(error) = &facts.copy.failure {
            return Next::NotYet(format!(
                "the latest copy failed, and the agent will try again ({error})"
            ));
        }
        let mut needs = Vec::new();
        if facts.settings.copy_method == CopyMethod::ClonePlugin {
            let theirs = &self.theirs.status;
            needs.extend(not_older(&facts.settings.endpoint, &facts.own, theirs));
            needs.extend(not_older(self.primary, theirs, &facts.own));
        }
        if facts.must_keep_logs() {
            needs.extend(facts.room.for_logs.clone());
        }
        needs.extend(facts.room.for_copy.clone());
        if facts.settings.can_be_reader && !facts.is_reader() {
            return self.asking_for_copy(why, needs);
        }
        let datadir = facts.own.values.text("datadir");
        let step = Step::Copy(self.primary.clone(), result);
        // An interruption may change the reason, but the retry is still the same act.
        let planned = match self
            .attempt
            .open_intent
            .as_ref()
            .filter(|intent| intent.what == COPY)
        {
            Some(open) => Planned::new(StepKind::Destructive(open.clone()), step),
            None => destroy(COPY, why, self.epoch, datadir, step),
        };
        Next::Take(planned.needing(needs))
    }

    /// A copy that could not begin is not asked for, because the replica would leave for nothing.
    fn asking_for_copy(&self, why: &str, needs: Vec<Precondition>) -> Next<Step> {
        let need = match self.facts.acknowledges_to(self.primary) {
            true => CopyNeed::Soon,
            false => CopyNeed::ToFollow,
        };
        let noted = self.facts.notes.needs_copy;
        if noted == Some(need) || noted == Some(CopyNeed::ToFollow) {
            return Next::NotYet(format!(
                "this instance needs a copy of all data, because {why}. The copy begins once the primary can do \
                 without its acknowledgements"
            ));
        }
        Next::Take(Planned::new(StepKind::Routine, Step::AskForCopy(need)).needing(needs))
    }

    pub(super) fn with_purged_logs(&self) -> Next<Step> {
        // Promise 11: its old data are what a delayed replica is kept for.
        if self
            .facts
            .replica()
            .is_some_and(|replica| replica.delay_s > 0)
        {
            return Next::Blocked(format!(
                "the primary {} has purged binary logs that this delayed replica needs. Once you can do without its old \
                 data, run {RESEED}, and set the delay again",
                self.primary
            ));
        }
        if !self.facts.notes.may_be_importing {
            return self.copy("the primary has purged binary logs that this instance needs");
        }
        Next::Blocked(format!(
            "the primary {} has transactions that are in no binary log, as during an import, and a copy made now \
             could miss the rest of the import. Once the import has ended, run `STOP REPLICA` on {}, and the agent \
             copies all data",
            self.primary, self.facts.settings.endpoint
        ))
    }

    pub(super) fn with_suspicion(&self, suspicion: &Suspicion) -> Next<Step> {
        if let Some(wait) = self.with_outdated_goal() {
            return wait;
        }
        let facts = self.facts;
        let primary = self.primary;
        let never_waited = facts
            .notes
            .primary_role()
            .is_some_and(|role| role.acks == 0);
        match suspicion {
            Suspicion::Filtered(filter) => {
                self.copying(&format!("its filter {filter} left transactions out"), None)
            }
            // The reset has deleted the logs, so nothing shows which commits never reached a
            // replica.
            Suspicion::Shrunk if never_waited && !facts.settings.copy_method.keeps_old_data() => {
                Next::Blocked(format!(
                    "the GTID set of {} was reset, and it may have commits that the primary {primary} lacks. Save \
                     what you need, then run {RESEED}",
                    facts.settings.endpoint
                ))
            }
            Suspicion::Shrunk => self.copy("somebody has reset its GTID set"),
            Suspicion::LogClosed
                if facts.was_primary() && !facts.settings.copy_method.keeps_old_data() =>
            {
                Next::Blocked(format!(
                    "{} had turned its binary log off, and may have commits that the primary {primary} lacks. Save what \
                     you need, then run {RESEED}",
                    facts.settings.endpoint
                ))
            }
            Suspicion::LogClosed => self.copy("it had turned its binary log off"),
            Suspicion::NoPositionTable => self.copy("it has lost the table mysql.gtid_slave_pos"),
            Suspicion::BadCopy(why) => self.copy(why),
        }
    }

    /// Copies all data to an empty instance, whatever `on_diverged` says: it has nothing to lose.
    pub(super) fn seed(&self) -> Next<Step> {
        self.with_outdated_goal()
            .unwrap_or_else(|| self.copying("it is empty, and the primary has data", None))
    }

    /// Handles a MariaDB that has applied more than its binary log shows. Positions are read from
    /// that log, so the instance would seem to lack `unlogged`, and would serve a log with a gap.
    pub(super) fn with_unlogged(&self, unlogged: &Gtids) -> Next<Step> {
        let own = &self.facts.own;
        let mut data = own.data();
        data.gtids = data.gtids.with(unlogged);
        data.written = format!("{},{unlogged}", data.written);
        let found = compare(own.dialect, &data, &self.theirs.status.data());
        let Some(found) = found.filter(|found| found.own.is_empty()) else {
            return Next::Blocked(format!(
                "{} has applied transactions that are not in its binary log (up to {unlogged}), and it has \
                 transactions that {} lacks. Save what you need, then run {RESEED}",
                self.facts.settings.endpoint, self.primary
            ));
        };
        // Both agreed when the agent attached it. Either may be wrong now, as after a restore.
        if own
            .replica()
            .is_some_and(|link| link.user.starts_with(REPLICA_PREFIX))
        {
            return self.copy("its gtid_slave_pos is ahead of its binary log");
        }
        let why = format!("they lack transactions that it has applied, up to {unlogged}");
        let result = (found.rejoin, "it has no extra writes".to_owned());
        let step = Step::Rewind(data.gtids.clone(), result);
        let reset = destroy(REWIND, &why, self.epoch, &data.gtids, step);
        Next::Take(reset.needing(self.facts.room.for_logs.clone()))
    }

    /// Sets the position of an instance that has data but no GTIDs: after an interrupted rewind, or
    /// after a copy.
    pub(super) fn with_empty_log(&self) -> Next<Step> {
        let facts = self.facts;
        let rewind = self
            .attempt
            .open_intent
            .as_ref()
            .filter(|intent| intent.what == REWIND);
        let fork = rewind.and_then(|intent| Gtids::read(facts.own.dialect, &intent.detail));
        // A copy that has replicated since is beyond the position in its file.
        let copied = facts
            .copy
            .copied_up_to
            .as_ref()
            .map(|copied| match facts.own.replica() {
                Some(_) => copied.with(&facts.own.replication.follows_from),
                None => copied.clone(),
            });
        match fork.or(copied) {
            Some(gtids) => take(Step::SetPosition(gtids)),
            None => Next::Blocked(format!(
                "{} has data but an empty binary log, so its position is not known. Set gtid_binlog_state and \
                 gtid_slave_pos (gtid_purged in MySQL) to the position of its data, or run {RESEED}",
                facts.settings.endpoint
            )),
        }
    }
}

/// MySQL clones only within one release series, so neither end may be older than the other.
fn not_older(instance: &Endpoint, found: &Status, other: &Status) -> Option<Precondition> {
    let version = |status: &Status| StoreVersion::parse(status.values.text("version"));
    Some(Precondition::Version {
        instance: instance.clone(),
        at_least: version(other)?,
        found: version(found),
    })
}

/// What the agent did with the transactions that only this instance had.
fn saved(tail: &Tail, errant: &str) -> String {
    let rest = if tail.is_complete {
        ""
    } else {
        "; the others are only in its old data directory"
    };
    match &tail.path {
        Some(path) => format!(
            "{} ({errant}, {}) saved to {}{rest}",
            wording::counted(tail.transactions, "transaction"),
            wording::size(tail.bytes),
            path.display()
        ),
        None if tail.is_harmless() => {
            format!("nothing was saved, because its errant transactions ({errant}) changed no data")
        }
        None if tail.has_gap => format!(
            "this instance lacked transactions of the primary, because it had logged errant transactions ({errant}), \
             which changed no data"
        ),
        None => format!(
            "nothing was saved, because this instance's binary logs no longer have its errant transactions \
             ({errant}), or are encrypted{rest}"
        ),
    }
}
