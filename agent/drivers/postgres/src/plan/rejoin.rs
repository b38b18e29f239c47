//! Makes an instance follow a primary. It describes the instance to the shared machine in
//! `tenure_agent::driver::rejoin`, and turns the answer into steps.
//!
//! | The instance has | The agent |
//! |---|---|
//! | no WAL beyond the fork | attaches it |
//! | WAL beyond the fork | saves that WAL, and runs `pg_rewind` |
//! | such WAL, but `pg_rewind` cannot work or has failed | copies all data, and keeps the old directory |
//! | less WAL than the primary still keeps | fetches the rest from the archive, or else copies all data |
//! | the data of another cluster | leaves it to an operator, unless it is empty |

use tenure_agent::driver::rejoin::{
    self, Acknowledging, Coverage, GoalAge, OwnData, RejoinDecision, RejoinEvidence, RejoinMethod,
    RejoinPermission, SetAside, needs_operator,
};
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::failover::store::{Attempt, Intent, Next, Planned, ReplicaKind, StepKind};
use tenure_core::records::CopyNeed;
use tenure_core::values::{Endpoint, Epoch, grammar};

use super::{SOON, Step, Tail, changes_for, detach, lacks_passfile, unsettled, wait};
use crate::facts::history::Kinship;
use crate::facts::jobs::Job;
use crate::facts::names::standby_name;
use crate::facts::snapshot::{Setting, Snapshot};
use crate::facts::wal::Lsn;
use crate::facts::{Facts, Known, Link};

const OLD_DIRECTORY: SetAside = SetAside::ByReplacement {
    place: "its old data directory",
    saved: None,
};
const REWIND: &str = "rewinding its data";
/// After this many tries that have not led to a link, the archive counts as incomplete.
const RESTORES_MAX: u32 = 3;

/// The parts of `Goal::Replica`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) epoch: Epoch,
    pub(super) primary: &'a Endpoint,
    pub(super) kind: ReplicaKind,
}

impl Known {
    /// The link of a standby of this kind. None before the server has said where its files are.
    pub(crate) fn link(&self, epoch: Epoch, primary: &Endpoint, kind: ReplicaKind) -> Option<Link> {
        let name = standby_name(&self.settings.instance.endpoint, epoch, kind);
        let passfile = self.notes.layout.as_ref()?.passfile();
        Some(Link {
            primary: primary.clone(),
            conninfo: self.settings.standby_conninfo(
                primary,
                &passfile,
                self.notes.former_link(),
                &name,
            ),
        })
    }

    /// Whether the server streams on this link, which it can have got only after a comparison.
    pub(crate) fn streams_on(&self, own: &Snapshot, link: &Link) -> bool {
        own.status.is_streaming()
            && own.status.setting(Setting::PrimaryConninfo) == link.conninfo
            && self.notes.link.as_ref() == Some(link)
    }
}

/// How the data compare, and what it takes to follow.
struct Finding {
    data: OwnData,
    method: RejoinMethod,
    set_aside: SetAside,
    /// Where the WAL begins that only this instance has.
    fork: Option<Lsn>,
}

impl Finding {
    fn new(data: OwnData, method: RejoinMethod) -> Self {
        Self {
            data,
            method,
            set_aside: OLD_DIRECTORY,
            fork: None,
        }
    }

    fn not_compared(why: &str) -> Self {
        let data = OwnData::NotCompared {
            why: why.to_owned(),
        };
        Self::new(data, RejoinMethod::copy(why))
    }

    fn damaged() -> Self {
        let why = "a rewind or a copy has failed";
        let data = OwnData::BadCopy {
            why: why.to_owned(),
        };
        Self::new(data, RejoinMethod::copy(why))
    }
}

pub(super) fn plan(
    facts: &Facts,
    known: &Known,
    target: Target<'_>,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let Some(link) = known.link(target.epoch, target.primary, target.kind) else {
        return Next::NotYet(unsettled());
    };
    let is_ordered = known.notes.rebuild == Some(target.epoch);
    let is_sound = known.notes.replacement.is_none() && !is_ordered;
    if is_sound && known.streams_on(&facts.own, &link) {
        return Next::Reached(known.notes.rejoin.proof());
    }
    // The link need not be up, but the leader hears of it sooner if it is.
    if matches!(
        attempt.taken.last(),
        Some(Step::Attach(..) | Step::WakeReceiver)
    ) {
        return match attempt.since_step < known.settings.common.link_within {
            true => Next::Wait(SOON * 4),
            false => Next::Reached(known.notes.rejoin.proof()),
        };
    }
    if let Some(activity) = known.activity() {
        return Next::NotYet(activity.to_owned());
    }
    // Only the replay starts a receiver, and the primary's commits may be waiting for this one.
    let is_held_up = target.kind == ReplicaKind::Member && facts.own.status.waits_for_readers();
    if is_held_up && !attempt.taken.contains(&Step::EndReaders) {
        return Next::step(StepKind::Role, Step::EndReaders);
    }
    let primary = match &facts.primary {
        _ if !facts.is_settled => return Next::NotYet(unsettled()),
        Some(Ok(primary)) if !primary.status.in_recovery => primary,
        Some(Ok(_)) => return Next::NotYet(format!("{} is not a primary", target.primary)),
        Some(Err(why)) => return Next::NotYet(why.clone()),
        None => return Next::Wait(SOON),
    };
    // The same goes for a pause. But a standby that has paused for its low limits would exit.
    let is_paused = facts.own.status.is_replay_paused && facts.lower_limits.is_empty();
    if is_paused
        && target.kind == ReplicaKind::Member
        && !attempt.taken.contains(&Step::ResumeReplay)
    {
        let planned = Planned::new(StepKind::Role, Step::ResumeReplay);
        let notice = "the agent has resumed the paused replay, without which the standby could not connect to its primary";
        return Next::Take(planned.telling([notice.to_owned()]));
    }
    let finding = match compare(facts, known, primary) {
        _ if is_ordered => Finding::not_compared("an operator has ordered it"),
        Comparison::Found(finding) => finding,
        Comparison::Moving => {
            let what = "the server is replaying WAL that its primary may lack";
            return detach(facts, attempt).unwrap_or_else(|| wait(attempt, what));
        }
    };
    // It has streamed from this address in this epoch, so the primary may be the one with other
    // data. A standby that reported itself as failing could then not take over.
    if let OwnData::Foreign { why } = &finding.data
        && known.notes.link.as_ref() == Some(&link)
    {
        return Next::NotYet(format!(
            "this standby keeps its data and does not replicate from {} any more, because {why}. Check which of the two was replaced",
            target.primary
        ));
    }
    let situation = Situation {
        facts,
        known,
        target,
        primary,
    };
    situation.next(&finding, link, attempt)
}

enum Comparison {
    Found(Finding),
    /// It is not known yet how far the instance's WAL reaches.
    Moving,
}

fn compare(facts: &Facts, known: &Known, primary: &Snapshot) -> Comparison {
    let own = &facts.own;
    if known.notes.replacement.is_some() {
        return Comparison::Found(Finding::damaged());
    }
    let kinship = own.wal.history.kinship(&primary.wal.history);
    if kinship == Kinship::Unrelated || known.notes.is_standalone {
        let why = foreign(own, primary);
        return Comparison::Found(match own.status.has_data {
            true => Finding::new(OwnData::Foreign { why }, RejoinMethod::Attach),
            false => Finding::new(OwnData::Empty, RejoinMethod::copy("it has no data")),
        });
    }
    let fork = match kinship {
        Kinship::Same if own.wal.end() > primary.wal.end() => {
            let finding =
                needs_operator("the primary has lost WAL that this instance has received from it");
            return Comparison::Found(Finding::new(
                OwnData::LostByPrimary { finding },
                RejoinMethod::Attach,
            ));
        }
        Kinship::Same | Kinship::Unrelated => {
            return Comparison::Found(covered(facts, known, primary));
        }
        Kinship::Ancestor(fork) if own.wal.end() <= fork => {
            return Comparison::Found(covered(facts, known, primary));
        }
        Kinship::Ancestor(fork) | Kinship::Branch(fork) | Kinship::Clash(fork) => fork,
    };
    // A standby may have received the beginning of a record whose end nobody has. That is no part
    // of its data, and the fork lies before it. So only the replayed position counts.
    let is_certain = own.wal.replayed > fork || own.status.waits_for_wal();
    if own.status.is_attached() && own.wal.replayed > fork || !is_certain {
        return Comparison::Moving;
    }
    Comparison::Found(match kinship {
        Kinship::Ancestor(_) if own.wal.replayed <= fork => covered(facts, known, primary),
        Kinship::Same
        | Kinship::Unrelated
        | Kinship::Ancestor(_)
        | Kinship::Branch(_)
        | Kinship::Clash(_) => diverged(facts, known, primary, fork),
    })
}

fn foreign(own: &Snapshot, primary: &Snapshot) -> String {
    let (own, theirs) = (&own.server.system, &primary.server.system);
    match own == theirs {
        true => "it has taken writes by itself before it joined the service".to_owned(),
        false => format!(
            "it has the data of another cluster (its system identifier is {own}, and the primary's is \
             {theirs})"
        ),
    }
}

/// Whether a standby has fetched the history of a timeline that the primary does not have. It would
/// go on looking for that timeline, or take the primary's for it.
fn is_misled(own: &Snapshot, primary: &Snapshot) -> bool {
    own.wal.announced.as_ref().is_some_and(|announced| {
        let kinship = announced.kinship(&primary.wal.history);
        !matches!(kinship, Kinship::Same | Kinship::Ancestor(_))
    })
}

fn has_wal_from(server: &Snapshot, place: Lsn) -> bool {
    let retention = server.retention.as_ref();
    retention.is_some_and(|retention| {
        retention.oldest <= place
            && server
                .wal
                .history
                .can_send_from(place, &retention.timelines)
    })
}

/// The step that fetches what lies between the standby's WAL and the oldest of its primary. None if
/// there is no such gap, or no archive that could fill it.
fn restore(facts: &Facts, known: &Known, primary: &Snapshot) -> Option<Step> {
    let command = facts.restore_command.clone()?;
    let (size, oldest) = (
        primary.server.segment_size,
        primary.retention.as_ref()?.oldest,
    );
    let (first, end) = (size.number_of(facts.own.wal.end()), size.number_of(oldest));
    let is_hopeful =
        known.jobs.tries(Job::Restore) < RESTORES_MAX || !known.jobs.may_begin(Job::Restore);
    (first < end && is_hopeful)
        .then(|| Step::Restore(command, primary.wal.history.segments(size, first, end)))
}

fn covered(facts: &Facts, known: &Known, primary: &Snapshot) -> Finding {
    let own = &facts.own;
    let method = if is_misled(own, primary) {
        RejoinMethod::copy("it expects a timeline that was given up")
    } else if has_wal_from(primary, own.wal.end()) || restore(facts, known, primary).is_some() {
        RejoinMethod::Attach
    } else {
        RejoinMethod::copy("the primary no longer has the WAL that it needs")
    };
    let lacks_writes = own.wal.replayed < primary.wal.end();
    Finding::new(
        OwnData::Covered(Coverage::Position { lacks_writes }),
        method,
    )
}

fn diverged(facts: &Facts, known: &Known, primary: &Snapshot, fork: Lsn) -> Finding {
    let (own, common) = (&facts.own, &known.settings.common);
    let bytes = own.wal.end().beyond(fork);
    let data = OwnData::Extra {
        writes: format!("{} of WAL", grammar::size(bytes)),
        lacks_writes: primary.wal.end() > fork,
    };
    let is_clash = matches!(
        own.wal.history.kinship(&primary.wal.history),
        Kinship::Clash(_)
    );
    let may_rewind = own.server.logs_hints
        && !primary.status.skips_full_pages
        && !is_clash
        && !is_misled(own, primary)
        && has_wal_from(own, fork)
        && has_wal_from(primary, fork)
        && bytes <= common.saved_bytes_max;
    if !may_rewind {
        return Finding::new(data, RejoinMethod::Attach);
    }
    Finding {
        data,
        method: RejoinMethod::Rewind {
            what: REWIND,
            why: "it has WAL that the primary lacks".to_owned(),
        },
        set_aside: match (&facts.saved_tail, common.on_diverged) {
            (_, OnDiverged::Block) => SetAside::Counted,
            (Some(saved), OnDiverged::SaveAndResync) => SetAside::Saved(saved.clone()),
            (None, OnDiverged::SaveAndResync) => SetAside::Due,
        },
        fork: Some(fork),
    }
}

fn decide(known: &Known, target: Target<'_>, finding: &Finding, goal: GoalAge) -> RejoinDecision {
    let notes = &known.notes;
    let failed = [Job::Fetch, Job::Swap]
        .into_iter()
        .filter(|job| !known.jobs.may_begin(*job));
    let failed_copy = failed.filter_map(|job| known.jobs.failure(job)).next();
    rejoin::decide(&RejoinEvidence {
        here: &known.settings.instance.endpoint,
        primary: target.primary,
        epoch: target.epoch,
        goal,
        is_ordered: notes.rebuild == Some(target.epoch),
        was_primary: notes.role == crate::facts::Role::Primary,
        data: finding.data.clone(),
        set_aside: finding.set_aside.clone(),
        method: finding.method.clone(),
        on_diverged: known.settings.common.on_diverged,
        acknowledging: match (target.kind, notes.needs_copy) {
            (ReplicaKind::Reader, _) => Acknowledging::NotNeeded,
            (ReplicaKind::Member, None) => Acknowledging::MayBeNeeded,
            (ReplicaKind::Member, Some(_)) => Acknowledging::AskedToLeave,
        },
        failed_copy: failed_copy.map(str::to_owned),
    })
}

/// Fetches the primary's data, and then puts them in the place of the instance's own.
fn copy(
    known: &Known,
    target: Target<'_>,
    permission: RejoinPermission,
    open: Option<&Intent>,
) -> Next<Step> {
    let (epoch, aside) = (target.epoch, known.notes.aside());
    // A copy too may need more WAL before it opens, so it streams as a reader from its start.
    let Some(link) = known.link(epoch, target.primary, ReplicaKind::Reader) else {
        return Next::NotYet(unsettled());
    };
    let step = |permit| match known.fetched == Some(epoch) {
        true => Step::Swap(epoch, link, aside, permit),
        false => Step::Fetch(epoch, target.primary.clone(), permit),
    };
    Next::Take(permission.retrying(open).plan(step))
}

/// The next step for a server that does not answer, if its files are damaged or an operator has
/// ordered a copy.
pub(super) fn replace_unread(
    known: &Known,
    target: Target<'_>,
    open: Option<&Intent>,
) -> Next<Step> {
    match decide(known, target, &Finding::damaged(), GoalAge::Current) {
        RejoinDecision::Copy(_) if known.lacks_slot => {
            Next::step(StepKind::Role, Step::ReserveSlot(target.primary.clone()))
        }
        RejoinDecision::Copy(permission) => copy(known, target, permission, open),
        RejoinDecision::Block(why) => Next::Blocked(why),
        RejoinDecision::Wait(why) => Next::NotYet(why),
        RejoinDecision::AskToLeave => {
            Next::step(StepKind::Role, Step::AskForCopy(CopyNeed::ToFollow))
        }
        RejoinDecision::SetAside | RejoinDecision::Attach(_) | RejoinDecision::Rewind(_) => {
            Next::Wait(SOON)
        }
    }
}

/// A running instance, and the primary that it is to follow.
struct Situation<'a> {
    facts: &'a Facts,
    known: &'a Known,
    target: Target<'a>,
    primary: &'a Snapshot,
}

impl Situation<'_> {
    fn next(&self, finding: &Finding, link: Link, attempt: &Attempt<Step>) -> Next<Step> {
        let Self {
            facts,
            known,
            target,
            primary,
        } = *self;
        // The epochs of an earlier adoption may be higher than the goal's. So they count only
        // against data that would be lost.
        let age = match finding.data {
            OwnData::Extra { .. } => GoalAge::of(
                target.epoch,
                facts.own.wal.history.epoch(),
                primary.wal.history.epoch(),
            ),
            OwnData::Empty
            | OwnData::Covered(_)
            | OwnData::NotCompared { .. }
            | OwnData::Foreign { .. }
            | OwnData::BadCopy { .. }
            | OwnData::LostByPrimary { .. } => GoalAge::Current,
        };
        let role = |step| Next::step(StepKind::Role, step);
        match decide(known, target, finding, age) {
            RejoinDecision::Wait(why) => Next::NotYet(why),
            RejoinDecision::Block(why) => Next::Blocked(why),
            RejoinDecision::AskToLeave => {
                role(Step::AskForCopy(match facts.own.status.is_streaming() {
                    true => CopyNeed::Soon,
                    false => CopyNeed::ToFollow,
                }))
            }
            RejoinDecision::SetAside => self.save_tail(finding.fork.unwrap_or_default(), attempt),
            RejoinDecision::Attach(permission) => self.prepare().unwrap_or_else(|| {
                let is_set = changes_for(facts, &known.settings, &link).is_empty();
                match is_set && known.notes.link.as_ref() == Some(&link) {
                    true => self.reconnect(),
                    false => Next::Take(permission.plan(|permit| Step::Attach(link, permit))),
                }
            }),
            RejoinDecision::Rewind(permission) => self
                .prepare()
                .unwrap_or_else(|| self.rewind(permission, link)),
            RejoinDecision::Copy(permission) => self
                .prepare()
                .unwrap_or_else(|| copy(known, target, permission, attempt.open_intent.as_ref())),
        }
    }

    fn reconnect(&self) -> Next<Step> {
        let restoring = restore(self.facts, self.known, self.primary);
        match restoring.filter(|_| self.known.jobs.may_begin(Job::Restore)) {
            Some(step) => Next::step(StepKind::Routine, step),
            None => Next::step(StepKind::Role, Step::WakeReceiver),
        }
    }

    /// What the instance lacks to get WAL from the primary.
    fn prepare(&self) -> Option<Next<Step>> {
        let here = &self.known.settings.instance.endpoint;
        let step = if lacks_passfile(self.facts, self.known) {
            Step::WritePassfile
        } else if !self.primary.status.keeps_wal_for(here) {
            Step::ReserveSlot(self.target.primary.clone())
        } else {
            return None;
        };
        Some(Next::step(StepKind::Role, step))
    }

    fn begin(&self, job: Job, step: Step) -> Next<Step> {
        match self.known.jobs.failure(job) {
            Some(why) if !self.known.jobs.may_begin(job) => Next::NotYet(why.to_owned()),
            Some(_) | None => Next::step(StepKind::Routine, step),
        }
    }

    fn save_tail(&self, fork: Lsn, attempt: &Attempt<Step>) -> Next<Step> {
        let own = &self.facts.own;
        if !own.status.waits_for_wal() && own.wal.replayed < own.wal.end() {
            return wait(attempt, "the server is replaying the WAL that only it has");
        }
        let (size, to) = (own.server.segment_size, own.wal.replayed);
        let end = size.number_of(Lsn(to.0.saturating_sub(1))) + 1;
        let tail = Tail {
            epoch: self.target.epoch,
            from: fork,
            to,
            segments: own.wal.history.segments(size, size.number_of(fork), end),
        };
        self.begin(Job::SaveTail, Step::SaveTail(tail))
    }

    /// The rewound server streams before its agent can log in, and so before it could answer a
    /// survey. It does that as a reader.
    fn rewind(&self, permission: RejoinPermission, link: Link) -> Next<Step> {
        let Target { epoch, primary, .. } = self.target;
        let retention = self.primary.retention.as_ref();
        let checkpointed = retention.map(|retention| retention.checkpoint_timeline);
        if checkpointed != Some(self.primary.wal.history.timeline()) {
            return self.begin(
                Job::CheckpointPrimary,
                Step::CheckpointPrimary(primary.clone()),
            );
        }
        let link = self
            .known
            .link(epoch, primary, ReplicaKind::Reader)
            .unwrap_or(link);
        Next::Take(permission.plan(|permit| Step::Rewind(epoch, link, permit)))
    }
}
