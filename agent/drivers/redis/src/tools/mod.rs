//! What `tenure` does with Redis while no agent needs to run: inspecting, releasing, and importing
//! from Sentinel.

mod inspect;
pub(crate) mod machine;
pub(crate) mod manual;
mod passwords;
mod profile;
mod release;
pub(crate) mod sentinels;
pub(crate) mod words;

use std::time::Duration;

use tenure_agent::driver::health::ProbeWriter as _;
use tenure_agent::driver::settings::OnRestart;
use tenure_agent::driver::{
    DriverFuture, FenceStage, Inspection, InstanceAt, Journal, OperatorTools, Prepared, Profile,
    SettingsError, StoreFile, disk::on_disk, net::ConnectionError, process::pid::is_local,
};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Epoch};

use crate::commands;
use crate::connection::Connector;
use crate::connection::connections::Connections;
use crate::facts::history;
use crate::facts::info::Process;
use crate::facts::notes::Notes;
use crate::read::config_file::Place;
use crate::run::config_file::{self, Editable};
use crate::run::probe::{KeyWriter, ProbeTarget};
use crate::settings::Settings;
use release::Release;

const TRIED_WITHIN: Duration = Duration::from_secs(10);

struct Tools {
    instance: InstanceAt,
    settings: Settings,
    editable: Editable,
}

pub(crate) fn make(
    instance: InstanceAt,
    table: toml::Table,
) -> Result<Box<dyn OperatorTools>, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    Ok(Box::new(Tools {
        instance,
        settings,
        editable: Editable::RedisOwn,
    }))
}

impl OperatorTools for Tools {
    fn inspect<'a>(&'a mut self, other: Option<&'a Endpoint>) -> DriverFuture<'a, Inspection> {
        Box::pin(async move {
            let mut connector =
                Connector::new(&self.settings).to(other.unwrap_or(&self.settings.endpoint));
            connector.within = inspect::WITHIN;
            let user = self.settings.login.username.as_deref().unwrap_or("default");
            let mut found = inspect::inspect(&connector, user, other.is_none()).await;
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
        Box::pin(profile::read(&self.settings, other))
    }

    fn try_fence(&self, stage: FenceStage) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            if self.settings.on_restart == OnRestart::Leave {
                return Ok(());
            }
            let process = profile::process(&self.settings).await;
            let process = process.map_err(|why| {
                why.about(
                    &self.settings.endpoint,
                    "reading the path of its configuration",
                )
            })?;
            let port = Connector::new(&self.settings).port();
            let trying = on_disk(move || {
                place_at(&process, port).try_fence(stage).map_err(|why| {
                    StoreError::Blocked(format!(
                        "if Redis is restarted without its agent, it may take writes at once, because {why}"
                    ))
                })
            });
            let tried = tokio::time::timeout(TRIED_WITHIN, trying).await;
            tried.map_err(|_| StoreError::timed_out("reading its configuration", TRIED_WITHIN))?
        })
    }

    fn is_covered_by<'a>(
        &'a self,
        primary: &'a Endpoint,
    ) -> DriverFuture<'a, Result<Option<bool>, ConnectionError>> {
        Box::pin(async move {
            let read = async |at| {
                let mut connector = Connector::new(&self.settings).to(at);
                connector.within = inspect::WITHIN;
                let query = commands::info("replication");
                let answers = connector
                    .open()
                    .await?
                    .query(&query, inspect::WITHIN)
                    .await?;
                Ok::<_, ConnectionError>(answers.replication(0).ok())
            };
            let Ok(Some(own)) = read(&self.settings.endpoint).await else {
                return Ok(None);
            };
            Ok(read(primary).await?.map(|theirs| {
                let compared = history::compare(&own.track, &theirs.track);
                compared.is_some_and(|compared| compared.fork == own.track.offset)
            }))
        })
    }

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        acks: u32,
    ) -> DriverFuture<'a, bool> {
        let connector = Connector::new(&self.settings).to(at);
        let target = ProbeTarget::default();
        target.aim(0, acks);
        let writer = KeyWriter::new(connector, &self.instance.service, &self.settings, target);
        Box::pin(writer.write_once(epoch))
    }

    fn prepare<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Prepared, StoreError>> {
        Box::pin(async move {
            if self.settings.on_restart == OnRestart::Leave {
                return Ok(Prepared::default());
            }
            let place = config_place(&self.releasing().status().await?.process, &self.settings);
            let (configuration, has_changed) = config_file::prepare(&place, access)
                .map_err(|why| StoreError::Blocked(why.to_string()))?;
            Ok(Prepared {
                change: has_changed.then(|| {
                    format!(
                        "Added the line `{}` to the end of {}. If Puppet, Ansible or the like writes that file, add \
                         the line to its template.",
                        place.include_line(),
                        place.file.display()
                    )
                }),
                owns: Some(place.fence_file()),
                reads: Some(configuration),
                helper: None,
            })
        })
    }

    fn confine_to(&mut self, configuration: Option<StoreFile>) {
        self.editable = Editable::Adopted(configuration);
    }

    fn check_release(&mut self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.releasing().check().await.map(drop) })
    }

    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(self.releasing().run(access))
    }
}

impl Tools {
    fn releasing(&self) -> Release<'_> {
        let (journal, _) = Journal::<Notes>::open(&self.instance);
        Release {
            instance: &self.instance,
            settings: &self.settings,
            editable: &self.editable,
            notes: journal.notes().clone(),
            connections: Connections::new(Connector::new(&self.settings), inspect::WITHIN),
        }
    }
}

fn config_place(process: &Process, settings: &Settings) -> Place {
    place_at(process, Connector::new(settings).port())
}

fn place_at(process: &Process, port: u16) -> Place {
    Place {
        file: process.file.clone().into(),
        process: process
            .id
            .filter(|id| is_local(*id, port, process.uptime_s)),
        port,
    }
}
