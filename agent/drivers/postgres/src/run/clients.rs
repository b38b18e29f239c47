//! Lets the applications' transactions end before the shutdown of a switchover.

use std::time::Duration;

use serde::Deserialize;
use tenure_agent::driver::clients::{OpenSession, SessionList, SessionState};
use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::StoreError;
use tenure_core::values::{Endpoint, Millis};

use crate::connection::Connection;
use crate::{Postgres, sql};

/// A row of [`sql::open_sessions`].
#[derive(Deserialize)]
struct Listed {
    id: u64,
    began: String,
    port: Option<u16>,
    client: String,
    /// None while it waits for its client.
    statement: Option<String>,
}

struct Sessions<'a> {
    connection: &'a Connection,
    endpoint: &'a Endpoint,
}

impl SessionList for Sessions<'_> {
    async fn open_sessions(&mut self) -> Result<Vec<OpenSession>, StoreError> {
        let listed = self
            .connection
            .ask::<Vec<Listed>>(&sql::open_sessions())
            .await;
        let listed = listed.map_err(|why| why.about(self.endpoint, "listing the sessions"))?;
        let session = |one: Listed| OpenSession {
            id: one.id,
            transaction: one.began,
            port: one.port,
            state: one
                .statement
                .map_or(SessionState::Waiting, |text| SessionState::running(&text)),
            client: one.client,
        };
        Ok(listed.into_iter().map(session).collect())
    }
}

impl Postgres {
    pub(super) async fn hold_clients(&mut self, lasting: Millis) -> Result<(), StoreError> {
        let endpoint = &self.connector.endpoint;
        let lost = || ConnectionError::claim_lost().about(endpoint, "listing the sessions");
        let own = self.own.take().ok_or_else(lost)?;
        let mut sessions = Sessions {
            connection: &own.connection,
            endpoint,
        };
        let clients = &mut self.shell.supervisor().clients;
        let held = clients
            .hold(Duration::from_millis(lasting.0), &mut sessions)
            .await;
        self.own = Some(own);
        held
    }
}
