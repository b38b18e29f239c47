//! What the commands of an operator do with PostgreSQL while no agent needs to run.

pub(crate) mod backups;
mod inspect;
mod protect;
mod release;

use std::path::Path;
use std::sync::Arc;

use tenure_agent::driver::health::ProbeWriter as _;
use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::net::{ConnectionError, host_and_port};
use tenure_agent::driver::process::pid::{self, LocalProcess};
use tenure_agent::driver::{
    DriverFuture, FenceStage, Inspection, InspectionFinding, InstanceAt, OperatorTools, Prepared,
    Profile, Protection, ProtectionStage, SettingsError,
};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Epoch, Position};

use crate::connection::{Connector, Depth, Session};
use crate::data_files;
use crate::facts::Layout;
use crate::facts::files::why_not_copied;
use crate::facts::left_behind::phrase;
use crate::facts::snapshot::Slot;
use crate::host::find_postmaster;
use crate::run::probe::MessageWriter;
use crate::settings::Settings;
use inspect::Inspected;
use release::Release;

struct Tools {
    settings: Arc<Settings>,
    connector: Connector,
    protected: protect::Done,
}

pub(crate) fn make(
    instance: InstanceAt,
    table: toml::Table,
) -> Result<Box<dyn OperatorTools>, SettingsError> {
    let settings = Arc::new(Settings::parse(instance, table)?);
    let connector = Connector::new(&settings);
    Ok(Box::new(Tools {
        settings,
        connector,
        protected: protect::Done::default(),
    }))
}

impl Tools {
    async fn read(&self, other: Option<&Endpoint>) -> Result<Inspected, ConnectionError> {
        let connector = self.connector.to(other.unwrap_or(&self.connector.endpoint));
        Ok(Inspected::read(&self.settings, &connector).await?)
    }

    /// Adds what the agent will change to protect the commits.
    async fn add_safeguards(&self, inspection: &mut Inspection) -> Result<(), ConnectionError> {
        let connection = self.connector.open(Session::Other).await?;
        let found = protect::read(&self.settings, &connection).await?;
        let obstacle = found.obstacle(self.settings.guard_dir.as_deref());
        inspection.needs_durable_proxy = obstacle.is_some() && !found.loads_guard;
        let unwaiting = protect::unwaiting(&self.settings, &found);
        inspection.lacks.extend(unwaiting.into_iter().map(|name| {
            InspectionFinding::warning(format!(
                "the subscription {name} waits for no standby, so a failover could lose its rows. The agent makes it \
                 wait while other commits do, unless you list it in asynchronous_subscriptions"
            ))
        }));
        Ok(())
    }

    /// Adds what a move or a copy could not take along. The running agent reports the same.
    async fn add_files(
        &self,
        found: &Inspected,
        inspection: &mut Inspection,
    ) -> Result<(), ConnectionError> {
        let connection = data_files::open_patient(&self.connector).await?;
        let files = data_files::look(&self.connector, &connection).await?;
        let unreadable = files.unreadable.as_deref().map(why_not_copied);
        inspection
            .lacks
            .extend(unreadable.map(InspectionFinding::warning));
        let status = &found.own.status;
        // After the adoption the health names these, unless the service's policy accepts them.
        if !status.in_recovery && !status.starts_fenced {
            let is_lost = |slot: &&Slot| slot.is_logical && !slot.fails_over && !slot.is_temporary;
            let slots = status
                .slots
                .iter()
                .filter(is_lost)
                .map(|slot| slot.name.clone());
            let lost = files.unlogged.into_iter().chain(phrase("slot", slots));
            inspection.lacks.extend(lost.map(|what| {
                InspectionFinding::warning(format!(
                    "every change of primary loses {what}, so a switchover needs `--discard`"
                ))
            }));
        }
        Ok(())
    }

    async fn position(&self, at: &Endpoint) -> Result<Position, ConnectionError> {
        let mut connection = self.connector.to(at).open(Session::Other).await?;
        Ok(connection.snapshot(Depth::Usual).await?.wal.position())
    }

    /// None unless the server runs on this machine, and a unit of systemd can start it.
    fn helper_config(&self, found: &Inspected) -> Option<HelperConfig> {
        let server = &found.own.server;
        let postmaster = find_postmaster(server)?;
        // The process must hold the port. Otherwise the server could name another one as its own.
        LocalProcess::find(postmaster.pid, host_and_port(&self.connector.endpoint).1)?;
        let process = procfs::process::Process::new(postmaster.pid).ok()?;
        let own = pid::unit_of(&process).filter(|unit| unit.contains("postgres"));
        // Patroni runs the server in its own unit, even where Debian has one for it.
        let unit = self
            .settings
            .unit
            .clone()
            .or(own)
            .or_else(|| debians_unit(&found.details.config_file))?;
        Some(HelperConfig {
            driver: crate::machine::DRIVER.to_owned(),
            unit: Some(unit).filter(|unit| is_unit_name(unit))?,
            user: postmaster.user,
            socket: Default::default(),
            layout: toml::Table::try_from(Layout::of(server)).ok()?,
        })
    }
}

/// The unit of the cluster whose configuration is `/etc/postgresql/VERSION/NAME/postgresql.conf`.
fn debians_unit(config_file: &Path) -> Option<String> {
    let directory = config_file.parent()?.strip_prefix("/etc/postgresql").ok()?;
    let (version, name) = directory.to_str()?.split_once('/')?;
    Some(format!("postgresql@{version}-{name}.service"))
}

fn is_unit_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"@.:_-".contains(&byte);
    name.ends_with(".service") && name.bytes().all(is_allowed)
}

impl OperatorTools for Tools {
    fn inspect<'a>(&'a mut self, other: Option<&'a Endpoint>) -> DriverFuture<'a, Inspection> {
        Box::pin(async move {
            let found = match self.read(other).await {
                Ok(found) => found,
                Err(why) => return inspect::unread(&self.settings, &why).into(),
            };
            let mut inspection = found.inspection();
            if other.is_none() {
                inspection.lacks.extend(found.advice(&self.settings));
                let added = self.add_safeguards(&mut inspection).await;
                if let Err(why) = added.and(self.add_files(&found, &mut inspection).await) {
                    inspection.lacks.push(inspect::unread(&self.settings, &why));
                }
                inspection.add_profile(self).await;
            }
            inspection
        })
    }

    fn profile<'a>(
        &'a self,
        other: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Result<Profile, ConnectionError>> {
        Box::pin(async move {
            let found = self.read(other).await?;
            let mut profile = found.profile(&self.settings);
            match other {
                None => profile.lacks = found.lacks(&self.settings),
                Some(other) => crate::admission::check(&self.connector.to(other)).await?,
            }
            Ok(profile)
        })
    }

    fn try_fence(&self, stage: FenceStage) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let found = self.read(None).await;
            let found = found.map_err(|why| {
                why.about(&self.connector.endpoint, "reading the paths of its files")
            })?;
            let server = &found.own.server;
            let postmaster = find_postmaster(server)
                .ok_or_else(|| StoreError::Blocked(crate::read::NOT_LOCAL.to_owned()))?;
            let layout = Layout::of(server);
            layout.try_fence(&self.settings, &postmaster, stage).await
        })
    }

    fn protect_commits<'a>(
        &'a self,
        stage: ProtectionStage,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Protection, ConnectionError>> {
        Box::pin(async move {
            let mut connection = self.connector.open(Session::Other).await?;
            let round = protect::Round {
                settings: &self.settings,
                connection: &connection,
                done: &self.protected,
                access,
            };
            let mut protection = round.run(stage).await?;
            if stage.is_finalized && stage.is_managed {
                let lacks = backups::keep_clean(&self.settings, &mut connection, access).await?;
                protection.lacks.extend(lacks);
            }
            Ok(protection)
        })
    }

    fn is_covered_by<'a>(
        &'a self,
        primary: &'a Endpoint,
    ) -> DriverFuture<'a, Result<Option<bool>, ConnectionError>> {
        Box::pin(async move {
            let Ok(own) = self.position(&self.connector.endpoint).await else {
                return Ok(None);
            };
            Ok(Some(self.position(primary).await?.covers(&own)))
        })
    }

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        _acks: u32,
    ) -> DriverFuture<'a, bool> {
        Box::pin(MessageWriter::new(self.connector.to(at)).write_once(epoch))
    }

    fn prepare<'a>(
        &'a mut self,
        _: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Prepared, StoreError>> {
        Box::pin(async {
            let found = self.read(None).await;
            let found = found.map_err(|why| {
                why.about(&self.connector.endpoint, "reading the paths of its files")
            })?;
            Ok(Prepared {
                helper: self.helper_config(&found),
                ..Prepared::default()
            })
        })
    }

    fn check_release(&mut self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            Release::open(&self.settings, &self.connector)
                .await
                .map(drop)
        })
    }

    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(async {
            let release = Release::open(&self.settings, &self.connector).await?;
            let done = release.run(access).await;
            done.map_err(|why| why.about(&self.connector.endpoint, "restoring its settings"))
        })
    }
}
