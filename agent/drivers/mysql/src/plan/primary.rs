//! The steps towards a primary, and towards its list of members.
//!
//! An *adopted* primary already serves, with replicas that an operator has attached by another
//! account. Suppose that its commits waited for replicas at once. A waiting commit could still
//! reach such a replica. When the replica attaches again, it already has the commit, and never
//! acknowledges it. So this commit would wait forever, and all commits behind it too. Therefore
//! commits begin to wait while the agent holds writes back. The agent lets writes in when the first
//! replica acknowledges.

use tenure_core::store::{Attempt, Next, Proof};
use tenure_core::{Epoch, Position};

use super::repairs::{ADOPTION_PAUSE, ending_non_members};
use super::{Step, await_applied, fence, reset, still_applying, take};
use crate::facts::dialect::Dialect;
use crate::facts::{Facts, PrimaryRole, Suspicion};

/// How often one request ends the connections of replicas that keep reconnecting.
const DETACHES_MAX: usize = 8;

pub(super) fn as_primary(
    facts: &Facts,
    epoch: Epoch,
    acks: u32,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if own.dialect == Dialect::MariaDb && acks > 1 {
        // The leader would count on more acknowledgements than commits wait for. So take no writes.
        return if facts.was_primary() && !own.read_only {
            fence(Step::Close { gently: true })
        } else {
            Next::Blocked(format!(
                "write_acks is {acks}, but MariaDB's semi-synchronous replication can wait for only one replica. Set \
                 write_acks to 1"
            ))
        };
    }
    if let Some(next) = blocked_by_suspicion(facts) {
        return next;
    }
    if let Some(next) = applying_all(facts, attempt) {
        return next;
    }
    if own.pause().is_some() {
        return take(Step::Resume);
    }
    let setup = [own.semi.plugins.missing(), facts.setup.clone()].concat();
    if !setup.is_empty() {
        return take(Step::SetUp(setup));
    }
    if epoch == Epoch(1)
        && !own.replication.done.is_empty()
        && facts.schemas.as_ref().is_some_and(Vec::is_empty)
    {
        return reset(epoch);
    }
    let is_new = facts.notes.role.is_none()
        || facts
            .notes
            .primary_role()
            .is_some_and(|role| role.is_adopting);
    let primary_role = PrimaryRole {
        epoch,
        acks,
        is_adopting: is_new && acks > 0 && !own.read_only,
    };
    let is_unsafe = match acks {
        0 => own.semi.enabled,
        _ => !primary_role.is_adopting && own.semi.gap(acks).is_some(),
    };
    // An instance that takes writes stays open. Closing it would fail clients' writes. Switching
    // the wait off would report success for commits that still wait for a replica.
    if own.read_only {
        return take(Step::Open(primary_role));
    }
    if !own.lineage.has(epoch.0) {
        // The epoch's commit would wait for replicas, and they attach only after the promotion.
        if own.semi.waits && own.semi.clients < own.semi.count {
            return fence(Step::Close { gently: false });
        }
        return take(Step::WriteEpoch(primary_role));
    }
    // A wait that has fallen back to asynchronous starts again only with writes kept out.
    if own.offline || (is_unsafe && attempt.taken.contains(&Step::WaitForReplicas(primary_role))) {
        return fence(Step::Close { gently: true });
    }
    if is_unsafe {
        return take(Step::WaitForReplicas(primary_role));
    }
    if facts.notes.primary_role() != Some(primary_role) {
        return take(Step::Assume(primary_role));
    }
    Next::Reached(Proof::at(Position::Unknown))
}

/// Refuses the role if the replicas could not get all of this instance's data.
fn blocked_by_suspicion(facts: &Facts) -> Option<Next<Step>> {
    if facts.notes.suspicion == Some(Suspicion::Shrunk) {
        return Some(Next::Blocked(
            "this instance's GTID set was reset, so no replica could replicate from it. Fail over to another instance"
                .to_owned(),
        ));
    }
    if facts.notes.suspicion == Some(Suspicion::LogClosed) {
        return Some(Next::Blocked(
            "this instance may have transactions that are in no binary log, so its replicas would differ from it. \
             Choose another instance".to_owned(),
        ));
    }
    None
}

/// What a replica must do until it has applied all that it has acknowledged. None once it has.
fn applying_all(facts: &Facts, attempt: &Attempt<Step>) -> Option<Next<Step>> {
    let own = &facts.own;
    let replica = own.replica()?;
    if replica.has_receiver() {
        return Some(take(Step::StopReceiver));
    }
    own.replication.unapplied()?;
    if replica.can_resume(own.dialect) {
        return Some(take(Step::StartApplier(None)));
    }
    // Without any progress in two waits, a client probably holds a lock.
    let done = own.replication.done.count();
    let idle_waits =
        attempt.count(|step| matches!(step, Step::AwaitApplied(_, then) if *then == done));
    if idle_waits == 2 && !attempt.taken.contains(&Step::EndClients) {
        return Some(take(Step::EndClients));
    }
    Some(
        await_applied(facts, attempt, facts.settings.apply_within)
            .map_or_else(|| still_applying(facts), take),
    )
}

/// To stop a replica from acknowledging, the agent locks its account and ends its connection. The
/// goal is reached only after the connection is gone, so no acknowledgement can follow.
pub(super) fn with_members_alone(facts: &Facts, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    if !facts.setup.is_empty() {
        return take(Step::SetUp(facts.setup.clone()));
    }
    if let Some(primary_role) = facts.notes.primary_role().filter(|role| role.is_adopting) {
        let has_gap = own.semi.gap(primary_role.acks).is_some();
        if own.pause().is_none() && (has_gap || !facts.non_members.is_empty()) {
            return take(Step::Pause(ADOPTION_PAUSE));
        }
        if has_gap {
            return take(Step::WaitForReplicas(primary_role));
        }
    }
    if facts.non_members.is_empty() {
        return Next::Reached(Proof::at(facts.position()));
    }
    if attempt.count(|step| matches!(step, Step::EndConnections(_))) < DETACHES_MAX {
        return Next::Take(ending_non_members(facts));
    }
    let names = Vec::from_iter(
        facts
            .non_members
            .iter()
            .map(|non_member| non_member.name.as_str()),
    )
    .join(", ");
    Next::NotYet(format!(
        "the agent is detaching {names}, which is still attached or keeps reconnecting with another account. If this \
         lasts, stop replication there"
    ))
}
