//! `recover --drill`: shows on a temporary server that a backup can be restored.

use super::plan::what_comes_back;
use crate::commands::{Context, backup::Contents};
use crate::exit::{CommandError, Exit};
use crate::output::{self, lines};
use tenure_server::{Backup, KeySource, RestorePlan};

pub(super) async fn run(
    backup: Backup,
    keys: &KeySource,
    context: &Context,
) -> Result<Exit, CommandError> {
    let contents = Contents::of(&backup);
    // The directory gets the CA's key, so it must be deleted after an interrupt too.
    let interrupt = crate::signals::interrupt()?;
    let directory = tempfile::TempDir::with_prefix("tenure-drill-").map_err(CommandError::local)?;
    let data = directory.path().join("server");
    let restored = tokio::select! {
        restored = RestorePlan::drill(backup, keys, &data) => restored.map_err(CommandError::fatal)?,
        () = interrupt => return Err(CommandError::fatal("the drill was interrupted, and has changed nothing")),
    };
    directory.close().map_err(CommandError::local)?;
    let mut report = what_comes_back(&restored, keys.is_new);
    let needs_local_key = keys.passphrase.is_none() && !restored.state.access().cas.is_empty();
    if needs_local_key {
        report.push(
            "You will need a copy of access/ca.pem, which this drill has taken from this machine. To do without it, \
             back up and drill with --passphrase-file.".to_owned(),
        );
    }
    let shape = serde_json::json!({ "backup": contents, "report": report });
    context.out.show(&shape, || {
        format!(
            "The drill has passed. A temporary server has restored {}, and was deleted again.\nIn a real restore:\n{}",
            contents.text(),
            lines(report.iter().map(|line| format!("- {}", output::escape(line))))
        )
    })?;
    Ok(Exit::ok_if(!needs_local_key))
}
