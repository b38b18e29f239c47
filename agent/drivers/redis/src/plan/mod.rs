//! Chooses each step from the facts. Nothing here reads a clock or a socket.

mod describe;
mod needs;
mod rejoin;
mod repairs;
#[cfg(test)]
mod tests;
mod tuning;

use tenure_agent::driver::members::MembersAction;
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_core::failover::store::{Aspect, Attempt, Goal, Next, PrimaryGoal, Proof, StepKind};
use tenure_core::values::{Endpoint, Epoch, Millis};

use crate::facts::members::{Admission, Members};
use crate::facts::notes::Fork;
use crate::facts::tail::DataPair;
use crate::facts::{Facts, Found, MoreClients, acks};
use rejoin::as_replica;
pub(crate) use repairs::repairs;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Sets how many replicas a write needs, makes the instance a primary, and ends a pause.
    Promote {
        epoch: Epoch,
        acks: u32,
    },
    Admit(Admission),
    Pause(Millis),
    Unpause,
    /// Makes the instance a replica of nowhere.
    Detach,
    /// The whole fence.
    Fence,
    /// Only the settings of the fence. A primary stays one.
    RefuseWrites,
    /// Compares all keys with those of the primary, because the histories cannot be compared.
    CompareData {
        pair: DataPair,
        primary: Endpoint,
    },
    SaveTail(Fork),
    /// Gives the replica a new login, and points it at the primary.
    Attach {
        epoch: Epoch,
        primary: Endpoint,
        permit: RejoinPermit,
    },
    CloseLogin,
    /// Closes the replication link at both ends. The agent then attaches the replica again.
    DropLink,
    /// Lets replicas continue at an instance that has started as a replica, once it is promoted.
    CreateBacklog,
    ResizeBacklog(u64),
    SkipSyncDelay,
    RestoreSyncDelay(String),
    AbortFailover,
    Set(&'static str, String),
    /// Writes the fence into the file that Redis's configuration includes.
    EditFile,
    /// Ends the connections of a former primary's clients.
    DisconnectClients,
    RaiseMaxClients(MoreClients),
    /// Lends a login to each of these members, if its own agent is gone.
    Relink(Members),
    /// Tries again to fence the primary before this one.
    Depose(Endpoint),
    /// Runs the start program.
    Start,
}

pub(crate) fn plan(found: &Found, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
    let Found::Running(facts) = found else {
        return Next::NotYet("Redis does not answer".to_owned());
    };
    match (goal, attempt.aspect) {
        (_, Aspect::Position) => reached(facts),
        (Goal::Primary(goal), Aspect::Role) => as_primary(facts, goal, attempt),
        (Goal::Primary(goal), Aspect::Pause) => with_pause(facts, goal.pause, attempt),
        (Goal::Primary(_), Aspect::Members) => with_members_alone(facts, attempt),
        (Goal::Replica { epoch, primary, .. }, _) => as_replica(facts, *epoch, primary, attempt),
        (Goal::Idle, _) if facts.own.follows() => Next::step(StepKind::Role, Step::Detach),
        // A primary has no link to cut. As a replica of nowhere it would look like a replica, whose
        // data may be discarded.
        (Goal::Idle, _) => reached(facts),
    }
}

fn reached(facts: &Facts) -> Next<Step> {
    Next::Reached(Proof::at(facts.position()))
}

fn not_the_primary() -> Next<Step> {
    Next::Blocked("this instance is a replica, not the primary".to_owned())
}

fn as_primary(facts: &Facts, goal: &PrimaryGoal, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    let acks = goal.acks.replicas();
    let needed = if facts.is_waiting_for_replicas() {
        0
    } else {
        acks
    };
    let replication = &own.replication;
    let lacks_backlog = replication.upstream.is_some()
        && replication.backlog_from.is_none()
        && replication.track.offset > 1;
    if lacks_backlog && attempt.taken.is_empty() {
        return Next::step(StepKind::Role, Step::CreateBacklog);
    }
    // A promotion ends a pause, which Redis does not show. So the step is taken once in any case.
    if attempt.taken.is_empty()
        || own.replication.upstream.is_some()
        || own.get("min-replicas-to-write") != needed.to_string()
        || own.get(acks::PARAMETER) != acks::shown(acks)
    {
        return Next::step(
            StepKind::Role,
            Step::Promote {
                epoch: goal.epoch,
                acks,
            },
        );
    }
    reached(facts)
}

fn with_pause(facts: &Facts, pause: Option<Millis>, attempt: &Attempt<Step>) -> Next<Step> {
    if pause.is_some() && facts.own.replication.upstream.is_some() {
        return not_the_primary();
    }
    // Redis does not show a pause. So a step that begins or ends one is taken once in any case.
    if attempt.taken.is_empty() {
        return Next::step(StepKind::Role, pause.map_or(Step::Unpause, Step::Pause));
    }
    reached(facts)
}

fn admission(facts: &Facts) -> Option<Admission> {
    let is_first_epoch = facts
        .notes
        .as_primary()
        .is_some_and(|(epoch, _)| epoch == Epoch(1));
    let adopted_up_to = facts.notes.adopted_up_to.filter(|_| is_first_epoch);
    let run = &facts.own.process.run;
    let shared_user = facts.settings.shared_user.as_deref();
    let attachments = facts.attachments.as_ref()?;
    Some(attachments.admission(run, shared_user, adopted_up_to.unwrap_or(0)))
}

fn with_members_alone(facts: &Facts, attempt: &Attempt<Step>) -> Next<Step> {
    if facts.own.replication.upstream.is_some() {
        return not_the_primary();
    }
    let Some(admission) = admission(facts) else {
        return Next::NotYet("the agent has not listed the replicas yet".to_owned());
    };
    match admission.progress(attempt.taken.len()).next() {
        MembersAction::Proven => reached(facts),
        // One round trip does both, the accounts first.
        MembersAction::RepairAccounts | MembersAction::EndLinks => {
            Next::step(StepKind::Fence, Step::Admit(admission))
        }
        MembersAction::NotYet(why) => Next::NotYet(why),
    }
}
