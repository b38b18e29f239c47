//! Restores what the agent relies on and what people can change by hand.
//!
//! Without this, some changes would show only at the next failover, when it is too late. Examples
//! are a password that expires, and an event that still runs at a former primary.

use std::time::Duration;

use tenure_agent::driver::rejoin::{COPY, RejoinPermission};
use tenure_core::failover::store::{
    Intent, Maintenance, Planned, Repair, Repairs, StepKind, Upkeep,
};

use super::{Step, has_copy_ended};
use crate::facts::dialect::Dialect;
use crate::facts::{Deadlock, Facts, PrimaryRole, Reading, Stopped, accounts, variables};

/// Upkeep would delay clients while a new primary waits for its first replica. So it waits for this
/// long.
const SETTLES_WITHIN: Duration = Duration::from_secs(1);

impl Facts {
    /// Whether only the repairs of the fence may run now.
    pub(crate) fn is_busy(&self) -> bool {
        let is_new = !self.own.read_only
            && self.own.semi.clients == 0
            && self.upkeep.as_primary < SETTLES_WITHIN;
        is_new || self.own.pause().is_some() || self.copy.progress.is_some()
    }
}

const REPAIR_FAILED: &str = "an automatic repair failed";

fn routine(problem: impl Into<String>, step: Step) -> Repair<Step> {
    Repair::new(problem, Planned::new(StepKind::Routine, step))
}

fn of_fence(problem: &str, step: Step) -> Repair<Step> {
    Repair::new(problem, Planned::new(StepKind::Fence, step))
}

/// Makes the primary read-only, and tells operators why.
fn closing(problem: &str, gently: bool, notice: String) -> Repair<Step> {
    let planned = Planned::new(StepKind::Fence, Step::Close { gently });
    Repair::new(problem, planned.telling([notice]))
}

pub(super) fn ending_non_members(facts: &Facts) -> Planned<Step> {
    let ids = facts
        .non_members
        .iter()
        .map(|non_member| non_member.id)
        .collect();
    Planned::new(StepKind::Fence, Step::EndConnections(ids)).telling(detached(facts))
}

/// One sentence for each non-member. An adoption detaches the operator's own replicas, which is no
/// news.
fn detached(facts: &Facts) -> Vec<String> {
    let is_adopting = facts
        .notes
        .primary_role()
        .is_some_and(|role| role.is_adopting);
    let names = facts
        .non_members
        .iter()
        .map(|non_member| non_member.name.as_str());
    let names = names.filter(|name| !is_adopting && !name.starts_with(accounts::REPLICA_PREFIX));
    // The port would make a new sentence of each reconnection.
    let names = names.map(|name| name.rsplit_once(':').map_or(name, |parts| parts.0));
    let advice = "If this client only reads the binary log, add its account to `readers`";
    names
        .map(|name| format!("the agent detached {name}, because only members of the service may acknowledge writes. {advice}"))
        .collect()
}

pub(crate) fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
    match reading {
        Reading::Running(facts) => Repairs {
            steps: [
                of_running(facts, upkeep.maintenance),
                Vec::from_iter(swapping(facts, upkeep.open_intent)),
            ]
            .concat(),
            closes_intent: has_copy_ended(facts, upkeep.open_intent),
        },
        Reading::Stopped(stopped, _) => of_stopped(stopped).into(),
        Reading::Unanswered(_) | Reading::Copying(_) => Vec::new().into(),
    }
}

fn of_stopped(stopped: &Stopped) -> Vec<Repair<Step>> {
    let mut repairs = Vec::new();
    if stopped.is_lingering {
        repairs.push(of_fence("MySQL's shutdown hangs", Step::KillLingering));
    }
    // The instance must not run while its data is replaced.
    if stopped.is_copying {
        return repairs;
    }
    // A start script may create an empty data directory where it finds none.
    if stopped.is_half_swapped {
        repairs.push(routine(
            "a copy from the primary was interrupted",
            Step::RestoreOldData,
        ));
        return repairs;
    }
    repairs.extend(stopped.start.repair(Step::Start));
    repairs
}

/// A backup may take hours, and an operator may have begun to work on the instance since. So the
/// swap is admitted anew.
fn swapping(facts: &Facts, open: Option<&Intent>) -> Option<Repair<Step>> {
    let copy = open.filter(|intent| intent.what == COPY && facts.copy.is_prepared)?;
    let planned = RejoinPermission::to_finish(copy).plan(Step::SwapData);
    Some(Repair::new(REPAIR_FAILED, planned))
}

fn of_running(facts: &Facts, maintenance: Maintenance) -> Vec<Repair<Step>> {
    let own = &facts.own;
    let upkeep = &facts.upkeep;
    let mut repairs = Vec::new();
    if let Some(raise) = upkeep.limit_raise {
        // Without a free connection, the agent could not fence the instance.
        let kind = if raise.taken >= raise.from {
            StepKind::Fence
        } else {
            StepKind::Routine
        };
        let planned = Planned::new(kind, Step::RaiseConnectionLimit(raise));
        repairs.push(Repair::new(REPAIR_FAILED, planned));
    }
    if upkeep.may_be_restored {
        // An operator who works on the instance may restore a backup, together with its GTIDs.
        repairs.push(match maintenance {
            Maintenance::On => of_fence(REPAIR_FAILED, Step::AcceptRestore),
            Maintenance::Off | Maintenance::Unknown => routine(REPAIR_FAILED, Step::ConfirmReset),
        });
    }
    if facts.settings.is_fence_due {
        repairs.push(of_fence(
            "the instance was restarted or reset, and is not fenced",
            Step::Fence,
        ));
        return repairs;
    }
    if !facts.settings.is_managed {
        return repairs;
    }
    let primary_role = facts.serving_role();
    if let Some(primary_role) = primary_role {
        repairs.extend(of_the_wait(facts, primary_role));
    }
    repairs.extend(of_members(facts));
    // Let clients in only if the instance is read-only or commits wait. Otherwise a commit would
    // succeed without a replica.
    let is_safe =
        own.read_only || primary_role.is_some_and(|role| own.semi.gap(role.acks).is_none());
    if own.offline && is_safe && upkeep.was_cut_off {
        repairs.push(of_fence(REPAIR_FAILED, Step::LetClientsIn));
    }
    if let Some(former) = &upkeep.unfenced {
        repairs.push(of_fence(REPAIR_FAILED, Step::Depose(former.clone())));
    }
    // A pool would otherwise keep its idle connections, and get error 1290 for ever.
    if upkeep.has_old_clients {
        repairs.push(of_fence(
            "clients are still connected to this former primary",
            Step::EndOldClients,
        ));
    }
    if !facts.is_busy() {
        repairs.extend(of_upkeep(facts, primary_role));
    }
    repairs
}

/// A non-member with an open account would be back at once. So its lock comes first, and does not
/// wait for the end of maintenance as the other repairs of accounts do.
fn of_members(facts: &Facts) -> Vec<Repair<Step>> {
    const ERROR: &str = "replicas that are not members of the service could acknowledge writes";
    let mut repairs = Vec::new();
    let locks = Vec::from_iter(
        facts
            .setup
            .iter()
            .filter(|setup| setup.is_lockout())
            .cloned(),
    );
    if !locks.is_empty() {
        repairs.push(of_fence(ERROR, Step::SetUp(locks)));
    }
    if !facts.non_members.is_empty() {
        repairs.push(Repair::new(ERROR, ending_non_members(facts)));
    }
    repairs
}

/// Keeps the commits of a primary waiting for replicas. A primary that this closes needs a new
/// promotion.
fn of_the_wait(facts: &Facts, primary_role: PrimaryRole) -> Vec<Repair<Step>> {
    const ERROR: &str = "commits could succeed without a replica's acknowledgement";
    let own = &facts.own;
    let upkeep = &facts.upkeep;
    if let Some(gap) = own.semi.gap(primary_role.acks) {
        let notice = format!("the agent made the primary read-only, because {gap}");
        return vec![closing(ERROR, true, notice)];
    }
    let count = upkeep.count.filter(|count| *count != own.semi.count);
    let mut steps = Vec::from_iter(count.map(Step::SetAckCount));
    // The operator's replicas may reconnect and acknowledge, but they are about to be detached
    // again. The count is older than the list, so it may include one that is gone.
    let does_member_acknowledge =
        upkeep.has_attached_member && own.semi.clients > facts.non_members.len() as u64;
    if primary_role.is_adopting && does_member_acknowledge {
        steps.extend(own.pause().map(|_| Step::Resume));
        steps.push(Step::Assume(PrimaryRole {
            is_adopting: false,
            ..primary_role
        }));
    }
    let ending = upkeep
        .deadlock
        .map(|deadlock| of_deadlock(deadlock, own.dialect, primary_role));
    let repairs = steps.into_iter().map(|step| of_fence(REPAIR_FAILED, step));
    repairs.chain(ending).collect()
}

fn of_deadlock(deadlock: Deadlock, dialect: Dialect, primary_role: PrimaryRole) -> Repair<Step> {
    let why = match deadlock {
        Deadlock::Copy => {
            "commits that waited for a replica blocked the copy of data to that replica"
        }
        Deadlock::LostAcks => {
            "semi-synchronous acknowledgements were lost when the replicas reconnected"
        }
    };
    if (deadlock, dialect) == (Deadlock::LostAcks, Dialect::MySql) {
        return of_fence(why, Step::CommitOnceMore(primary_role.epoch));
    }
    closing(
        why,
        false,
        format!("the agent has ended the waiting commits, because {why}"),
    )
}

/// Promise 3: an operator's `START SLAVE` must not discard the only copy of acknowledged commits.
fn of_relay_log(facts: &Facts) -> Option<Step> {
    let replica = facts.replica()?;
    facts.own.replication.unapplied()?;
    if facts.upkeep.is_relay_log_at_risk {
        let (file, offset) = replica.resumes_at.clone()?;
        return Some(Step::KeepRelayLog(file, offset));
    }
    // That step has cleared the applier's error, so no retry would be due.
    let is_due = replica.keeps_relay_log() && replica.can_resume(facts.own.dialect);
    is_due.then_some(Step::StartApplier(None))
}

fn of_upkeep(facts: &Facts, primary_role: Option<PrimaryRole>) -> Vec<Repair<Step>> {
    let own = &facts.own;
    let mut repairs = Vec::new();
    for (name, value) in variables::to_repair(own) {
        repairs.push(routine(REPAIR_FAILED, Step::SetVariable { name, value }));
    }
    let setup = Vec::from_iter(
        facts
            .setup
            .iter()
            .filter(|setup| !setup.is_lockout())
            .cloned(),
    );
    if !setup.is_empty() {
        repairs.push(routine(
            "the accounts that the agent manages need a repair",
            Step::SetUp(setup),
        ));
    }
    if let Some(step) = of_relay_log(facts) {
        repairs.push(routine("the relay log is not applied", step));
    } else if let Some(retry) = &facts.upkeep.retry {
        repairs.push(routine(
            "replication has stopped",
            Step::StartApplier(retry.account.clone()),
        ));
    }
    if own.read_only {
        let off = facts.events.turning_off();
        repairs.extend(off.map(|off| routine(off.error, Step::DisableEvents(off.events))));
        if own.dialect == Dialect::MySql && !own.sealed {
            repairs.push(routine(REPAIR_FAILED, Step::StopAdministrators));
        }
    }
    let Some(primary_role) = primary_role else {
        return repairs;
    };
    // Otherwise somebody could start that replication again.
    if own.replica().is_some() && !facts.upkeep.is_role_new {
        repairs.push(routine(REPAIR_FAILED, Step::ForgetPrimary));
    }
    // Without its tables the probe fails, and no position is known.
    if !facts.upkeep.broken_tables.is_empty() {
        let broken = facts.upkeep.broken_tables.clone();
        repairs.push(routine(
            REPAIR_FAILED,
            Step::RecreateTables(broken, primary_role.epoch),
        ));
    }
    let on = facts.events.turning_on();
    repairs.extend(on.map(|on| routine(on.error, Step::EnableEvents(on.events))));
    let listing = facts.events.listing(facts.upkeep.has_unlisted_events);
    repairs.extend(listing.map(|listing| {
        routine(
            "scheduled events would stay disabled after a failover",
            Step::ListEvents(listing),
        )
    }));
    repairs
}
