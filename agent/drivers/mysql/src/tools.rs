//! What the commands of an operator do with MariaDB and MySQL while no agent needs to run.

use tenure_agent::driver::health::ProbeWriter;
use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::settings::OnRestart;
use tenure_agent::driver::{
    DriverFuture, FenceStage, Inspection, InstanceAt, Journal, OperatorTools, Prepared, Profile,
    Protection, ProtectionStage, SettingsError,
    net::{ConnectionError, host_and_port},
};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Epoch};

use crate::connection::process::Process;
use crate::connection::{Connector, On};
use crate::facts::Notes;
use crate::facts::lineage::DataSet;
use crate::layout::{Layout, Task};
use crate::release::Release;
use crate::run::probe::RowWriter;
use crate::settings::Settings;
use crate::{inspect, machine, protect, restart, sql};

struct Tools {
    instance: InstanceAt,
    settings: Settings,
    /// It remembers the server's process, because the search for that is slow.
    own: Connector,
    suspects: protect::Suspects,
}

pub(crate) fn make(
    instance: InstanceAt,
    table: toml::Table,
) -> Result<Box<dyn OperatorTools>, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    let mut own = Connector::new(&settings);
    own.within = inspect::WITHIN;
    Ok(Box::new(Tools {
        instance,
        settings,
        own,
        suspects: protect::Suspects::default(),
    }))
}

impl OperatorTools for Tools {
    fn inspect<'a>(&'a mut self, other: Option<&'a Endpoint>) -> DriverFuture<'a, Inspection> {
        Box::pin(async move {
            let mut found = inspect::inspect(&self.settings, other).await;
            if other.is_none() {
                found.add_profile(self).await;
            }
            found
        })
    }

    fn profile<'a>(
        &'a self,
        other: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Result<Profile, ConnectionError>> {
        Box::pin(inspect::profile(&self.settings, other))
    }

    fn try_fence(&self, stage: FenceStage) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            match (self.settings.on_restart, &self.settings.helper) {
                (OnRestart::Leave, _) => Ok(()),
                (OnRestart::Fence, Some(helper)) => {
                    helper.ask_about_fence(Task::TryFence(stage)).await
                }
                (OnRestart::Fence, None) => self.try_without_helper().await,
            }
        })
    }

    fn arm_fence(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            match (self.settings.on_restart, &self.settings.helper) {
                (OnRestart::Fence, Some(helper)) => helper.ask_about_fence(Task::ArmFence).await,
                (OnRestart::Fence, None) | (OnRestart::Leave, _) => Ok(()),
            }
        })
    }

    fn protect_commits<'a>(
        &'a self,
        stage: ProtectionStage,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Protection, ConnectionError>> {
        Box::pin(protect::protect(
            &self.settings,
            &self.own,
            &self.suspects,
            stage,
            access,
        ))
    }

    fn is_covered_by<'a>(
        &'a self,
        primary: &'a Endpoint,
    ) -> DriverFuture<'a, Result<Option<bool>, ConnectionError>> {
        Box::pin(async move {
            let Ok(Some(own)) = self.data(None).await else {
                return Ok(None);
            };
            Ok(self.data(Some(primary)).await?.map(|theirs| {
                // The GTIDs of unrelated MariaDB servers can be alike.
                let epoch = own.lineage.changes().first();
                epoch.is_some_and(|epoch| theirs.lineage.changes().contains(epoch))
                    && theirs.gtids.has_all_of(&own.gtids)
            }))
        })
    }

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        _acks: u32,
    ) -> DriverFuture<'a, bool> {
        let connector = Connector::new(&self.settings).to(at);
        Box::pin(RowWriter(connector.by(self.settings.probe_login())).write_once(epoch))
    }

    fn prepare<'a>(
        &'a mut self,
        _: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Prepared, StoreError>> {
        Box::pin(async {
            let config = self.helper_config().await.map_err(|why| {
                why.about(&self.settings.endpoint, "reading the paths of its files")
            })?;
            Ok(Prepared {
                helper: config,
                ..Prepared::default()
            })
        })
    }

    fn check_release(&mut self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async { self.releasing().await?.check().await.map(drop) })
    }

    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(async { self.releasing().await?.run(access).await })
    }
}

impl Tools {
    async fn try_without_helper(&self) -> Result<(), StoreError> {
        let mut connections = inspect::connections_to(&self.settings, None);
        // Only the connector of the node's own instance looks for its process.
        connections.connector = self.own.clone();
        let places = connections.query(On::Watching, &sql::file_places()).await;
        let process = connections.watching.as_ref().and_then(|conn| conn.id);
        connections.log_out().await;
        let places = places
            .map_err(|why| why.about(&self.settings.endpoint, "reading the paths of its files"))?
            .concat();
        let datadir = places.first().map(|row| row.text("datadir").into());
        restart::try_process(process.zip(datadir)).await
    }

    /// The transactions of an instance. None if its answers make no sense.
    async fn data(&self, other: Option<&Endpoint>) -> Result<Option<DataSet>, ConnectionError> {
        let mut connections = inspect::connections_to(&self.settings, other);
        let conn = connections.connector.open().await?;
        let dialect = connections.watching.insert(conn).dialect;
        let status = connections.status(On::Watching, dialect).await;
        connections.log_out().await;
        Ok(status?.ok().map(|status| {
            let mut data = status.data();
            // A replica may apply a commit that still waits at the primary.
            data.gtids = data.gtids.with(&status.waiting);
            data
        }))
    }

    async fn releasing(&self) -> Result<Release<'_>, StoreError> {
        let (journal, _) = Journal::<Notes>::open(&self.instance);
        Release::open(
            &self.settings,
            &self.instance.endpoint,
            journal.notes().clone(),
        )
        .await
    }

    /// None unless the server runs on this machine, in a unit of systemd.
    async fn helper_config(&self) -> Result<Option<HelperConfig>, ConnectionError> {
        let mut connections = inspect::connections_to(&self.settings, None);
        let places = connections
            .query(On::Watching, &sql::file_places())
            .await?
            .concat();
        let describe = || {
            // The process must hold the port. Otherwise the server could name any unit as its own.
            let process = Process::find(
                &connections.watching.as_ref()?.pid_file,
                host_and_port(&self.settings.endpoint).1,
            )?;
            let process = procfs::process::Process::new(process.local.id).ok()?;
            let unit = tenure_agent::driver::process::pid::unit_of(&process)?;
            let places = places
                .first()
                .filter(|_| unit.contains("mysql") || unit.contains("maria"))?;
            let layout = Layout::new(places.text("datadir").as_ref(), places);
            Some(HelperConfig {
                driver: machine::DRIVER.to_owned(),
                unit,
                user: process.status().ok()?.euid,
                socket: places.text("socket").into(),
                layout: toml::Table::try_from(layout).ok()?,
            })
        };
        let config = describe();
        connections.log_out().await;
        Ok(config)
    }
}
