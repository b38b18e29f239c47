//! Compares a MySQL replica with its primary's present GTID sets, at every observation.
//!
//! A primary can gain transactions that it never logs. A dump from `mysqldump` sets `gtid_purged`, and loads its rows with
//! `sql_log_bin = 0`. The replicas stay attached and look complete, so only this comparison shows what they lack.

use std::time::Duration;

use tenure_core::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Mysql;
use super::connection::{Connection, Connector, ask, rows};
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::status::{Replica, Status};

const READ: &str = "SELECT @@GLOBAL.gtid_executed AS executed, @@GLOBAL.gtid_purged AS purged";
/// The pause after a failed reading. MySQL blocks a host that leaves too many connections unfinished.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The transactions of a primary.
#[derive(Debug)]
pub(crate) struct PrimaryGtids {
    primary: Endpoint,
    executed: Gtids,
    /// Those that are in none of its binary logs, so that no replica can receive them.
    purged: Gtids,
}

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
    /// The result of a reading that has ended. Call this before reading the replica, so that the replica's state is the later one.
    pub(crate) async fn finished(&mut self) -> Option<PrimaryGtids> {
        let reading = self.reading.as_mut().filter(|it| it.is_finished())?;
        let result = reading.await;
        self.reading = None;
        let (connection, gtids) = result.ok()??;
        self.idle = Some((gtids.primary.clone(), connection));
        Some(gtids)
    }

    fn start(&mut self, primary: Connector, within: Duration) {
        if self.reading.is_some() {
            return;
        }
        let idle = self.idle.take().filter(|it| it.0 == primary.endpoint);
        self.reading = Some(tokio::spawn(async move {
            let result = read(idle.map(|it| it.1), &primary, within).await;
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
    let answers = ask(&mut connection, primary, READ, within).await.ok()?;
    let row = rows(&answers, 0).first()?;
    let gtids = PrimaryGtids {
        primary: primary.endpoint.clone(),
        executed: Gtids::read(Dialect::MySql, row.text("executed"))?,
        purged: Gtids::read(Dialect::MySql, row.text("purged"))?,
    };
    Some((connection?, gtids))
}

impl Mysql {
    /// Notes what the replica lacks for good, and starts the next reading of its primary.
    pub(crate) fn compare_with_primary(&mut self, own: &Status, theirs: Option<PrimaryGtids>) {
        if own
            .replica()
            .is_none_or(|it| !it.applies && !it.has_receiver())
        {
            self.journal.note(|notes| notes.may_be_importing = false);
        }
        let is_replica = own.dialect == Dialect::MySql && self.journal.notes().office().is_none();
        let Some(source) = self.earlier.source.as_mut().filter(|_| is_replica) else {
            return;
        };
        if let Some(theirs) = theirs.filter(|it| it.primary == source.primary) {
            source.compared = source.compared.with(&theirs.executed);
            let lacks = theirs.purged.without(&own.replication.all());
            let is_linked = own.replica().is_some_and(Replica::is_linked);
            self.journal.note(|notes| {
                notes.may_be_importing |= is_linked && notes.lacks_for_good.is_none();
                notes.may_be_importing &= !lacks.is_empty();
                notes.lacks_for_good = (!lacks.is_empty()).then(|| lacks.to_string());
            });
        }
        // A replica that was detached has no primary to compare with.
        if own
            .replica()
            .is_some_and(|it| it.has_receiver() || it.failed_with("purged"))
        {
            let primary = self.lines.connector.to(&source.primary);
            self.primary_reader.start(primary, self.lines.within);
        }
    }
}
