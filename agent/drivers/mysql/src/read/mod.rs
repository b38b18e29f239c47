//! Reads the facts for a goal or an observation, and compares each reading with the earlier ones.
//!
//! Nothing here has a `WriteAccess`, so nothing here changes a server, its files or its process.

mod accounts;
pub(crate) mod ack_waits;
pub(crate) mod binlog;
pub(crate) mod checks;
pub(crate) mod connection_limit;
pub(crate) mod copy_progress;
pub(crate) mod copy_record;
mod exit;
mod harmless;
pub(crate) mod primary_gtids;
mod probe_wait;
pub(crate) mod relay_log;
pub(crate) mod report;
pub(crate) mod room;
mod stuck;
mod table_check;
pub(crate) mod tables;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::Every;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::store::StoreError;
use tenure_core::store::{Aspect, Goal};
use tenure_core::{Endpoint, Epoch, ReplicaKind};
use tokio::time::Instant;

use crate::connection::On;
use crate::facts::accounts::{AccountRules, READER, repairs, replica_user};
use crate::facts::comparison::compare;
use crate::facts::dialect::Dialect;

use crate::facts::events::Events;
use crate::facts::gtid::Gtids;
use crate::facts::row::{Row, rows};
use crate::facts::status::Status;
use crate::facts::tables::Contents;
use crate::facts::{
    Baseline, CopyFacts, CopyMethod, Facts, NonMember, Notes, PlanSettings, Primary, Reading, Room,
    Setup, Source, Suspicion, TableCheck, UpkeepFacts,
};
use crate::{Mysql, sql};
use copy_progress::CopyStage;
use relay_log::RelayLog;
use stuck::Stuck;
use table_check::TableComparison;
use tables::Tables;

/// How often the journal gets the instance's GTIDs.
const NOTE_GTIDS_EVERY: Duration = Duration::from_secs(10);
/// For this long after an attach, a reading does not ask the primary again.
pub(crate) const COMPARED_FOR: Duration = Duration::from_millis(250);
/// How long one read waits for a running copy of the data.
const COPY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client's pool may still reconnect to a former primary by a cached address. Java
/// caches one for 30 s.
const CACHES_LAST: Duration = Duration::from_secs(35);

/// What earlier readings of this server process have shown.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) source: Option<Source>,
    pub(crate) attached_at: Option<Instant>,
    relay_log: RelayLog,
    pub(crate) stuck: Option<Stuck>,
    pub(crate) tables: TableComparison,
    /// The applied transactions at the previous reading, and at the previous observation.
    done: Option<Gtids>,
    pub(crate) done_when_observed: Option<Gtids>,
    noting: Every,
    asking_for_relay_log: Every,
    copy_size: Option<room::CopySize>,
    pub(crate) maybe_restored: Option<MaybeRestored>,
}

/// The GTIDs of a read-only instance have shrunk. The instance is suspected until a step has judged
/// that.
#[derive(Debug)]
pub(crate) struct MaybeRestored {
    pub(crate) suspicion_before: Option<Suspicion>,
}

/// When a former primary must still disconnect its clients. That happens twice for each successor.
#[derive(Debug)]
pub(crate) struct OldClients {
    successor: Epoch,
    pub(crate) due: Vec<Instant>,
}

impl Mysql {
    /// Puts the notes beside a reading, after it has noted what the reading shows to be lost.
    pub(crate) fn facts(&mut self, own: Status) -> Facts {
        let is_replica = self.journal.notes().primary_role().is_none();
        if is_replica && self.earlier.relay_log.has_lost(&own.replication) {
            tracing::info!("the replica has discarded its relay log");
            self.journal.note(|notes| notes.next_run());
        }
        if self.supervisor.managed {
            self.check_gtids(&own);
            if is_replica {
                self.check_replica(&own);
            }
        }
        // Every reading must notice an operator's `STOP REPLICA`, because the step after it may
        // start replication again.
        if own
            .replica()
            .is_none_or(|replica| !replica.applies && !replica.has_receiver())
        {
            self.journal.note(|notes| notes.may_be_importing = false);
        }
        self.earlier.stuck = Stuck::after(self.earlier.stuck.take(), &own.replication);
        let copy = CopyFacts {
            progress: self.copy_progress(),
            has_ended: self.has_copy_ended,
            is_prepared: self
                .copying
                .as_ref()
                .is_some_and(|copying| copying.stage == CopyStage::Prepared),
            ..CopyFacts::default()
        };
        let mut tail = None;
        if let LongStepState::Done { key, output } = self.saving.state() {
            tail = Some((key, output));
        }
        let settings = &self.settings;
        Facts {
            notes: self.journal.notes().clone(),
            settings: PlanSettings {
                endpoint: settings.endpoint.clone(),
                account: self.account(own.replica().is_some_and(|replica| replica.user == READER)),
                needs_tls: settings.tls.is_some(),
                may_resync: settings.on_diverged == OnDiverged::SaveAndResync,
                copy_method: settings.copy_method(own.dialect),
                link_within: settings.link_within,
                apply_within: settings.apply_within,
                is_managed: self.supervisor.managed,
                is_fence_due: self.supervisor.fence_due,
                has_wrong_heartbeat: self.checks.has_wrong_heartbeat,
                can_be_reader: !self.checks.started_as_semi_sync_replica,
                is_stuck: self.earlier.stuck.is_some(),
            },
            source: self.earlier.source.clone(),
            primary: None,
            setup: Vec::new(),
            non_members: Vec::new(),
            schemas: None,
            baseline: Baseline::default(),
            events: Events::default(),
            copy,
            room: Room::default(),
            tail,
            upkeep: UpkeepFacts::default(),
            own,
        }
    }

    /// Notes a filter or a missing table, either of which keeps transactions from a replica.
    fn check_replica(&mut self, own: &Status) {
        let Some(replica) = own.replica() else {
            return;
        };
        // The next run of the server may have no filter.
        if let Some(filter) = replica.filter.clone() {
            self.journal
                .note(|notes| notes.suspicion = Some(Suspicion::Filtered(filter)));
        }
        if replica.lacks_position_table() {
            self.journal.note(|notes| {
                notes.suspicion.get_or_insert(Suspicion::NoPositionTable);
            });
        }
    }

    /// The account with which the instance logs in at its primary.
    fn account(&self, is_reader: bool) -> String {
        match is_reader {
            true => READER.to_owned(),
            false => replica_user(&self.instance.endpoint),
        }
    }

    /// Whether the instance lacks transactions that it had at an earlier reading.
    pub(crate) fn has_shrunk(&self, own: &Status) -> bool {
        let noted = || Gtids::read(own.dialect, &self.journal.notes().had);
        let before = self.earlier.done.clone().or_else(noted);
        before.is_some_and(|before| own.replication.done.has_shrunk(&before))
    }

    /// Notices that somebody has reset the GTIDs. The agent's own resets do not count.
    fn check_gtids(&mut self, own: &Status) {
        if self.journal.notes().is_replacing {
            self.earlier.done = None;
            return self.journal.note(|notes| notes.had.clear());
        }
        let done = &own.replication.done;
        let has_shrunk = self.has_shrunk(own);
        self.earlier.done = Some(done.clone());
        if has_shrunk {
            tracing::warn!(%done, "the instance's GTID set has shrunk, as after a reset or a restore. Unless this was \
             a restore in maintenance, the agent fences the instance. See docs/guides/mysql.md");
            if own.read_only {
                let suspicion_before = self.journal.notes().suspicion.clone();
                self.earlier
                    .maybe_restored
                    .get_or_insert(MaybeRestored { suspicion_before });
            } else {
                self.earlier.maybe_restored = None;
                self.supervisor.fence_due = true;
            }
            self.journal.note(|notes| {
                notes.suspicion.get_or_insert(Suspicion::Shrunk);
                notes.next_run();
            });
        }
        let is_due = self.earlier.noting.is_due(NOTE_GTIDS_EVERY);
        if has_shrunk || is_due || self.journal.notes().had.is_empty() {
            self.journal.note(|notes| notes.had = done.to_string());
        }
    }

    /// A sentence on the running copy. None if there is none.
    fn copy_progress(&mut self) -> Option<String> {
        let copying = self.copying.as_ref()?;
        match self.copier.state() {
            LongStepState::Running { bytes, .. } => Some(copying.progress(bytes)),
            LongStepState::Idle | LongStepState::Done { .. } | LongStepState::Failed { .. } => {
                Some(copying.progress(0))
            }
        }
    }

    /// Notes the end of a copy, if one has just ended.
    fn note_end_of_copy(&mut self) {
        let Some(copying) = &mut self.copying else {
            return;
        };
        let is_untouched = copying.stage != CopyStage::Replacing;
        match self.copier.state() {
            LongStepState::Running { .. } => return,
            // An operator has had the instance promoted meanwhile, so its data must stay.
            LongStepState::Done { .. }
                if is_untouched && self.journal.notes().unverified_copy.is_none() =>
            {
                self.copier.forget()
            }
            LongStepState::Done { .. } if is_untouched => {
                copying.stage = CopyStage::Prepared;
                return;
            }
            LongStepState::Done { .. } => {
                self.copier.forget();
                self.journal.note(Notes::copy_succeeded);
                self.note_new_data();
            }
            LongStepState::Failed { error, .. } => {
                tracing::warn!(%error, "cannot copy all data from the primary");
                // A failed swap would fail again after each complete backup, so it counts as an
                // attempt.
                self.has_copy_ended = !is_untouched && self.journal.notes().is_on_trial;
                self.journal.note(|notes| notes.is_replacing = false);
                if is_untouched {
                    self.journal.note(Notes::cancel_copy);
                }
            }
            LongStepState::Idle => {}
        }
        self.copying = None;
    }

    /// Forgets a backup that has not replaced the data and no longer should, so that the plan
    /// decides again.
    fn give_up_unused_backup(&mut self, own: &Status) {
        let notes = self.journal.notes();
        let Some(copy) = &notes.unverified_copy else {
            return;
        };
        let is_unused = match &self.copying {
            // Promise 11: an operator may have restored the instance or written to it, and nothing
            // of that is saved.
            Some(copying) => {
                let has_changed = copying.process != notes.process
                    || own.replication.done.to_string() != copy.own_before;
                copying.stage == CopyStage::Prepared && has_changed
            }
            // The swap has failed, or an earlier agent has ended before it. Intact data must not
            // count as half a copy.
            None => {
                self.settings.copy_method(own.dialect).keeps_old_data()
                    && copy_record::has_backup_beside(copy)
            }
        };
        if !is_unused {
            return;
        }
        if let Some(copying) = self.copying.take() {
            self.copier.forget();
            // A restart is an interruption, but a client that writes here would spoil every backup.
            self.has_copy_ended = copying.process == self.journal.notes().process;
        }
        self.journal.note(|notes| {
            notes.is_replacing = false;
            notes.cancel_copy();
        });
    }

    /// Whether the data were replaced unseen: by an operator with a new server, or by the copy of
    /// an earlier agent.
    fn has_new_data(&self, own: &Status) -> bool {
        let notes = self.journal.notes();
        if self.copying.is_some() {
            return false;
        }
        let was_copying = notes.unverified_copy.is_some() && notes.is_replacing;
        let is_copied = || match (&self.settings.helper, &notes.unverified_copy) {
            // Asking the helper would block the thread that fences.
            (Some(_), Some(copy)) => {
                self.settings.copy_method(own.dialect).keeps_old_data()
                    && !copy_record::has_backup_beside(copy)
            }
            (_, _) => {
                copy_record::copied_up_to(None, Path::new(own.values.text("datadir"))).is_some()
            }
        };
        (was_copying && own.replication.done.is_empty() && is_copied())
            || (self.journal.notes().suspicion.is_some()
                && own.lineage.epoch().is_none()
                && own.replica().is_none())
    }

    pub(crate) fn note_new_data(&mut self) {
        self.earlier = Earlier::default();
        self.saving.forget();
        self.has_copy_ended = true;
        self.journal.note(Notes::new_data);
    }

    pub(crate) async fn read_for(
        &mut self,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Reading, StoreError> {
        if let (Goal::Replica { epoch, .. }, Aspect::Role) = (goal, aspect) {
            self.step_down(*epoch);
            self.journal.note(|notes| notes.end_lapsed_order(*epoch));
            if let Some(progress) = self.await_copy().await {
                return Ok(Reading::Copying(progress));
            }
        }
        let dialect = self.connections.dialect().await;
        let dialect =
            dialect.map_err(|error| self.connections.about("the query for the version", error))?;
        let mut setup = Vec::new();
        let mut non_members = Vec::new();
        if let (Goal::Primary(goal), Aspect::Members) = (goal, aspect) {
            self.members = Some(goal.members.values().cloned().collect());
            setup = self.read_setup(dialect, false).await?;
            non_members = self.read_attached(dialect).await?.non_members;
        } else if matches!((goal, aspect), (Goal::Primary(_), Aspect::Role))
            && !self.checks.is_set_up
        {
            setup = self.read_setup(dialect, false).await?;
        }
        let own = self.connections.own_status(dialect).await?;
        let mut facts = Facts {
            setup,
            non_members,
            ..self.facts(own)
        };
        if aspect == Aspect::Role && *goal != Goal::Idle && facts.own.lineage.epoch().is_none() {
            let answers = self
                .connections
                .read("listing the schemas", &sql::schemas())
                .await?;
            let names = rows(&answers, 0)
                .iter()
                .map(|row| row.text("name").to_owned());
            facts.schemas = Some(names.collect());
        }
        if let (
            Goal::Replica {
                epoch,
                primary,
                kind,
            },
            Aspect::Role,
        ) = (goal, aspect)
        {
            facts.settings.account = self.account(*kind == ReplicaKind::Reader);
            self.read_as_replica(&mut facts, *epoch, primary).await?;
            self.read_baseline(&mut facts, primary).await?;
            self.read_for_rejoin(&mut facts, primary).await?;
        }
        Ok(Reading::Running(Box::new(facts)))
    }

    /// Waits briefly for a running copy. Returns a sentence on it, unless there is none or it has
    /// failed.
    async fn await_copy(&mut self) -> Option<String> {
        self.copying.as_ref()?;
        let state = self.copier.wait(COPY_TIMEOUT).await;
        self.note_end_of_copy();
        if self.copying.is_none() && matches!(state, LongStepState::Done { .. }) {
            return Some("all data is copied, and the instance is starting".to_owned());
        }
        self.copy_progress()
    }

    fn step_down(&mut self, successor: Epoch) {
        self.supervisor.probe().turn(None);
        self.members = None;
        let is_known = self
            .old_clients
            .as_ref()
            .is_some_and(|old| old.successor == successor);
        if self.journal.notes().primary_role().is_some() && !is_known {
            let due = vec![Instant::now(), Instant::now() + CACHES_LAST];
            self.old_clients = Some(OldClients { successor, due });
        }
    }

    async fn read_as_replica(
        &mut self,
        facts: &mut Facts,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<(), StoreError> {
        self.verify_copy(facts, primary).await?;
        let own = &facts.own;
        if own.replication.done.is_empty() {
            let (helper, datadir) = (
                self.settings.helper.clone(),
                own.values.text("datadir").to_owned(),
            );
            let reading = move || copy_record::copied_up_to(helper.as_ref(), datadir.as_ref());
            facts.copy.copied_up_to = tokio::task::spawn_blocking(reading).await.ok().flatten();
        }
        if facts.was_primary() {
            facts.events = checks::events(&mut self.connections, own.dialect).await?;
        }
        let is_attached = facts.attached_to(primary).is_some();
        let knows_source = facts
            .source
            .as_ref()
            .is_some_and(|source| source.is_of(epoch, primary));
        let is_compared = self
            .earlier
            .attached_at
            .is_some_and(|at| at.elapsed() < COMPARED_FOR);
        // If the attach has discarded the relay log, the replica counts as linked only after
        // another reading of the primary.
        if is_attached && knows_source && is_compared {
            return Ok(());
        }
        let theirs = self
            .read_primary(own, primary, &facts.settings.account)
            .await;
        if is_attached {
            self.forget_other_source(epoch, primary);
            if let Ok(theirs) = &theirs
                && !theirs.status.read_only
                && is_shared(own, &theirs.status)
            {
                self.note_source(own, primary, &theirs.status);
            }
        }
        facts.primary = Some(theirs);
        Ok(())
    }

    async fn read_baseline(
        &mut self,
        facts: &mut Facts,
        primary: &Endpoint,
    ) -> Result<(), StoreError> {
        const WHAT: &str = "looking for tables";
        if !matches!(facts.primary, Some(Ok(_))) || !facts.needs_baseline(primary) {
            return Ok(());
        }
        let query = sql::contents(facts.own.dialect);
        let own = Contents::read(&self.connections.read(WHAT, &query).await?);
        let mut theirs = Contents::default();
        // Writes may be paused for an adoption, so the primary is asked only if its answer matters.
        if !own.has_tables {
            let answers = self.connections.query(On::Other(primary), &query).await;
            theirs = Contents::read(&answers.map_err(|error| error.about(primary, WHAT))?);
        }
        facts.baseline = Baseline::of(&facts.own, &own, &theirs);
        Ok(())
    }

    /// Reads what the steps of a rejoin need. An instance that can simply follow needs none of
    /// them, and is not delayed.
    async fn read_for_rejoin(
        &mut self,
        facts: &mut Facts,
        primary: &Endpoint,
    ) -> Result<(), StoreError> {
        let Some(Ok(theirs)) = &facts.primary else {
            return Ok(());
        };
        let may_need_copy = facts.notes.suspicion.is_some()
            || facts.notes.rebuild.is_some()
            || facts.baseline == Baseline::Missing
            || !facts
                .own
                .replication
                .unlogged(&theirs.status.replication.done)
                .is_empty()
            || facts.has_unfinished_copy()
            || facts.needs_purged_logs_of(primary)
            || facts
                .tail
                .as_ref()
                .is_some_and(|(_, tail)| !tail.is_harmless());
        if !may_need_copy && is_shared(&facts.own, &theirs.status) {
            return Ok(());
        }
        // MariaDB refuses to list a log that it has turned off.
        if facts.notes.suspicion != Some(Suspicion::LogClosed) {
            facts.room = room::for_saving(&mut self.connections, &self.settings.save_dir).await?;
        }
        if !may_need_copy {
            return Ok(());
        }
        if let LongStepState::Failed { error, .. } = self.copier.state()
            && !self.copier.is_due(primary)
        {
            facts.copy.failure = Some(error);
            return Ok(());
        }
        // `mariadb-backup` writes on this machine. A clone writes wherever the server runs.
        if facts.settings.copy_method == CopyMethod::MariadbBackup
            || self.supervisor.process().is_some()
        {
            room::add_copy(
                facts,
                &mut self.earlier.copy_size,
                &self.connections.connector,
                primary,
            )
            .await;
        }
        Ok(())
    }

    /// Checks the data that a copy has just produced, and notes what is wrong with them.
    async fn verify_copy(
        &mut self,
        facts: &mut Facts,
        primary: &Endpoint,
    ) -> Result<(), StoreError> {
        if !facts.can_verify_copy() {
            return Ok(());
        }
        let fault = self.fault_of_copy(facts, primary).await?;
        self.journal.note(|notes| {
            if fault.is_none() && facts.has_recent_copy() {
                notes.tables = TableCheck::Passed;
            }
            notes.unverified_copy = None;
            notes.suspicion = notes.suspicion.take().or(fault.map(Suspicion::BadCopy));
        });
        facts.notes = self.journal.notes().clone();
        Ok(())
    }

    /// What is wrong with the data of a copy. None if nothing is.
    async fn fault_of_copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
    ) -> Result<Option<String>, StoreError> {
        let method = facts.settings.copy_method;
        let copy = Tables::of(&self.connections.connector).await?;
        // Somebody may have created such a table since the check before the copy.
        if let Some(why) = copy.left_behind_by(method, Path::new(facts.own.values.text("datadir")))
        {
            return Ok(Some(why));
        }
        // A program may restore an older backup. Replication then brings the tables that were
        // created since.
        if method == CopyMethod::Program && !facts.has_recent_copy() {
            return Ok(None);
        }
        let now = Tables::of(&self.connections.connector.to(primary)).await?;
        let missing = now.missing_in(&copy, self.copied_tables.as_ref().unwrap_or(&now));
        Ok(missing.map(|tables| format!("the copy of all data lacks {tables}")))
    }

    /// Forgets an earlier primary. Otherwise transactions of the new primary would count towards
    /// the earlier epoch, and a failover would pass over the replica that has most of them.
    pub(crate) fn forget_other_source(&mut self, epoch: Epoch, primary: &Endpoint) {
        self.earlier
            .source
            .take_if(|source| !source.is_of(epoch, primary));
    }

    /// Records the epoch of the transactions that the instance receives from now on.
    pub(crate) fn note_source(&mut self, own: &Status, primary: &Endpoint, theirs: &Status) {
        self.earlier.source = Source::after(self.earlier.source.take(), own, primary, theirs);
    }

    async fn read_primary(
        &mut self,
        own: &Status,
        primary: &Endpoint,
        user: &str,
    ) -> Result<Primary, StoreError> {
        let about = |error: ConnectionError| error.about(primary, "the agent's request");
        let status = self
            .connections
            .status(On::Other(primary), own.dialect)
            .await
            .map_err(about)??;
        let on = On::Other(primary);
        let account = self
            .connections
            .query(on, &sql::has_account(user))
            .await
            .map_err(about)?;
        let mut has_twin = false;
        if own
            .replica()
            .is_some_and(|replica| replica.failed_with("same server_uuid/server_id"))
        {
            let replicas = self
                .connections
                .query(on, &sql::registered_replicas(own.dialect))
                .await
                .map_err(about)?;
            has_twin = rows(&replicas, 0)
                .iter()
                .any(|row| row.number("server_id") == Some(own.server_id().into()));
        }
        let mut purged = None;
        if own.dialect == Dialect::MariaDb && own.replication.unapplied().is_some() {
            // Without an answer, the worst outcome is a copy of all data.
            let answers = self
                .connections
                .query(on, &sql::purged_transactions())
                .await
                .unwrap_or_default();
            purged = rows(&answers, 0)
                .first()
                .and_then(|row| Gtids::read(own.dialect, row.text("purged")));
        }
        Ok(Primary {
            purged,
            status,
            has_account: !rows(&account, 0).is_empty(),
            has_twin,
        })
    }

    fn member_accounts(&self) -> Option<BTreeSet<String>> {
        Some(self.members.as_ref()?.iter().map(replica_user).collect())
    }

    pub(crate) async fn read_setup(
        &mut self,
        dialect: Dialect,
        has_old_password: bool,
    ) -> Result<Vec<Setup>, StoreError> {
        let members = self.member_accounts();
        let mut found = accounts::read(&mut self.connections, &self.settings, dialect).await?;
        for account in &mut found {
            account.is_foreign |= has_old_password;
        }
        let rules = AccountRules {
            agent: &self.settings.login.username,
            members: members.as_ref(),
            needs_tls: self.settings.tls.is_some(),
        };
        let mut setup = repairs(&found, rules);
        // Both ends of a copy need the plug-in. A primary whose commits wait could not install it
        // then.
        if dialect == Dialect::MySql && !self.checks.is_set_up {
            let plugin = self
                .connections
                .read("looking for the clone plugin", &sql::has_clone_plugin())
                .await?;
            if rows(&plugin, 0).is_empty() {
                setup.push(Setup::InstallClonePlugin);
            }
        }
        self.checks.is_set_up |= setup.is_empty();
        Ok(setup)
    }

    /// Lists the connections of replicas. It finds none while the members are unknown.
    ///
    /// A reader that acknowledges would let commits succeed that no member has. So if more
    /// connections acknowledge than members are attached, readers count as non-members too.
    pub(crate) async fn read_attached(
        &mut self,
        dialect: Dialect,
    ) -> Result<AttachedReplicas, StoreError> {
        let Some(members) = self.member_accounts() else {
            return Ok(AttachedReplicas::default());
        };
        let answers = self
            .connections
            .read("listing the attached replicas", &sql::attached_replicas())
            .await?;
        let (own, others): (Vec<_>, Vec<_>) = rows(&answers, 0)
            .iter()
            .partition(|row| members.contains(row.text("user")));
        let is_reader = |user: &str| {
            user == READER || self.settings.readers.iter().any(|reader| reader == user)
        };
        let mut may_read = true;
        if others.iter().any(|row| is_reader(row.text("user"))) {
            let status = self.connections.own_status(dialect).await?;
            may_read =
                usize::try_from(status.semi.clients).is_ok_and(|clients| clients <= own.len());
        }
        let non_members = others
            .into_iter()
            .filter(|row| !(may_read && is_reader(row.text("user"))));
        let non_member = |row: &Row| {
            Some(NonMember {
                id: row.number("id")?,
                name: format!("{} at {}", row.text("user"), row.text("host")),
            })
        };
        Ok(AttachedReplicas {
            has_member: !own.is_empty(),
            non_members: non_members.filter_map(non_member).collect(),
        })
    }
}

/// The replicas that are connected to a primary.
#[derive(Debug, Default)]
pub(crate) struct AttachedReplicas {
    has_member: bool,
    non_members: Vec<NonMember>,
}

/// Whether the primary has all transactions of the instance.
pub(crate) fn is_shared(own: &Status, theirs: &Status) -> bool {
    compare(own.dialect, &own.data(), &theirs.data()).is_some_and(|found| found.own.is_empty())
}
