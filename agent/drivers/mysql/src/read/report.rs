//! Observes an instance, and says what the core must know of it: its role, its health, and its
//! problems.

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::StartFacts;
use tenure_client::store::{StoreError, warn};
use tenure_core::store::{Observation, Observed, Withheld};
use tenure_core::{
    AckControl, Attributes, Epoch, Health, InstanceFacts, Millis, Note, OptOut, Position, Presence,
    Unmanaged,
};
use tokio::time::{Instant, timeout};

use super::checks::{self, Checks};
use super::copy_progress::CopyStage;
use super::{accounts, copy_record, probe_wait, stuck};
use crate::connection::process::is_same;
use crate::connection::{On, at_login};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::status::{Replica, Status};
use crate::facts::{
    BeforeAdoption, Facts, Reading, Role, Stopped, Suspicion, TableCheck, errant, lineage,
    variables,
};
use crate::plan::{RESEED, filtered};
use crate::{Mysql, sql};

/// How often the agent reads the tables of accounts and events. It compares variables at each
/// observation.
const CATALOG_EVERY: Duration = Duration::from_secs(1);
/// How often the agent asks whether the primary still has what is in the relay log of a stopped
/// replica.
const RELAY_LOG_EVERY: Duration = Duration::from_millis(250);
/// How long after a fence its last statement may still take effect.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);
/// How long an instance counts as failing if only an operator can help. After that the leader lets
/// it try again.
const DELAYED_FOR: Duration = Duration::from_secs(60);
/// The longest value of an attribute, in characters. With a longer one the agent would report no
/// attribute at all.
const VALUE_MAX: usize = 1_000;
const SEMI_SYNC_IN_FILE: &str = "the configuration file sets rpl_semi_sync_slave_enabled, so a restart after a crash can discard transactions. \
     Remove that line";

impl Mysql {
    /// Reads the facts of an observation.
    pub(crate) async fn observe(&mut self) -> Reading {
        self.supervisor.probe();
        if self.donor.is_none() {
            self.donor = self.settings.start_donor(&self.instance.endpoint);
        }
        self.note_end_of_copy();
        let run = self.journal.notes().run;
        let theirs = self.primary_reader.finished().await;
        let seen = match self.read_status().await {
            Ok(Ok(own)) => {
                let source = self.earlier.source.as_mut();
                self.primary_reader.compare(
                    &own,
                    theirs,
                    source,
                    &mut self.journal,
                    &self.connections,
                );
                let mut facts = self.answered(own).await;
                self.compare_tables(&mut facts).await;
                self.read_upkeep(&mut facts).await;
                self.read_for_report(&mut facts).await;
                return Reading::Running(Box::new(facts));
            }
            Ok(Err(error)) => {
                self.supervisor
                    .unanswered(run, Presence::Running, &error.to_string())
            }
            Err(ConnectionError::Refused) => match self.supervisor.note_refusal().await {
                Some(start) => return Reading::Stopped(self.stopped(start)),
                None => self.supervisor.unseen(run, &ConnectionError::Refused),
            },
            Err(error) => self.supervisor.unseen(run, &at_login(error)),
        };
        Reading::Unanswered(Box::new(seen))
    }

    fn stopped(&mut self, start: StartFacts) -> Stopped {
        let copy = self.journal.notes().unverified_copy.as_ref();
        Stopped {
            start,
            is_copying: self
                .copying
                .as_ref()
                .is_some_and(|copying| copying.stage != CopyStage::Prepared),
            is_lingering: self.waits.is_lingering(),
            is_half_swapped: copy.is_some_and(copy_record::is_half_swapped),
        }
    }

    async fn read_status(&mut self) -> Result<Result<Status, StoreError>, ConnectionError> {
        let conn = match self.connections.watching.take() {
            Some(conn) => conn,
            None => self.connections.connector.open().await?,
        };
        let dialect = self.connections.watching.insert(conn).dialect;
        self.connections.status(On::Watching, dialect).await
    }

    async fn answered(&mut self, own: Status) -> Facts {
        self.supervisor.note_running();
        self.note_process(&own);
        let former = own.semi.former(own.lineage.epoch());
        if let Some(former) = former.filter(|_| !self.supervisor.managed) {
            self.journal.note(|notes| notes.former = former);
        }
        self.give_up_unused_backup(&own);
        if self.has_new_data(&own) {
            self.note_new_data();
        }
        self.checks.is_observed = true;
        if self.supervisor.managed
            && self.journal.notes().suspicion != Some(Suspicion::LogClosed)
            && checks::is_log_closed(&mut self.connections, &own).await
        {
            self.supervisor.fence_due |= !own.read_only;
            self.journal.note(|notes| {
                notes.suspicion = Some(Suspicion::LogClosed);
                notes.next_run();
            });
        }
        self.checks
            .read_log_filter(&mut self.connections, &own)
            .await;
        if own.read_only && own.replica().is_some_and(Replica::is_linked) && self.supervisor.managed
        {
            self.journal.note(|notes| notes.role = Some(Role::Replica));
        }
        let facts = self.facts(own);
        self.journal.note(|notes| notes.note_durability(&facts.own));
        facts
    }

    async fn compare_tables(&mut self, facts: &mut Facts) {
        let comparison = &mut self.earlier.tables;
        if facts.notes.role != Some(Role::Replica) {
            *comparison = Default::default();
            return;
        }
        if let Some(result) = comparison.finished().await {
            facts.notes.tables = result.clone();
            self.journal.note(|notes| notes.tables = result);
        }
        // A suspected replica, such as one with a filter, is known to differ.
        let primary = facts
            .replica()
            .filter(|link| link.is_linked() && !facts.is_misattached(link))
            .filter(|_| facts.notes.suspicion.is_none())
            .and_then(Replica::primary);
        if let Some(primary) = primary {
            let applied = &facts.own.replication.done;
            comparison.go_on(applied, &self.connections.connector, &primary);
        }
    }

    /// Reminds the operator of tables that a rebuild has set aside, until their directory is gone.
    async fn kept_tables(&mut self, facts: &Facts) -> Option<String> {
        let tables = facts.notes.kept_tables.as_ref()?;
        let kept = copy_record::kept_data(facts);
        let exists = timeout(self.connections.within, tokio::fs::try_exists(&kept)).await;
        if matches!(exists, Ok(Ok(false))) {
            if facts.notes.unverified_copy.is_none() {
                self.journal.note(|notes| notes.kept_tables = None);
            }
            return None;
        }
        Some(format!(
            "the directory {} has {tables}, which the primary lacked when the agent rebuilt this instance. Save \
             what you need, then remove that directory",
            kept.display()
        ))
    }

    /// Reads what the repairs depend on.
    async fn read_upkeep(&mut self, facts: &mut Facts) {
        facts.upkeep.as_primary = self
            .checks
            .promoted_at
            .get_or_insert_with(Instant::now)
            .elapsed();
        facts.upkeep.was_cut_off = self
            .connections
            .cut_off
            .is_some_and(|at| at.elapsed() < CUT_OFF_FOR);
        facts.upkeep.may_be_restored = self.earlier.maybe_restored.is_some();
        if !facts.settings.is_managed {
            return;
        }
        self.limit.check(&mut self.connections).await;
        facts.upkeep.limit_raise = self.limit.raise;
        if facts.settings.is_fence_due {
            return;
        }
        let mut times = self.old_clients.iter().flat_map(|old| &old.due);
        facts.upkeep.has_old_clients = times.any(|due| Instant::now() >= *due);
        if let LongStepState::Failed {
            key,
            is_retry_due: true,
            ..
        } = self.deposing.state()
        {
            facts.upkeep.unfenced = Some(key);
        }
        self.read_waits(facts).await;
        if let Some(stuck) = self.earlier.stuck.as_mut().filter(|_| !facts.was_primary()) {
            facts.upkeep.retry = stuck.retry(&mut self.connections, &facts.own).await;
        }
        let own = &facts.own.replication;
        if let Some(replica) = facts.replica()
            && facts.is_relay_log_exposed()
            && own.unapplied().is_some()
            && (self.earlier.asking_for_relay_log.is_due(RELAY_LOG_EVERY)
                || facts.upkeep.retry.is_some())
        {
            let is_safe = stuck::has_primary_all(&mut self.connections, own, replica).await;
            facts.upkeep.is_relay_log_at_risk = !is_safe;
        }
        if !facts.is_busy() && self.checks.catalog.is_due(CATALOG_EVERY) {
            self.checks.remarks = self
                .read_catalog(facts)
                .await
                .unwrap_or_else(|error| vec![error.to_string()]);
        }
    }

    /// Records which process of the server answers. Each one is a new run.
    fn note_process(&mut self, own: &Status) {
        let Some(conn) = &self.connections.watching else {
            return;
        };
        let process = conn.run.clone();
        let local = conn.process.clone();
        let known = self.journal.notes().process.as_deref();
        let is_first = known.is_none();
        let is_another = !known.is_some_and(|known| is_same(known, &process));
        if is_another || !self.checks.is_observed {
            self.supervisor.watch(local.map(|process| process.local));
        }
        if !is_another {
            return;
        }
        // Somebody may have restored a backup.
        let has_shrunk = self.has_shrunk(own);
        let mut digest = tenure_core::Digest::new();
        digest.update(process.as_bytes());
        self.journal.note(|notes| {
            notes.continues = (!has_shrunk && notes.is_continued_by(own)).then_some(notes.run);
            notes.run = digest.value().max(1);
            notes.has_restarted = !is_first;
            notes.process = Some(process.clone());
            notes.had = String::new();
        });
        self.connections.process = Some(process);
        self.members = None;
        self.earlier = Default::default();
        self.saving.forget();
        self.checks = Checks::default();
        self.checks.started_as_semi_sync_replica = own.semi.acknowledges && !is_first;
        self.supervisor.fence_due = self.supervisor.managed && !is_first;
    }

    /// At a primary: reads who is attached, and whether commits wait for ever.
    async fn read_waits(&mut self, facts: &mut Facts) {
        let own = &facts.own;
        let connections = &mut self.connections;
        match facts
            .notes
            .primary_role()
            .filter(|role| !own.read_only && role.acks > 0)
        {
            None => self.waits = Default::default(),
            Some(primary_role) => {
                let is_waiting = self.supervisor.probe().waits_for_replicas();
                let members = self
                    .members
                    .as_deref()
                    .filter(|_| is_waiting)
                    .unwrap_or_default();
                facts.upkeep.count = (own.dialect == Dialect::MySql)
                    .then(|| self.waits.wanted_count(connections, own, primary_role.acks));
                facts.upkeep.deadlock = self
                    .waits
                    .deadlock(connections, own, primary_role.acks, members)
                    .await;
            }
        }
        if !own.read_only
            && self.members.is_some()
            && self.checks.may_have_non_members(connections, own).await
        {
            let attached = self.read_attached(own.dialect).await;
            // The next observation lists them again.
            self.checks.registered.take_if(|_| {
                !attached
                    .as_ref()
                    .is_ok_and(|attached| attached.non_members.is_empty())
            });
            let attached = attached.unwrap_or_default();
            facts.upkeep.has_attached_member = attached.has_member;
            facts.non_members = attached.non_members;
        }
    }

    /// Reads accounts, tables and events. Returns what only an operator can do about them.
    async fn read_catalog(&mut self, facts: &mut Facts) -> Result<Vec<String>, StoreError> {
        let dialect = facts.own.dialect;
        let settings = self.settings.clone();
        let mut remarks = Vec::from_iter(
            settings
                .replication_password
                .read_again()
                .err()
                .map(|why| why.to_string()),
        );
        remarks.extend(self.kept_tables(facts).await);
        if let Some(error) = &self.earlier.tables.failure
            && facts.notes.tables == TableCheck::Pending
        {
            remarks.push(format!(
                "this replica cannot be promoted until the agent has compared its tables with the primary's ({error})"
            ));
        }
        let has_old_password = dialect == Dialect::MySql
            && accounts::has_old_password(
                &self.connections,
                &settings,
                &mut self.checks.tried_secret,
            )
            .await;
        facts.setup = self.read_setup(dialect, has_old_password).await?;
        if let Some(primary) = facts.unread_source()
            && let Some(theirs) = self.connections.glance(&primary, dialect).await
            && !theirs.read_only
            && super::is_shared(&facts.own, &theirs)
        {
            self.note_source(&facts.own, &primary, &theirs);
        }
        if facts.own.read_only {
            self.checks.has_wrong_heartbeat = facts.replica().is_some()
                && !checks::hears_each_second(&mut self.connections, dialect).await?;
            facts.events = checks::events(&mut self.connections, dialect).await?;
        } else if self.supervisor.probe().overdue().is_none() {
            // While commits wait for replicas, a repair of these would wait too.
            facts.upkeep.broken_tables = checks::broken_tables(&mut self.connections).await?;
            facts.upkeep.has_unlisted_events =
                self.checks.listed_events_in != facts.notes.primary_role().map(|role| role.epoch);
            facts.events = checks::events(&mut self.connections, dialect).await?;
            remarks.extend(facts.events.remark());
        }
        Ok(remarks)
    }

    /// Reads what only the report needs. A fence must not wait for this, and another reading
    /// follows it.
    async fn read_for_report(&mut self, facts: &mut Facts) {
        let own = &facts.own;
        let primary_role = facts.notes.primary_role().filter(|_| !own.read_only);
        let has_gap = primary_role.is_some_and(|role| own.semi.gap(role.acks).is_some());
        if facts.settings.is_fence_due || has_gap {
            return;
        }
        self.read_wait_of_probe(facts).await;
        if self.checks.tls.begin(self.settings.tls.as_ref()) {
            let days = self.connections.connector.certificate_days().await;
            self.checks.tls.connected(days);
        }
        if facts.settings.is_managed {
            self.connections.warm_up().await;
            self.checks
                .read_test_write(&mut self.connections, &facts.own)
                .await;
        } else {
            facts.upkeep.before_adoption = Some(self.before_adoption(&facts.own).await);
        }
        checks::check_readiness(&mut self.connections, &mut self.supervisor).await;
    }

    /// Says what the facts of an observation mean.
    pub(crate) fn observation(&mut self, reading: Reading) -> Observation {
        let mut seen = match reading {
            Reading::Running(facts) => return self.of_running(*facts),
            Reading::Stopped(_) => self.supervisor.exited(),
            Reading::Unanswered(seen) => *seen,
            Reading::Copying(progress) => {
                let run = self.journal.notes().run;
                self.supervisor
                    .unanswered(run, Presence::Unknown, &progress)
            }
        };
        self.add_lasting_facts(&mut seen.facts);
        self.supervisor.saw(&seen, None);
        seen
    }

    /// Adds what stays true while the server is stopped or silent, as it is during a copy.
    fn add_lasting_facts(&self, facts: &mut InstanceFacts) {
        let notes = self.journal.notes();
        facts.wrote_alone = notes.wrote_alone();
        facts.needs_copy = notes.needs_copy;
        // After its next restart, such a server would acknowledge again without being a member.
        let may_stay_silent = !self.checks.started_as_semi_sync_replica;
        facts.ack_control = may_stay_silent.then_some(AckControl::PerReplica);
    }

    fn of_running(&mut self, facts: Facts) -> Observation {
        let primary_role = facts.notes.primary_role().filter(|_| !facts.own.read_only);
        self.supervisor
            .keep_probing(primary_role.map(|role| role.epoch));
        self.supervisor.position = facts.position();
        let mut seen = self.health(&facts);
        self.add_lasting_facts(&mut seen.facts);
        seen.facts.test_write = self.checks.test_write;
        seen.facts.acks_max = facts.own.dialect.acks_max();
        let run = facts.notes.run;
        self.journal.note(|notes| notes.reported_run = run);
        if seen.role == (Observed::Following { linked: true }) && seen.health.serves() {
            self.journal.note(|notes| notes.is_on_trial = false);
        }
        let process = self.connections.watching.as_ref().and_then(|conn| conn.id);
        self.supervisor.saw(&seen, process);
        if seen.health.serves() {
            warn(&mut seen, self.checks.tls.said());
        }
        warn(&mut seen, self.limit.limit.said());
        if let Some(found) = facts.upkeep.before_adoption {
            seen.facts.unmanaged = Some(found.unmanaged);
            if let Some(why) = found.obstacle {
                seen.health = Health::Failing;
                seen.note = Note::truncated(&why);
            }
        }
        self.supervisor.readiness.report(&mut seen);
        seen
    }

    /// Reads what the leader must know of the replication that somebody has set up by hand.
    async fn before_adoption(&mut self, own: &Status) -> BeforeAdoption {
        let attached = self
            .connections
            .query(On::Watching, &sql::registered_replicas(own.dialect))
            .await;
        let schemas = self.connections.query(On::Watching, &sql::schemas()).await;
        let primary = own
            .upstream()
            .filter(|replica| replica.receives())
            .and_then(Replica::primary);
        let unmanaged = Unmanaged {
            has_data: !schemas.is_ok_and(|answers| {
                answers
                    .concat()
                    .iter()
                    .all(|row| row.text("name") == lineage::SCHEMA)
            }),
            attached: attached.map_or(u32::MAX, |answers| {
                u32::try_from(answers.concat().len()).unwrap_or(u32::MAX)
            }),
            follows: primary.is_some(),
            recorded_epoch: own.lineage.epoch().map(Epoch),
            waits_for: own.semi.waits_for(),
        };
        let mut theirs = None;
        if let Some(primary) = primary {
            theirs = self.connections.glance(&primary, own.dialect).await;
        }
        let errant = theirs.and_then(|theirs| errant::before_adoption(own, &theirs));
        let plain = own
            .loses_encryption()
            .filter(|_| self.settings.tls.is_none());
        let obstacle = errant.or(plain.map(str::to_owned));
        BeforeAdoption {
            unmanaged,
            obstacle,
        }
    }

    /// Finds out what an overdue test write waits for.
    async fn read_wait_of_probe(&mut self, facts: &Facts) {
        let primary_role = facts.notes.primary_role().filter(|_| !facts.own.read_only);
        let Some(connection) = self.supervisor.probe().overdue() else {
            return;
        };
        if let Some(found) = self
            .connections
            .query(On::Watching, &sql::wait_of(connection))
            .await
            .iter()
            .flatten()
            .flatten()
            .next()
        {
            let is_enough = facts.own.semi.clients
                >= u64::from(primary_role.map_or(1, |role| role.acks.max(1)));
            self.supervisor
                .probe()
                .waits_for(connection, probe_wait::wait(found.text("state"), is_enough));
        }
    }

    /// Why a read-only instance can neither catch up nor take over. The leader then leaves the
    /// instance out. Otherwise the other instances could not prove that they hold every
    /// acknowledged write.
    fn why_failing(&self, facts: &Facts) -> Option<String> {
        let held = self
            .checks
            .failed
            .as_ref()
            .filter(|(error, at)| needs_operator(error) && at.elapsed() < DELAYED_FOR);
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
                .or(self.checks.log_filter.clone().flatten())
        });
        of_replica.or(waits.filter(|_| facts.own.read_only))
    }

    /// What an operator should change in the server's configuration.
    fn advice(&self, own: &Status) -> Vec<String> {
        let checks = &self.checks;
        let mut advice = Vec::from_iter(variables::advice(own));
        advice.extend(
            checks
                .log_filter
                .clone()
                .flatten()
                .filter(|_| !own.read_only),
        );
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

    fn health(&mut self, facts: &Facts) -> Observation {
        let own = &facts.own;
        let replica = facts.replica();
        let probe_status = self.supervisor.probe().status();
        let failing = self.why_failing(facts);
        let done = own.replication.done.clone();
        let difference = difference(facts, self.earlier.done_when_observed.replace(done));
        let warnings = [Vec::from_iter(failing.clone()), self.advice(own)].concat();
        let failed = self
            .checks
            .failed
            .as_ref()
            .filter(|_| failing.is_none())
            .map(|failure| failure.0.to_string());
        let errors = [
            probe_status.why,
            difference.clone(),
            replica.and_then(unlinked),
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
            run: facts.notes.run,
            continues: facts.notes.continues,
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

fn needs_operator(error: &StoreError) -> bool {
    !error.retry_helps() || matches!(error, StoreError::Withheld(Withheld::Unmet { .. }))
}

/// How the GTIDs of a replica differ from those of its primary.
///
/// For errant transactions this compares what was applied at the previous observation (`before`)
/// with what is received now. A replica must receive before it applies.
pub(crate) fn difference(facts: &Facts, before: Option<Gtids>) -> Option<String> {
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

fn unlinked(replica: &Replica) -> Option<String> {
    if replica.may_repeat_at_start() {
        return Some("the agent keeps the relay log, but does not start the SQL thread, which could repeat transactions of \
             several GTID domains. See docs/guides/mysql.md".to_owned());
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
    let host = &replica.host;
    let port = replica.port;
    match (replica.receives(), replica.receive_error.as_str()) {
        (true, _) => None,
        (false, "") => Some(format!("the replication link to {host}:{port} is down")),
        (false, error) => Some(format!(
            "the replication link to {host}:{port} is down ({error})"
        )),
    }
}
