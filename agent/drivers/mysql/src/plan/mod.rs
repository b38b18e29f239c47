//! Chooses each step from the facts. Nothing here reads a clock or a socket.
//!
//! | File | Plans |
//! |---|---|
//! | `primary.rs` | a promotion, and the list of members |
//! | `replica.rs` | how an instance comes to follow a primary |
//! | `rejoin.rs` | what happens first if it has writes of its own, or needs a copy of all data |
//! | `repairs.rs` | all that happens between the leader's requests |

mod describe;
mod primary;
mod rejoin;
mod repairs;
mod replica;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::rejoin::{COPY, RejoinPermit};
use tenure_core::failover::store::{Aspect, Attempt, Goal, Intent, Next, Proof, StepKind};
use tenure_core::records::CopyNeed;
use tenure_core::values::{Endpoint, Epoch, Position};

use crate::facts::comparison::Comparison;
use crate::facts::events::{Event, EventName};
use crate::facts::gtid::Gtids;
use crate::facts::{Facts, LimitRaise, PrimaryRole, Reading, Setup};
pub(crate) use repairs::repairs;
pub(crate) use replica::filtered;

/// How long a survey waits for the instance to apply what it received.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Runs the operator's `start`.
    Start,
    /// Kills a MySQL whose shutdown hangs.
    KillLingering,
    /// Puts the old data back after half a swap.
    RestoreOldData,

    RaiseConnectionLimit(LimitRaise),
    /// Only notes that a shrunk GTID set is an accident, so that the instance is fenced.
    ConfirmReset,
    /// Only notes that a shrunk GTID set is an operator's restore.
    AcceptRestore,
    /// Repairs accounts and installs plug-ins, outside the binary log and also on a read-only
    /// instance.
    SetUp(Vec<Setup>),
    SetVariable {
        name: &'static str,
        value: &'static str,
    },
    EndConnections(Vec<u64>),
    EndClients,
    /// Disconnects the applications from a former primary.
    EndOldClients,
    /// Tries again to fence the primary before this one.
    Depose(Endpoint),
    /// The whole fence.
    Fence,
    /// Makes the instance read-only. Without `gently`, this ends commits that wait for replicas at
    /// once.
    Close {
        gently: bool,
    },
    /// Turns `super_read_only` on in a MySQL that has only `read_only`.
    StopAdministrators,
    /// Ends MySQL's `offline_mode` after a fence.
    LetClientsIn,

    /// Only notes the role.
    Assume(PrimaryRole),
    /// On a read-only instance: stops replication, writes the epoch, makes commits wait, and lets
    /// writes in.
    Open(PrimaryRole),
    /// On an instance that takes writes.
    WriteEpoch(PrimaryRole),
    /// Makes commits wait for this many replicas. With 0, those that wait now succeed.
    WaitForReplicas(u32),
    /// Its acknowledgement covers all earlier commits.
    CommitOnceMore(Epoch),
    /// Sets how many replicas MySQL waits for.
    SetAckCount(u64),
    /// Removes the settings of an older replication from a primary.
    ForgetPrimary,
    /// Replaces these tables of the agent, and writes the epoch again.
    RecreateTables(Vec<&'static str>, Epoch),
    ListEvents(BTreeSet<EventName>),
    EnableEvents(Vec<Event>),
    DisableEvents(Vec<Event>),
    /// A refusal does not end the request. A repair names the events that stay on.
    TryDisableEvents(Vec<Event>),
    /// Lets the open transactions end, and holds new ones back for this long.
    HoldClients(Duration),
    Pause(Duration),
    Resume,

    StopReceiver,
    /// Stops both threads.
    StopApplier,
    /// Stops only the applier, so that the replica goes on acknowledging.
    HoldApplier,
    /// Keeps MariaDB from discarding its relay log at the next start. The applier goes on at this
    /// file and offset.
    KeepRelayLog(String, u64),
    /// The account is one that the applier has missed.
    StartApplier(Option<String>),
    RestartReceiver,
    /// Waits this long at most for the transactions that are not applied. The number is that of the
    /// applied ones.
    AwaitApplied(Duration, u64),
    RemoveChannel(String),
    CreateAccountAt(Endpoint),
    /// Names the primary, and starts replication. MySQL's applier may go on running, and MariaDB's
    /// is stopped first.
    Attach {
        epoch: Epoch,
        primary: Endpoint,
        permit: RejoinPermit,
    },

    /// Saves the transactions that only this instance has. None if it has nothing in common with
    /// the primary.
    SaveTail(Epoch, Option<Comparison>),
    /// Deletes the row of an epoch that the primary lacks, outside the binary log.
    DeleteEpoch(u64),
    /// Commits these GTIDs at the primary, without any change.
    CommitEmpty(Endpoint, Vec<String>),
    /// Deletes the binary logs, and sets the GTIDs to those that describe the data.
    Rewind(Gtids, RejoinPermit),
    /// Sets the GTIDs of a server with an empty log.
    SetPosition(Gtids),
    /// Deletes the log of a server without data.
    Reset(RejoinPermit),
    /// The same before a promotion, which is no rejoin.
    ResetToLead,
    /// Only notes the need, which the leader answers by making the instance a reader.
    AskForCopy(CopyNeed),
    /// Copies all data from the primary.
    Copy(Endpoint, RejoinPermit),
    /// Stops MariaDB, and replaces its data directory with the backup that [`Self::Copy`] has
    /// prepared.
    SwapData(RejoinPermit),
}

pub(crate) fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
    let facts = match reading {
        Reading::Running(facts) => facts,
        Reading::Copying(progress) => return Next::NotYet(progress.clone()),
        Reading::Stopped(..) => return Next::NotYet("the store is not running".to_owned()),
        Reading::Unanswered(seen) => return Next::NotYet(seen.note.to_string()),
    };
    if has_copy_ended(facts, attempt.open_intent.as_ref()) {
        return Next::CloseIntent;
    }
    match (goal, attempt.aspect) {
        (_, Aspect::Position) => match await_applied(facts, attempt, SURVEY_TIMEOUT) {
            Some(step) => take(step),
            None => Next::Reached(Proof::at(facts.applied_position())),
        },
        (Goal::Primary(goal), Aspect::Role) => {
            let next = primary::as_primary(facts, goal.epoch, goal.acks.replicas(), attempt);
            closing_intent(next, attempt)
        }
        (Goal::Primary(goal), Aspect::Pause) => match goal.pause {
            Some(_) if facts.replica().is_some() => not_the_primary(),
            Some(lasting) => paused(facts, Duration::from_millis(lasting.0), attempt),
            None if facts.own.pause().is_some() || attempt.taken.is_empty() => take(Step::Resume),
            None => Next::Reached(Proof::at(Position::Unknown)),
        },
        (Goal::Primary(_), Aspect::Members) if facts.replica().is_some() => not_the_primary(),
        (Goal::Primary(_), Aspect::Members) => primary::with_members_alone(facts, attempt),
        (Goal::Replica { epoch, primary, .. }, _) => {
            let next = replica::as_replica(facts, *epoch, primary, attempt);
            closing_intent(next, attempt)
        }
        (Goal::Idle, _) => idle(facts, attempt),
    }
}

/// A step of a change of role.
fn take(step: Step) -> Next<Step> {
    Next::step(StepKind::Role, step)
}

/// A step that keeps writes out.
fn fence(step: Step) -> Next<Step> {
    Next::step(StepKind::Fence, step)
}

/// Whether the open act is a copy that has ended. An interrupted one stays open, so that its
/// retries do not count.
fn has_copy_ended(facts: &Facts, open: Option<&Intent>) -> bool {
    facts.copy.has_ended
        && !facts.has_unfinished_copy()
        && open.is_some_and(|intent| intent.what == COPY)
}

/// An instance that has reached its role has no destructive act left to finish.
fn closing_intent(next: Next<Step>, attempt: &Attempt<Step>) -> Next<Step> {
    if matches!(next, Next::Reached(_)) && attempt.open_intent.is_some() {
        return Next::CloseIntent;
    }
    next
}

fn not_the_primary() -> Next<Step> {
    Next::Blocked("this instance is a replica, not the primary".to_owned())
}

fn paused(facts: &Facts, lasting: Duration, attempt: &Attempt<Step>) -> Next<Step> {
    let has_begun = attempt.count(|step| matches!(step, Step::Pause(_))) > 0;
    match facts.own.pause() {
        Some(_) if has_begun => Next::Reached(Proof::at(facts.position())),
        None if has_begun => Next::NotYet("the pause of writes has already ended".to_owned()),
        // An earlier pause would end too soon.
        Some(_) => take(Step::Resume),
        None if attempt.taken.contains(&Step::HoldClients(lasting)) => take(Step::Pause(lasting)),
        None => take(Step::HoldClients(lasting)),
    }
}

fn idle(facts: &Facts, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    if own.replica().is_some_and(|replica| replica.has_receiver()) {
        return take(Step::StopReceiver);
    }
    if facts.position() == Position::Unknown && own.replication.unapplied().is_some() {
        // A restarted MySQL keeps its relay log, but only applying it shows to which epoch it
        // belongs.
        if own
            .replica()
            .is_some_and(|replica| replica.can_resume(own.dialect))
        {
            return Next::step(StepKind::Routine, Step::StartApplier(None));
        }
        let applying = await_applied(facts, attempt, SURVEY_TIMEOUT);
        return applying.map_or_else(|| still_applying(facts), take);
    }
    Next::Reached(Proof::at(facts.position()))
}

/// Waits for a running applier that has something to do, until the request has taken `time_limit`.
fn await_applied(facts: &Facts, attempt: &Attempt<Step>, time_limit: Duration) -> Option<Step> {
    let own = &facts.own.replication;
    let left = time_limit
        .saturating_sub(attempt.waited)
        .min(SURVEY_TIMEOUT);
    let is_busy = own.unapplied().is_some() && own.replica.as_ref()?.applies;
    (is_busy && left.as_millis() > 0).then(|| Step::AwaitApplied(left, own.done.count()))
}

fn still_applying(facts: &Facts) -> Next<Step> {
    let own = &facts.own.replication;
    let stopped = own.replica.iter().filter(|replica| !replica.applies);
    let stopped: String = stopped
        .map(|replica| format!("; replication has stopped ({})", replica.apply_error))
        .collect();
    Next::NotYet(format!(
        "the replica is applying its relay log, with {} left{stopped}",
        tenure_core::values::grammar::counted(own.lag(), "transaction")
    ))
}
