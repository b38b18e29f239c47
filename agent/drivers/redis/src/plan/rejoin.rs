//! Makes an instance a replica. This is what happens to a former primary, or to a replica, that
//! returns with writes of its own:
//!
//! 1. It is made to refuse writes, and waits until the primary's agent has made an account for it.
//! 2. Its replication history is compared with the primary's (`facts/history.rs`). If it has
//!    nothing after the *fork*, the last offset that both share, it is attached at once.
//! 3. Without a common history, as after a restart from an append-only file, the keys themselves
//!    are compared (`run/compare.rs`). If the primary has exactly the same ones, it is attached
//!    too. An equal test write never counts, because any number of writes may follow it.
//! 4. Otherwise its *tail*, the commands after the fork, is saved to a file in `save_dir`
//!    (`run/tail.rs`). If the fork is unknown or older than the backlog, all its data are saved.
//!    The step waits while there is no room (`needs.rs`). With `on_diverged = "block"` the commands
//!    are only counted.
//! 5. A tail of nothing but pings and test writes is harmless, and the instance is attached. With
//!    real writes, it stays fenced under `on_diverged = "block"`. By default it is attached in a
//!    destructive step, which the journal records, and a full resync replaces its data.
//! 6. The proof of the goal carries the comparison and the file's name into the receipt.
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
use tenure_agent::driver::history::RejoinResult;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::store::{Attempt, Intent, Next, Planned, StepKind};
use tenure_core::{Endpoint, Epoch, Rejoin, wording};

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

/// Checks the primary, and compares the histories.
fn before_attach(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    theirs: &Primary,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let target = Target {
        epoch,
        primary,
        theirs,
    };
    // Until Redis has loaded its first key it looks empty. It would be noted as a replica of this
    // primary, and its data would then be replaced without a save.
    if facts.own.persistence.loading {
        return Next::NotYet(format!(
            "waiting to replicate from {primary} until Redis has loaded its data"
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
    let (host, port) = host_and_port(primary);
    let here = &facts.settings.endpoint;
    if let Some(why) = has_lost_data(facts, epoch, primary, theirs) {
        return Next::Blocked(format!(
            "the primary {primary} {why} and has less data than its replica {here}, which keeps its data. Fail over \
             to the replica, or discard the replica's data by running REPLICAOF {host} {port} on it"
        ));
    }
    // Each full resync costs the primary a fork and all its data. A new primary may need this
    // replica at once.
    if facts.is_resync_paused && facts.notes.follows(epoch, primary) {
        return Next::NotYet(format!(
            "waiting a few seconds before the next full resynchronization from {primary}, because the latest ones failed"
        ));
    }
    if facts.notes.is_given_up(epoch) {
        let intent = Intent {
            why: format!("an operator has ordered it (epoch {epoch})"),
            ..resync(epoch)
        };
        let said = "an operator gave up its data, without a comparison".to_owned();
        return target.attach(facts, StepKind::Destructive(intent), (Rejoin::Behind, said));
    }
    after_comparison(facts, &target)
}

/// Attaches the instance if it has nothing of its own, and otherwise saves that first.
fn after_comparison(facts: &Facts, target: &Target<'_>) -> Next<Step> {
    let (own, epoch, theirs) = (&facts.own.replication.track, target.epoch, target.theirs);
    let attach =
        |rejoin, said: &str| target.attach(facts, harmless_kind(facts), (rejoin, said.to_owned()));
    let fork = match (noted_fork(facts, epoch), facts.compared_with(theirs)) {
        (Some(noted), _) => noted.clone(),
        (None, Some(found)) if own.offset <= found.fork => {
            return attach(found.rejoin, "it has no extra writes");
        }
        (None, None) if facts.own.is_empty() => return attach(Rejoin::Behind, "it has no data"),
        (None, None) if target.is_source_of_data(facts) => {
            return attach(Rejoin::Behind, "it was a replica before");
        }
        (None, found) => Fork {
            epoch,
            history: own.history.clone(),
            offset: found.map(|comparison| comparison.fork),
        },
    };
    match &facts.saving {
        LongStepState::Done {
            key,
            output: SaveOutcome::Saved(tail),
        } if *key == fork => after_save(facts, target, &fork, tail),
        LongStepState::Idle
        | LongStepState::Running { .. }
        | LongStepState::Done { .. }
        | LongStepState::Failed { .. } => before_save(facts, target, fork),
    }
}

/// The primary that the instance is to follow.
struct Target<'a> {
    epoch: Epoch,
    primary: &'a Endpoint,
    theirs: &'a Primary,
}

impl Target<'_> {
    /// Whether the instance has all its data from this very primary, so that they need no save.
    ///
    /// A later primary may have started empty, and then these data are the last copy. An agent that
    /// is cut off from the servers keeps an old goal, so the same endpoint proves nothing: it must
    /// have the same process and the same epoch. That process must also still be in the history
    /// that it sent, which it leaves if its data are replaced.
    fn is_source_of_data(&self, facts: &Facts) -> bool {
        let (history, theirs) = (&facts.notes.linked_history, &self.theirs.replication.track);
        !facts.was_primary()
            && facts.notes.followed == Some(self.theirs.followed(self.epoch, self.primary))
            && history
                .as_ref()
                .is_some_and(|history| reach(theirs, history).is_some())
    }

    fn attach(&self, facts: &Facts, kind: StepKind, compared: RejoinResult) -> Next<Step> {
        let step = Step::Attach {
            epoch: self.epoch,
            primary: self.primary.clone(),
            compared,
        };
        Next::Take(Planned::new(kind, step).needing(needs::of_attach(
            facts,
            self.primary,
            self.theirs,
        )))
    }
}

/// The kind of an attach that destroys nothing. If an operator has stopped a replica's replication,
/// attaching it again is no part of a change of role.
///
/// A replica that was only restarted is attached in maintenance too. Otherwise each reboot would
/// leave a member that never links, and such a member blocks a failover.
fn harmless_kind(facts: &Facts) -> StepKind {
    if facts.own.replication.upstream.is_none() && !facts.was_primary() {
        return StepKind::Routine;
    }
    StepKind::Role
}

/// Saves the writes that may exist only here, unless a comparison of the keys proves that there are
/// none.
fn before_save(facts: &Facts, target: &Target<'_>, fork: Fork) -> Next<Step> {
    // Saving may ask the instance for all its data, which only its own failover makes urgent.
    let kind = if facts.was_primary() {
        StepKind::Role
    } else {
        StepKind::Routine
    };
    if fork.offset.is_none() && facts.own.keys == target.theirs.keys {
        let pair = DataPair {
            fork: fork.clone(),
            primary_run: target.theirs.run.clone(),
        };
        match &facts.comparing {
            LongStepState::Done {
                key,
                output: DataMatch::Same,
            } if *key == pair => {
                let said = "all its keys have the same values on the primary".to_owned();
                return target.attach(facts, harmless_kind(facts), (Rejoin::Identical, said));
            }
            LongStepState::Done {
                key,
                output: DataMatch::NotProven,
            } if *key == pair => {}
            LongStepState::Idle
            | LongStepState::Running { .. }
            | LongStepState::Done { .. }
            | LongStepState::Failed { .. } => {
                let primary = target.primary.clone();
                return Next::step(kind, Step::CompareData { pair, primary });
            }
        }
    }
    let needs = needs::of_save(facts, &fork);
    Next::Take(Planned::new(kind, Step::SaveTail(fork)).needing(needs))
}

fn after_save(facts: &Facts, target: &Target<'_>, fork: &Fork, tail: &Tail) -> Next<Step> {
    let is_harmless = tail.counted.is_some_and(|counted| counted.changes == 0);
    if !is_harmless && facts.settings.on_diverged == OnDiverged::Block {
        let here = &facts.settings.endpoint;
        let primary = target.primary;
        let finding = match fork.offset {
            Some(_) => format!(
                "{here} has {} that the primary {primary} lacks",
                extra_writes(tail)
            ),
            None => format!(
                "{here} has data that could not be compared with those of the primary {primary}"
            ),
        };
        return Next::Blocked(format!(
            "{finding}, and on_diverged is \"block\". Save what you need, then discard the rest with `tenure service \
             reseed --only`, or set on_diverged = \"save-and-resync\""
        ));
    }
    let has_moved_on = fork
        .offset
        .is_none_or(|fork| target.theirs.replication.track.offset > fork);
    let kind = if is_harmless {
        harmless_kind(facts)
    } else {
        StepKind::Destructive(resync(target.epoch))
    };
    let compared = match fork.offset {
        None if !is_harmless => Rejoin::NotCompared,
        None | Some(_) => rejoin(is_harmless, has_moved_on),
    };
    target.attach(facts, kind, (compared, said_of(fork, tail)))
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

fn resync(epoch: Epoch) -> Intent {
    Intent {
        what: "replacing all its data".to_owned(),
        why: format!("it may have writes that the primary lacks (epoch {epoch})"),
        detail: String::new(),
    }
}

/// How an instance with a tail returns. `has_moved_on` says whether the primary has written since
/// the fork.
fn rejoin(is_harmless: bool, has_moved_on: bool) -> Rejoin {
    match (is_harmless, has_moved_on) {
        (true, true) => Rejoin::Behind,
        (true, false) => Rejoin::Identical,
        (false, true) => Rejoin::Diverged,
        (false, false) => Rejoin::Ahead,
    }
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

fn said_of(fork: &Fork, tail: &Tail) -> String {
    match (&tail.path, tail.counted) {
        (Some(path), Some(counted)) => format!(
            "{} ({}) saved to {}",
            wording::counted(counted.changes, "change"),
            wording::size(tail.bytes),
            path.display()
        ),
        (Some(path), None) if fork.offset.is_none() => format!(
            "its data could not be compared with the primary's, so all its data ({}) were saved to {}",
            wording::size(tail.bytes),
            path.display()
        ),
        (Some(path), None) => {
            format!(
                "all its data ({}) saved to {}",
                wording::size(tail.bytes),
                path.display()
            )
        }
        (None, _) => "it has no writes that the primary lacks, except heartbeats".to_owned(),
    }
}

/// What only this instance has, in words.
fn extra_writes(tail: &Tail) -> String {
    match tail.counted {
        Some(counted) => format!(
            "{} ({})",
            wording::counted(counted.changes, "change"),
            wording::size(tail.bytes)
        ),
        None => "writes".to_owned(),
    }
}
