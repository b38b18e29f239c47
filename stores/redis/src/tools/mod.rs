//! What `tenure` does with Redis while no agent needs to run: inspecting, releasing, and importing from Sentinel.

mod inspect;
pub(crate) mod manual;
mod profile;
mod release;
pub(crate) mod sentinels;

use std::sync::Arc;

use tenure_agent::driver::health::ProbeWriter as _;
use tenure_agent::driver::{
    DriverFuture, Inspection, InstanceAt, Journal, OperatorTools, Profile, SettingsError,
    net::ConnectionError,
};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::{Endpoint, Epoch};

use crate::connection::Connector;
use crate::connection::connections::Connections;
use crate::facts::notes::Notes;
use crate::run::probe::KeyWriter;
use crate::settings::Settings;
use release::Release;

struct Tools {
    instance: InstanceAt,
    settings: Settings,
}

pub(crate) fn make(
    instance: InstanceAt,
    table: toml::Table,
) -> Result<Box<dyn OperatorTools>, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    Ok(Box::new(Tools { instance, settings }))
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

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        acks: u32,
    ) -> DriverFuture<'a, bool> {
        let connector = Connector::new(&self.settings).to(at);
        let writer = KeyWriter::new(
            connector,
            &self.instance.service,
            &self.settings,
            Arc::new(acks.into()),
        );
        Box::pin(writer.write_once(epoch))
    }

    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(async move {
            let (journal, _) = Journal::<Notes>::open(&self.instance);
            let release = Release {
                instance: &self.instance,
                settings: &self.settings,
                former: &journal.notes().former,
                connections: Connections::new(
                    Connector::new(&self.settings),
                    self.settings.answer_within,
                ),
                access,
            };
            release.run().await
        })
    }
}
