//! Stops a server that is no longer part of its cluster, and keeps it from starting again.
//!
//! Without the mark on disk, a forgotten copy could take over at the next power cut, when all
//! agents have lost their leader.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_host::secret;
use tenure_storage::{OUT_MARK, work};
use tokio::sync::watch;
use tokio::time::timeout;

use super::StartError;
use super::assemble::Ended;
use crate::api::standing::ServerStanding;
use crate::consensus::Consensus;

/// The server must stop even if its disk hangs.
const WRITE_WITHIN: Duration = Duration::from_secs(2);

/// Refuses a data directory with the mark.
pub(super) fn check(data_dir: &Path) -> Result<(), StartError> {
    let mark = data_dir.join(OUT_MARK);
    if !mark.exists() {
        return Ok(());
    }
    let why =
        std::fs::read_to_string(&mark).unwrap_or_else(|_| format!("{} exists", mark.display()));
    Err(StartError::Out(why))
}

pub(super) async fn stop_when_out(
    mut standing: watch::Receiver<ServerStanding>,
    consensus: Consensus,
    data_dir: PathBuf,
    end: watch::Sender<Ended>,
) {
    let out = standing
        .wait_for(|standing| standing.out.is_some())
        .await
        .ok()
        .and_then(|standing| standing.out.clone());
    let Some(out) = out else { return };
    consensus.close();
    consensus.links().peers.closing.cancel();
    let why = out.to_string();
    let write = work::blocking(move || secret::write(&data_dir.join(OUT_MARK), why.as_bytes()));
    if !matches!(timeout(WRITE_WITHIN, write).await, Ok(Ok(Ok(())))) {
        tracing::warn!(
            "cannot record in the data directory that this server must not start again. Disable its service"
        );
    }
    end.send_replace(Some(Err(StartError::Out(out.to_string()).to_string())));
}
