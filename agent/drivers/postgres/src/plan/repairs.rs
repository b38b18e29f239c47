//! What the agent does between requests: it starts the server, and restores what it relies on.

use tenure_core::failover::store::{Goal, Next, Planned, Repair, Repairs, StepKind, Upkeep};
use tenure_core::values::Endpoint;

use super::rejoin::{Target, replace_unread};
use super::{Lowering, Step, lacks_passfile, primary, slots, wanted};
use crate::facts::jobs::Job;
use crate::facts::snapshot::Values;
use crate::facts::{Facts, Known, Reading, Role, ServerState};

fn repair(problem: &str, kind: StepKind, step: Step) -> Repair<Step> {
    Repair::new(problem, Planned::new(kind, step))
}

pub(crate) fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
    let known = &reading.known;
    if !known.notes.is_managed() {
        return Vec::new().into();
    }
    let is_ordered = matches!(upkeep.goal, Some(Goal::Replica { epoch, .. }) if known.notes.rebuild == Some(*epoch));
    let steps = match &reading.server {
        ServerState::Running(facts) => of_running(facts, known, upkeep.goal),
        ServerState::Starting | ServerState::Stopped(_) if known.is_damaged() || is_ordered => {
            Vec::from_iter(replace(known, upkeep))
        }
        ServerState::Stopped(_) => Vec::from_iter(start(known)),
        ServerState::Orphaned(_) => {
            let problem = "a process of the server has outlived the postmaster";
            vec![repair(problem, StepKind::Fence, Step::Stop)]
        }
        ServerState::Starting => Vec::from_iter(end_recovery(known)),
        ServerState::Unanswered(_) => Vec::new(),
    };
    let is_copying =
        known.activity().is_some() || known.notes.needs_copy.is_some() || known.fetched.is_some();
    Repairs {
        steps,
        closes_intent: upkeep.open_intent.is_some()
            && known.notes.replacement.is_none()
            && !is_copying,
    }
}

fn start(known: &Known) -> Option<Repair<Step>> {
    let is_due =
        known.jobs.may_begin(Job::Start) && !known.jobs.is_replacing() && !known.is_left_stopped;
    (is_due && known.settings.can_start())
        .then(|| repair("the server is not running", StepKind::Routine, Step::Start))
}

fn end_recovery(known: &Known) -> Option<Repair<Step>> {
    let is_due = known.is_slow_to_open
        && known.jobs.may_begin(Job::EndRecovery)
        && known.notes.replacement.is_none();
    // No WAL is of timeline 0. A server that has only been a standby may still wait in vain
    // (`host/reserved.rs`).
    let step = Step::EndRecovery(known.notes.own_timeline.unwrap_or(0));
    is_due.then(|| repair("the server is slow to open", StepKind::Routine, step))
}

/// Replaces the data of a server that does not answer.
fn replace(known: &Known, upkeep: Upkeep<'_>) -> Option<Repair<Step>> {
    let Some(Goal::Replica {
        epoch,
        primary,
        kind,
    }) = upkeep
        .goal
        .filter(|_| known.activity().is_none() && !known.jobs.is_replacing())
    else {
        return None;
    };
    let target = Target {
        epoch: *epoch,
        primary,
        kind: *kind,
    };
    let Next::Take(planned) = replace_unread(known, target, upkeep.open_intent) else {
        return None;
    };
    let problem = match known.is_damaged() {
        true => "a rewind or a copy has failed",
        false => "an operator has ordered a copy",
    };
    Some(Repair::new(problem, planned))
}

fn of_running(facts: &Facts, known: &Known, goal: Option<&Goal>) -> Vec<Repair<Step>> {
    let status = &facts.own.status;
    if known.notes.runs.is_fence_due() {
        let problem = "the server has restarted as a primary";
        return vec![repair(problem, StepKind::Fence, Step::Stop)];
    }
    if known.jobs.is_replacing() || (facts.is_promoting && status.in_recovery) {
        return Vec::new();
    }
    let mut steps = Vec::new();
    if !status.starts_fenced {
        let problem = "standby.signal is missing";
        steps.push(repair(problem, StepKind::Fence, Step::StartFenced));
    }
    if lacks_passfile(facts, known) {
        let problem = "the standby's password file is missing or outdated";
        steps.push(repair(problem, StepKind::Routine, Step::WritePassfile));
    }
    let mut settings = wanted::always();
    match (status.in_recovery, known.notes.role, goal) {
        (false, Role::Primary, _) => of_primary(facts, known, &mut steps),
        (true, _, Some(Goal::Replica { primary, .. })) => {
            settings.extend(of_standby(facts, known, primary, &mut steps));
        }
        (_, _, _) => {}
    }
    steps.extend(configure(
        facts,
        "a setting has changed",
        StepKind::Routine,
        settings,
    ));
    if known.notes.is_list_pending && known.jobs.may_begin(Job::Checkpoint) {
        let problem = "commits may not wait for the standbys yet";
        steps.push(repair(problem, StepKind::Fence, Step::Checkpoint));
    }
    steps
}

fn configure(facts: &Facts, problem: &str, kind: StepKind, wanted: Values) -> Option<Repair<Step>> {
    let changes = wanted::changes(&facts.own.status, wanted)?;
    Some(repair(problem, kind, Step::Configure(changes)))
}

fn of_primary(facts: &Facts, known: &Known, steps: &mut Vec<Repair<Step>>) {
    let status = &facts.own.status;
    if let Some(list) = &known.notes.list {
        let mut settings = wanted::of_primary(status, list);
        settings.extend(wanted::for_consumers(status, list));
        let problem = "commits do not wait for the right standbys";
        steps.extend(configure(facts, problem, StepKind::Fence, settings));
        let mut impostors = primary::non_members(facts, list);
        impostors.retain(|sender| {
            sender.is_impostor()
                && list
                    .names()
                    .any(|name| name.eq_ignore_ascii_case(&sender.name))
        });
        if !impostors.is_empty() {
            let planned = Planned::new(StepKind::Fence, primary::end_senders(&impostors));
            let notice =
                "the agent has disconnected a replication client that used the name of a standby";
            steps.push(Repair::new(
                "a replication client uses the name of a standby",
                planned.telling([notice.to_owned()]),
            ));
        }
    }
    if let Some(former) = facts.former.clone() {
        let problem = "the former primary may still take writes";
        steps.push(repair(problem, StepKind::Fence, Step::Depose(former)));
    }
    if let Some(step) = slots::rearchive(facts, known) {
        let problem = "the archive may lack WAL of the former primary";
        steps.push(repair(problem, StepKind::Routine, step));
    }
    if let Some(retention) = &facts.own.retention {
        steps.extend(keep_slots(slots::of_primary(facts, known, retention)));
    }
}

/// Returns the settings that the standby needs.
fn of_standby(
    facts: &Facts,
    known: &Known,
    at: &Endpoint,
    steps: &mut Vec<Repair<Step>>,
) -> Values {
    let own = &facts.own;
    let is_linked = known
        .notes
        .link
        .as_ref()
        .is_some_and(|link| known.streams_on(own, link));
    let primary = facts
        .primary
        .as_ref()
        .and_then(|primary| primary.as_ref().ok());
    let primary = primary.filter(|primary| is_linked && !primary.status.in_recovery);
    if let Some(primary) = primary {
        steps.extend(keep_slots(slots::of_standby(own, known, at, primary)));
    }
    // It has stopped its replay. To wait for its turn in a round of patches would wait for ever.
    if !facts.lower_limits.is_empty()
        && facts.is_raise_pending
        && known.settings.can_start()
        && known.jobs.may_begin(Job::Restart)
    {
        let problem = "the standby needs the higher limits in its files to follow its primary";
        let step = Step::Restart(Lowering::AsFarAsPrimary);
        steps.push(repair(problem, StepKind::Routine, step));
    }
    // A reload takes the processor from a failover, whose writers wait for this link.
    match is_linked {
        true => wanted::of_standby(&own.status, primary),
        false => Values::new(),
    }
}

/// Slots move on during maintenance too, because they would otherwise fill the disk.
fn keep_slots(orders: Vec<super::SlotOrder>) -> Option<Repair<Step>> {
    let problem = "the replication slots are not up to date";
    (!orders.is_empty()).then(|| repair(problem, StepKind::Fence, Step::Slots(orders)))
}
