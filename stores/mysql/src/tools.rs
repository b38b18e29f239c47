//! What the commands of an operator do with MariaDB and MySQL while no agent needs to run.

use tenure_agent::driver::health::ProbeWriter;
use tenure_agent::driver::{
    DriverFuture, Inspection, InstanceAt, Journal, OperatorTools, Profile, SettingsError,
    net::ConnectionError,
};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::{Endpoint, Epoch};

use crate::connection::{Connections, Connector};
use crate::facts::Notes;
use crate::run::probe::RowWriter;
use crate::settings::Settings;
use crate::{inspect, release};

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

    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        _acks: u32,
    ) -> DriverFuture<'a, bool> {
        let connector = Connector::new(&self.settings).to(at);
        Box::pin(RowWriter(connector.by(self.settings.probe_login())).write_once(epoch))
    }

    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(async {
            let (journal, _) = Journal::<Notes>::open(&self.instance);
            let mut connections = Connections::new(&self.settings, None);
            release::give_back(&mut connections, journal.notes().former, access).await
        })
    }
}
