//! Chooses each step from the facts. Nothing here reads a clock or a socket.

mod describe;
mod primary;
mod repairs;
mod replica;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tenure_agent::driver::reconcile::{Attempt, Intent, Next, StoreGoal};
use tenure_agent::driver::store::RejoinResult;
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Position};

use super::comparison::Comparison;
use super::connection::Statement;
use super::facts::{Facts, PrimaryRole};
use super::gtid::Gtids;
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
    /// Statements that need no care.
    Run(Vec<Statement>),
    /// Statements outside the binary log, also on a read-only instance.
    RunUnlogged(Vec<Statement>),
    EndConnections(Vec<u64>),
    EndClients,
    /// The whole fence.
    Fence,
    /// Makes the instance read-only. Without `gently`, this ends commits that wait for replicas at once.
    Close {
        gently: bool,
    },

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
    ListEvents(Statement),
    /// A refusal does not end the action. A repair names the events that stay on.
    TurnEventsOff(Vec<Statement>),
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
    let (what, why) = (what.to_owned(), format!("{why} (epoch {epoch})"));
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
