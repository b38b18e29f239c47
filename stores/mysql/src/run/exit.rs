//! Notices the exit of MariaDB or MySQL by a connection whose only statement waits.

use std::time::Duration;

use tenure_agent::driver::store::{Canary, StoreError};

use crate::connection::{Connection, Connector};
use crate::sql;

/// How long one statement waits, in seconds.
const WAITS_S: u64 = 3_600;

impl Canary for Connector {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, StoreError> {
        match self.open().await {
            Err(error @ (StoreError::Unreachable(_) | StoreError::Timeout(_))) => {
                // A server that stops closes its connections first. Only its port shows that the process is
                // gone.
                match self.tcp().await {
                    Err(StoreError::Refused) => Err(StoreError::Refused),
                    Ok(_) | Err(_) => Err(error),
                }
            }
            Ok(mut conn) => {
                // This connection must not use up the last free slot. So raise `max_connections` if few are left.
                let _raised = self.make_room(&mut conn, self.within).await;
                Ok(conn)
            }
            answered @ Err(_) => answered,
        }
    }

    async fn ended(conn: &mut Connection) {
        let waits = Duration::from_secs(WAITS_S * 2);
        while conn.query(&sql::sleep(WAITS_S), waits).await.is_ok() {}
    }
}
