//! Says what the core must know of an instance: its role, its health, and its problems.

use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::rejoin::RESEED;
use tenure_client::store::{StoreError, warn};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Observation, Observed, Withheld};
use tenure_core::records::{AckControl, Health, InstanceFacts, OptOut};
use tenure_core::values::{Attributes, Millis, Moment, Note, Position};

use super::link_error::LinkError;
use super::{Effect, Memory};
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::status::{LinkFailure, Replica, Status};
use crate::facts::{Facts, Reading, Suspicion, TableCheck, variables};
use crate::plan::filtered;

/// How long an instance counts as failing if only an operator can help. After that the leader lets
/// it try again.
const DELAYED_FOR: Millis = Millis(60_000);
/// The longest value of an attribute, in characters. With a longer one the agent would report no
/// attribute at all.
const VALUE_MAX: usize = 1_000;
const SEMI_SYNC_IN_FILE: &str = "the configuration file sets rpl_semi_sync_slave_enabled, so a restart after a crash can discard transactions. \
     Remove that line";

impl Memory {
    /// Says what the facts of an observation mean, and notes that the leader hears it.
    pub(super) fn observation(&mut self, reading: &Reading, now: Moment) -> Observation {
        self.effects.push(Effect::OpenCopyPort);
        let mut seen = match reading {
            Reading::Running(facts) => self.of_running(facts, now),
            Reading::Stopped(_, seen) | Reading::Unanswered(seen) => Observation::clone(seen),
            Reading::Copying(progress) => Observation {
                run: self.notes.runs.number(),
                health: Health::Failing,
                note: Note::truncated(progress),
                ..Observation::nothing()
            },
        };
        self.add_lasting_facts(&mut seen.facts);
        seen
    }

    /// Adds what stays true while the server is stopped or silent, as it is during a copy.
    fn add_lasting_facts(&self, facts: &mut InstanceFacts) {
        let notes = &self.notes;
        facts.wrote_alone = notes.wrote_alone();
        facts.needs_copy = notes.needs_copy;
        // After its next restart, such a server would acknowledge again without being a member.
        let may_stay_silent = !self.checks.started_as_semi_sync_replica;
        facts.ack_control = may_stay_silent.then_some(AckControl::PerReplica);
    }

    fn of_running(&mut self, facts: &Facts, now: Moment) -> Observation {
        self.effects.push(Effect::TestWrites(facts.probed_epoch()));
        let mut seen = self.health(facts, now);
        seen.facts.test_write = self.checks.test_write;
        seen.facts.acks_max = facts.own.dialect.acks_max();
        self.notes.reported_run = facts.notes.runs.number();
        if seen.role == (Observed::Following { linked: true }) && seen.health.serves() {
            self.notes.is_on_trial = false;
        }
        if seen.health.serves() {
            warn(&mut seen, self.checks.tls_warning.clone());
        }
        warn(&mut seen, self.limit.limit.said());
        if let Some(found) = &facts.upkeep.before_adoption {
            seen.facts.unmanaged = Some(found.unmanaged);
            if let Some(why) = &found.obstacle {
                seen.health = Health::Failing;
                seen.note = Note::truncated(why);
            }
        }
        seen
    }

    /// Why a read-only instance can neither catch up nor take over. The leader then leaves the
    /// instance out. Otherwise the other instances could not prove that they hold every
    /// acknowledged write.
    fn why_failing(&self, facts: &Facts, now: Moment) -> Option<String> {
        let held = self
            .checks
            .failed
            .as_ref()
            .filter(|(error, at)| needs_operator(error) && now.since(*at) < DELAYED_FOR);
        let waits = facts
            .copy
            .progress
            .clone()
            .or(held.map(|failure| failure.0.to_string()));
        let of_replica = facts.replica().and_then(|replica| {
            let stuck = self.earlier.stuck.as_ref().map(|stuck| stuck.describe());
            stuck
                // A failing replica gets no primary to follow, and so would not ask for a copy.
                .filter(|_| facts.notes.suspicion != Some(Suspicion::NoPositionTable))
                .or_else(|| replica.filter.as_deref().map(filtered))
                .or(self.log_filter())
        });
        of_replica.or(waits.filter(|_| facts.own.read_only))
    }

    fn log_filter(&self) -> Option<String> {
        let filter = self.checks.log_filter.as_ref()?;
        filter.as_deref().map(log_filtered)
    }

    /// What an operator should change in the server's configuration.
    fn advice(&self, own: &Status) -> Vec<String> {
        let checks = &self.checks;
        let mut advice = Vec::from_iter(variables::advice(own));
        advice.extend(self.log_filter().filter(|_| !own.read_only));
        let channel = own.replication.channel.as_ref().filter(|_| !own.read_only);
        advice.extend(channel.map(|(name, _)| {
            format!(
                "the replication channel '{name}' would not move to the next primary in a failover. Set it up there by \
                 hand after each one"
            )
        }));
        advice.extend(checks.remarks.clone());
        if own.offline && own.replica().is_some_and(Replica::is_linked) {
            advice.push(
                "offline_mode is on, so this replica refuses all applications. Turn it off"
                    .to_owned(),
            );
        }
        advice.extend(
            checks
                .started_as_semi_sync_replica
                .then(|| SEMI_SYNC_IN_FILE.to_owned()),
        );
        advice
    }

    fn health(&mut self, facts: &Facts, now: Moment) -> Observation {
        let own = &facts.own;
        let replica = facts.replica();
        let probe_status = match facts.probed_epoch() {
            Some(_) => facts.upkeep.probe.clone(),
            None => ProbeStatus::default(),
        };
        let failing = self.why_failing(facts, now);
        let done = own.replication.done.clone();
        let difference = difference(facts, self.earlier.done_when_observed.replace(done));
        let warnings = [Vec::from_iter(failing.clone()), self.advice(own)].concat();
        let failed = self
            .checks
            .failed
            .as_ref()
            .filter(|_| failing.is_none())
            .map(|failure| failure.0.to_string());
        // The faults that have led to a copy would crowd its progress out of the note.
        let is_copying = facts.copy.progress.is_some();
        let link = replica.filter(|_| !is_copying);
        let errors = [
            probe_status.why,
            difference.clone().filter(|_| !is_copying),
            link.and_then(|replica| unlinked(facts, replica, self.earlier.link_error.as_ref())),
            failed,
        ];
        let errors: Vec<String> = errors
            .into_iter()
            .flatten()
            .chain(warnings.clone())
            .collect();
        // A replica that reports no link is told to follow again, which repairs these problems.
        // Between two tries a stuck replica runs for a moment, but it applies nothing.
        let is_misattached = facts.settings.is_managed
            && replica.is_some_and(|replica| facts.is_misattached(replica));
        let is_fit = failing.is_none() && difference.is_none() && !is_misattached;
        let linked = Observed::Following { linked: true };
        let role = if facts.role() == linked {
            Observed::Following { linked: is_fit }
        } else {
            facts.role()
        };
        let is_behind = facts.applied_position() == Position::Empty;
        let health = if failing.is_some() {
            Health::Failing
        } else if role == linked && is_behind {
            Health::Starting
        } else if errors.is_empty() {
            Health::Healthy
        } else {
            Health::Degraded
        };
        Observation {
            presence: Presence::Running,
            run: facts.notes.runs.number(),
            continues: facts.notes.runs.continues(),
            health,
            role,
            position: facts.position(),
            stalled: probe_status.stalled,
            writes: probe_status.writes,
            note: Note::truncated(&errors.join("; ")),
            attributes: attributes(facts),
            facts: instance_facts(facts, &warnings),
        }
    }
}

/// The remark that tells an operator about a filter on the binary log.
pub(crate) fn log_filtered(filter: &str) -> String {
    format!(
        "a filter leaves transactions out of the binary log ({filter}). Remove this setting from the instance's \
         configuration, and restart the instance"
    )
}

fn needs_operator(error: &StoreError) -> bool {
    !error.retry_helps() || matches!(error, StoreError::Withheld(Withheld::Unmet { .. }))
}

/// How the GTIDs of a replica differ from those of its primary.
///
/// For errant transactions this compares what was applied at the previous observation (`before`)
/// with what is received now. A replica must receive before it applies.
fn difference(facts: &Facts, before: Option<Gtids>) -> Option<String> {
    let own = &facts.own;
    if facts.has_unfinished_copy() && facts.copy.progress.is_none() {
        return Some("a copy of all data from the primary was interrupted, so this instance's data cannot be used. The agent \
             copies them again, or reports why it cannot".to_owned());
    }
    match &facts.notes.suspicion {
        Some(Suspicion::Shrunk) => {
            return Some(
                "this instance's GTID set was reset, so it needs a copy of all data from the primary. On a \
                 replica, the agent replaces the data by itself, or reports why it cannot".to_owned(),
            );
        }
        Some(Suspicion::LogClosed) => {
            return Some(
                "MariaDB has turned its binary log off after an error, so its GTIDs no longer describe its data. Fix the \
                 error in MariaDB's log. The agent rebuilds this instance once another one is the primary".to_owned(),
            );
        }
        Some(Suspicion::NoPositionTable) => {
            return Some(
                "this replica has lost the table mysql.gtid_slave_pos, as happens when a dump of all databases is \
                 loaded. The agent rebuilds it, or reports why it cannot".to_owned(),
            );
        }
        Some(Suspicion::BadCopy(why)) => return Some(why.clone()),
        Some(Suspicion::Filtered(_)) | None => {}
    }
    if let Some(what) = &facts.notes.outvoted {
        return Some(format!(
            "the agent rebuilds this replica, because it alone differs in {what}"
        ));
    }
    // The agent does not begin the copy by itself. One that is made during an import would lack the
    // rest of it unnoticed.
    if let Some(gtids) = &facts.notes.lacks_for_good {
        return Some(format!(
            "this replica cannot be promoted, because its primary has transactions that are in no binary log, as \
             after loading a dump with GTID_PURGED. Once the import has ended, run `STOP REPLICA` on this \
             replica, and the agent copies all data (it lacks {gtids})"
        ));
    }
    if let TableCheck::Lacks(tables) = &facts.notes.tables {
        return Some(format!(
            "this replica cannot be promoted, because it lacks {tables} although it has applied the primary's \
             binary log. To copy all data, run {RESEED}"
        ));
    }
    if facts.has_hole() {
        return Some(
            "this replica's GTID set has a gap, so it lacks transactions of its primary. The agent tries to fetch \
             them again"
                .to_owned(),
        );
    }
    let source = facts.source.as_ref()?;
    let alone = before?.without(&source.compared.with(&facts.replica()?.received));
    let written = BinlogState::read(own.values.text("written")).unwrap_or_default();
    let alone = alone.with(&source.strays.among(&written));
    (!alone.is_empty()).then(|| {
        format!("this replica has errant transactions ({alone}), which the agent will remove")
    })
}

fn instance_facts(facts: &Facts, warnings: &[String]) -> InstanceFacts {
    let own = &facts.own;
    let replica = facts.replica();
    let is_unusable = facts.notes.unverified_copy.is_some()
        || matches!(
            facts.notes.suspicion,
            Some(Suspicion::BadCopy(_) | Suspicion::LogClosed | Suspicion::NoPositionTable)
        );
    let delay = replica.map(|replica| Millis(replica.delay_s.saturating_mul(1_000)));
    let delay = delay.filter(|delay| *delay > Millis(0));
    InstanceFacts {
        version: Some(Note::truncated(own.values.text("version"))),
        // Among replicas that are equally complete, the leader prefers the one that can serve
        // soonest.
        load: replica.map(|_| u32::try_from(own.replication.lag()).unwrap_or(u32::MAX)),
        apply_lag: replica
            .and_then(|replica| replica.behind_s)
            .map(|seconds| Millis(seconds.saturating_mul(1_000))),
        never_primary: is_unusable || delay.is_some(),
        opt_out: delay.map(OptOut::Delayed),
        warning: (!warnings.is_empty()).then(|| Note::truncated(&warnings.join("; "))),
        ..InstanceFacts::default()
    }
}

fn attributes(facts: &Facts) -> Attributes {
    let own = &facts.own.replication;
    let mut all = vec![("gtid", own.all().to_string())];
    all.extend(
        facts
            .replica()
            .map(|_| ("lag_transactions", own.lag().to_string())),
    );
    let all = all
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.chars().take(VALUE_MAX).collect()));
    Attributes::new(all.collect()).unwrap_or_default()
}

fn unlinked(facts: &Facts, replica: &Replica, error: Option<&LinkError>) -> Option<String> {
    if replica.may_repeat_at_start() {
        return Some("the agent keeps the relay log, but does not start the SQL thread, which could repeat transactions of \
             several GTID domains. See docs/reference/mysql.md".to_owned());
    }
    if replica.keeps_relay_log() {
        return Some("this replica is detached, and the agent keeps its relay log".to_owned());
    }
    if !replica.by_gtid {
        return Some(
            "this replica replicates by binary log file and position, not by GTID, which Tenure needs in order to \
             compare instances. Once it has applied its relay log, set MASTER_USE_GTID = slave_pos (MariaDB) or \
             SOURCE_AUTO_POSITION = 1 (MySQL)".to_owned(),
        );
    }
    if replica.receives() {
        return None;
    }
    let why = match error {
        // A copy that is made during an import would lack the rest of it.
        Some(error) if facts.notes.lacks_for_good.is_some() => error.quoted(),
        Some(error) => error.describe(),
        None if replica.failure == LinkFailure::Locked => {
            ", because Tenure has locked this replica's account until it makes it a member again"
                .to_owned()
        }
        None => String::new(),
    };
    let (host, port) = (&replica.host, replica.port);
    Some(format!(
        "the replication link to {host}:{port} is down{why}"
    ))
}
