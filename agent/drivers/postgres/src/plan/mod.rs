//! Chooses the next step towards a goal, and the repairs between requests. All of it is pure.

mod describe;
mod primary;
mod rejoin;
mod repairs;
mod slots;
#[cfg(test)]
mod tests;
mod wanted;

use std::time::Duration;

use tenure_agent::driver::datadir::Aside;
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_core::failover::store::{Aspect, Attempt, Goal, Next, Proof, StepKind};
use tenure_core::records::CopyNeed;
use tenure_core::values::{Endpoint, Epoch, Millis};

use crate::facts::jobs::Job;
use crate::facts::snapshot::Values;
use crate::facts::wal::{Lsn, SegmentRange};
use crate::facts::{Facts, Known, Link, Reading, ServerState};
use crate::settings::Settings;
pub(crate) use repairs::repairs;
pub(crate) use wanted::of_link as settings_of;

/// The pause between two readings that wait for another process of the server.
const SOON: Duration = Duration::from_millis(2);
/// How long the server's processes get to act on a reload by themselves.
const RELOADS_WITHIN: Duration = Duration::from_millis(20);
/// After this time a request that is still waiting ends, so that the instance is observed again.
const REQUEST_LASTS: Duration = Duration::from_millis(500);

/// One change to the server. Each is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// The fence: ends all processes, so that the server starts as a standby of nobody.
    Stop,
    Start,
    /// Stops the server in order, so that it starts with its new settings.
    Restart(Lowering),
    /// Fetches these segments with the operator's `restore_command`, and lets the server replay
    /// them.
    Restore(String, Vec<SegmentRange>),
    /// Lets a server open that waits for more WAL of this timeline, which nobody else writes.
    EndRecovery(u32),
    /// Changes settings and reloads them.
    Configure(Values),
    /// Makes the server start as a standby from now on.
    StartFenced,
    WritePassfile,
    Checkpoint,
    EndReceiver(u32),
    /// Repairs the first segment of its timeline, if the standby has received only a part of it.
    CompleteSegment,
    /// Finds out which numbers the archive has given to other timelines.
    AskArchive,
    Promote(Epoch),
    AwaitPromotion,
    EndReaders,
    ResumeReplay,
    EndSenders(Vec<u32>),
    /// Lets the open transactions end, and holds new ones back for this long.
    HoldClients(Millis),
    /// Fences the former primary over the network.
    Depose(Endpoint),
    /// Gives the instance a slot at its primary, in the place of one that is lost.
    ReserveSlot(Endpoint),
    Attach(Link, RejoinPermit),
    /// Ends the pause before the standby's next attempt to connect.
    WakeReceiver,
    SaveTail(Tail),
    AskForCopy(CopyNeed),
    /// `pg_rewind` of version 15 takes the primary's timeline from its latest checkpoint.
    CheckpointPrimary(Endpoint),
    Rewind(Epoch, Link, RejoinPermit),
    /// Copies the primary's data into a directory beside the instance's own.
    Fetch(Epoch, Endpoint, RejoinPermit),
    Swap(Epoch, Link, Aside, RejoinPermit),
    Slots(Vec<SlotOrder>),
    /// Hands the archiver these segments and history files of earlier timelines.
    Rearchive(Vec<SegmentRange>, Vec<u32>),
}

/// How far a restart lowers the limits that a standby must share with its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Lowering {
    AsFarAsPrimary,
    /// The server writes the new limits into its own WAL, which only a primary may do.
    AsPrimary,
}

/// The WAL that only this instance has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tail {
    /// The epoch of the primary that lacks it.
    pub(crate) epoch: Epoch,
    pub(crate) from: Lsn,
    pub(crate) to: Lsn,
    pub(crate) segments: Vec<SegmentRange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SlotOrder {
    Create(String),
    Advance(String, Lsn),
    Drop(String),
}

pub(crate) fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
    let known = &reading.known;
    let facts = match &reading.server {
        ServerState::Running(facts) if !known.jobs.is_running(Job::EndRecovery) => facts,
        // That job may be about to stop the server.
        ServerState::Running(_) | ServerState::Starting => {
            return Next::NotYet(known.why_starting());
        }
        ServerState::Stopped(seen)
        | ServerState::Orphaned(seen)
        | ServerState::Unanswered(seen) => {
            return Next::NotYet(seen.note.to_string());
        }
    };
    match (goal, attempt.aspect) {
        (_, Aspect::Position) => position(facts, known),
        (Goal::Primary(goal), _) => primary::plan(facts, known, goal, attempt),
        (Goal::Idle | Goal::Replica { .. }, _) if facts.may_take_writes() => {
            Next::step(StepKind::Fence, Step::Stop)
        }
        (Goal::Idle, _) => detach(facts, attempt).unwrap_or_else(|| position(facts, known)),
        (
            Goal::Replica {
                epoch,
                primary,
                kind,
            },
            _,
        ) => {
            let target = rejoin::Target {
                epoch: *epoch,
                primary,
                kind: *kind,
            };
            rejoin::plan(facts, known, target, attempt)
        }
    }
}

impl Facts {
    /// A promotion cannot be cancelled.
    fn may_take_writes(&self) -> bool {
        !self.own.status.in_recovery || self.is_promoting
    }
}

fn position(facts: &Facts, known: &Known) -> Next<Step> {
    match facts.has_position() {
        true => Next::Reached(Proof::at(known.position_of(facts))),
        false => Next::NotYet(unsettled()),
    }
}

fn unsettled() -> String {
    "the server is still replaying the WAL that it had when it started".to_owned()
}

/// Changes those of the `wanted` settings that have other values. None if there are none.
fn configure(facts: &Facts, wanted: Values) -> Option<Next<Step>> {
    let changes = wanted::changes(&facts.own.status, wanted)?;
    Some(Next::step(StepKind::Role, Step::Configure(changes)))
}

/// The settings that [`Step::Attach`] must change.
pub(crate) fn changes_for(facts: &Facts, settings: &Settings, link: &Link) -> Values {
    wanted::changes(&facts.own.status, wanted::of_link(settings, link)).unwrap_or_default()
}

/// What is left to do until a standby receives nothing more, and can read all that it has.
fn detach(facts: &Facts, attempt: &Attempt<Step>) -> Option<Next<Step>> {
    let status = &facts.own.status;
    if let Some(next) = configure(facts, wanted::detached()) {
        return Some(next);
    }
    let has_just_reloaded = attempt.since_step < RELOADS_WITHIN
        && matches!(
            attempt.taken.last(),
            Some(Step::Configure(_) | Step::EndReceiver(_))
        );
    match &status.receiver {
        // Elsewhere, the replay may be about to start a receiver with the former settings.
        None if has_just_reloaded && !status.waits_for_wal() => Some(Next::Wait(SOON)),
        None if facts.is_settled
            && facts.own.wal.may_lack_fork()
            && !attempt.taken.contains(&Step::CompleteSegment) =>
        {
            Some(Next::step(StepKind::Role, Step::CompleteSegment))
        }
        None => None,
        Some(_) if has_just_reloaded => Some(Next::Wait(SOON)),
        Some(_) if attempt.waited >= REQUEST_LASTS => {
            Some(Next::NotYet("the WAL receiver does not end".to_owned()))
        }
        // Only the replay ends the receiver, and a query may hold the replay up for a long time.
        // The standby would go on acknowledging meanwhile.
        Some(receiver) => Some(Next::step(StepKind::Role, Step::EndReceiver(receiver.pid))),
    }
}

/// Reads again soon, and ends the request with `what` once it has lasted long enough.
fn wait(attempt: &Attempt<Step>, what: &str) -> Next<Step> {
    match attempt.waited < REQUEST_LASTS {
        true => Next::Wait(SOON * 2),
        false => Next::NotYet(what.to_owned()),
    }
}

fn lacks_passfile(facts: &Facts, known: &Known) -> bool {
    facts.own.status.passfile != Some(known.settings.passfile_digest())
}
