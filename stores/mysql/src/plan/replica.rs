//! The steps towards a replica. The agent first compares the histories, and saves the transactions that only this
//! instance has.
//!
//! A server discards its relay log if it changes its primary while both threads are stopped. But the replica has
//! acknowledged what is in there. So it first applies that, or the agent checks that the new primary has it.

use std::time::Duration;

use tenure_agent::driver::reconcile::{Attempt, Next};
use tenure_core::{Endpoint, Epoch, Rejoin, wording};

use super::{COPY, REWIND, Step, await_applied, destroy, reset, still_applying};
use crate::facts::comparison::{Comparison, compare};
use crate::facts::dialect::Dialect;
use crate::facts::lineage::SCHEMA;
use crate::facts::status::Replica;
use crate::facts::{Facts, Primary, Suspicion, Tail, TailKey};

/// How long a replica may take to apply what it received. It acknowledges nothing meanwhile.
const APPLY_TIMEOUT: Duration = Duration::from_millis(50);
const READ_EVERY: Duration = Duration::from_millis(1);
/// How soon the agent retries a replica's failed connection. The server itself would wait for a second.
const RECONNECT_AFTER: Duration = Duration::from_millis(10);
/// The most empty commits for one instance. Each waits for the primary's disk and for a replica.
const EMPTY_COMMITS_MAX: u64 = 256;

/// One choice of a step, once the primary is known to be promoted.
struct Choice<'a> {
    facts: &'a Facts,
    epoch: Epoch,
    primary: &'a Endpoint,
    theirs: &'a Primary,
    attempt: &'a Attempt<Step>,
}

pub(super) fn as_replica(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if !own.read_only {
        return Next::Step(Step::Fence);
    }
    let is_stopped = !facts.was_primary() && own.replica().is_none_or(|it| !it.applies);
    if attempt.in_maintenance && is_stopped && attempt.taken.is_empty() {
        return Next::NotYet(
            "replication stays stopped while the node is in maintenance. `tenure node activate NODE` ends the \
             maintenance".to_owned(),
        );
    }
    if let Some(filter) = facts.replica().and_then(|it| it.filter.as_ref()) {
        return Next::Blocked(filtered(filter));
    }
    // It would bring transactions that the primary lacks, and the server refuses to attach beside it.
    if let Some((name, from)) = &own.replication.channel {
        let what = format!(
            "removing its replication channel '{name}' from {}@{}:{}",
            from.user, from.host, from.port
        );
        return destroy(
            &what,
            "a replica follows only its primary",
            epoch,
            &from.received,
            Step::RemoveChannel(name.clone()),
        );
    }
    let installing = own.semi.plugins.missing();
    if !installing.is_empty() {
        return Next::Step(Step::SetUp(installing));
    }
    let is_promoted = |it: &Primary| !it.status.read_only && it.status.lineage.epoch().is_some();
    let attached = facts
        .attached_to(primary)
        .filter(|_| facts.notes.suspicion.is_none());
    match (&facts.primary, attached) {
        (Some(Ok(theirs)), _) if is_promoted(theirs) => Choice {
            facts,
            epoch,
            primary,
            theirs,
            attempt,
        }
        .next(),
        // The replica goes on as it is, and the next action compares again.
        (_, Some(replica)) => linking(facts, replica, attempt),
        (Some(Err(why)), None) => Next::NotYet(why.to_string()),
        (Some(Ok(_)) | None, None) => Next::NotYet(format!(
            "waiting to replicate from {primary}, which is not promoted yet"
        )),
    }
}

/// The remark that tells an operator about a replication filter.
pub(crate) fn filtered(filter: &str) -> String {
    format!(
        "a replication filter leaves transactions out ({filter}), so this replica cannot be promoted. Remove the \
         filter from its configuration and restart it. The agent then replaces its data with a copy of the primary"
    )
}

/// Starts the stopped threads of an attached replica, and waits briefly for its link.
fn linking(facts: &Facts, replica: &Replica, attempt: &Attempt<Step>) -> Next<Step> {
    let is_untouched = attempt.taken.is_empty();
    // A repair retries an applier that has failed.
    if !replica.applies && replica.apply_error.is_empty() && is_untouched {
        return Next::Step(Step::StartApplier(None));
    }
    // Without a running applier a restart would discard the relay log, and a stuck applier stops at any moment.
    // The server then retries the connection by itself, once a second.
    let has_failed =
        !replica.receives() && !replica.receive_error.is_empty() && !facts.settings.is_stuck;
    let has_time = attempt.since_step < facts.settings.link_within
        && attempt.count(|it| *it == Step::RestartReceiver) < 4;
    let is_due = is_untouched || (has_time && attempt.since_step >= RECONNECT_AFTER);
    if replica.applies && (has_failed || !replica.has_receiver()) && is_due {
        Next::Step(Step::RestartReceiver)
    } else if !replica.receives() && has_time && !is_untouched {
        Next::Wait(READ_EVERY)
    } else {
        Next::Reached(facts.notes.rejoin.result())
    }
}

impl Choice<'_> {
    fn next(&self) -> Next<Step> {
        let Self {
            facts,
            primary,
            theirs,
            ..
        } = *self;
        let own = &facts.own;
        let here = &facts.settings.endpoint;
        let id = own.server_id();
        if theirs.has_twin || theirs.status.server_id() == id {
            let other = if theirs.has_twin {
                "another replica of"
            } else {
                "its primary"
            };
            return Next::Blocked(format!(
                "{here} and {other} {primary} both have server-id {id}. Set another server-id in the replica's \
                 configuration, and restart the replica"
            ));
        }
        if !theirs.has_account {
            return Next::Step(Step::CreateAccountAt(primary.clone()));
        }
        if let Some(suspicion) = &facts.notes.suspicion {
            return self.with_suspicion(suspicion);
        }
        // MySQL's clone sets the position by itself.
        if own.replication.done.is_empty() && own.lineage.epoch().is_some() {
            return facts.lost_position.clone().map_or_else(
                || Next::Blocked(format!(
                    "{here} has data but an empty binary log, so its position is not known. Set gtid_binlog_state \
                     (gtid_purged in MySQL) to the position of its data"
                )),
                |gtids| Next::Step(Step::SetPosition(gtids)),
            );
        }
        let found = compare(own.dialect, &own.data(), &theirs.status.data());
        let is_shared = found.as_ref().is_some_and(|it| it.own.is_empty());
        if found.as_ref().is_some_and(|it| self.has_primary_lost(it)) {
            return Next::NotYet(format!(
                "the primary {primary} has lost transactions that it wrote itself, so {here} keeps its data and does \
                 not replicate from it. Save those transactions from {here} before you rebuild it"
            ));
        }
        // Both dialects say "purged".
        if is_shared
            && own
                .replica()
                .is_some_and(|it| it.is_at(primary) && it.failed_with("purged"))
        {
            return self.with_purged_logs();
        }
        let is_mysql = own.dialect == Dialect::MySql;
        match (facts.attached_to(primary), found) {
            // A new connection asks the primary for all that is missing.
            (Some(replica), _)
                if is_shared
                    && facts.has_hole()
                    && replica.applies
                    && self.attempt.taken.is_empty() =>
            {
                Next::Step(Step::RestartReceiver)
            }
            (Some(replica), Some(_)) if is_shared => linking(facts, replica, self.attempt),
            // MySQL names each transaction, so the replica can go on while the agent examines them.
            (Some(_), found) if is_mysql => self.with_own_transactions(found),
            (_, found) => self.standing_still().unwrap_or_else(|| match found {
                Some(found) if is_shared => self.attach(found.rejoin),
                found => self.with_own_transactions(found),
            }),
        }
    }

    fn with_purged_logs(&self) -> Next<Step> {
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

    fn with_suspicion(&self, suspicion: &Suspicion) -> Next<Step> {
        let facts = self.facts;
        let primary = self.primary;
        let never_waited = facts.notes.primary_role().is_some_and(|it| it.acks == 0);
        match suspicion {
            Suspicion::Filtered(filter) => {
                self.copying(&format!("its filter {filter} left transactions out"), None)
            }
            // The reset has deleted the logs, so nothing shows which commits never reached a replica.
            Suspicion::Shrunk if never_waited && !facts.settings.keeps_old_data => {
                Next::Blocked(format!(
                    "the GTID set of {} was reset, and it may have commits that the primary {primary} lacks. Save \
                     what you need, then set it up as a new instance",
                    facts.settings.endpoint
                ))
            }
            Suspicion::Shrunk => self.copy("somebody has reset its GTID set"),
            Suspicion::BadCopy(why) => self.copy(why),
        }
    }

    /// Whether the instance has transactions of the present primary and epoch which that primary lacks. They are not
    /// errant, and this instance may have their only copy.
    fn has_primary_lost(&self, found: &Comparison) -> bool {
        let theirs = &self.theirs.status;
        self.facts.own.lineage.epoch() == theirs.lineage.epoch()
            && !theirs.own_among(&found.own).is_empty()
    }

    /// What must happen before a comparison is final. None once it is.
    fn standing_still(&self) -> Option<Next<Step>> {
        let Self { facts, attempt, .. } = *self;
        let own = &facts.own;
        // An event that still runs at a former primary writes rows that no other instance has.
        if let Some(off) = facts
            .events
            .turning_off()
            .filter(|_| attempt.count(|it| matches!(it, Step::TryDisableEvents(_))) == 0)
        {
            return Some(Next::Step(Step::TryDisableEvents(off.events)));
        }
        let replica = own.replica()?;
        // A running receiver adds to the relay log. So only a reading after its stop shows all that is in there.
        if replica.has_receiver() {
            return Some(Next::Step(Step::StopReceiver));
        }
        let has_primary_all = self
            .theirs
            .status
            .data()
            .gtids
            .has_all_of(&replica.received);
        // MySQL keeps its relay log while the applier runs. So no long statement and no backup delays the link.
        if own.dialect == Dialect::MySql && has_primary_all && replica.by_gtid {
            return None;
        }
        if let Some(step) = await_applied(facts, attempt, APPLY_TIMEOUT) {
            return Some(Next::Step(step));
        }
        let is_unapplied = own.replication.unapplied().is_some() && !has_primary_all;
        let may_start = replica.apply_error.is_empty() && !replica.discards_at_start(own.dialect);
        if replica.applies && is_unapplied {
            // Only applied transactions can be saved.
            Some(still_applying(facts))
        } else if replica.applies {
            Some(Next::Step(Step::StopApplier))
        } else if is_unapplied && may_start {
            Some(Next::Step(Step::StartApplier(None)))
        } else {
            None
        }
    }

    fn attach(&self, rejoin: Rejoin) -> Next<Step> {
        // The receiver has stopped again at once. The next observation shows why.
        if self.attempt.count(|it| matches!(it, Step::Attach { .. })) > 0 {
            return Next::Reached(self.facts.notes.rejoin.result());
        }
        let epoch = self.epoch;
        let primary = self.primary.clone();
        Next::Step(Step::Attach {
            epoch,
            primary,
            compared: (rejoin, "it has no extra writes".to_owned()),
        })
    }

    /// Saves the transactions that only this instance has, and removes the difference.
    fn with_own_transactions(&self, found: Option<Comparison>) -> Next<Step> {
        let facts = self.facts;
        let own = &self.facts.own;
        if facts
            .schemas
            .as_ref()
            .is_some_and(|all| all.iter().all(|it| it == SCHEMA))
        {
            return reset(self.epoch);
        }
        let key = TailKey::of(own, found.as_ref());
        let alone = &key.own;
        let Some((_, tail)) = facts.tail.as_ref().filter(|(saved, _)| *saved == key) else {
            return Next::Step(Step::SaveTail(self.epoch, found));
        };
        let errant = match &found {
            Some(found) if found.fork.is_empty() => format!("up to {alone}"),
            Some(found) => format!("up to {alone}, after {}", found.fork),
            None => format!("up to {alone}, nothing in common with the primary"),
        };
        let rejoin = found.as_ref().map_or(Rejoin::Diverged, |it| it.rejoin);
        if let Some(found) =
            found.filter(|_| tail.changes == 0 && !tail.has_gap && tail.is_complete)
        {
            return self.without_a_copy(&found);
        }
        let here = &facts.settings.endpoint;
        let primary = self.primary;
        let error = if !tail.is_complete {
            format!(
                "{here} has errant transactions that {primary} lacks ({errant}), and its binary logs no longer have \
                 them all"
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
        if !tail.is_complete && !facts.settings.keeps_old_data {
            return Next::Blocked(format!(
                "{error}. Save what you need, then copy all data from the primary by hand"
            ));
        }
        if !facts.settings.may_resync {
            return Next::Blocked(format!(
                "{error}, and on_diverged is \"block\". Save what you need and copy all data from the primary, or set \
                 on_diverged = \"save-and-resync\""
            ));
        }
        self.copying(
            "it has transactions that the primary lacks",
            Some((rejoin, saved(tail, &errant))),
        )
    }

    /// Removes a difference that changes only the agent's own tables. The primary's transactions overwrite those.
    fn without_a_copy(&self, found: &Comparison) -> Next<Step> {
        let own = &self.facts.own;
        let theirs = &self.theirs.status;
        // The rows of epochs that ended before they reached a replica.
        let oldest = theirs.lineage.changes().last().map(|it| it.epoch);
        let epochs = own.lineage.changes().iter().map(|it| it.epoch);
        if let Some(epoch) = epochs
            .filter(|it| Some(*it) > oldest)
            .find(|it| !theirs.lineage.has(*it))
        {
            return Next::Step(Step::DeleteEpoch(epoch));
        }
        // This keeps the binary logs. It is impossible while commits wait for this very replica.
        let can_commit = !theirs.semi.enabled || theirs.semi.clients >= theirs.semi.count;
        if let Some(each) = found.own.each(EMPTY_COMMITS_MAX).filter(|_| can_commit) {
            return Next::Step(Step::CommitEmpty(self.primary.clone(), each));
        }
        if let Some(replica) = own.replica().filter(|it| it.applies || it.has_receiver()) {
            return Next::Step(if replica.has_receiver() {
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
        destroy(
            REWIND,
            &why,
            self.epoch,
            &found.fork,
            Step::Rewind(found.fork.clone(), (rejoin, said)),
        )
    }

    /// Copies all data to an instance that has no transactions of its own.
    fn copy(&self, why: &str) -> Next<Step> {
        if self.facts.settings.may_resync {
            self.copying(
                why,
                self.facts.was_primary().then(|| {
                    (
                        Rejoin::Diverged,
                        format!("all data was copied from the primary, because {why}"),
                    )
                }),
            )
        } else {
            Next::Blocked(format!(
                "{why}, and on_diverged is \"block\". Save what you need, then replace this instance's data with a \
                 copy of {}",
                self.primary
            ))
        }
    }

    fn copying(&self, why: &str, result: Option<(Rejoin, String)>) -> Next<Step> {
        let datadir = self.facts.own.values.text("datadir");
        destroy(
            COPY,
            why,
            self.epoch,
            datadir,
            Step::Copy(self.primary.clone(), result),
        )
    }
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
        None if tail.has_gap => format!(
            "this instance lacked transactions of the primary, because it had logged errant transactions ({errant}), \
             which changed no data"
        ),
        None => format!(
            "nothing was saved, because this instance's binary logs no longer have its errant transactions \
             ({errant}){rest}"
        ),
    }
}
