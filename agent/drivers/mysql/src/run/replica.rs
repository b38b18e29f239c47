//! The steps that make an instance a replica and keep it replicating.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;

use crate::Mysql;
use crate::facts::Facts;
use crate::facts::events::Event;
use crate::facts::status::Status;
use crate::sql::{self};

/// A statement at a replica counts as blocked after this time. Clients of a replica have no writes
/// to lose.
pub(super) const REPLICA_HELD_UP_AFTER: Duration = Duration::from_millis(400);

/// The errors of a server that could not open its relay log at its start. It does not replicate
/// until it is reset.
const UNUSABLE_RELAY_LOG: [u16; 3] = [1201, 1871, 1872];

impl Mysql {
    pub(super) async fn attach(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let own = &facts.own;
        let applies = own.replica().is_some_and(|replica| replica.applies);
        self.pause = None;
        self.shell.supervisor().quiesced_until = None;
        let change = sql::attach(
            own,
            primary,
            &facts.settings.account,
            &self.settings.replication_password,
            self.settings.tls.as_ref(),
        );
        let ends_appliers = own.must_stop_to_attach();
        let mut send = async |change| {
            self.connections
                .send_despite_locks(change, REPLICA_HELD_UP_AFTER, ends_appliers, access)
                .await
        };
        let renewal = sql::renew_relay_log(
            own.dialect,
            own.replica().map_or(0, |replica| replica.delay_s),
        );
        match send(&change).await {
            // No status shows this reliably. The reset costs nothing more, because naming the
            // primary discards the relay log of a stopped replica anyway.
            Err(ConnectionError::Server { code, .. })
                if UNUSABLE_RELAY_LOG.contains(&code) && !applies =>
            {
                send(&renewal).await?;
                send(&change).await?;
            }
            done => done?,
        }
        Ok(())
    }

    /// MariaDB refuses the protection while the receiver runs. Its stop belongs to the same step,
    /// because from then on any `START SLAVE` would discard the relay log.
    pub(super) async fn keep_relay_log(
        &mut self,
        own: &Status,
        file: &str,
        offset: u64,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if own.replica().is_some_and(|replica| replica.has_receiver()) {
            let stopped = self.connections.stop_receiver(own.dialect, access).await;
            stopped.map_err(|error| {
                self.connections
                    .about("stopping the replication I/O thread", error)
            })?;
        }
        let keep = sql::keep_relay_log(file, offset);
        self.change("protecting the relay log", &keep, access).await
    }

    pub(super) async fn start_applier(
        &mut self,
        own: &Status,
        account: Option<&str>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let Some(user) = account {
            self.run_unlogged(own, vec![self.account_creation(user)], access)
                .await?;
        }
        self.change(
            "restarting the replication SQL thread",
            &sql::start_applier(own.dialect),
            access,
        )
        .await
    }

    pub(super) async fn disable_events(
        &mut self,
        own: &Status,
        events: &[Event],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let described = |event| {
            (
                "disabling a scheduled event".to_owned(),
                sql::disable_event(event),
            )
        };
        self.run_unlogged(own, events.iter().map(described).collect(), access)
            .await
    }

    /// The next observation retries a failure.
    pub(super) async fn end_old_clients(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let ended = self.connections.end_applications(access).await;
        ended.map_err(|error| self.connections.about("ending old connections", error))?;
        tracing::info!(
            "disconnected the former primary's clients, so that they reconnect to the new primary"
        );
        Ok(())
    }
}
