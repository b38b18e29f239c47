//! Makes an instance a replica. The shared [`rejoin`] machine decides what happens to its data, and
//! this file has what is particular to Redis:
//!
//! 1. The instance is made to refuse writes, and waits until the primary's agent has made an
//!    account for it.
//! 2. Its replication history is compared with the primary's (`facts/history.rs`). The *fork* is
//!    the last offset that both share.
//! 3. Without a common history, as after a restart from an append-only file, the keys themselves
//!    are compared (`run/compare.rs`). An equal test write never counts, because any number of
//!    writes may follow it. Data that differ, and are not the service's own, are foreign.
//! 4. What is set aside is the *tail*, the commands after the fork (`run/tail.rs`), or all data if
//!    the fork is unknown or older than the backlog. The step waits while there is no room
//!    (`needs.rs`). A tail of nothing but pings and test writes is harmless.
//! 5. Redis makes a full resync by itself where it needs one. So an attach and a copy are the same
//!    step, and a link verifies it.
//!
//! A write to a replica with `replica-read-only no` moves no offset, so this does not find it.
//! `repairs.rs` keeps that setting at `yes`.
//!
//! The reverse case is a primary that has less than its replica. Redis reconnects a broken
//! replication link by itself, and copies any data that it finds at the primary's address. If the
//! primary was restarted empty, the replica would lose its data too. So the agent sets another
//! login as soon as the link is up: [`CLOSED`](crate::facts::CLOSED), which every primary refuses.
//! When the link breaks, the agent compares the histories before it attaches the replica again.

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::rejoin::{
    self, Acknowledging, Coverage, GoalAge, OwnData, RejoinDecision, RejoinEvidence, RejoinMethod,
    RejoinPermission, SavedWrites, SetAside,
};
use tenure_core::failover::store::{Attempt, Next, Planned, StepKind};
use tenure_core::records::Rejoin;
use tenure_core::values::{Endpoint, Epoch, grammar};

use super::{Step, needs};
use crate::facts::history::{has_lost, reach};
use crate::facts::notes::{Fork, Rebuild};
use crate::facts::tail::{DataMatch, DataPair, SaveOutcome, Tail};
use crate::facts::{Facts, Primary};

/// For this long the agent reads the link without a pause. A partial resync takes about a
/// millisecond.
const READ_AT_ONCE_FOR: Duration = Duration::from_millis(5);
/// The pause between reads after that.
const READ_EVERY: Duration = Duration::from_millis(1);
/// The agent repeats a failed attempt to link after this time. Redis itself would wait for a
/// second.
const ATTACH_AGAIN_AFTER: Duration = Duration::from_millis(4);
const ATTACHES_MAX: usize = 8;

pub(super) fn as_replica(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if !facts.refuses_writes() {
        return Next::step(StepKind::Fence, Step::RefuseWrites);
    }
    if facts.notes.rebuild == Some(Rebuild::Ordered(epoch)) && own.follows() {
        return Next::step(StepKind::Role, Step::Detach);
    }
    let attaches = attempt.count(|step| matches!(step, Step::Attach { .. }));
    let has_time = attempt.since_step < facts.settings.link_within;
    let is_attached = facts.is_attached_to(primary);
    if is_attached
        || attaches == ATTACHES_MAX
        || (attaches > 0 && attempt.waited >= facts.settings.link_within)
    {
        // A full resync can take long, so the agent does not wait for its end.
        let is_coming_up = is_attached && !["connected", "sync"].contains(&own.link.as_str());
        if own.has_spare_login() {
            return Next::step(StepKind::Fence, Step::CloseLogin);
        }
        if !is_coming_up || attaches == 0 || !has_time {
            return Next::Reached(facts.notes.rejoin.proof());
        }
        if attempt.since_step < READ_AT_ONCE_FOR {
            return Next::Wait(Duration::ZERO);
        }
        return Next::Wait(READ_EVERY);
    }
    if attaches > 0 && attempt.since_step < ATTACH_AGAIN_AFTER {
        return Next::Wait(READ_EVERY);
    }
    match &facts.primary {
        Some(theirs) if theirs.replication.upstream.is_none() => {
            before_attach(facts, epoch, primary, theirs, attempt)
        }
        Some(_) | None => Next::NotYet(format!(
            "waiting to replicate from {primary}, which is still a replica and not promoted yet"
        )),
    }
}

/// Waits until both sides can be compared, and then does what the machine decides.
fn before_attach(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    theirs: &Primary,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    // Until Redis has loaded its first key it looks empty. It would be noted as a replica of this
    // primary, and its data would then be replaced without a save.
    if facts.own.persistence.loading {
        return Next::NotYet(format!(
            "waiting to replicate from {primary} until Redis has loaded its data"
        ));
    }
    if facts.own.would_crash_as_replica() {
        return Next::Blocked(format!(
            "the latest write of {} to its disk failed, so Redis would crash as a replica. Fix the cause that its log \
             names, then run BGSAVE there",
            facts.settings.endpoint
        ));
    }
    if theirs.user.is_none() {
        if attempt.waited < facts.settings.link_within {
            return Next::Wait((attempt.waited / 4).max(READ_EVERY));
        }
        return Next::NotYet(format!(
            "waiting to replicate from {primary}, where no agent has admitted this replica since Redis started. \
                 This instance keeps its data. Check that the primary's agent is running"
        ));
    }
    let rejoining = Rejoining {
        facts,
        epoch,
        primary,
        theirs,
    };
    match rejoin::decide(&rejoining.evidence()) {
        RejoinDecision::Wait(why) => Next::NotYet(why),
        RejoinDecision::Block(why) => Next::Blocked(why),
        RejoinDecision::SetAside => rejoining.set_aside(),
        RejoinDecision::Attach(permission) | RejoinDecision::Copy(permission) => {
            rejoining.attach(permission)
        }
        decision @ (RejoinDecision::AskToLeave | RejoinDecision::Rewind(_)) => {
            unreachable!("no evidence of Redis calls for {decision:?}")
        }
    }
}

/// An instance, and the primary that it is to follow.
struct Rejoining<'a> {
    facts: &'a Facts,
    epoch: Epoch,
    primary: &'a Endpoint,
    theirs: &'a Primary,
}

impl Rejoining<'_> {
    fn evidence(&self) -> RejoinEvidence<'_> {
        let (facts, epoch, primary) = (self.facts, self.epoch, self.primary);
        let data = self.own_data();
        // Each full resync costs the primary a fork and all its data. A new primary may need this
        // replica at once.
        let is_paused = facts.is_resync_paused && facts.notes.follows(epoch, primary);
        RejoinEvidence {
            here: &facts.settings.endpoint,
            primary,
            epoch,
            goal: GoalAge::Current,
            // The order was not in favour of a process that has lost data since.
            is_ordered: facts.notes.is_given_up(epoch)
                && !matches!(data, OwnData::LostByPrimary { .. }),
            was_primary: facts.was_primary(),
            data,
            set_aside: self.tail().map_or(SetAside::Due, set_aside),
            method: RejoinMethod::Attach,
            on_diverged: facts.settings.on_diverged,
            // Redis has no replica that follows without acknowledging.
            acknowledging: Acknowledging::NotNeeded,
            failed_copy: is_paused.then(|| {
                format!("several full resynchronizations from {primary} have failed in a row")
            }),
        }
    }

    fn own_data(&self) -> OwnData {
        let (facts, primary) = (self.facts, self.primary);
        if let Some(why) = has_lost_data(facts, self.epoch, primary, self.theirs) {
            let (here, (host, port)) = (&facts.settings.endpoint, host_and_port(primary));
            let finding = format!(
                "the primary {primary} {why} and has less data than its replica {here}, which keeps its data. Fail \
                 over to the replica, or discard the replica's data by running REPLICAOF {host} {port} on it"
            );
            return OwnData::LostByPrimary { finding };
        }
        let is_noted = noted_fork(facts, self.epoch).is_some();
        let Some(fork) = self.fork().offset else {
            return self.without_history();
        };
        match facts.compared_with(self.theirs) {
            Some(found) if !is_noted && facts.own.replication.track.offset <= fork => {
                let lacks_writes = found.rejoin == Rejoin::Behind;
                OwnData::Covered(Coverage::Position { lacks_writes })
            }
            Some(_) | None if self.has_only_expiries() => {
                let why = "its only extra writes are deletions, which may be those of expired keys";
                OwnData::NotCompared {
                    why: why.to_owned(),
                }
            }
            Some(_) | None => OwnData::Extra {
                writes: extra_writes(self.tail()),
                lacks_writes: self.theirs.replication.track.offset > fork,
            },
        }
    }

    /// Whether Redis itself may have made all changes in the tail. They then show no lost write.
    fn has_only_expiries(&self) -> bool {
        let counted = self.tail().and_then(|tail| tail.counted);
        counted.is_some_and(|counted| {
            counted.deletions == counted.changes
                && (1..=self.facts.own.dropped_keys).contains(&counted.deletions)
        })
    }

    /// What is known of data that have no history in common with the primary's.
    fn without_history(&self) -> OwnData {
        let facts = self.facts;
        if facts.own.is_empty() {
            OwnData::Empty
        } else if noted_fork(facts, self.epoch).is_none() && self.is_source_of_data() {
            OwnData::Covered(Coverage::Replicated)
        } else if self.compared_keys() == Some(DataMatch::Same) {
            OwnData::Covered(Coverage::Contents)
        } else {
            let why = "it has no replication history in common with the primary".to_owned();
            // The comparison of the keys is part of setting aside, and may still cover them.
            match self.has_data_of_service() || self.compared_keys().is_none() {
                true => OwnData::NotCompared { why },
                false => OwnData::Foreign { why },
            }
        }
    }

    /// Whether the data are what this instance has had in the service. A test write alone may be
    /// that of another cluster, and a role alone says nothing about a file put there since.
    fn has_data_of_service(&self) -> bool {
        let notes = &self.facts.notes;
        (notes.role.is_some() || notes.followed.is_some())
            && !(self.facts.own.lacks_probe && notes.is_test_write_saved)
    }

    /// Whether the instance has all its data from this very primary, so that they need no save.
    ///
    /// A later primary may have started empty, and then these data are the last copy. An agent that
    /// is cut off from the servers keeps an old goal, so the same endpoint proves nothing: it must
    /// have the same process and the same epoch. That process must also still be in the history
    /// that it sent, which it leaves if its data are replaced.
    fn is_source_of_data(&self) -> bool {
        let facts = self.facts;
        let (history, theirs) = (&facts.notes.linked_history, &self.theirs.replication.track);
        !facts.was_primary()
            && facts.notes.followed == Some(self.theirs.followed(self.epoch, self.primary))
            && history
                .as_ref()
                .is_some_and(|history| reach(theirs, history).is_some())
    }

    fn fork(&self) -> Fork {
        let facts = self.facts;
        let noted = noted_fork(facts, self.epoch).cloned();
        noted.unwrap_or_else(|| Fork {
            epoch: self.epoch,
            history: facts.own.replication.track.history.clone(),
            offset: facts.compared_with(self.theirs).map(|found| found.fork),
        })
    }

    /// The commands after the fork, once they have been read to their end.
    fn tail(&self) -> Option<&Tail> {
        match &self.facts.saving {
            LongStepState::Done {
                key,
                output: SaveOutcome::Saved(tail),
            } if *key == self.fork() => Some(tail),
            LongStepState::Idle
            | LongStepState::Running { .. }
            | LongStepState::Done { .. }
            | LongStepState::Failed { .. } => None,
        }
    }

    fn pair(&self) -> DataPair {
        DataPair {
            fork: self.fork(),
            primary_run: self.theirs.run.clone(),
        }
    }

    /// The result of comparing the keys. None while a comparison could still prove something.
    fn compared_keys(&self) -> Option<DataMatch> {
        if self.fork().offset.is_some() || self.facts.own.keys != self.theirs.keys {
            return Some(DataMatch::NotProven);
        }
        match &self.facts.comparing {
            LongStepState::Done { key, output } if *key == self.pair() => Some(*output),
            LongStepState::Idle
            | LongStepState::Running { .. }
            | LongStepState::Done { .. }
            | LongStepState::Failed { .. } => None,
        }
    }

    /// Saves the writes that may exist only here, unless a comparison of the keys proves that there
    /// are none.
    fn set_aside(&self) -> Next<Step> {
        // Saving may ask the instance for all its data, which only its own failover makes urgent.
        let kind = if self.facts.was_primary() {
            StepKind::Role
        } else {
            StepKind::Routine
        };
        if self.compared_keys().is_none() {
            let (pair, primary) = (self.pair(), self.primary.clone());
            return Next::step(kind, Step::CompareData { pair, primary });
        }
        let fork = self.fork();
        let needs = needs::of_save(self.facts, &fork);
        Next::Take(Planned::new(kind, Step::SaveTail(fork)).needing(needs))
    }

    fn attach(&self, permission: RejoinPermission) -> Next<Step> {
        let facts = self.facts;
        let mut planned = permission.plan(|permit| Step::Attach {
            epoch: self.epoch,
            primary: self.primary.clone(),
            permit,
        });
        // If an operator has stopped a replica's replication, attaching it again is no part of a
        // change of role. A replica that was only restarted is attached in maintenance too.
        // Otherwise each reboot would leave a member that never links, which blocks a failover.
        let is_stopped = facts.own.replication.upstream.is_none() && !facts.was_primary();
        if is_stopped && planned.kind == StepKind::Role {
            planned.kind = StepKind::Routine;
        }
        Next::Take(planned.needing(needs::of_attach(facts, self.primary, self.theirs)))
    }
}

fn set_aside(tail: &Tail) -> SetAside {
    let what = match tail.counted {
        Some(counted) if counted.changes == 0 => return SetAside::Harmless,
        Some(counted) if counted.deletions == counted.changes => {
            grammar::counted(counted.changes, "deletion").to_string()
        }
        Some(counted) => grammar::counted(counted.changes, "change").to_string(),
        None => "all its data".to_owned(),
    };
    let bytes = tail.bytes;
    let saved = |path| SetAside::Saved(SavedWrites { what, bytes, path });
    tail.path.clone().map_or(SetAside::Counted, saved)
}

/// The fork that an earlier comparison with this epoch's primary has found, if it is about the
/// present data.
fn noted_fork(facts: &Facts, epoch: Epoch) -> Option<&Fork> {
    let own = &facts.own.replication;
    let track = &own.track;
    let fork = facts
        .notes
        .fork
        .as_ref()
        .filter(|fork| fork.epoch == epoch)?;
    // A primary without a backlog begins a new history when it is asked for all its data.
    let is_whole = fork.offset.is_none() && own.upstream.is_none();
    let was_replaced = track
        .before
        .as_ref()
        .is_some_and(|before| before.0 == fork.history);
    (is_whole || track.history == fork.history || was_replaced).then_some(fork)
}

/// How the primary has lost data which this instance got from it. Following it would delete the
/// last copy of these data. After a change of primary this does not apply, because that decision
/// already accepts the loss.
fn has_lost_data(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    theirs: &Primary,
) -> Option<&'static str> {
    let followed = facts
        .notes
        .followed
        .as_ref()
        .filter(|_| facts.notes.follows(epoch, primary))?;
    let is_restarted = followed.run != theirs.run;
    // An account at the restarted primary proves that the primary's agent has checked the new
    // process.
    let is_checked = is_restarted && facts.settings.shared_user.is_none();
    let lost = has_lost(
        &facts.own.replication.track,
        &theirs.replication.track,
        is_restarted,
    );
    let why = if is_restarted {
        "was restarted"
    } else {
        "was rolled back"
    };
    let is_given_up = facts.notes.is_given_up(epoch) && !is_restarted;
    (lost && !is_checked && !is_given_up && !facts.own.is_empty()).then_some(why)
}

/// What only this instance has, in words.
fn extra_writes(tail: Option<&Tail>) -> String {
    let counted = tail.and_then(|tail| Some((tail.counted?.changes, tail.bytes)));
    counted.map_or("writes".to_owned(), |(changes, bytes)| {
        let changes = grammar::counted(changes, "change");
        format!("{changes} ({})", grammar::size(bytes))
    })
}
