//! The steps towards a primary, and towards its list of members.
//!
//! The leader raises and lowers the number of acknowledgements while the primary serves. It asks
//! for more only once enough members follow, and for fewer only once its log has recorded that. So
//! commits that wait may succeed when the number falls.
//!
//! An *adopted* primary already serves, with replicas that an operator has attached by another
//! account. The agent detaches those. If commits wait for replicas, one of them could still reach
//! such a replica. When the replica attaches again, it already has the commit, and never
//! acknowledges it. So this commit would wait forever, and all commits behind it too. Therefore the
//! agent holds writes back until the first member acknowledges.

use std::time::Duration;

use tenure_agent::driver::members::{MembersAction, MembersProgress};
use tenure_core::failover::store::{Attempt, Intent, Next, Proof, StepKind};
use tenure_core::values::{Epoch, Position};

use super::rejoin::RESET;
use super::repairs::ending_non_members;
use super::{Step, await_applied, fence, still_applying, take};
use crate::facts::{Facts, PrimaryRole, Suspicion};

/// How long the agent holds writes back until a replica acknowledges. Commits would wait for that
/// replica anyway.
const ADOPTION_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn as_primary(
    facts: &Facts,
    epoch: Epoch,
    acks: u32,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if own.dialect.acks_max().is_some_and(|most| acks > most) {
        // The leader asks for this only if the log has the number from another kind of store.
        return Next::Blocked(format!(
            "the mode asks for {acks} replicas, but MariaDB's semi-synchronous replication can wait for only one. Set \
             the mode to `strict` or `synchronous`, without a number"
        ));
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
    let role = PrimaryRole {
        epoch,
        acks,
        is_adopting: is_new && !own.read_only,
    };
    if own.read_only {
        return take(Step::Open(role));
    }
    while_serving(facts, role, attempt)
}

/// The steps at an instance that takes writes. It stays open, because closing it would fail them.
fn while_serving(facts: &Facts, role: PrimaryRole, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    let noted = facts.notes.primary_role();
    let meanwhile = PrimaryRole {
        acks: noted.map_or(0, |noted| noted.acks.min(role.acks)),
        ..role
    };
    if !own.lineage.has(role.epoch.0) {
        // The epoch's commit would wait for replicas, and they attach only after the promotion.
        if own.semi.waits && own.semi.clients < own.semi.count {
            return fence(Step::Close { gently: false });
        }
        return take(Step::WriteEpoch(meanwhile));
    }
    let waits_otherwise = match role.acks {
        0 => own.semi.enabled,
        _ => own.semi.gap(role.acks).is_some(),
    };
    let setting = Step::WaitForReplicas(role.acks);
    // A wait that has fallen back to asynchronous starts again only with writes kept out.
    if own.offline || (waits_otherwise && attempt.taken.contains(&setting)) {
        return fence(Step::Close { gently: true });
    }
    match waits_otherwise {
        true if noted != Some(meanwhile) => take(Step::Assume(meanwhile)),
        true => take(setting),
        false if noted != Some(role) => take(Step::Assume(role)),
        false => Next::Reached(Proof::at(Position::Unknown)),
    }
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
    // Waiting would not help, so the leader must choose another instance.
    if !replica.applies {
        let why = match replica.apply_error.as_str() {
            "" => "starting it would discard or repeat transactions",
            error => error,
        };
        return Some(Next::Blocked(format!(
            "this instance cannot take over, because it has not applied its relay log and replication has stopped \
             ({why})"
        )));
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
    let names = facts.non_members.iter().map(|link| link.name.as_str());
    let progress = MembersProgress {
        are_accounts_right: facts.setup.is_empty(),
        non_members: names.collect(),
        rounds: attempt.count(|step| matches!(step, Step::EndConnections(_))),
    };
    let role = facts.notes.primary_role();
    let needs_pause =
        role.is_some_and(|role| role.is_adopting && role.acks > 0) && facts.own.pause().is_none();
    match progress.next() {
        MembersAction::Proven => Next::Reached(Proof::at(facts.position())),
        MembersAction::RepairAccounts => take(Step::SetUp(facts.setup.clone())),
        MembersAction::EndLinks if needs_pause => take(Step::Pause(ADOPTION_PAUSE)),
        MembersAction::EndLinks => Next::Take(ending_non_members(facts)),
        MembersAction::NotYet(why) => Next::NotYet(why),
    }
}

/// Its log has only the statements that created its accounts. Every replica would repeat those.
fn reset(epoch: Epoch) -> Next<Step> {
    let intent = Intent {
        what: RESET.to_owned(),
        why: format!("it has no data (epoch {epoch:#})"),
        detail: String::new(),
    };
    Next::step(StepKind::Destructive(intent), Step::ResetToLead)
}
