//! Passes the stream of a backup from its source to the program that unpacks it.

use std::time::Duration;

use tenure_client::store::StoreError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::driver::StepProgress;

const CHUNK: usize = 256 * 1024;
/// How long a backup's stream may be silent once it has begun. `ssh` to a machine that has lost
/// power waits for hours, but a working backup may also wait for a lock.
const SILENCE_MAX: Duration = Duration::from_secs(600);

/// Why a stream has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The source has closed its output.
    Complete,
    /// The receiver has closed its input.
    Refused,
}

/// Passes a stream on, counts its bytes, and closes both ends.
///
/// # Errors
/// The source has failed, or has fallen silent. The receiver then has only a part.
pub async fn pour(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    progress: &StepProgress,
) -> Result<StreamEnd, StoreError> {
    let mut chunk = vec![0; CHUNK];
    // An operator's program may make the whole backup before it prints the first byte.
    let mut count = from.read(&mut chunk).await?;
    while count > 0 {
        if to.write_all(&chunk[..count]).await.is_err() {
            return Ok(StreamEnd::Refused);
        }
        progress.add(u64::try_from(count).unwrap_or(0));
        count = timeout(SILENCE_MAX, from.read(&mut chunk))
            .await
            .map_err(|_| StoreError::timed_out("waiting for more of the backup", SILENCE_MAX))??;
    }
    Ok(StreamEnd::Complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_may_begin_late_but_not_fall_silent() {
        let (mut backup, from) = tokio::io::duplex(CHUNK);
        let progress = StepProgress::default();
        let mut pouring = std::pin::pin!(pour(from, tokio::io::sink(), &progress));
        assert!(timeout(SILENCE_MAX * 2, &mut pouring).await.is_err());
        backup.write_all(b"begun").await.unwrap();
        let ended = timeout(SILENCE_MAX * 2, pouring).await;
        assert!(
            matches!(ended, Ok(Err(StoreError::TimedOut { .. }))),
            "{ended:?}"
        );
    }
}
