//! The steps towards a replica. The agent first compares the histories. Once that comparison is
//! final, `rejoin.rs` takes over.
//!
//! A server discards its relay log if it changes its primary while both threads are stopped. But
//! the replica has acknowledged what is in there. So it first applies that, or the agent checks
//! that the new primary has it.

use std::time::Duration;

use tenure_core::failover::store::{Attempt, Intent, Next, StepKind};
use tenure_core::values::{Endpoint, Epoch};

use super::{Step, await_applied, fence, still_applying, take};
use crate::facts::comparison::{Comparison, compare};
use crate::facts::dialect::Dialect;
use crate::facts::status::{Replica, SharedIdentity};
use crate::facts::{Baseline, Facts, Primary};

/// How long a replica may take to apply what it received. It acknowledges nothing meanwhile.
const APPLY_TIMEOUT: Duration = Duration::from_millis(50);
/// How often the agent looks for a new link. No commit waits for this, and each look takes locks
/// that the receiver needs.
const READ_EVERY: Duration = Duration::from_millis(5);
/// How soon the agent retries a replica's failed connection. The server itself would wait for a
/// second.
const RECONNECT_AFTER: Duration = Duration::from_millis(10);
/// One choice of a step, once the primary is known to be promoted.
pub(super) struct Choice<'a> {
    pub(super) facts: &'a Facts,
    pub(super) epoch: Epoch,
    pub(super) primary: &'a Endpoint,
    pub(super) theirs: &'a Primary,
    pub(super) attempt: &'a Attempt<Step>,
}

pub(super) fn as_replica(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    if !facts.own.read_only {
        return fence(Step::Fence);
    }
    let mut next = attaching(facts, epoch, primary, attempt);
    // An operator may have stopped replication to work on the instance. Starting it again is no
    // change of role.
    let is_stopped =
        !facts.was_primary() && facts.own.replica().is_none_or(|replica| !replica.applies);
    if is_stopped
        && attempt.taken.is_empty()
        && let Next::Take(planned) = &mut next
        && planned.kind == StepKind::Role
    {
        planned.kind = StepKind::Routine;
    }
    next
}

fn attaching(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if let Some(filter) = facts.replica().and_then(|replica| replica.filter.as_ref()) {
        return Next::Blocked(filtered(filter));
    }
    if let Some(why) = own.loses_encryption().filter(|_| !facts.settings.needs_tls) {
        return Next::Blocked(why.to_owned());
    }
    // It would bring transactions that the primary lacks, and the server refuses to attach beside
    // it.
    if let Some((name, from)) = &own.replication.channel {
        let intent = Intent {
            what: format!(
                "removing its replication channel '{name}' from {}@{}:{}",
                from.user, from.host, from.port
            ),
            why: format!("a replica follows only its primary (epoch {epoch:#})"),
            detail: from.received.to_string(),
        };
        let step = Step::RemoveChannel(name.clone());
        return Next::step(StepKind::Destructive(intent), step);
    }
    let installing = own.semi.plugins.missing();
    if !installing.is_empty() {
        return take(Step::SetUp(installing));
    }
    let is_promoted =
        |primary: &Primary| !primary.status.read_only && primary.status.lineage.epoch().is_some();
    let attached = facts
        .attached_to(primary)
        .filter(|_| facts.notes.suspicion.is_none() && !facts.has_unfinished_copy())
        .filter(|_| !facts.must_rebuild(epoch) && facts.notes.outvoted.is_none());
    match (&facts.primary, attached) {
        (Some(Ok(theirs)), _) if is_promoted(theirs) => Choice {
            facts,
            epoch,
            primary,
            theirs,
            attempt,
        }
        .next(),
        // The replica goes on as it is, and the next request compares again.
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
        return take(Step::StartApplier(None));
    }
    // Without a running applier a restart would discard the relay log, and a stuck applier stops at
    // any moment. The server then retries the connection by itself, once a second.
    let has_failed =
        !replica.receives() && !replica.receive_error.is_empty() && !facts.settings.is_stuck;
    let has_time = attempt.since_step < facts.settings.link_within
        && attempt.count(|step| *step == Step::RestartReceiver) < 4;
    let is_due = is_untouched || (has_time && attempt.since_step >= RECONNECT_AFTER);
    if replica.applies && (has_failed || !replica.has_receiver()) && is_due {
        take(Step::RestartReceiver)
    } else if !replica.receives() && has_time && !is_untouched {
        Next::Wait(READ_EVERY)
    } else {
        Next::Reached(facts.notes.rejoin.proof())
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
        if let Some(why) = self.clash() {
            return Next::Blocked(why);
        }
        if !theirs.has_account {
            return take(Step::CreateAccountAt(primary.clone()));
        }
        if facts.must_rebuild(self.epoch) || facts.has_unfinished_copy() {
            return self.without_comparison();
        }
        if let Some(suspicion) = &facts.notes.suspicion {
            return self.with_suspicion(suspicion);
        }
        // MySQL's clone sets the position by itself.
        if own.replication.done.is_empty() && own.lineage.epoch().is_some() {
            return self.with_empty_log();
        }
        let found = self.compared();
        let is_shared = found
            .as_ref()
            .is_some_and(|comparison| comparison.own.is_empty());
        if found
            .as_ref()
            .is_some_and(|comparison| self.has_primary_lost(comparison))
        {
            return self.with_lost_transactions();
        }
        if let Some(what) = facts.notes.outvoted.as_ref().filter(|_| is_shared) {
            return self.with_other_data(what);
        }
        if let Some(found) = &found
            && is_shared
            && facts.needs_purged_logs_of(primary)
        {
            return self.with_purged_logs(found);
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
                take(Step::RestartReceiver)
            }
            (Some(replica), Some(_)) if is_shared => linking(facts, replica, self.attempt),
            // MySQL names each transaction, so the replica can go on while the agent examines them.
            (Some(_), found) if is_mysql => self.with_own_transactions(found),
            // Writes may depend on this replica, so it goes on receiving. Its relay log is from
            // this primary.
            (Some(replica), found) if facts.acknowledges_to(primary) => match replica.applies {
                true => take(Step::HoldApplier),
                false => self.at_rest(found),
            },
            (_, found) => self.standing_still().unwrap_or_else(|| self.at_rest(found)),
        }
    }

    /// Why the instance must stay detached until it has an identity of its own. Two replicas with
    /// one identity would throw each other off for ever, and commits would wait each time.
    fn clash(&self) -> Option<String> {
        let (own, theirs) = (&self.facts.own, &self.theirs.status);
        let (id, uuid) = (theirs.server_id().into(), theirs.values.text("author"));
        let (shared, other) = match self.theirs.twin {
            Some(shared) => (shared, "another replica of"),
            None => (own.shared_identity(Some(id), uuid)?, "its primary"),
        };
        let both = format!(
            "{} and {other} {}",
            self.facts.settings.endpoint, self.primary
        );
        Some(match shared {
            SharedIdentity::ServerId => format!(
                "{both} both have server-id {}. Set another server-id in the replica's configuration, and restart \
                 the replica",
                own.server_id()
            ),
            SharedIdentity::Uuid => format!(
                "{both} both have the server_uuid {}. Stop the replica, delete auto.cnf in its data directory, and \
                 start it again",
                own.values.text("author")
            ),
        })
    }

    /// How the histories compare. None if they have nothing in common.
    pub(super) fn compared(&self) -> Option<Comparison> {
        let own = &self.facts.own;
        compare(own.dialect, &own.data(), &self.theirs.status.data())
    }

    /// The step for an instance whose comparison is final.
    fn at_rest(&self, found: Option<Comparison>) -> Next<Step> {
        let own = &self.facts.own.replication;
        let unlogged = own.unlogged(&self.theirs.status.replication.done);
        let shared = found.as_ref().filter(|found| found.own.is_empty());
        match (shared, self.facts.baseline) {
            (Some(_), Baseline::Missing) => self.seed(),
            _ if !unlogged.is_empty() => self.with_unlogged(&unlogged),
            (Some(_), Baseline::Unknown) => self.with_empty_log(),
            (Some(shared), Baseline::Present) => self.with_shared_history(shared),
            (None, _) => self.with_own_transactions(found),
        }
    }

    /// Whether the instance has transactions of the present primary and epoch which that primary
    /// lacks. They are not errant, and this instance may have their only copy.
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
            .filter(|_| attempt.count(|step| matches!(step, Step::TryDisableEvents(_))) == 0)
        {
            return Some(take(Step::TryDisableEvents(off.events)));
        }
        let replica = own.replica()?;
        // A running receiver adds to the relay log. So only a reading after its stop shows all that
        // is in there.
        if replica.has_receiver() {
            return Some(take(Step::StopReceiver));
        }
        // GTIDs alone do not show this. MariaDB's new primary gives its own transactions the
        // numbers of those that it lacks.
        let found = compare(
            own.dialect,
            &facts.received_data(),
            &self.theirs.status.data(),
        );
        let is_shared = found.as_ref().is_some_and(|found| found.own.is_empty());
        let has_primary_all = found.is_some_and(|found| found.fork.has_all_of(&replica.received));
        // MySQL keeps its relay log while the applier runs. So no long statement and no backup
        // delays the link.
        if own.dialect == Dialect::MySql && has_primary_all && replica.by_gtid {
            return None;
        }
        // An applier with nothing to do changes no comparison, so the attach can stop it.
        if is_shared && replica.by_gtid && own.replication.unapplied().is_none() {
            return None;
        }
        // Its relay log would take as long as the delay to apply, and may end in transactions that
        // only the old primary had. A reader has acknowledged none of them, so it fetches its log
        // anew.
        if facts.is_reader() && replica.delay_s > 0 {
            return replica.applies.then(|| take(Step::StopApplier));
        }
        if let Some(step) = await_applied(facts, attempt, APPLY_TIMEOUT) {
            return Some(take(step));
        }
        // Without its relay log, the replica would need a copy of all data, for which commits may
        // have to wait.
        let purged = self.theirs.purged.as_ref();
        if replica.applies
            && own.replication.unapplied().is_some()
            && purged.is_some_and(|purged| {
                !own.replication.applied().has_all_of(purged)
                    && own.replication.all().has_all_of(purged)
            })
        {
            let done = own.replication.done.count();
            let is_locked = attempt
                .count(|step| matches!(step, Step::AwaitApplied(_, then) if *then == done))
                > 0;
            return Some(if is_locked && !attempt.taken.contains(&Step::EndClients) {
                take(Step::EndClients)
            } else {
                still_applying(facts)
            });
        }
        let is_unapplied = own.replication.unapplied().is_some() && !has_primary_all;
        let may_start = replica.can_resume(own.dialect);
        if replica.applies && is_unapplied {
            // Only applied transactions can be saved.
            Some(still_applying(facts))
        } else if replica.applies {
            Some(take(Step::StopApplier))
        } else if is_unapplied && may_start {
            Some(take(Step::StartApplier(None)))
        } else {
            None
        }
    }
}
