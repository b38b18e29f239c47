//! The steps at a primary: promotion, the wait for replicas, and the pause of a switchover.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Epoch};
use tokio::time::Instant;

use super::depose::FormerMysql;
use super::fence::{BACKUP_LOCK, HELD_UP_AFTER};
use super::pause::Pause;
use crate::Mysql;
use crate::connection::{Connections, NO_TABLE};
use crate::facts::dialect::Dialect;
use crate::facts::events::Event;
use crate::facts::status::Status;
use crate::facts::{Facts, PrimaryRole};
use crate::sql::{self, Change};

impl Mysql {
    /// Begins to fence the former primary. The promotion does not wait for that.
    fn depose(
        &mut self,
        former: Endpoint,
        replaced_in: Epoch,
        dialect: Dialect,
        access: &WriteAccess,
    ) {
        let settings = Arc::clone(&self.settings);
        let deposal = Deposal::new(former.clone(), self.shell.memory().notes().runs.number());
        let connect = move || {
            let mut connections = Connections::new(&settings, None);
            connections.connector = connections.connector.to(&former);
            FormerMysql {
                connections,
                replaced_in,
                dialect,
                fence_within: settings.fence_within,
            }
        };
        self.shell
            .supervisor()
            .deposer
            .begin(deposal, connect, access);
    }

    /// Writes the epoch into the data, and opens a read-only instance.
    pub(super) async fn promote(
        &mut self,
        primary_role: PrimaryRole,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let own = &facts.own;
        if let Some(former) = facts.predecessor() {
            self.depose(former, primary_role.epoch, own.dialect, access);
        }
        let change = sql::promote(own, primary_role);
        let done = if own.read_only || !primary_role.is_adopting {
            // MariaDB's applier may still run the first phase of an `ALTER` that the old primary
            // never committed. MySQL's would wait a minute for the rest of half a transaction. All
            // complete ones are applied by now.
            let ends_appliers = own.read_only;
            self.connections
                .send_despite_locks(&change, HELD_UP_AFTER, ends_appliers, access)
                .await
        } else {
            // An adoption must fail no commit.
            self.connections
                .execute_once(&change, self.connections.within, access)
                .await
        };
        match done {
            // The applier has nothing left to do. So the backup may go on, and a repair stops the
            // applier afterwards.
            Err(ConnectionError::Server {
                code: BACKUP_LOCK, ..
            }) => {
                let rest = sql::promote_without_stop(own, primary_role);
                self.connections
                    .send_despite_locks(&rest, HELD_UP_AFTER, false, access)
                    .await
            }
            // The data are new, or an operator has dropped a table at the old primary.
            Err(ConnectionError::Server { code, .. }) if NO_TABLE[..2].contains(&code) => {
                self.connections
                    .execute_once(&sql::create_tables(), self.settings.apply_within, access)
                    .await
            }
            done => done,
        }
    }

    /// On the connection for steps, a commit that waits would hold up a fence.
    pub(super) async fn commit_once_more(
        &self,
        epoch: Epoch,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let connector = self.connections.connector.by(self.settings.probe_login());
        let mut conn = connector.open().await?;
        conn.execute(
            &sql::commit_once_more(epoch),
            self.connections.within,
            access,
        )
        .await
    }

    pub(super) async fn enable_events(
        &mut self,
        events: &[Event],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        for event in events {
            self.change(
                "enabling a scheduled event",
                &sql::enable_event(event),
                access,
            )
            .await?;
        }
        Ok(())
    }

    pub(super) async fn begin_pause(
        &mut self,
        lasting: Duration,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let until = Instant::now() + lasting;
        let (connector, agent) = (
            self.connections.connector.clone(),
            self.connections.agent.clone(),
        );
        let is_switchover = self.shell.supervisor().clients.is_holding();
        self.pause = Some(tokio::select! {
            pause = Pause::begin(&mut self.connections, lasting, access) => pause?,
            never = super::clients::end_readers(connector, agent, access), if is_switchover => match never {},
        });
        self.shell.supervisor().quiesced_until = Some(until);
        Ok(())
    }

    pub(super) async fn resume(
        &mut self,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        // After a pause that never began, a stall must go on counting. Otherwise no failover would
        // follow.
        if self.pause.is_some() {
            self.shell.supervisor().probe().reset();
        }
        let is_ended = self.end_pause_with(&sql::end_pause(), access).await;
        let abandoned = own.pause().filter(|_| !is_ended);
        self.connections.end(abandoned.as_slice(), access).await
    }

    /// Ends the agent's own pause, as [`Pause::end_with`] does. False if there is none.
    pub(super) async fn end_pause_with(&mut self, ending: &Change, access: &WriteAccess) -> bool {
        self.shell.supervisor().quiesced_until = None;
        match self.pause.take() {
            Some(pause) => {
                pause
                    .end_with(ending, self.settings.fence_within, access)
                    .await
            }
            None => false,
        }
    }
}
