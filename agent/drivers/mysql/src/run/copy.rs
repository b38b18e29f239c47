//! Copies all data from the primary. There are three ways:
//!
//! * MariaDB uses `mariadb-backup`, through the agents' helpers. Without a helper, the primary must
//!   run on this machine, or the operator must set `backup`.
//! * MySQL uses its clone plug-in.
//! * Either can use a program of the operator (`reclone`).
//!
//! `mariadb-backup` copies into a directory beside the old data. When that copy is complete, a
//! second step stops the instance and swaps the directories.

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::StepProgress;
use tenure_agent::driver::datadir::{Aside, RateLimit, StreamEnd, pour, receive_backup, swap_in};
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::program::{CommandSpec, run};
use tenure_agent::driver::process::{Owner, RunningProgram, failed};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::process::ChildStdin;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::swap::Options;
use crate::connection::Connector;
use crate::facts::dialect::Dialect;
use crate::facts::row::Row;
use crate::facts::semisync::SemiSync;
use crate::facts::status::Status;
use crate::layout::Layout;
use crate::settings::Settings;
use crate::sql;

const OUTPUT_MAX: usize = 1024 * 1024;
/// How long a server may take to load a plug-in.
const PLUGIN_WITHIN: Duration = Duration::from_secs(5);

/// The error of a clone that the primary has refused or broken off.
const DONOR_ERROR: u16 = 3862;
const ASK_DONOR_EVERY: Duration = Duration::from_millis(250);
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// The settings that say where InnoDB has its files. `mariadb-backup` puts them all into the data
/// directory.
const OF_INNODB: [&str; 3] = [
    "innodb_log_group_home_dir",
    "innodb_data_home_dir",
    "innodb_undo_directory",
];

/// The parameters of one copy of all data from the primary.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) settings: Arc<Settings>,
    pub(crate) dialect: Dialect,
    pub(crate) connector: Connector,
    pub(crate) primary: Endpoint,
    /// Whether the primary runs on this machine.
    pub(crate) beside: bool,
    pub(crate) datadir: PathBuf,
    pub(crate) aside: Aside,
    /// The answer to [`sql::file_places`].
    pub(crate) places: Row,
    pub(crate) service: String,
    /// It ends as soon as commits wait for the copy.
    pub(crate) limit: watch::Sender<Option<RateLimit>>,
}

/// The rate limit of a copy from a primary whose InnoDB files have `about` bytes, or 0 if that is
/// unknown.
///
/// A limit must not make commits wait. So there is none while the primary lacks the replicas that
/// they need. And it ends with InnoDB's files, because `mariadb-backup` copies the others under a
/// lock.
pub(crate) fn rate_limit(
    bytes_per_second: Option<NonZeroU64>,
    primary: &SemiSync,
    about: u64,
) -> Option<RateLimit> {
    Some(RateLimit {
        bytes_per_second: bytes_per_second.filter(|_| !lacks_replicas(primary))?,
        up_to: NonZeroU64::new(about),
    })
}

fn lacks_replicas(primary: &SemiSync) -> bool {
    primary.enabled && primary.clients < primary.count.max(1)
}

impl Job {
    /// The timeout of a copy. Without the time that the limit takes, large data would never arrive.
    fn within(&self) -> Duration {
        let limited = self
            .limit
            .borrow()
            .and_then(|limit| Some(limit.time_for(limit.up_to?.get())));
        self.settings.reclone_within + limited.unwrap_or_default()
    }

    /// Why the data cannot be copied, and what would help. None if it can be copied.
    pub(crate) fn impossible(&self) -> Option<String> {
        if self.settings.reclone.is_some() || self.dialect == Dialect::MySql {
            return None;
        }
        if let Some(why) = unswappable(&self.datadir, &self.places) {
            return Some(why);
        }
        if self.settings.helper.is_some() {
            return None;
        }
        if !self.beside && self.settings.backup.is_none() {
            return Some(format!(
                "to copy all data from {}, set `backup` to a program that prints a mariadb-backup stream \
                 of it (for example over ssh), or `reclone` to a program that replaces the data",
                self.primary
            ));
        }
        let start = "the agent must restart the instance after it has copied all data. Set `start` to a command that starts \
             it";
        self.settings
            .process
            .start
            .is_none()
            .then(|| start.to_owned())
    }

    pub(crate) async fn run(
        self,
        progress: StepProgress,
        access: WriteAccess,
    ) -> Result<(), StoreError> {
        let access = &access;
        if let Some(reclone) = &self.settings.reclone {
            return self.by_program(reclone, access).await;
        }
        let copying = async {
            match self.dialect {
                Dialect::MySql => tokio::select! {
                    cloned = self.by_plugin(access) => cloned,
                    never = self.count_clone(&progress) => match never {},
                },
                Dialect::MariaDb => self.by_backup(&progress, access).await,
            }
        };
        tokio::select! {
            copied = copying => copied,
            never = self.watch_primary(access) => match never {},
        }
    }

    /// Ends the limit once the primary lacks replicas. Its commits then wait for this very copy.
    async fn watch_primary(&self, access: &WriteAccess) -> Infallible {
        while self.limit.borrow().is_some() {
            sleep(COUNT_EVERY).await;
            if self.primary_lacks_replicas().await == Some(true) {
                // A failure is tried again in the next round.
                if self.dialect == Dialect::MariaDb || self.unlimit_clone(access).await.is_ok() {
                    self.limit.send_replace(None);
                }
            }
        }
        std::future::pending().await
    }

    async fn primary_lacks_replicas(&self) -> Option<bool> {
        let mut conn = self.connector.to(&self.primary).open().await.ok()?;
        let query = sql::status(self.dialect);
        let answers = conn.query(&query, COUNT_EVERY).await.ok()?;
        conn.close().await;
        let status = Status::read(self.dialect, &answers).ok()?;
        Some(lacks_replicas(&status.semi))
    }

    async fn unlimit_clone(&self, access: &WriteAccess) -> Result<(), ConnectionError> {
        let mut conn = self.connector.open().await?;
        conn.execute(&sql::unlimit_clone(), COUNT_EVERY, access)
            .await?;
        conn.close().await;
        Ok(())
    }

    async fn by_program(&self, argv: &[String], _: &WriteAccess) -> Result<(), StoreError> {
        // The server reports this directory with a slash at its end. A program might take that for
        // a directory inside it.
        let datadir = self.datadir.components().as_path();
        let environment = [
            ("TENURE_SERVICE", self.service.clone()),
            ("TENURE_PRIMARY", self.primary.to_string()),
            ("TENURE_DATADIR", datadir.display().to_string()),
        ];
        let ran = run(CommandSpec {
            argv,
            verb: None,
            environment: &environment,
            within: self.settings.reclone_within,
            output_max: OUTPUT_MAX,
        });
        let ran = ran.await?;
        if ran.status.success() {
            Ok(())
        } else {
            Err(failed(argv, &format!("{}: {}", ran.status, ran.complaint)))
        }
    }

    /// The server replaces its own data. It runs again only if a service manager or `start` starts
    /// it.
    async fn by_plugin(&self, access: &WriteAccess) -> Result<(), StoreError> {
        let clone = sql::clone_instance(
            &self.primary,
            &self.settings.login,
            self.settings.tls.as_ref(),
            self.limit.borrow().map(|limit| limit.bytes_per_second),
        );
        let about =
            |error: ConnectionError| error.about(&self.connector.endpoint, "CLONE INSTANCE");
        self.has_clone_plugin(&self.connector.to(&self.primary), access)
            .await?;
        let mut conn = self.connector.open().await.map_err(about)?;
        conn.execute(&sql::allow_administrators(), self.connector.within, access)
            .await
            .map_err(about)?;
        self.has_clone_plugin(&self.connector, access).await?;
        let within = self.within();
        let mut cloned = conn.execute(&clone, within, access).await;
        // MySQL sends one clone at a time. Waiting for it is no failure that should cost a pause.
        if matches!(
            cloned,
            Err(ConnectionError::Server {
                code: DONOR_ERROR,
                ..
            })
        ) && matches!(
            timeout(within, self.await_other_clone()).await,
            Ok(Ok(true))
        ) {
            conn = self.connector.open().await.map_err(about)?;
            conn.execute(&sql::allow_administrators(), self.connector.within, access)
                .await
                .map_err(about)?;
            cloned = conn.execute(&clone, within, access).await;
        }
        match cloned {
            // After cloning, MySQL ends its connections. Error 3707 says that no service manager
            // will restart it.
            Ok(())
            | Err(ConnectionError::Unreachable(_) | ConnectionError::Server { code: 3707, .. }) => {
                Ok(())
            }
            Err(error) => Err(about(error)),
        }
    }

    /// Counts what the server receives from now on, which is little besides the clone. The
    /// plug-in's own table would need a right that cannot be granted before the plug-in is
    /// installed.
    async fn count_clone(&self, progress: &StepProgress) -> Infallible {
        let mut first = None;
        loop {
            // The copy goes on without its progress, and the server restarts at its end.
            if let Some(received) = self.bytes_received().await {
                let bytes = received.saturating_sub(*first.get_or_insert(received));
                progress.set(bytes.max(progress.bytes()));
            }
            sleep(COUNT_EVERY).await;
        }
    }

    async fn bytes_received(&self) -> Option<u64> {
        let mut conn = self.connector.open().await.ok()?;
        let answers = conn.query(&sql::bytes_received(), COUNT_EVERY).await.ok()?;
        conn.close().await;
        answers.concat().first()?.number("value")
    }

    /// Waits until the primary sends no clone. Returns whether it was sending one.
    async fn await_other_clone(&self) -> Result<bool, ConnectionError> {
        let mut donor = self.connector.to(&self.primary).open().await?;
        let query = sql::clone_connections();
        let mut was_busy = false;
        while !donor
            .query(&query, PLUGIN_WITHIN)
            .await?
            .concat()
            .is_empty()
        {
            was_busy = true;
            sleep(ASK_DONOR_EVERY).await;
        }
        donor.close().await;
        Ok(was_busy)
    }

    /// Installs the clone plug-in, which both ends of a copy need.
    async fn has_clone_plugin(
        &self,
        at: &Connector,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        const THERE_ALREADY: u16 = 1125;
        let about =
            |error: ConnectionError| error.about(&at.endpoint, "installing the clone plug-in");
        let mut conn = at.open().await.map_err(about)?;
        match conn
            .execute(&sql::install_clone_plugin(), PLUGIN_WITHIN, access)
            .await
        {
            Ok(())
            | Err(ConnectionError::Server {
                code: THERE_ALREADY,
                ..
            }) => Ok(()),
            Err(error) => Err(about(error)),
        }
    }

    async fn by_backup(
        &self,
        progress: &StepProgress,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let fetching = async {
            match &self.settings.helper {
                Some(helper) => {
                    let login = self.settings.copy_login();
                    helper
                        .fetch(
                            &login,
                            &self.primary,
                            self.aside,
                            self.limit.subscribe(),
                            progress,
                        )
                        .await
                }
                None => {
                    receive_backup(
                        &Layout::new(&self.datadir, &self.places),
                        Owner::of(&self.datadir)?,
                        self.aside,
                        |to| self.feed(to, progress, access),
                        access,
                    )
                    .await
                }
            }
        };
        let within = self.within();
        timeout(within, fetching)
            .await
            .map_err(|_| StoreError::timed_out("the backup", within))?
    }

    /// Stops the instance, and puts the prepared backup in the place of its data.
    pub(crate) async fn swap(self, access: WriteAccess) -> Result<(), StoreError> {
        let layout = Layout::new(&self.datadir, &self.places);
        if let Some(helper) = &self.settings.helper {
            let within = self.settings.reclone_within;
            return helper.swap(&layout, self.aside, within, &access).await;
        }
        super::stop::stop(&self.settings, &self.connector, &access).await?;
        swap_in(&layout, Owner::of(&self.datadir)?, self.aside, &access)
    }

    /// Runs the backup program, and passes its stream on.
    async fn feed(
        &self,
        to: ChildStdin,
        progress: &StepProgress,
        access: &WriteAccess,
    ) -> Result<StreamEnd, StoreError> {
        let options = Options::write(&self.settings, &self.primary, access)?;
        let own = [
            "mariadb-backup".to_owned(),
            format!("--defaults-file={}", options.path.display()),
            "--backup".to_owned(),
            "--stream=xbstream".to_owned(),
        ];
        let backup = self.settings.backup.clone().unwrap_or(own.to_vec());
        let environment = [
            ("TENURE_SERVICE", self.service.as_str()),
            ("TENURE_PRIMARY", self.primary.as_str()),
        ];
        let mut source = RunningProgram::spawn(&backup, Stdio::null(), &environment, None)?;
        let end = pour(source.output()?, to, self.limit.subscribe(), progress).await?;
        if end == StreamEnd::Complete {
            source.finish().await?;
        }
        Ok(end)
    }
}

/// Why a backup of MariaDB cannot take the place of the data directory. `places` is the answer to
/// [`sql::file_places`].
pub(crate) fn unswappable(datadir: &Path, places: &Row) -> Option<String> {
    use std::os::unix::fs::MetadataExt as _;
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    let why = match (
        misplaced(datadir, places),
        device(datadir).zip(datadir.parent().and_then(device)),
    ) {
        (Some(setting), _) => format!("{setting} points outside the data directory"),
        (None, Some((own, parent))) if own != parent => {
            "the data directory is not on the file system of its parent".to_owned()
        }
        (None, _) if has_key_inside(datadir, places) => {
            "ssl_key is in the data directory, and a copy would lack it".to_owned()
        }
        (None, _) => return None,
    };
    Some(format!(
        "the agent cannot copy all data, because {why}. Set `reclone` to a program that replaces the data"
    ))
}

fn has_key_inside(datadir: &Path, places: &Row) -> bool {
    let key = places.text("ssl_key");
    !key.is_empty() && datadir.join(key).starts_with(datadir)
}

/// A setting with which the server would not start on a copy.
fn misplaced(datadir: &Path, places: &Row) -> Option<&'static str> {
    let logs = datadir.join(places.text("logs"));
    let is_in_subdirectory = logs.starts_with(datadir) && logs.parent() != Some(datadir);
    let mut of_innodb = OF_INNODB.into_iter();
    let other = of_innodb.find(|variable| datadir.join(places.text(variable)) != datadir);
    other.or(is_in_subdirectory.then_some("log_bin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_not_limited_while_commits_lack_replicas() {
        for (enabled, count, clients, is_limited) in [
            (true, 1, 1, true),
            (false, 1, 0, true),
            (true, 1, 0, false),
            (true, 2, 1, false),
        ] {
            let primary = SemiSync {
                enabled,
                count,
                clients,
                ..SemiSync::default()
            };
            let limit = rate_limit(NonZeroU64::new(1), &primary, 0);
            assert_eq!(limit.is_some(), is_limited, "{primary:?}");
        }
    }

    #[test]
    fn a_copy_needs_all_files_of_innodb_in_the_data_directory() {
        let redo = Some("innodb_log_group_home_dir");
        for (logs, directory, wrong) in [
            ("/data/bin", "./", None),
            ("/logs/bin", "/data", None),
            ("/data/logs/bin", "", Some("log_bin")),
            ("/data/bin", "/redo", redo),
            ("/data/bin", "redo", redo),
        ] {
            let places = Row::of(&[("logs", logs), ("innodb_log_group_home_dir", directory)]);
            assert_eq!(misplaced(Path::new("/data/"), &places), wrong, "{places:?}");
        }
    }
}
