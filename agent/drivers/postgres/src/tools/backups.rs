//! Keeps the agent's own settings out of the backups, so that they restore without Tenure.
//!
//! A restored server with `standby.signal` never ends its recovery. One with the agent's empty
//! `restore_command` in `postgresql.auto.conf` ignores the archive, and reports no error.

use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;
use tenure_agent::driver::InspectionFinding;
use tenure_client::store::WriteAccess;

use crate::connection::{Connection, Depth, Error};
use crate::facts::snapshot::Setting;
use crate::host::{Host, Task};
use crate::run::send;
use crate::settings::Settings;
use crate::sql::{self, files};

/// What a backup would have of the agent's.
#[derive(Debug, Deserialize)]
pub(crate) struct BackupContents {
    config_file: PathBuf,
    datadir: PathBuf,
    /// Whether `postgresql.auto.conf` has the agent's empty `restore_command`.
    has_empty_command: bool,
    /// Whether another file has the operator's, which must stay overridden.
    has_own_command: bool,
    /// Whether a reload would put that in force, as after a template has replaced the file.
    is_exposed: bool,
    has_override_line: bool,
    has_socket: bool,
    /// Whether `standby.signal` exists, and is not that socket.
    has_signal: bool,
}

/// Returns what a backup still has.
pub(super) async fn keep_clean(
    settings: &Arc<Settings>,
    connection: &mut Connection,
    access: &WriteAccess,
) -> Result<Vec<InspectionFinding>, Error> {
    let found: BackupContents = connection.ask(&files::backup_contents()).await?;
    let mut lacks = Vec::new();
    if found.has_signal {
        let mut hidden = Ok(());
        if !found.has_socket {
            let host = Host::of(settings, &connection.snapshot(Depth::Usual).await?.server);
            hidden = host.ask(Task::MakeSocket, access).await.map(drop);
        }
        if hidden.is_ok() {
            connection.change(&files::hide_signal(), access).await?;
        }
        lacks.extend(hidden.err().map(|why| {
            format!(
                "a restored backup of this server would stay a standby until you promote it ({why})"
            )
        }));
    }
    if (found.has_empty_command || found.is_exposed)
        && !move_empty_command(&found, connection, access).await?
    {
        lacks.push(format!(
            "a restored backup of this server would ignore the archive, because the agent cannot change {}. Give that \
             file to the database's user, or take restore_command out of the configuration",
            found.config_file.display()
        ));
    }
    Ok(lacks.into_iter().map(InspectionFinding::warning).collect())
}

/// Returns whether that has worked. The setting is empty at every moment.
async fn move_empty_command(
    found: &BackupContents,
    connection: &Connection,
    access: &WriteAccess,
) -> Result<bool, Error> {
    if found.has_own_command {
        for statement in files::override_restore_command(&found.config_file, &found.datadir) {
            match connection.change(&statement, access).await {
                Err(Error::Statement { .. }) if found.is_exposed => {
                    let empty = sql::set(Setting::RestoreCommand, "");
                    return connection.change(&empty, access).await.map(|()| false);
                }
                Err(Error::Statement { .. }) => return Ok(false),
                changed => changed?,
            }
        }
    }
    let statements = [sql::reset(Setting::RestoreCommand), sql::reload()];
    send(connection, &statements, access).await.map(|()| true)
}

/// Undoes all of it.
pub(super) async fn release(connection: &Connection, access: &WriteAccess) -> Result<(), Error> {
    let found: BackupContents = connection.ask(&files::backup_contents()).await?;
    let mut statements = vec![files::remove_unsaved_files()];
    statements.extend(
        found
            .has_override_line
            .then(|| files::remove_override_line(&found.config_file)),
    );
    send(connection, &statements, access).await
}
