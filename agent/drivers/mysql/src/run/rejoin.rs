//! The steps for an instance that cannot follow its primary as it is. They save what only this
//! instance has, and then correct its GTIDs or replace its data with a copy.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::disk::on_disk;
use tenure_agent::driver::net::{ConnectionError, host_and_port};
use tenure_agent::driver::rejoin::{RESEED, RejoinPermit, prune_saved, saved_name};
use tenure_agent::driver::settings::OnDiverged;
use tenure_agent::driver::shell::Tasks as _;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Epoch};

use super::copy::{Job, rate_limit};
use super::tail::TailSpec;
use crate::Mysql;
use crate::connection::process::Process;
use crate::facts::comparison::Comparison;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::rows;
use crate::facts::status::Status;
use crate::facts::tables::list;
use crate::facts::{Aside, Facts, TailKey};
use crate::plan::Step;
use crate::read::copy_record::{kept_data, next_aside};
use crate::read::room::binary_logs;
use crate::read::tables::Tables;
use crate::sql::{self};

use super::{swap, tail};

/// How long one step waits until transactions or logs are saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Mysql {
    /// Saves the transactions beyond the fork. With `on_diverged = "block"` it only counts them.
    pub(super) async fn save_tail(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        found: Option<&Comparison>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = &facts.own;
        let dialect = facts.own.dialect;
        let fork = found.map_or(Gtids::none(dialect), |comparison| comparison.fork.clone());
        let key = TailKey::of(own, found);
        let beyond: String = fork
            .to_string()
            .replace([':', ','], "_")
            .chars()
            .take(100)
            .collect();
        let beyond = if beyond.is_empty() {
            "the-beginning"
        } else {
            &beyond
        };
        let ending = format!("beyond-{beyond}.binlog");
        let name = saved_name(&self.instance.service, epoch, &ending);
        let wanted = TailSpec {
            dialect,
            logs: binary_logs(&mut self.connections).await?.paths,
            helper: self.settings.helper.clone(),
            strays: found.and_then(|comparison| comparison.strays.clone()),
            named: (dialect == Dialect::MySql).then(|| key.own.clone()),
            to: (facts.settings.on_diverged == OnDiverged::SaveAndResync)
                .then(|| unused(self.settings.save_dir.join(name))),
            fork,
        };
        let (service, bytes_max) = (self.instance.service.clone(), self.settings.saved_bytes_max);
        let work = |progress, access| {
            on_disk(move || {
                let tail = tail::read(&wanted, &progress, &access)?;
                if let Some(path) = &tail.path {
                    prune_saved(path, &service, bytes_max, &access);
                }
                Ok(tail)
            })
        };
        let activity = "saving the transactions that exist only on this instance";
        let saving = self.saving.run(key, activity, SAVE_TIMEOUT, access, work);
        saving.await.map(drop)
    }

    pub(super) async fn keep_logs(
        &mut self,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<PathBuf, StoreError> {
        let logs = binary_logs(&mut self.connections).await?.paths;
        let (directory, helper) = (self.settings.save_dir.clone(), self.settings.helper.clone());
        let prefix = format!("{}.binlogs", self.instance.service);
        let work = |_, access| {
            on_disk(move || {
                let kept = swap::keep_logs(&logs, helper.as_ref(), &directory, &prefix, &access);
                kept.map_err(|error| {
                    StoreError::file("cannot keep the binary logs in", &directory, error)
                })
            })
        };
        let key = own.replication.done.clone();
        let activity = "saving the logs that exist only on this instance";
        let keeping = self.keeping.run(key, activity, SAVE_TIMEOUT, access, work);
        keeping.await
    }

    /// For logs that have nothing of their own. An agent on another machine cannot keep them.
    pub(super) async fn keep_logs_if_readable(
        &mut self,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match self.keep_logs(own, access).await {
            Err(error @ StoreError::Local { .. }) => {
                tracing::warn!("{error}");
                Ok(())
            }
            kept => kept.map(drop),
        }
    }

    pub(super) async fn commit_empty(
        &mut self,
        primary: &Endpoint,
        gtids: &[String],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let about = |error: ConnectionError| error.about(primary, "an empty commit");
        // After an error a connection keeps its `GTID_NEXT`. So this one is not used again.
        let mut conn = self
            .connections
            .connector
            .to(primary)
            .open()
            .await
            .map_err(about)?;
        tracing::info!(gtids = %gtids.join(","), %primary, "committing errant GTIDs as empty transactions on the primary, because they changed no data");
        conn.execute(&sql::commit_empty(gtids), self.connections.within, access)
            .await
            .map_err(about)
    }

    /// Deletes the binary logs and the relay logs, and sets the GTIDs. `state` is MariaDB's
    /// `gtid_binlog_state`.
    pub(super) async fn set_gtids(
        &mut self,
        what: &str,
        own: &Status,
        state: &str,
        gtids: &Gtids,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.remember(|memory, _| memory.begin_reset(own));
        self.shell.flush().await?;
        let within = self.settings.apply_within.max(self.connections.within);
        let change = sql::reset_gtids(own, state, gtids);
        let done = self.connections.execute_once(&change, within, access).await;
        done.map_err(|error| self.connections.about(what, error))
    }

    pub(super) async fn begin_copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
        permit: &RejoinPermit,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = &facts.own;
        let mut job = self.copy_job(own, primary, next_aside(facts)).await?;
        let Some(Ok(theirs)) = &facts.primary else {
            return Ok(());
        };
        let original = Tables::of(&self.connections.connector.to(primary)).await?;
        let method = facts.settings.copy_method;
        let left_behind = || original.left_behind_by(method, &job.datadir);
        if let Some(why) = job.impossible().or_else(left_behind) {
            let saved = permit.saved().map(|saved| format!("{saved}; "));
            let saved = saved.unwrap_or_default();
            return Err(StoreError::Blocked(format!("{saved}{why}")));
        }
        let kept_tables = self.tables_to_keep(facts, primary, &original).await?;
        if own
            .replica()
            .is_some_and(|replica| replica.applies || replica.has_receiver())
        {
            return Box::pin(self.take_at_running(&Step::StopApplier, facts, access)).await;
        }
        if facts.must_keep_logs() {
            self.keep_logs(own, access).await?;
        } else if !method.keeps_old_data() {
            self.keep_logs_if_readable(own, access).await?;
        }
        if kept_tables.is_some() {
            job.aside = Aside::Kept;
        }
        let rate = self.settings.copy_bytes_per_second;
        let limit = rate_limit(rate, &theirs.status.semi, facts.room.copy_bytes);
        job.limit.send_replace(limit);
        let copy = facts.copy_note(&theirs.status, job.aside);
        self.remember(|memory, _| memory.prepare_copy(copy, permit, kept_tables));
        self.shell.flush().await?;
        if self
            .copier
            .begin(primary.clone(), access, |progress, access| {
                job.run(progress, access)
            })
        {
            self.copied_tables = Some(original);
            self.remember(|memory, now| memory.copy_began(facts, primary, now));
        }
        Ok(())
    }

    /// Names the tables that a rebuild must set aside because the primary lacks them. Promise 11:
    /// they may be older than any log, so the GTIDs cannot show that the primary has dropped them.
    ///
    /// It is an error if they cannot be set aside, unless an operator has accepted their loss.
    async fn tables_to_keep(
        &self,
        facts: &Facts,
        primary: &Endpoint,
        theirs: &Tables,
    ) -> Result<Option<String>, StoreError> {
        let method = facts.settings.copy_method;
        let is_ordered = facts.notes.rebuild.is_some();
        // The data of a failed copy came from a primary, and this was asked before they did.
        let is_failed_copy = next_aside(facts) == Aside::Rejected;
        if is_failed_copy || (is_ordered && !method.keeps_old_data()) {
            return Ok(None);
        }
        let own = match Tables::of(&self.connections.connector).await {
            Err(_) if is_ordered => return Ok(None),
            listed => listed?,
        };
        let Some(tables) = list(own.beyond(theirs).into_iter()) else {
            return Ok(None);
        };
        let kept = kept_data(facts);
        let remedy = match method.keeps_old_data() {
            true if !kept.exists() => return Ok(Some(tables)),
            true if is_ordered => return Ok(None),
            true => format!(
                "Move {} away so that the agent can keep the data there, or run",
                kept.display()
            ),
            false => "Save what you need, then run".to_owned(),
        };
        Err(StoreError::Blocked(format!(
            "a rebuild would destroy {tables}, which the primary {primary} lacks. {remedy} {RESEED}"
        )))
    }

    async fn copy_job(
        &mut self,
        own: &Status,
        primary: &Endpoint,
        aside: Aside,
    ) -> Result<Job, StoreError> {
        let port = host_and_port(primary).1;
        let places = match own.dialect {
            Dialect::MariaDb => {
                self.connections
                    .read(
                        "reading the paths of the data and log files",
                        &sql::file_places(),
                    )
                    .await?
            }
            Dialect::MySql => Vec::new(),
        };
        Ok(Job {
            aside,
            limit: tokio::sync::watch::Sender::new(None),
            places: rows(&places, 0).first().cloned().unwrap_or_default(),
            settings: Arc::clone(&self.settings),
            dialect: own.dialect,
            connector: self.connections.connector.clone(),
            primary: primary.clone(),
            beside: self
                .connections
                .other_pid_file()
                .is_some_and(|pid_file| Process::find(pid_file, port).is_some()),
            datadir: PathBuf::from(own.values.text("datadir")),
            service: self.instance.service.to_string(),
        })
    }

    pub(super) async fn begin_swap(
        &mut self,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let (Some(copying), Some(copy)) =
            (self.shell.memory().copying(), &facts.notes.unverified_copy)
        else {
            return Ok(());
        };
        let primary = copying.from.clone();
        let job = self.copy_job(&facts.own, &primary, copy.aside).await?;
        self.remember(|memory, _| memory.prepare_swap());
        self.shell.flush().await?;
        self.copier.forget();
        self.copier
            .begin(primary, access, |_, access| job.swap(access));
        self.remember(|memory, _| memory.swap_began());
        Ok(())
    }
}

/// A path that no file has yet. Promise 11: a later tail must not replace an earlier one.
fn unused(path: PathBuf) -> PathBuf {
    let numbered = (2..1_000).map(|number| path.with_extension(format!("{number}.binlog")));
    std::iter::once(path.clone())
        .chain(numbered)
        .find(|candidate| !candidate.exists())
        .unwrap_or(path.clone())
}
