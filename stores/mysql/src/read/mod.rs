//! Reads the facts for a goal or an observation, and compares each reading with the earlier ones.

mod accounts;
pub(crate) mod ack_waits;
pub(crate) mod binlog;
pub(crate) mod checks;
pub(crate) mod copy_record;
mod harmless;
pub(crate) mod primary_gtids;
mod probe_wait;
mod relay_log;
mod report;
mod stuck;
pub(crate) mod tables;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_agent::driver::reconcile::StoreGoal;
use tenure_agent::driver::store::{Every, OnDiverged, StoreError};
use tenure_core::{Endpoint, Epoch};
use tokio::time::Instant;

use crate::connection::On;
use crate::facts::accounts::{AccountRules, repairs, replica_user};
use crate::facts::comparison::compare;
use crate::facts::dialect::Dialect;
use crate::facts::errant::ErrantTransactions;
use crate::facts::events::Events;
use crate::facts::gtid::Gtids;
use crate::facts::row::{Row, rows};
use crate::facts::status::Status;
use crate::facts::{Facts, NonMember, PlanSettings, Primary, Setup, Source, Suspicion, Upkeep};
use crate::plan::{COPY, REWIND};
use crate::{Mysql, sql};
use relay_log::RelayLog;
use stuck::Stuck;
use tables::{Method, Tables};

/// How often the journal gets the instance's GTIDs.
const NOTE_GTIDS_EVERY: Duration = Duration::from_secs(10);
/// For this long after an attach, a reading does not ask the primary again.
const COMPARED_FOR: Duration = Duration::from_millis(250);
/// How long one read waits for a running copy of the data.
const COPY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client's pool may still reconnect to a former primary by a cached address. Java caches one for 30 s.
const CACHES_LAST: Duration = Duration::from_secs(35);

/// What earlier readings of this server process have shown.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) source: Option<Source>,
    pub(crate) attached_at: Option<Instant>,
    relay_log: RelayLog,
    pub(crate) stuck: Option<Stuck>,
    /// The applied transactions at the previous reading, and at the previous observation.
    done: Option<Gtids>,
    pub(crate) done_when_observed: Option<Gtids>,
    noting: Every,
    /// Whether the node was in maintenance at the latest observation.
    pub(crate) in_maintenance: bool,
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
            // The next run of the server may have no filter.
            if let Some(filter) = own
                .replica()
                .filter(|_| is_replica)
                .and_then(|it| it.filter.clone())
            {
                self.journal
                    .note(|notes| notes.suspicion = Some(Suspicion::Filtered(filter)));
            }
        }
        self.earlier.stuck = Stuck::after(self.earlier.stuck.take(), &own.replication);
        let settings = &self.settings;
        Facts {
            notes: self.journal.notes().clone(),
            settings: PlanSettings {
                endpoint: settings.endpoint.clone(),
                account: replica_user(&self.instance.endpoint),
                needs_tls: settings.tls.is_some(),
                may_resync: settings.on_diverged == OnDiverged::SaveAndResync,
                keeps_old_data: own.dialect == Dialect::MariaDb && settings.reclone.is_none(),
                link_within: settings.link_within,
                apply_within: settings.apply_within,
                is_managed: self.supervisor.managed,
                is_fence_due: self.supervisor.fence_due,
                has_wrong_heartbeat: self.checks.has_wrong_heartbeat,
                is_stuck: self.earlier.stuck.is_some(),
            },
            source: self.earlier.source.clone(),
            primary: None,
            setup: Vec::new(),
            non_members: Vec::new(),
            schemas: None,
            events: Events::default(),
            lost_position: None,
            tail: self.saving.saved(),
            upkeep: Upkeep::default(),
            own,
        }
    }

    /// Whether the instance lacks transactions that it had at an earlier reading.
    pub(crate) fn has_shrunk(&self, own: &Status) -> bool {
        let noted = || Gtids::read(own.dialect, &self.journal.notes().had);
        let before = self.earlier.done.clone().or_else(noted);
        before.is_some_and(|it| own.replication.done.has_shrunk(&it))
    }

    /// Notices that somebody has reset the GTIDs. The agent's own resets do not count.
    fn check_gtids(&mut self, own: &Status) {
        if self.journal.open().is_some() {
            self.earlier.done = None;
            return self.journal.note(|notes| notes.had.clear());
        }
        let done = &own.replication.done;
        let has_shrunk = self.has_shrunk(own);
        self.earlier.done = Some(done.clone());
        if has_shrunk {
            tracing::warn!(%done, "the instance's GTID set has shrunk, as after a reset or a restore. Unless this was \
             a restore in maintenance, the agent fences the instance. See docs/guides/mysql.md");
            // In maintenance an operator may restore a backup, together with its GTIDs.
            let is_restored = self.earlier.in_maintenance && own.read_only;
            self.supervisor.fence_due |= !is_restored;
            self.journal.note(|notes| {
                notes.suspicion = notes
                    .suspicion
                    .take()
                    .or((!is_restored).then_some(Suspicion::Shrunk));
                notes.next_run();
            });
        }
        if has_shrunk || self.earlier.noting.is_due(NOTE_GTIDS_EVERY) {
            self.journal.note(|notes| notes.had = done.to_string());
        }
    }

    /// Waits for a running copy, and notes its end.
    pub(crate) async fn await_copy(&mut self, time_limit: Duration) -> Result<bool, DriverError> {
        let copied = self.copier.wait(time_limit).await;
        match &copied {
            Ok(true) => self.note_new_data(),
            Ok(false) | Err(DriverError::UnderWay { .. }) => {}
            // So the next attempt counts as a second one.
            Err(_) => {
                self.journal.close();
                // A program may have replaced a part of the data before it failed.
                let is_untouched = self.settings.reclone.is_none();
                self.journal
                    .note(|notes| notes.is_copy_unverified &= !is_untouched);
            }
        }
        copied
    }

    /// Whether the data were replaced unseen: by an operator with a new server, or by the copy of an earlier agent.
    pub(crate) fn has_new_data(&self, own: &Status) -> bool {
        let was_copying = self.journal.open().is_some_and(|it| it.what == COPY)
            && self.copier.progress_note().is_none();
        let is_copied =
            || copy_record::copied_up_to(Path::new(own.values.text("datadir"))).is_some();
        (was_copying && own.replication.done.is_empty() && is_copied())
            || (self.journal.notes().suspicion.is_some()
                && own.lineage.epoch().is_none()
                && own.replica().is_none())
    }

    pub(crate) fn note_new_data(&mut self) {
        self.earlier = Earlier::default();
        self.saving.forget();
        self.journal.close();
        self.journal.note(|notes| {
            notes.suspicion = None;
            notes.lacks_for_good = None;
            notes.had = String::new();
            notes.next_run();
        });
    }

    pub(crate) async fn read_for(&mut self, goal: &StoreGoal) -> Result<Facts, DriverError> {
        if let StoreGoal::Replica { epoch, .. } = goal {
            self.step_down(*epoch);
            if self.await_copy(COPY_TIMEOUT).await? {
                return Err(DriverError::UnderWay {
                    what: "all data is copied, and the instance is starting".to_owned(),
                });
            }
        }
        let dialect = self.connections.dialect().await;
        let dialect =
            dialect.map_err(|error| self.connections.about("the query for the version", error))?;
        let mut setup = Vec::new();
        let mut non_members = Vec::new();
        if let StoreGoal::Members(members) = goal {
            self.members = Some(members.values().cloned().collect());
            setup = self.read_setup(dialect, false).await?;
            non_members = self.read_non_members(dialect).await?;
        } else if matches!(goal, StoreGoal::Primary { .. }) && !self.checks.is_set_up {
            setup = self.read_setup(dialect, false).await?;
        }
        let own = self.connections.status(On::Acting, dialect).await;
        let own = own.map_err(|error| {
            self.connections
                .about("the query for the replication status", error)
        })??;
        let mut facts = Facts {
            setup,
            non_members,
            ..self.facts(own)
        };
        if matches!(goal, StoreGoal::Primary { .. } | StoreGoal::Replica { .. })
            && facts.own.lineage.epoch().is_none()
        {
            let answers = self
                .connections
                .read("listing the schemas", &sql::schemas())
                .await?;
            facts.schemas = Some(
                rows(&answers, 0)
                    .iter()
                    .map(|row| row.text("name").to_owned())
                    .collect(),
            );
        }
        match goal {
            StoreGoal::Primary { .. } | StoreGoal::Detached | StoreGoal::Measured => {
                self.recovery.check_reported(facts.notes.run)?
            }
            StoreGoal::Replica { epoch, primary } => {
                self.read_as_replica(&mut facts, *epoch, primary).await?
            }
            StoreGoal::Members(_) | StoreGoal::Paused(_) | StoreGoal::Resumed => {}
        }
        Ok(facts)
    }

    fn step_down(&mut self, successor: Epoch) {
        self.supervisor.probe().turn(None);
        self.members = None;
        if self.journal.notes().primary_role().is_some()
            && self.successor.as_ref().is_none_or(|it| it.0 != successor)
        {
            self.successor = Some((
                successor,
                vec![Instant::now(), Instant::now() + CACHES_LAST],
            ));
        }
    }

    async fn read_as_replica(
        &mut self,
        facts: &mut Facts,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<(), DriverError> {
        // MariaDB has no GTIDs right after a copy. A step sets them first.
        if facts.notes.is_copy_unverified
            && (!facts.own.replication.done.is_empty() || facts.own.lineage.epoch().is_none())
        {
            let fault = self.fault_of_copy(&facts.own, primary).await?;
            self.journal.note(|notes| {
                notes.is_copy_unverified = false;
                notes.suspicion = notes.suspicion.take().or(fault.map(Suspicion::BadCopy));
            });
            facts.notes = self.journal.notes().clone();
        }
        let own = &facts.own;
        if own.replication.done.is_empty() {
            let rewind = self.journal.open().filter(|it| it.what == REWIND);
            let fork = rewind.and_then(|it| Gtids::read(own.dialect, &it.detail));
            facts.lost_position =
                fork.or_else(|| copy_record::copied_up_to(Path::new(own.values.text("datadir"))));
        }
        if facts.was_primary() {
            facts.events = checks::events(&mut self.connections, own.dialect).await?;
        }
        let is_attached = facts.attached_to(primary).is_some();
        let knows_source = facts
            .source
            .as_ref()
            .is_some_and(|it| it.epoch >= epoch.0 && it.primary == *primary);
        if is_attached
            && knows_source
            && self
                .earlier
                .attached_at
                .is_some_and(|at| at.elapsed() < COMPARED_FOR)
        {
            return Ok(());
        }
        let theirs = self.read_primary(own, primary).await;
        if is_attached {
            self.forget_other_source(epoch, primary);
            let theirs = theirs
                .as_ref()
                .ok()
                .map(|it| &it.status)
                .filter(|it| !it.read_only);
            let is_shared = |it: &&Status| {
                compare(own.dialect, &own.data(), &it.data()).is_some_and(|it| it.own.is_empty())
            };
            if let Some(theirs) = theirs.filter(is_shared) {
                self.note_source(own, primary, theirs);
            }
        }
        facts.primary = Some(theirs);
        Ok(())
    }

    /// What is wrong with the data that a copy has just produced. None if nothing is.
    async fn fault_of_copy(
        &mut self,
        own: &Status,
        primary: &Endpoint,
    ) -> Result<Option<String>, DriverError> {
        let method = Method::of(&self.settings, own.dialect);
        let copy = Tables::of(&self.connections.connector).await?;
        // Somebody may have created such a table since the check before the copy.
        if let Some(why) = copy.left_behind_by(method, Path::new(own.values.text("datadir"))) {
            return Ok(Some(why));
        }
        // A program may restore an older backup. Replication then brings the tables that were created since.
        let began_at = Gtids::read(own.dialect, &self.journal.notes().copy_began_at);
        let is_recent = began_at.is_none_or(|it| own.replication.done.has_all_of(&it));
        if method == Method::Program && !is_recent {
            return Ok(None);
        }
        let now = Tables::of(&self.connections.connector.to(primary)).await?;
        let missing = now.missing_in(&copy, self.copier.original.as_ref().unwrap_or(&now));
        Ok(missing.map(|tables| format!("the copy of all data lacks {tables}")))
    }

    /// Forgets an earlier primary. Otherwise transactions of the new primary would count towards the earlier epoch, and
    /// a failover would pass over the replica that has most of them.
    pub(crate) fn forget_other_source(&mut self, epoch: Epoch, primary: &Endpoint) {
        self.earlier
            .source
            .take_if(|it| it.epoch < epoch.0 || it.primary != *primary);
    }

    /// Records the epoch of the transactions that the instance receives from now on.
    pub(crate) fn note_source(&mut self, own: &Status, primary: &Endpoint, theirs: &Status) {
        let data = theirs.data();
        self.recovery.aim_at(data.gtids.clone());
        let known = self
            .earlier
            .source
            .take()
            .filter(|it| Some(it.epoch) == data.lineage.epoch());
        self.earlier.source = data.lineage.epoch().map(|epoch| Source {
            primary: primary.clone(),
            epoch,
            lineage: data.lineage.clone(),
            from: known.map_or(data.gtids.clone(), |it| it.from),
            strays: ErrantTransactions::beyond(&data, own.server_id()),
            compared: data.gtids.clone(),
        });
    }

    async fn read_primary(
        &mut self,
        own: &Status,
        primary: &Endpoint,
    ) -> Result<Primary, DriverError> {
        let about = |error: StoreError| error.about(primary, "the agent's request");
        let status = self
            .connections
            .status(On::Other(primary), own.dialect)
            .await
            .map_err(about)??;
        let user = replica_user(&self.instance.endpoint);
        let on = On::Other(primary);
        let account = self
            .connections
            .query(on, &sql::has_account(&user))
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
        Ok(Primary {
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
    ) -> Result<Vec<Setup>, DriverError> {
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
        // Both ends of a copy need the plug-in. A primary whose commits wait could not install it then.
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

    /// The connections of replicas that are no members. None of them while the members are unknown.
    ///
    /// A reader that acknowledges would let commits succeed that no member has. So if more connections acknowledge
    /// than members are attached, readers count as non-members too.
    pub(crate) async fn read_non_members(
        &mut self,
        dialect: Dialect,
    ) -> Result<Vec<NonMember>, DriverError> {
        let Some(members) = self.member_accounts() else {
            return Ok(Vec::new());
        };
        let answers = self
            .connections
            .read("listing the attached replicas", &sql::attached_replicas())
            .await?;
        let (own, others): (Vec<_>, Vec<_>) = rows(&answers, 0)
            .iter()
            .partition(|it| members.contains(it.text("user")));
        let is_reader = |user: &str| self.settings.readers.iter().any(|it| it == user);
        let mut may_read = true;
        if others.iter().any(|it| is_reader(it.text("user"))) {
            let status = self.connections.status(On::Acting, dialect).await;
            let status = status.map_err(|error| {
                self.connections
                    .about("the query for the replication status", error)
            })??;
            may_read = usize::try_from(status.semi.clients).is_ok_and(|it| it <= own.len());
        }
        let non_members = others
            .into_iter()
            .filter(|it| !(may_read && is_reader(it.text("user"))));
        let non_member = |it: &Row| {
            Some(NonMember {
                id: it.number("id")?,
                name: format!("{} at {}", it.text("user"), it.text("host")),
            })
        };
        Ok(non_members.filter_map(non_member).collect())
    }
}
