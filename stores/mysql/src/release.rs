//! Gives an instance back to the operator. A replica goes on with its account, which needs no agent.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::DESERTED;

use super::Mysql;
use super::connection::Statement;
use super::connections::On;
use super::status::Status;

/// The semi-synchronous settings before the agent's first step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Former {
    pub(crate) enabled: bool,
    pub(crate) timeout: u64,
    pub(crate) acknowledges: bool,
}

impl Default for Former {
    /// The defaults of both dialects.
    fn default() -> Self {
        Self {
            enabled: false,
            timeout: 10_000,
            acknowledges: false,
        }
    }
}

/// MySQL takes up to a second to stop the thread that reads acknowledgements.
const RESTORED_WITHIN: Duration = Duration::from_secs(10);

const LEFT: &str = "remove read-only from the primary's option file, and skip-slave-start or skip-replica-start from each \
     replica's. Keep the accounts tenure-replica-*, because replication uses them. You may drop the agent's account \
     and the schema `tenure`";

impl Mysql {
    async fn own_status(&mut self) -> Result<Status, DriverError> {
        let dialect = self.connections.dialect().await;
        let dialect = dialect.map_err(|error| {
            self.connections
                .about("reading the replication status", error)
        })?;
        let own = self.connections.status(On::Acting, dialect).await;
        own.map_err(|error| {
            self.connections
                .about("reading the replication status", error)
        })?
    }

    pub(crate) async fn give_back(&mut self) -> Result<Vec<String>, DriverError> {
        self.connections.process = None;
        let own = self.own_status().await?;
        let primary = own
            .replica()
            .filter(|it| own.read_only && it.has_receiver())
            .and_then(|it| it.primary());
        if own.read_only && primary.is_none() {
            return Err(DriverError::Blocked(
                "this instance is fenced and replicates from no primary. Run the agent until `tenure status` shows \
                 the instance's role, then try again".to_owned(),
            ));
        }
        if primary.is_none() && own.semi.enabled && own.semi.clients == 0 {
            return Err(DriverError::Blocked(DESERTED.to_owned()));
        }
        let former = self.journal.notes().former;
        if let Some(primary) = &primary {
            let theirs = self
                .connections
                .status(On::Other(primary), own.dialect)
                .await;
            let theirs = theirs
                .map_err(|error| error.about(primary, "reading the replication status"))??;
            if theirs.semi.gap(1).is_none() && !former.acknowledges {
                return Err(DriverError::Blocked(format!(
                    "commits on the primary {primary} wait for this replica's acknowledgements. Release the primary \
                     first"
                )));
            }
        }
        let mut all = vec![Statement::new(
            "restoring the former semi-synchronous settings",
            own.semi.restoring(former),
        )];
        // A primary that was a replica once would follow its old primary again after a restart.
        if primary.is_none() && own.replica().is_some() {
            all.push(Statement::new(
                "removing old replication settings",
                own.dialect.forget_primary().to_owned(),
            ));
        }
        for Statement { what, text } in &all {
            let done = self.connections.act(text, RESTORED_WITHIN).await;
            done.map_err(|error| self.connections.about(what, error))?;
        }
        let role = primary.map_or("this instance stays the primary".to_owned(), |it| {
            format!("this instance keeps replicating from {it}")
        });
        let wait = if former.enabled { "on" } else { "off" };
        Ok(vec![
            role,
            format!("waiting for semi-synchronous replicas is {wait}"),
            LEFT.to_owned(),
        ])
    }
}
