//! The steps towards each part of a primary's goal.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::members::{MembersAction, MembersProgress};
use tenure_core::failover::store::{Aspect, Attempt, Next, PrimaryGoal, Proof, StepKind};
use tenure_core::values::{Millis, grammar};

use super::{
    RELOADS_WITHIN, REQUEST_LASTS, SOON, Step, configure, detach, unsettled, wait, wanted,
};
use crate::facts::jobs::Job;
use crate::facts::names::StandbyList;
use crate::facts::snapshot::Sender;
use crate::facts::{Facts, Known};

/// How long the queries on a standby may hold its promotion up.
const READERS_GET: Duration = Duration::from_millis(50);

pub(super) fn plan(
    facts: &Facts,
    known: &Known,
    goal: &PrimaryGoal,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let list = wanted::list(&facts.own.status, goal);
    let left = match (attempt.aspect, facts.own.status.in_recovery) {
        (Aspect::Role, true) => Some(promote(facts, known, goal, attempt)),
        (Aspect::Role, false) => serve(facts, known, &list, attempt),
        (_, true) => Some(Next::NotYet("the server is not a primary".to_owned())),
        (Aspect::Pause, false) => goal
            .pause
            .and_then(|lasting| pause(facts, known, lasting, attempt)),
        (Aspect::Members | Aspect::Position, false) => members(facts, &list, attempt),
    };
    left.unwrap_or_else(|| Next::Reached(Proof::at(facts.own.wal.position())))
}

fn promote(
    facts: &Facts,
    known: &Known,
    goal: &PrimaryGoal,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let status = &facts.own.status;
    if facts.is_promoting {
        return await_promotion(facts, attempt);
    }
    if !facts.has_position() {
        return Next::NotYet(unsettled());
    }
    if known.notes.replacement.is_some() {
        return Next::Blocked("a rewind or a copy of this instance is unfinished".to_owned());
    }
    // A promoted server takes writes at once, so its list must be in force before.
    let list = StandbyList::of(goal);
    let mut settings = wanted::of_primary(status, &list);
    settings.extend(wanted::for_consumers(status, &list));
    configure(facts, settings)
        .or_else(|| detach(facts, attempt))
        .or_else(|| put_in_force(known, &list, attempt))
        .or_else(|| ask_archive(facts, attempt))
        .unwrap_or_else(|| Next::step(StepKind::Role, Step::Promote(goal.epoch)))
}

/// A restore would follow the other timeline of the same number.
fn ask_archive(facts: &Facts, attempt: &Attempt<Step>) -> Option<Next<Step>> {
    let has_archive = facts.own.server.archives && facts.restore_command.is_some();
    (has_archive && !attempt.taken.contains(&Step::AskArchive))
        .then(|| Next::step(StepKind::Role, Step::AskArchive))
}

fn await_promotion(facts: &Facts, attempt: &Attempt<Step>) -> Next<Step> {
    let wal = &facts.own.wal;
    let has_ended_readers = attempt.taken.last() == Some(&Step::EndReaders);
    if facts.own.status.waits_for_readers() && attempt.waited >= READERS_GET && !has_ended_readers {
        return Next::step(StepKind::Role, Step::EndReaders);
    }
    if attempt.waited < REQUEST_LASTS {
        return Next::step(StepKind::Role, Step::AwaitPromotion);
    }
    Next::NotYet(format!(
        "the server is ending its recovery, with {} of WAL left to replay",
        grammar::size(wal.end().beyond(wal.replayed))
    ))
}

/// What is left to do at a server that takes writes.
fn serve(
    facts: &Facts,
    known: &Known,
    list: &StandbyList,
    attempt: &Attempt<Step>,
) -> Option<Next<Step>> {
    let status = &facts.own.status;
    if !status.starts_fenced {
        return Some(Next::step(StepKind::Role, Step::StartFenced));
    }
    configure(facts, wanted::of_primary(status, list))
        .or_else(|| put_in_force(known, list, attempt))
}

/// `SHOW` has a new list before commits wait by it. See `Notes::is_list_pending`.
fn put_in_force(known: &Known, list: &StandbyList, attempt: &Attempt<Step>) -> Option<Next<Step>> {
    (known.notes.is_list_pending && list.count() > 0).then(|| checkpoint(known, attempt))
}

fn checkpoint(known: &Known, attempt: &Attempt<Step>) -> Next<Step> {
    match known.jobs.failure(Job::Checkpoint) {
        _ if known.jobs.may_begin(Job::Checkpoint) => Next::step(StepKind::Role, Step::Checkpoint),
        Some(why) if !known.jobs.is_running(Job::Checkpoint) => Next::NotYet(why.to_owned()),
        Some(_) | None => wait(attempt, "the server is making a checkpoint"),
    }
}

/// PostgreSQL cannot hold writes back, and the leader compares the positions after the fence
/// anyway. So this only prepares that fence: the checkpoint leaves little for the shutdown to
/// write, and the proxies leave it no transaction to break off.
fn pause(
    facts: &Facts,
    known: &Known,
    lasting: Millis,
    attempt: &Attempt<Step>,
) -> Option<Next<Step>> {
    // The leader may cancel the switchover when it hears of them, so they come before the pause.
    if facts.has_unreported_losses {
        return Some(Next::NotYet(
            "the leader has yet to hear what a move would lose".to_owned(),
        ));
    }
    // The transactions of a stuck primary would not end.
    if facts.probe.stalled > Millis(0) {
        return None;
    }
    if facts.is_checkpoint_due {
        return Some(checkpoint(known, attempt));
    }
    let holding = Step::HoldClients(lasting);
    (!attempt.taken.contains(&holding)).then(|| Next::step(StepKind::Role, holding))
}

/// The senders whose acknowledgements count, and must not.
pub(super) fn non_members<'a>(facts: &'a Facts, list: &StandbyList) -> Vec<&'a Sender> {
    let names = BTreeSet::from_iter(list.names());
    let is_wrong = |sender: &&Sender| {
        sender.counts && (!names.contains(sender.name.as_str()) || sender.is_impostor())
    };
    let senders = facts.own.status.senders.iter();
    match list.is_of_agent() || list.count() == 0 {
        true => senders.filter(is_wrong).collect(),
        false => Vec::new(),
    }
}

pub(super) fn end_senders(senders: &[&Sender]) -> Step {
    Step::EndSenders(senders.iter().map(|sender| sender.pid).collect())
}

/// A sender goes by the former list until it has loaded the new one, and shows which it has.
fn members(facts: &Facts, list: &StandbyList, attempt: &Attempt<Step>) -> Option<Next<Step>> {
    if let Some(next) = configure(facts, wanted::of_primary(&facts.own.status, list)) {
        return Some(next);
    }
    let wrong = non_members(facts, list);
    let progress = MembersProgress {
        are_accounts_right: true,
        non_members: wrong.iter().map(|sender| sender.name.as_str()).collect(),
        rounds: attempt.count(|step| matches!(step, Step::EndSenders(_))),
    };
    match progress.next() {
        MembersAction::Proven | MembersAction::RepairAccounts => None,
        MembersAction::EndLinks if attempt.since_step < RELOADS_WITHIN => Some(Next::Wait(SOON)),
        MembersAction::EndLinks => Some(Next::step(StepKind::Role, end_senders(&wrong))),
        MembersAction::NotYet(why) => Some(Next::NotYet(why)),
    }
}
