//! Reads the GTID sets of a MySQL replica's primary, which show what the replica lacks for good.

use std::time::Duration;

use tenure_core::values::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::answers::PrimaryGtids;
use crate::connection::{Connection, Connector, query_warm};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::rows;
use crate::sql;

/// The pause after a failed reading. MySQL blocks a host that leaves too many connections
/// unfinished.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Reads the primary in the background, so that a primary that hangs delays no failover.
#[derive(Default)]
pub(crate) struct PrimaryReader {
    reading: Option<JoinHandle<Option<(Connection, PrimaryGtids)>>>,
    idle: Option<(Endpoint, Connection)>,
}

impl Drop for PrimaryReader {
    fn drop(&mut self) {
        self.reading.iter().for_each(JoinHandle::abort);
    }
}

impl PrimaryReader {
    /// The result of a reading that has ended. Call this before reading the replica, so that the
    /// replica's state is the later one.
    pub(crate) async fn finished(&mut self) -> Option<PrimaryGtids> {
        let reading = self
            .reading
            .as_mut()
            .filter(|reading| reading.is_finished())?;
        let result = reading.await;
        self.reading = None;
        let (connection, gtids) = result.ok()??;
        self.idle = Some((gtids.primary.clone(), connection));
        Some(gtids)
    }

    /// Begins a reading, unless one is running.
    pub(crate) fn start(&mut self, primary: Connector, within: Duration) {
        if self.reading.is_some() {
            return;
        }
        let idle = self.idle.take().filter(|idle| idle.0 == primary.endpoint);
        self.reading = Some(tokio::spawn(async move {
            let result = read(idle.map(|idle| idle.1), &primary, within).await;
            if result.is_none() {
                sleep(AGAIN_AFTER).await;
            }
            result
        }));
    }
}

async fn read(
    mut connection: Option<Connection>,
    primary: &Connector,
    within: Duration,
) -> Option<(Connection, PrimaryGtids)> {
    let answers = query_warm(
        &mut connection,
        primary,
        &sql::executed_and_purged(),
        within,
    )
    .await
    .ok()?;
    let row = rows(&answers, 0).first()?;
    let gtids = PrimaryGtids {
        primary: primary.endpoint.clone(),
        executed: Gtids::read(Dialect::MySql, row.text("executed"))?,
        purged: Gtids::read(Dialect::MySql, row.text("purged"))?,
    };
    Some((connection?, gtids))
}
