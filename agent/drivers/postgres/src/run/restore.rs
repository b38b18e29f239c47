//! Brings a standby up to date from the archive, when its primary no longer has the WAL it needs.
//!
//! The server's own `restore_command` stays empty (`plan/wanted.rs`). So the agent runs the
//! operator's for exactly the segments of the primary's history, and the server finds them in
//! `pg_wal`.

use std::time::Duration;

use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Connector, Error, Session, within};
use crate::facts::wal::{Lsn, SegmentRange, SegmentSize};
use crate::sql;

/// How many segments may wait for the replay. The whole gap may not fit onto the disk.
const AHEAD_MAX: usize = 16;
const FETCHED_WITHIN: Duration = Duration::from_secs(600);
/// A replay that stands still for this long does not accept what the archive has.
const REPLAYS_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) async fn restore(
    connector: Connector,
    command: String,
    (segments, size): (Vec<SegmentRange>, SegmentSize),
    access: WriteAccess,
) -> Result<(), StoreError> {
    let failed = |why: Error| why.about(&connector.endpoint, "fetching WAL from the archive");
    let connection = connector.open(Session::Other).await.map_err(failed)?;
    let names = Vec::from_iter(segments.iter().flat_map(|range| range.file_names(size)));
    for batch in names.chunks(AHEAD_MAX) {
        for name in batch {
            let statement = sql::files::restore(&command, name);
            let fetched = within(
                FETCHED_WITHIN,
                connection.change_patiently(&statement, &access),
            )
            .await;
            // The server's message quotes the command, which may have a password.
            fetched.map_err(|_| StoreError::Stalled {
                what: format!(
                    "restore_command has not fetched {name}. The server's log has its output"
                ),
            })?;
        }
        connection
            .change(&sql::reload(), &access)
            .await
            .map_err(failed)?;
        // The last record of a segment ends in the next one.
        let last = batch
            .last()
            .and_then(|name| size.start_of_file(name.get(8..)?));
        if !has_replayed(&connection, last.unwrap_or_default())
            .await
            .map_err(failed)?
        {
            let what =
                "the server does not replay the WAL from the archive. See its log".to_owned();
            return Err(StoreError::Stalled { what });
        }
    }
    Ok(())
}

/// Waits as long as the replay moves on.
async fn has_replayed(connection: &Connection, place: Lsn) -> Result<bool, Error> {
    let (mut before, mut moved_at) = (Lsn::default(), Instant::now());
    while let Some(replayed) = connection
        .ask::<Option<Lsn>>(&sql::files::replayed())
        .await?
    {
        if replayed >= place {
            return Ok(true);
        }
        if replayed > before {
            (before, moved_at) = (replayed, Instant::now());
        } else if moved_at.elapsed() >= REPLAYS_WITHIN {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(false)
}
