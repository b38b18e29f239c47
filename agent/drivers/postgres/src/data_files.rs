//! Looks at all files of the server's data, for unlogged tables and for what would break a copy.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Connector, Error, Session};
use crate::facts::files::DataFiles;
use crate::facts::left_behind::phrase;
use crate::sql;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the look, however many files there are.
const RESTS: u32 = 25;
const LISTED_WITHIN: Duration = Duration::from_secs(60);

/// Looks again and again in the background, so that no observation waits for it.
pub(crate) struct DataWatch {
    latest: watch::Receiver<Option<DataFiles>>,
    _task: JoinSet<()>,
}

impl DataWatch {
    pub(crate) fn start(connector: Connector) -> Self {
        let ((publish, latest), mut task) = (watch::channel(None), JoinSet::new());
        task.spawn(async move {
            loop {
                let connection = open_patient(&connector).await;
                let began = Instant::now();
                let found = match connection {
                    Ok(connection) => look(&connector, &connection).await.ok(),
                    Err(_) => None,
                };
                let rest = found.as_ref().map(|_| began.elapsed() * RESTS);
                publish.send_replace(found);
                sleep(LOOK_EVERY.max(rest.unwrap_or_default())).await;
            }
        });
        Self {
            latest,
            _task: task,
        }
    }

    /// What has been found since the last call.
    pub(crate) fn news(&mut self) -> Option<DataFiles> {
        let latest = self.latest.borrow_and_update();
        latest.has_changed().then(|| latest.clone()).flatten()
    }
}

/// A session whose questions may take as long as a walk through all files.
pub(crate) async fn open_patient(connector: &Connector) -> Result<Connection, Error> {
    let connection = connector.open(Session::Other).await?;
    Ok(connection.answering_within(LISTED_WITHIN))
}

pub(crate) async fn look(
    connector: &Connector,
    connection: &Connection,
) -> Result<DataFiles, Error> {
    Ok(DataFiles {
        unlogged: unlogged(connector, connection).await?,
        unreadable: connection.ask(&sql::files::unreadable_file()).await?,
    })
}

/// As [`DataFiles::unlogged`], for the last look before a switchover. Not to know is no reason to
/// assume that there are none.
pub(crate) async fn unlogged_now(connector: &Connector) -> Option<String> {
    let listing = async { unlogged(connector, &open_patient(connector).await?).await };
    let unknown = |why| {
        Some(format!(
            "any unlogged tables, which cannot be listed ({why})"
        ))
    };
    listing.await.unwrap_or_else(unknown)
}

async fn unlogged(connector: &Connector, connection: &Connection) -> Result<Option<String>, Error> {
    let databases: Vec<String> = connection
        .ask(&sql::files::databases_with_unlogged_pages())
        .await?;
    let (mut tables, mut sequences, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    for database in databases {
        let listing = async {
            let inside = connector.open_in(&database, Session::Other).await?;
            let tables: Vec<String> = inside.ask(&sql::files::unlogged_tables()).await?;
            let sequences: Vec<String> = inside.ask(&sql::files::unlogged_sequences()).await?;
            Ok::<_, Error>((tables, sequences))
        };
        // `pg_hba.conf` need not admit the agent there, and a table may be locked.
        match listing.await {
            Ok((of_tables, of_sequences)) => {
                let in_full = |name: String| format!("{database}.{name}");
                tables.extend(of_tables.into_iter().map(in_full));
                sequences.extend(of_sequences.into_iter().map(in_full));
            }
            Err(_) => unread.push(database),
        }
    }
    let unread = phrase("database", unread).map(|those| format!("the unlogged tables in {those}"));
    let all = [
        phrase("unlogged table", tables),
        phrase("unlogged sequence", sequences),
        unread,
    ];
    let all = Vec::from_iter(all.into_iter().flatten());
    Ok((!all.is_empty()).then(|| format!("the rows of {}", all.join(", and of "))))
}
