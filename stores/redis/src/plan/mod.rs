//! Chooses each step from the facts. Nothing here reads a clock or a socket.

mod describe;
pub(crate) mod history;
mod rejoin;
mod repairs;
#[cfg(test)]
mod tests;

use tenure_agent::driver::reconcile::{Attempt, Next, StoreGoal};
use tenure_agent::driver::store::RejoinResult;
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Millis};

use crate::facts::members::{Admission, Members};
use crate::facts::notes::Fork;
use crate::facts::{Facts, MoreClients};
use rejoin::as_replica;
pub(crate) use repairs::repairs;

/// How often one action detaches a replica that keeps reconnecting.
const ADMISSIONS_MAX: usize = 4;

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
    SaveTail(Fork),
    /// Gives the replica a new login, and points it at the primary.
    Attach {
        epoch: Epoch,
        primary: Endpoint,
        compared: RejoinResult,
    },
    CloseLogin,
    AbortFailover,
    Set(&'static str, String),
    /// Adds the fence to the configuration file.
    EditFile,
    /// Makes Redis write the fence into that file.
    RewriteFile,
    /// Ends the connections of a former primary's clients.
    DisconnectClients,
    RaiseMaxClients(MoreClients),
    /// Lends a login to each of these members, if its own agent is gone.
    Relink(Members),
}

pub(crate) fn next_step(facts: &Facts, goal: &StoreGoal, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    let is_replica = own.replication.upstream.is_some();
    let at = || Next::Reached(ActionResult::At(facts.position()));
    // Redis does not show a pause. So a step that begins or ends one is taken once in any case.
    let is_first = attempt.taken.is_empty();
    match goal {
        StoreGoal::Primary {
            epoch,
            write_acks,
            strict,
        } => {
            let acks = if *strict { *write_acks } else { 0 };
            let needed = if facts.is_waiting_for_replicas() {
                0
            } else {
                acks
            };
            if is_first || is_replica || own.get("min-replicas-to-write") != needed.to_string() {
                return Next::Step(Step::Promote {
                    epoch: *epoch,
                    acks,
                });
            }
            Next::Reached(ActionResult::Done)
        }
        StoreGoal::Members(_) | StoreGoal::Paused(_) if is_replica => {
            Next::Blocked("this instance is a replica, not the primary".to_owned())
        }
        StoreGoal::Members(_) => with_members_alone(facts, attempt),
        StoreGoal::Paused(lasting) if is_first => Next::Step(Step::Pause(*lasting)),
        StoreGoal::Resumed if is_first => Next::Step(Step::Unpause),
        StoreGoal::Resumed => Next::Reached(ActionResult::Done),
        // A primary has no link to cut. As a replica of nowhere it would look like a replica, whose data may be
        // discarded.
        StoreGoal::Detached if own.follows() => Next::Step(Step::Detach),
        StoreGoal::Paused(_) | StoreGoal::Detached | StoreGoal::Measured => at(),
        StoreGoal::Replica { epoch, primary } => as_replica(facts, *epoch, primary, attempt),
    }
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
    let admission = admission(facts).unwrap_or_default();
    if admission.is_done() {
        return Next::Reached(ActionResult::Permits(facts.position()));
    }
    if attempt.taken.len() < ADMISSIONS_MAX {
        return Next::Step(Step::Admit(admission));
    }
    let non_members = Vec::from_iter(admission.non_members).join(", ");
    Next::NotYet(format!(
        "the agent cannot detach {non_members}, which keeps reconnecting because it does not log in with its own \
         account. Stop that replica"
    ))
}
