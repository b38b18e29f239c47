//! Copies all data from the primary in the background, and reports the progress.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_core::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::connection::host_and_port;
use super::copy::{Job, Progress};
use super::dialect::Dialect;
use super::process::Process;
use super::{DriverError, Mysql};

/// How long one call waits for the copy.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long the agent waits after a failed copy before it starts the next one.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// A running copy.
#[derive(Debug)]
pub(super) struct Copying {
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
        let (from, seconds) = (&self.from, elapsed.as_secs());
        if bytes == 0 {
            // MySQL copies by itself, so the agent does not see how many bytes.
            return format!("copying all data of {from} for {seconds} s");
        }
        let estimate = estimate(bytes, about, elapsed);
        format!("copying all data of {from}: {bytes} bytes in {seconds} s{estimate}")
    }

    pub(super) fn is_under_way(&self) -> bool {
        !self.task.is_finished()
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
    format!(" of about {about}, about {seconds} s left")
}

impl Mysql {
    /// Copies all data from the primary. This takes longer than one call, so every call fails until the
    /// instance is a new store. `saved` says what was saved before.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] while the copy runs, and between two attempts; a retry continues.
    /// [`DriverError::Held`] if the operator must first say how to copy. Otherwise the error of the copy.
    pub(super) async fn resynced(
        &mut self,
        dialect: Dialect,
        primary: &Endpoint,
        saved: &str,
    ) -> Result<(), DriverError> {
        if self.copying.is_none() {
            if self.copy_after.is_some_and(|at| Instant::now() < at) {
                return Err(DriverError::UnderWay {
                    what: format!("{saved}; the latest copy failed: {}", self.copy_failed),
                });
            }
            let beyond = self
                .to_primary
                .as_ref()
                .filter(|(endpoint, _)| endpoint == primary);
            let (_, port) = host_and_port(primary);
            let job = Job {
                settings: Arc::clone(&self.settings),
                dialect,
                connector: self.connector.clone(),
                primary: primary.clone(),
                beside: beyond
                    .is_some_and(|(_, conn)| Process::find(&conn.pid_file, port).is_some()),
                datadir: PathBuf::from(&self.last.datadir),
                service: self.service.to_string(),
                progress: Arc::default(),
            };
            if let Some(why) = job.impossible() {
                return Err(DriverError::Held(format!("{saved}; {why}")));
            }
            self.copying = Some(Copying {
                from: primary.clone(),
                since: Instant::now(),
                progress: Arc::clone(&job.progress),
                task: tokio::spawn(job.run()),
            });
        }
        self.copy_goes_on(PATIENCE).await?;
        // The copy has stopped the instance, which now comes up as a new store.
        Err(DriverError::UnderWay {
            what: format!("{saved}; all data is copied, and the instance starts"),
        })
    }

    /// Waits for a running copy. Does nothing if there is none.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] while the copy runs. Otherwise the error of the copy.
    pub(super) async fn copy_goes_on(&mut self, patience: Duration) -> Result<(), DriverError> {
        let Some(copying) = self.copying.as_mut() else {
            return Ok(());
        };
        let Ok(ended) = timeout(patience, &mut copying.task).await else {
            return Err(DriverError::UnderWay {
                what: copying.said(),
            });
        };
        self.copying = None;
        let ended = ended.unwrap_or_else(|error| {
            Err(DriverError::Local {
                what: "cannot copy the data".to_owned(),
                why: error.to_string(),
            })
        });
        match ended {
            Ok(()) => {
                self.is_another_store();
                self.lacks_nothing();
                Ok(())
            }
            Err(error) => {
                self.copy_failed = error.to_string();
                self.copy_after = Some(Instant::now() + AGAIN_AFTER);
                Err(error)
            }
        }
    }

    pub(super) fn copy_told(&self) -> Option<String> {
        self.copying.as_ref().map(Copying::said)
    }

    /// Processes a completed copy, even if nothing tells the instance to follow now.
    pub(super) async fn copy_ends(&mut self) {
        let is_complete = self.copying.as_ref().is_some_and(|it| !it.is_under_way());
        if is_complete && let Err(error) = self.copy_goes_on(Duration::ZERO).await {
            tracing::warn!(%error, "cannot copy all data");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_given_when_there_is_one() {
        let elapsed = Duration::from_secs(2);
        assert_eq!(estimate(10, 40, elapsed), " of about 40, about 6 s left");
        assert_eq!(estimate(0, 40, elapsed), "");
        assert_eq!(estimate(50, 40, elapsed), " of about 40, about 0 s left");
    }
}
