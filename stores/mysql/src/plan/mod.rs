//! Chooses each step from the facts. Nothing here reads a clock or a socket.

mod describe;
mod primary;
mod repairs;
mod replica;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::reconcile::{Attempt, Intent, Next, StoreGoal};
use tenure_agent::driver::store::RejoinResult;
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Position};

use crate::facts::comparison::Comparison;
use crate::facts::events::{Event, EventName};
use crate::facts::gtid::Gtids;
use crate::facts::{Facts, PrimaryRole, Setup};
pub(crate) use repairs::{detached, repairs};
pub(crate) use replica::filtered;

/// The acts that destroy something, as the journal and the remark name them.
pub(crate) const REWIND: &str = "replacing its binary logs";
pub(crate) const COPY: &str = "replacing all its data";
const RESET: &str = "deleting its binary logs";

/// How long a survey waits for the instance to apply what it received.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Repairs accounts and installs plug-ins, outside the binary log and also on a read-only instance.
    SetUp(Vec<Setup>),
    SetVariable {
        name: &'static str,
        value: &'static str,
    },
    EndConnections(Vec<u64>),
    EndClients,
    /// The whole fence.
    Fence,
    /// Makes the instance read-only. Without `gently`, this ends commits that wait for replicas at once.
    Close {
        gently: bool,
    },
    /// Turns `super_read_only` on in a MySQL that has only `read_only`.
    StopAdministrators,
    /// Ends MySQL's `offline_mode` after a fence.
    LetClientsIn,

    /// Only notes the role.
    Assume(PrimaryRole),
    /// On a read-only instance: stops replication, writes the epoch, makes commits wait, and lets writes in.
    Open(PrimaryRole),
    /// On an instance that takes writes.
    WriteEpoch(PrimaryRole),
    WaitForReplicas(PrimaryRole),
    /// The same during a pause. If the pause fails, a commit may get stuck. That is better than commits that never wait.
    PauseAndWait(Duration, PrimaryRole),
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
    /// A refusal does not end the action. A repair names the events that stay on.
    TryDisableEvents(Vec<Event>),
    Pause(Duration),
    Resume,

    StopReceiver,
    StopApplier,
    /// The account is one that the applier has missed.
    StartApplier(Option<String>),
    RestartReceiver,
    /// Waits this long at most for the transactions that are not applied. The number is that of the applied ones.
    AwaitApplied(Duration, u64),
    RemoveChannel(String),
    CreateAccountAt(Endpoint),
    /// Names the primary, and starts replication. If the applier runs, only the receiver changes.
    Attach {
        epoch: Epoch,
        primary: Endpoint,
        compared: RejoinResult,
    },

    /// Saves the transactions that only this instance has. None if it has nothing in common with the primary.
    SaveTail(Epoch, Option<Comparison>),
    /// Deletes the row of an epoch that the primary lacks, outside the binary log.
    DeleteEpoch(u64),
    /// Commits these GTIDs at the primary, without any change.
    CommitEmpty(Endpoint, Vec<String>),
    /// Deletes the binary logs, and sets the GTIDs to the fork.
    Rewind(Gtids, RejoinResult),
    /// Sets the GTIDs of a server with an empty log.
    SetPosition(Gtids),
    /// Deletes the log of a server without data.
    Reset,
    /// Copies all data from the primary. The result is what the leader hears afterwards.
    Copy(Endpoint, Option<RejoinResult>),
}

pub(crate) fn next_step(facts: &Facts, goal: &StoreGoal, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    let at = |position| Next::Reached(ActionResult::At(position));
    let applying = await_applied(facts, attempt, SURVEY_TIMEOUT).map(Next::Step);
    match goal {
        StoreGoal::Primary {
            epoch,
            write_acks,
            strict,
        } => primary::as_primary(
            facts,
            *epoch,
            if *strict { *write_acks } else { 0 },
            attempt,
        ),
        StoreGoal::Replica { epoch, primary } => {
            replica::as_replica(facts, *epoch, primary, attempt)
        }
        StoreGoal::Members(_) | StoreGoal::Paused(_) if facts.replica().is_some() => {
            Next::Blocked("this instance is a replica, not the primary".to_owned())
        }
        StoreGoal::Members(_) => primary::with_members_alone(facts, attempt),
        StoreGoal::Paused(lasting) => match (
            attempt.count(|it| matches!(it, Step::Pause(_))) > 0,
            own.pause(),
        ) {
            (true, Some(_)) => at(facts.position()),
            (true, None) => Next::NotYet("the pause of writes has already ended".to_owned()),
            // An earlier pause would end too soon.
            (false, Some(_)) => Next::Step(Step::Resume),
            (false, None) => Next::Step(Step::Pause(Duration::from_millis(lasting.0))),
        },
        StoreGoal::Resumed if own.pause().is_some() || attempt.taken.is_empty() => {
            Next::Step(Step::Resume)
        }
        StoreGoal::Resumed => Next::Reached(ActionResult::Done),
        StoreGoal::Detached if own.replica().is_some_and(|it| it.has_receiver()) => {
            Next::Step(Step::StopReceiver)
        }
        StoreGoal::Detached
            if facts.position() == Position::Unknown && own.replication.unapplied().is_some() =>
        {
            applying.unwrap_or_else(|| still_applying(facts))
        }
        StoreGoal::Detached => at(facts.position()),
        StoreGoal::Measured => applying.unwrap_or_else(|| at(facts.applied_position())),
    }
}

/// Waits for a running applier that has something to do, until the action has taken `time_limit`.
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
    let stopped = own.replica.iter().filter(|it| !it.applies);
    let stopped: String = stopped
        .map(|it| format!("; replication has stopped ({})", it.apply_error))
        .collect();
    Next::NotYet(format!(
        "the replica is applying its relay log, with {} left{stopped}",
        tenure_core::wording::counted(own.lag(), "transaction")
    ))
}

fn destroy(what: &str, why: &str, epoch: Epoch, detail: impl ToString, step: Step) -> Next<Step> {
    let what = what.to_owned();
    let why = format!("{why} (epoch {epoch})");
    Next::Destroy(
        Intent {
            what,
            why,
            detail: detail.to_string(),
        },
        step,
    )
}

/// Its log has only the statements that created its accounts. Every replica would repeat those.
fn reset(epoch: Epoch) -> Next<Step> {
    destroy(RESET, "it has no data", epoch, "", Step::Reset)
}
