//! Compares a MySQL replica with its primary's present GTID sets, at every observation.
//!
//! A primary can gain transactions that it never logs. A dump from `mysqldump` sets `gtid_purged`,
//! and loads its rows with `sql_log_bin = 0`. The replicas stay attached and look complete, so only
//! this comparison shows what they lack.

use std::time::Duration;

use tenure_agent::driver::Journal;
use tenure_core::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::connection::{Connection, Connections, Connector, query_warm};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::rows;
use crate::facts::status::{Replica, Status};
use crate::facts::{Notes, Source};
use crate::sql;

/// The pause after a failed reading. MySQL blocks a host that leaves too many connections
/// unfinished.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The transactions of a primary.
#[derive(Debug)]
pub(crate) struct PrimaryGtids {
    primary: Endpoint,
    executed: Gtids,
    /// Those that are in none of its binary logs, so that no replica can receive them.
    purged: Gtids,
}

/// Whether the primary has accepted the replica's link.
///
/// A primary refuses a replica that lacks purged transactions. But the receiver counts as running
/// until that refusal arrives, so a link that looks sound may be about to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Link {
    /// The link is older than this agent, or the replica has lacked nothing while it was linked.
    #[default]
    Accepted,
    /// The link is down, or has just been opened.
    Unproven,
}

impl Link {
    /// The state after an observation. `lacks` are the primary's purged transactions that the
    /// replica lacks, if they were read.
    fn after(self, is_linked: bool, lacks: Option<&Gtids>) -> Self {
        if !is_linked {
            Self::Unproven
        } else if lacks.is_some_and(Gtids::is_empty) {
            Self::Accepted
        } else {
            self
        }
    }
}

/// Reads the primary in the background, so that a primary that hangs delays no failover.
#[derive(Default)]
pub(crate) struct PrimaryReader {
    reading: Option<JoinHandle<Option<(Connection, PrimaryGtids)>>>,
    idle: Option<(Endpoint, Connection)>,
    link: Link,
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

    fn start(&mut self, primary: Connector, within: Duration) {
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

impl PrimaryReader {
    /// Notes what the replica lacks for good, and starts the next reading of its primary.
    pub(crate) fn compare(
        &mut self,
        own: &Status,
        theirs: Option<PrimaryGtids>,
        source: Option<&mut Source>,
        journal: &mut Journal<Notes>,
        connections: &Connections,
    ) {
        let is_linked = own.replica().is_some_and(Replica::is_linked);
        let link = &mut self.link;
        *link = link.after(is_linked, None);
        let is_replica = own.dialect == Dialect::MySql && journal.notes().primary_role().is_none();
        let Some(source) = source.filter(|_| is_replica) else {
            return;
        };
        if let Some(theirs) = theirs.filter(|theirs| theirs.primary == source.primary) {
            source.compared = source.compared.with(&theirs.executed);
            let lacks = theirs.purged.without(&own.replication.all());
            *link = link.after(is_linked, Some(&lacks));
            journal.note(|notes| {
                notes.may_be_importing |= *link == Link::Accepted && notes.lacks_for_good.is_none();
                notes.may_be_importing &= !lacks.is_empty();
                notes.lacks_for_good = (!lacks.is_empty()).then(|| lacks.to_string());
            });
        }
        // A replica that was detached has no primary to compare with.
        if own
            .replica()
            .is_some_and(|replica| replica.has_receiver() || replica.failed_with("purged"))
        {
            let primary = connections.connector.to(&source.primary);
            self.start(primary, connections.within);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_link_is_accepted_only_once_the_replica_has_lacked_nothing() {
        let gtids = |text| Gtids::read(Dialect::MySql, text).unwrap();
        let nothing = gtids("");
        let purged = gtids("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-70");
        let opened = Link::default().after(false, None).after(true, None);
        assert_eq!(opened.after(true, Some(&purged)), Link::Unproven);

        let working = opened.after(true, Some(&nothing));
        assert_eq!(working.after(true, Some(&purged)), Link::Accepted);
        assert_eq!(Link::default().after(true, Some(&purged)), Link::Accepted);
    }
}
