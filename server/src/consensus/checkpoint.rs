//! Checkpoints on demand.

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::values::LogIndex;

use super::{Consensus, group};
use crate::raft::fatal;

/// Time limit for a checkpoint on demand. It writes what has changed, at most the whole state.
const CHECKPOINT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Writes a checkpoint. Returns once it covers everything that was applied when this was called.
pub(super) async fn write(consensus: &Consensus) -> Result<LogIndex, String> {
    let raft = consensus.raft();
    let applied = group::status(raft).applied;
    if applied == 0 {
        return Err("this server has not applied any log entry yet".into());
    }
    raft.trigger()
        .snapshot()
        .await
        .map_err(|error| fatal(&error))?;
    let mut metrics = raft.data_metrics();
    let reached = async {
        loop {
            let snapshot = metrics
                .borrow_and_update()
                .snapshot
                .map_or(0, |id| id.index);
            if snapshot >= applied {
                return Ok(LogIndex(snapshot));
            }
            // The Raft core ignores a request while it writes a checkpoint. So request it again
            // after a pause.
            let changed = tokio::time::timeout(AGAIN_AFTER, metrics.changed()).await;
            match changed {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err("Raft has stopped on this server".to_owned()),
                Err(_) => raft
                    .trigger()
                    .snapshot()
                    .await
                    .map_err(|error| fatal(&error))?,
            }
        }
    };
    tokio::time::timeout(CHECKPOINT_TIMEOUT, reached)
        .await
        .unwrap_or_else(|_| {
            Err(format!(
                "the checkpoint has not finished within {}, and is still being written; \
                 if this recurs, check the server's disk",
                tenure_core::values::Millis::from(CHECKPOINT_TIMEOUT)
            ))
        })
}

/// Pause after which the checkpoint is requested again, if nothing has changed.
const AGAIN_AFTER: std::time::Duration = std::time::Duration::from_secs(1);
