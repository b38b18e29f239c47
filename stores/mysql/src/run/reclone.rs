//! Copies all data from the primary in the background, and reports the progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_core::{Endpoint, Millis, wording::size};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::copy::{Job, Progress};
use crate::read::tables::Tables;

/// How long the agent waits after a failed copy before it starts the next one.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// A running copy.
#[derive(Debug)]
struct Copying {
    from: Endpoint,
    since: Instant,
    progress: Arc<Progress>,
    task: JoinHandle<Result<(), DriverError>>,
}

impl Drop for Copying {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Copying {
    /// A sentence for operators: the source of the copy, the bytes so far, and the time left.
    fn said(&self) -> String {
        let bytes = self.progress.bytes.load(Ordering::Relaxed);
        let about = self.progress.about.load(Ordering::Relaxed);
        let elapsed = self.since.elapsed();
        let from = &self.from;
        let spent = Millis(elapsed.as_secs() * 1_000);
        if bytes == 0 {
            // MySQL copies by itself, so the agent does not see how many bytes.
            return format!("the agent has been copying all data from {from} for {spent}");
        }
        let estimate = estimate(bytes, about, elapsed);
        format!(
            "the agent is copying all data from {from} ({} in {spent}{estimate})",
            size(bytes)
        )
    }
}

/// The total size and the time left, as the end of a sentence. Empty if there is no estimate.
fn estimate(bytes: u64, about: u64, elapsed: Duration) -> String {
    let left = about.saturating_sub(bytes);
    if about == 0 || bytes == 0 {
        return String::new();
    }
    let per_byte = elapsed.as_secs_f64() / bytes as f64;
    let seconds = (left as f64 * per_byte).ceil();
    format!(
        ", of about {}; about {} left",
        size(about),
        Millis((seconds as u64).saturating_mul(1_000))
    )
}

/// The running copy, and the latest one that failed.
#[derive(Debug, Default)]
pub(crate) struct Copier {
    /// The primary's tables when the latest copy began. None before the first copy of this agent process.
    pub(crate) original: Option<Tables>,
    running: Option<Copying>,
    failed: Option<(String, Instant)>,
}

impl Copier {
    /// Starts a copy.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] between two attempts; a retry continues.
    pub(crate) fn start(&mut self, job: Job, original: Tables) -> Result<(), DriverError> {
        if let Some((why, _)) = self
            .failed
            .as_ref()
            .filter(|(_, at)| at.elapsed() < AGAIN_AFTER)
        {
            return Err(DriverError::UnderWay {
                what: format!("the latest copy failed, and the agent will try again ({why})"),
            });
        }
        self.original = Some(original);
        self.running = Some(Copying {
            from: job.primary.clone(),
            since: Instant::now(),
            progress: Arc::clone(&job.progress),
            task: tokio::spawn(job.run()),
        });
        Ok(())
    }

    /// Waits for a running copy. True if one has just succeeded, false if there is none.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] while the copy runs. Otherwise the error of the copy.
    pub(crate) async fn wait(&mut self, time_limit: Duration) -> Result<bool, DriverError> {
        let Some(copying) = self.running.as_mut() else {
            return Ok(false);
        };
        let Ok(ended) = timeout(time_limit, &mut copying.task).await else {
            return Err(DriverError::UnderWay {
                what: copying.said(),
            });
        };
        self.running = None;
        let ended = ended.unwrap_or_else(|error| {
            Err(DriverError::Local {
                what: "cannot copy the data".to_owned(),
                why: error.to_string(),
            })
        });
        self.failed = ended
            .as_ref()
            .err()
            .map(|error| (error.to_string(), Instant::now()));
        ended.map(|()| true)
    }

    /// A sentence on the running copy. None if there is none.
    pub(crate) fn progress_note(&self) -> Option<String> {
        self.running.as_ref().map(Copying::said)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_given_when_there_is_one() {
        let elapsed = Duration::from_secs(2);
        assert_eq!(estimate(10, 40, elapsed), ", of about 40 B; about 6 s left");
        assert_eq!(estimate(0, 40, elapsed), "");
        assert_eq!(
            estimate(50, 40, elapsed),
            ", of about 40 B; about 0 ms left"
        );
    }
}
