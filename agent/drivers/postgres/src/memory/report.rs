//! Says what the core must know of an instance: its role, its health, and its problems.

use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::records::{AckControl, Health, InstanceFacts, OptOut, Unfit, Unmanaged};
use tenure_core::values::{Attributes, Millis, Moment, Note, grammar};

use super::{Memory, REPLACEMENTS_MAX};
use crate::conninfo;
use crate::facts::files::why_not_copied;
use crate::facts::jobs::Job;
use crate::facts::obstacles::obstacles;
use crate::facts::{Facts, Reading, ServerState};

/// How long an instance counts as failing if only an operator can help. After that the leader lets
/// it try again.
const BLOCKED_FOR: Millis = Millis(60_000);
/// A promotion cannot be cancelled. If it replays nothing for this long, the leader may choose
/// another instance.
const PROMOTION_STALLS_AFTER: Millis = Millis(10_000);

pub(super) const NO_START: &str = "the agent could not start this server again after a fence. Run `tenure adopt` as root, or \
    set `start` in its settings";

const HANGS_IN_RESTORE: &str = "the replay still waits for a restore_command, so this standby can neither follow nor \
    take over. End that command, or restart the server";

impl Memory {
    /// Says what the facts of an observation mean, and notes that the leader hears it.
    pub(super) fn observation(&mut self, reading: &Reading, now: Moment) -> Observation {
        let mut seen = match (&reading.server, self.handing_over()) {
            (ServerState::Running(facts), _) => self.of_answering(facts, now),
            (_, Some(seen)) => seen,
            (ServerState::Starting, None) => self.of_starting(),
            (ServerState::Stopped(seen), None) => Observation {
                note: self
                    .why_stopped()
                    .map_or(seen.note.clone(), |why| Note::truncated(&why)),
                ..Observation::clone(seen)
            },
            (ServerState::Orphaned(seen) | ServerState::Unanswered(seen), None) => {
                Observation::clone(seen)
            }
        };
        self.process.reported_losses = seen.facts.left_behind.clone().unwrap_or_default();
        let notes = &mut self.known.notes;
        seen.facts.needs_copy = notes.needs_copy;
        seen.facts.ack_control = Some(AckControl::PerReplica);
        if seen.run != 0 {
            notes.reported_run = seen.run;
        }
        seen
    }

    fn of_starting(&self) -> Observation {
        let note = Note::truncated(&self.known.why_starting());
        Observation {
            presence: Presence::Running,
            health: Health::Starting,
            facts: InstanceFacts {
                warning: self.known.is_slow_to_open.then(|| note.clone()),
                ..InstanceFacts::default()
            },
            note,
            ..Observation::nothing()
        }
    }

    /// Why the latest job of a rejoin has failed.
    fn failed_job(&self) -> Option<&str> {
        let jobs = [
            Job::Fetch,
            Job::Swap,
            Job::Rewind,
            Job::SaveTail,
            Job::Start,
        ];
        jobs.into_iter()
            .find_map(|job| self.known.jobs.failure(job))
    }

    fn why_stopped(&self) -> Option<String> {
        let known = &self.known;
        let why = match (known.activity(), self.failed_job()) {
            (Some(activity), _) => activity.to_owned(),
            (None, failure) if known.is_damaged() => format!(
                "the server stays stopped until it has a copy of the primary's data, because a rewind or a copy has \
                 failed ({})",
                failure.unwrap_or("it was interrupted")
            ),
            (None, _) if self.unopened >= REPLACEMENTS_MAX => {
                "the server keeps exiting even with a copy of the primary's data, so the agent makes no more copies. \
                 Its log has the cause"
                    .to_owned()
            }
            (None, _) if known.is_left_stopped => {
                "the server was shut down, so the agent leaves it stopped. Start it when you are done".to_owned()
            }
            (None, Some(failure)) => format!("the server is not running, and its start has failed ({failure}). If its data are damaged, docs/reference/postgres.md says how it gets a copy"),
            (None, None) => return None,
        };
        Some(why)
    }

    fn role(&self, facts: &Facts) -> Observed {
        let (notes, status) = (self.notes(), &facts.own.status);
        let linked = match &notes.link {
            Some(link) => self.known.streams_on(&facts.own, link) && notes.rebuild.is_none(),
            None => !notes.is_managed() && status.is_streaming(),
        };
        match (status.in_recovery, status.is_attached()) {
            (false, _) => Observed::Writable,
            (true, false) => Observed::Fenced,
            (true, true) => Observed::Following { linked },
        }
    }

    fn weakened_link(&self) -> Option<String> {
        let lacks_tls = self.known.settings.common.tls.is_none();
        conninfo::weakening(self.notes().former_link()).filter(|_| lacks_tls)
    }

    /// Why the instance can neither follow nor take over.
    fn why_failing(&self, facts: &Facts, now: Moment) -> Option<String> {
        if !self.notes().is_managed() {
            let obstacle = obstacles(&facts.own)
                .into_iter()
                .next()
                .map(|found| found.what);
            let obstacle = obstacle.or_else(|| self.weakened_link());
            return obstacle.or((!self.known.settings.can_start()).then(|| NO_START.to_owned()));
        }
        // The leader chooses no instance that is failing, and soon stops counting on it.
        if !facts.lower_limits.is_empty() {
            return Some(format!(
                "this standby would exit if it were promoted, because {}. Raise that, and restart it",
                grammar::listed(&facts.lower_limits)
            ));
        }
        // A failover could not detach it, and would wait for that.
        if facts.own.status.in_recovery && self.process.files.are_ignored {
            return self.process.files.problem();
        }
        if facts.own.status.waits_for_archive() {
            return Some(HANGS_IN_RESTORE.to_owned());
        }
        if let Some((_, since)) = self.process.promotion
            && now.since(since) >= PROMOTION_STALLS_AFTER
        {
            let wait = facts.own.status.replay_wait.as_deref().unwrap_or("nothing");
            return Some(format!(
                "the promotion makes no progress (the replay waits for {wait})"
            ));
        }
        let blocked = self
            .blocked
            .clone()
            .filter(|(_, at)| now.since(*at) < BLOCKED_FOR);
        blocked
            .filter(|_| facts.own.status.in_recovery)
            .map(|(why, _)| why)
    }

    fn of_answering(&self, facts: &Facts, now: Moment) -> Observation {
        let (notes, role) = (self.notes(), self.role(facts));
        let is_probed = self.wishes().probe.is_some();
        let probe = match is_probed {
            true => facts.probe.clone(),
            false => ProbeStatus::default(),
        };
        let (failing, warnings) = (self.why_failing(facts, now), self.warnings(facts));
        let activity = self
            .known
            .activity()
            .or(self.failed_job().filter(|_| role != Observed::Writable));
        let unlinked =
            (role == Observed::Following { linked: false }).then(|| self.why_unlinked(facts));
        let errors = [
            failing.clone(),
            probe.why,
            activity.map(str::to_owned).or(unlinked),
        ];
        let more = warnings
            .iter()
            .filter(|warning| Some(*warning) != failing.as_ref());
        let errors = Vec::from_iter(errors.into_iter().flatten().chain(more.cloned()));
        let health = match (failing.is_some(), facts.is_settled, errors.is_empty()) {
            (true, _, _) => Health::Failing,
            (false, false, _) => Health::Starting,
            (false, true, true) => Health::Healthy,
            (false, true, false) => Health::Degraded,
        };
        Observation {
            presence: Presence::Running,
            run: notes.runs.number(),
            continues: notes.runs.continues(),
            health,
            role,
            position: self.known.position_of(facts),
            stalled: probe.stalled,
            writes: probe.writes,
            note: Note::truncated(&errors.join("; ")),
            attributes: attributes(facts, self.is_synchronous()),
            facts: self.instance_facts(facts, &warnings, now),
        }
    }

    /// Whether the primary counts this standby's acknowledgements. None until a reading of the
    /// primary shows the standby under the name of this epoch.
    fn is_synchronous(&self) -> Option<bool> {
        let (_, name) = self.notes().link.as_ref()?.conninfo.rsplit_once('=')?;
        let mut senders = self.primary.as_ref()?.status.senders.iter();
        Some(senders.find(|sender| sender.name == name)?.counts)
    }

    /// Why a standby has no link. Only the replay starts a receiver.
    fn why_unlinked(&self, facts: &Facts) -> String {
        let status = &facts.own.status;
        let link = self.notes().link.as_ref();
        let to = link
            .map(|link| format!(" to {}", link.primary))
            .unwrap_or_default();
        let why = if status.waits_for_delay() {
            let delay = Millis(status.apply_delay_ms);
            format!(
                ", because PostgreSQL connects again only when it has replayed all that it has, which \
                 recovery_min_apply_delay puts off by up to {delay}. The primary keeps the WAL meanwhile"
            )
        } else if status.is_replay_paused {
            ", because the replay is paused".to_owned()
        } else if status.waits_for_readers() {
            ", because a query holds up the replay".to_owned()
        } else {
            ". See the server's log".to_owned()
        };
        format!("the replication link{to} is down{why}")
    }

    /// What an operator should know, although it is no trouble of the running server.
    fn remarks(&self) -> impl Iterator<Item = String> {
        let unreadable = self.process.data_files.unreadable.as_deref();
        let abandoned = self.abandoned_copy.as_ref().map(|why| {
            format!("this standby keeps its data, because the copy that was ordered has failed ({why}). Order it again, or restart the agent to clear this")
        });
        let all = [
            self.process.files.pending_restart(),
            unreadable.map(why_not_copied),
            abandoned,
        ];
        all.into_iter().flatten()
    }

    /// What an operator should change, although the instance may serve.
    fn warnings(&self, facts: &Facts) -> Vec<String> {
        let (known, status) = (&self.known, &facts.own.status);
        let mut warnings = Vec::from_iter(self.process.files.problem());
        if status.is_replay_paused && facts.lower_limits.is_empty() {
            warnings.push("the replay is paused. Run `SELECT pg_wal_replay_resume()`".to_owned());
        }
        let retention = self
            .process
            .retention
            .as_ref()
            .filter(|_| !status.in_recovery);
        if let Some(file) = retention.and_then(|retention| retention.archiver_fails_at.as_ref()) {
            let remedy = match file.ends_with(".history") {
                true => {
                    "If the archive has another timeline of that number, move its files away, and take a new backup"
                }
                false => "See the server's log",
            };
            warnings.push(format!(
                "the archiver fails or hangs at {file}, so a restore would lack the later commits. {remedy}"
            ));
        }
        if let Some(why) = known.jobs.failure(Job::Rearchive) {
            warnings.push(format!(
                "the archive may lack WAL of the former primary ({why})"
            ));
        }
        if known.notes.is_managed() && !known.settings.can_start() {
            warnings.push(NO_START.to_owned());
        }
        warnings.extend(self.weakened_link());
        if let Some(why) = known.jobs.failure(Job::Restart) {
            warnings.push(format!("the restart has failed ({why})"));
        }
        warnings
    }

    fn instance_facts(&self, facts: &Facts, warnings: &[String], now: Moment) -> InstanceFacts {
        let (notes, own) = (self.notes(), &facts.own);
        let status = &own.status;
        let delay = Some(Millis(status.apply_delay_ms))
            .filter(|delay| *delay > Millis(0) && status.in_recovery);
        let standbys = status.senders.iter().filter(|sender| sender.is_standby);
        let unmanaged = Unmanaged {
            has_data: status.has_data,
            attached: u32::try_from(standbys.count()).unwrap_or(u32::MAX),
            follows: status.is_attached(),
            recorded_epoch: None,
            waits_for: if status.in_recovery {
                0
            } else {
                status.list().count()
            },
        };
        let backlog = own.wal.end().beyond(own.wal.replayed) >> 20;
        let warnings = Vec::from_iter(warnings.iter().cloned().chain(self.remarks()));
        InstanceFacts {
            left_behind: Some(self.losses(own)).filter(|lost| !lost.is_empty()),
            restart: self.process.files.restart_need(own),
            version: Some(Note::truncated(&own.server.version)),
            // Among standbys that are equally complete, the leader prefers the one that can serve
            // soonest.
            load: status
                .in_recovery
                .then(|| u32::try_from(backlog).unwrap_or(u32::MAX)),
            apply_lag: status.is_streaming().then(|| self.process.lag.at(now)),
            never_primary: delay.is_some() || notes.replacement.is_some(),
            opt_out: delay.map(OptOut::Delayed),
            unfit: (!facts.lower_limits.is_empty()).then_some(Unfit::Writes),
            unmanaged: (!notes.is_managed()).then_some(unmanaged),
            warning: (!warnings.is_empty()).then(|| Note::truncated(&warnings.join("; "))),
            ..InstanceFacts::default()
        }
    }
}

fn attributes(facts: &Facts, is_synchronous: Option<bool>) -> Attributes {
    let wal = &facts.own.wal;
    let receiver = facts.own.status.receiver.as_ref();
    let lag = receiver.and_then(|receiver| Some(receiver.primary_end?.beyond(wal.replayed)));
    let all = [
        ("timeline", Some(wal.history.timeline().to_string())),
        ("lag_bytes", lag.map(|bytes| bytes.to_string())),
        ("synchronous", is_synchronous.map(|is| is.to_string())),
    ];
    let all = all
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Attributes::new(all.collect()).unwrap_or_default()
}
