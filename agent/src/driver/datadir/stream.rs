//! Passes the stream of a backup from its source to the program that unpacks it.

use std::num::NonZeroU64;
use std::time::Duration;

use tenure_client::store::StoreError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::driver::StepProgress;

const CHUNK: usize = 256 * 1024;
/// How long a backup's stream may be silent once it has begun. `ssh` to a machine that has lost
/// power waits for hours, but a working backup may also wait for a lock.
const SILENCE_MAX: Duration = Duration::from_secs(600);

/// For how long a stream that was too slow may then be too fast. Without this, each late timer
/// would lower the rate. With much more, a stream that has stalled would catch up at full speed.
const CATCH_UP_MAX: Duration = Duration::from_millis(100);

/// How fast a copy may be, so that it leaves some of the primary's disk and network to the
/// applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// The highest average rate.
    pub bytes_per_second: NonZeroU64,
    /// After this many bytes the limit ends. That is for a backup which blocks the primary's
    /// commits while it sends its last files. None limits the whole stream.
    pub up_to: Option<NonZeroU64>,
}

impl RateLimit {
    /// How long this many bytes take at the limit.
    #[must_use]
    pub fn time_for(self, bytes: u64) -> Duration {
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.bytes_per_second.get());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// Keeps one stream to its limit. Times count from the stream's beginning.
#[derive(Debug)]
struct Pace {
    limit: RateLimit,
    bytes: u64,
    /// When the bytes so far are paid for.
    due: Duration,
}

impl Pace {
    fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            bytes: 0,
            due: Duration::ZERO,
        }
    }

    /// How long to wait after `bytes` more have passed.
    fn pause_after(&mut self, bytes: u64, now: Duration) -> Duration {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.limit.up_to.is_some_and(|end| self.bytes > end.get()) {
            return Duration::ZERO;
        }
        self.due = self.due.max(now.saturating_sub(CATCH_UP_MAX)) + self.limit.time_for(bytes);
        self.due.saturating_sub(now)
    }
}

/// Why a stream has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The source has closed its output.
    Complete,
    /// The receiver has closed its input.
    Refused,
}

/// Passes a stream on no faster than `limit`, counts its bytes, and closes both ends. The limit may
/// be lifted meanwhile.
///
/// # Errors
/// The source has failed, or has fallen silent. The receiver then has only a part.
pub async fn pour(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    limit: watch::Receiver<Option<RateLimit>>,
    progress: &StepProgress,
) -> Result<StreamEnd, StoreError> {
    let mut chunk = vec![0; CHUNK];
    let (mut pace, began) = (limit.borrow().map(Pace::new), Instant::now());
    // An operator's program may make the whole backup before it prints the first byte.
    let mut count = from.read(&mut chunk).await?;
    while count > 0 {
        if to.write_all(&chunk[..count]).await.is_err() {
            return Ok(StreamEnd::Refused);
        }
        let bytes = u64::try_from(count).unwrap_or(0);
        progress.add(bytes);
        pace.take_if(|_| limit.borrow().is_none());
        let pause = pace
            .as_mut()
            .map(|pace| pace.pause_after(bytes, began.elapsed()));
        // Even a sleep of no time lasts until the timer's next tick.
        if let Some(pause) = pause.filter(|pause| !pause.is_zero()) {
            sleep(pause).await;
        }
        count = timeout(SILENCE_MAX, from.read(&mut chunk))
            .await
            .map_err(|_| StoreError::timed_out("waiting for more of the backup", SILENCE_MAX))??;
    }
    Ok(StreamEnd::Complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limit(up_to: u64) -> RateLimit {
        RateLimit {
            bytes_per_second: NonZeroU64::new(MIB).unwrap(),
            up_to: NonZeroU64::new(up_to),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_keeps_its_limit_up_to_the_end_of_the_limit() {
        for (limit, seconds) in [(None, 0), (Some(limit(0)), 8), (Some(limit(3 * MIB)), 3)] {
            let (progress, began) = (StepProgress::default(), Instant::now());
            let from = tokio::io::repeat(0).take(8 * MIB);
            let end = pour(from, tokio::io::sink(), watch::channel(limit).1, &progress).await;
            assert_eq!(end.unwrap(), StreamEnd::Complete);
            assert_eq!(progress.bytes(), 8 * MIB);
            assert_eq!(began.elapsed().as_secs(), seconds, "{limit:?}");
        }
    }

    #[test]
    fn a_stream_makes_up_for_a_late_timer_but_not_for_a_stall() {
        let (mut pace, ms) = (Pace::new(limit(0)), Duration::from_millis);
        assert_eq!(pace.pause_after(MIB, ms(0)), ms(1_000));
        assert_eq!(pace.pause_after(MIB, ms(1_030)), ms(970));
        assert_eq!(pace.pause_after(MIB, ms(60_000)), ms(900));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_may_begin_late_but_not_fall_silent() {
        let (mut backup, from) = tokio::io::duplex(CHUNK);
        let progress = StepProgress::default();
        let (_, unlimited) = watch::channel(None);
        let mut pouring = std::pin::pin!(pour(from, tokio::io::sink(), unlimited, &progress));
        assert!(timeout(SILENCE_MAX * 2, &mut pouring).await.is_err());
        backup.write_all(b"begun").await.unwrap();
        let ended = timeout(SILENCE_MAX * 2, pouring).await;
        assert!(
            matches!(ended, Ok(Err(StoreError::TimedOut { .. }))),
            "{ended:?}"
        );
    }
}
