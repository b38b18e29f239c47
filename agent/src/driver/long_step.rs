//! A step that outlasts one call, such as a start, the save of a tail or a copy of all data.
//!
//! The work runs in a task of its own, so a request that waits for it may be cancelled and
//! repeated. Its [state](LongStepState) is one of the facts, and the plan decides from that whether
//! to begin, wait or go on.
//!
//! The task ends with the agent. A destructive step is resumed through the journal: after a restart
//! the plan sees an open intent beside [`LongStepState::Idle`], and plans the step again. The plan
//! finds any other step again from the facts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::grammar;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// One kind of long step. `K` says which work is wanted, and `T` is its result. Dropping this value
/// stops the work.
#[derive(Debug)]
pub struct LongStep<K, T> {
    pauses: ExponentialBuilder,
    backoff: ExponentialBackoff,
    latest: Option<Work<K, T>>,
}

/// What a long step has come to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LongStepState<K, T> {
    /// This process of the agent has not begun the step, or has forgotten it.
    Idle,
    /// The work is running.
    Running {
        /// Which work.
        key: K,
        /// How many bytes it has moved so far.
        bytes: u64,
    },
    /// The work has succeeded.
    Done {
        /// Which work.
        key: K,
        /// Its result.
        output: T,
    },
    /// The work has failed.
    Failed {
        /// Which work.
        key: K,
        /// Why.
        error: StoreError,
        /// Whether the pause before the next try is over.
        is_retry_due: bool,
    },
}

/// Counts the bytes that a long step has moved. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct StepProgress(Arc<AtomicU64>);

impl StepProgress {
    /// Adds to the count.
    pub fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Replaces the count.
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// The count.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Work<K, T> {
    key: K,
    progress: StepProgress,
    task: JoinHandle<()>,
    ends: oneshot::Receiver<Ended<T>>,
    ended: Option<Ended<T>>,
    began: Instant,
    /// The pause before the same work may begin again.
    pause: Duration,
}

#[derive(Debug)]
struct Ended<T> {
    result: Result<T, StoreError>,
    at: Instant,
}

impl<K, T> Drop for Work<K, T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<K, T> Work<K, T> {
    fn poll(&mut self) {
        if self.ended.is_none() {
            self.ended = match self.ends.try_recv() {
                Ok(ended) => Some(ended),
                Err(TryRecvError::Closed) => Some(panicked()),
                Err(TryRecvError::Empty) => None,
            };
        }
    }

    /// The pause after a failure counts from its end, because a step may fail only after minutes.
    fn may_begin_again(&self) -> bool {
        match &self.ended {
            None => false,
            Some(Ended { result: Ok(_), .. }) => self.began.elapsed() >= self.pause,
            Some(Ended { result: Err(_), at }) => at.elapsed() >= self.pause,
        }
    }
}

fn panicked<T>() -> Ended<T> {
    Ended {
        result: Err(std::io::Error::other("the task of the step has panicked").into()),
        at: Instant::now(),
    }
}

impl<K: Clone + PartialEq, T: Clone + Send + 'static> LongStep<K, T> {
    /// The pause between two tries of the same work doubles from `first_pause` to `longest_pause`.
    #[must_use]
    pub fn new(first_pause: Duration, longest_pause: Duration) -> Self {
        let pauses = ExponentialBuilder::new()
            .with_min_delay(first_pause)
            .with_max_delay(longest_pause)
            .without_max_times();
        Self {
            pauses,
            backoff: pauses.build(),
            latest: None,
        }
    }

    /// What the step has come to. This does not wait.
    pub fn state(&mut self) -> LongStepState<K, T> {
        let Some(work) = &mut self.latest else {
            return LongStepState::Idle;
        };
        work.poll();
        let key = work.key.clone();
        match work.ended.as_ref().map(|ended| ended.result.clone()) {
            None => LongStepState::Running {
                key,
                bytes: work.progress.bytes(),
            },
            Some(Ok(output)) => LongStepState::Done { key, output },
            Some(Err(error)) => LongStepState::Failed {
                key,
                error,
                is_retry_due: work.may_begin_again(),
            },
        }
    }

    /// Whether [`Self::begin`] would begin this work now.
    pub fn is_due(&mut self, key: &K) -> bool {
        let Some(work) = self.latest.as_mut().filter(|work| work.key == *key) else {
            return true;
        };
        work.poll();
        work.may_begin_again()
    }

    /// Begins the work, unless it is running or its pause is not over. Other work is stopped.
    /// Returns whether it has begun. Must be called within a tokio runtime.
    pub fn begin<F>(
        &mut self,
        key: K,
        access: &WriteAccess,
        work: impl FnOnce(StepProgress, WriteAccess) -> F,
    ) -> bool
    where
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        if !self.is_due(&key) {
            return false;
        }
        if self.latest.take().is_none_or(|work| work.key != key) {
            self.reset_pause();
        }
        let progress = StepProgress::default();
        let (tell, ends) = oneshot::channel();
        let working = work(progress.clone(), access.clone());
        let task = tokio::spawn(async move {
            let result = working.await;
            let at = Instant::now();
            let _forgotten = tell.send(Ended { result, at });
        });
        self.latest = Some(Work {
            key,
            progress,
            task,
            ends,
            ended: None,
            began: Instant::now(),
            pause: self.backoff.next().unwrap_or_default(),
        });
        true
    }

    /// Waits for running work, at most for `time_limit`. May be cancelled and called again.
    pub async fn wait(&mut self, time_limit: Duration) -> LongStepState<K, T> {
        if let Some(work) = self.latest.as_mut().filter(|work| work.ended.is_none())
            && let Ok(ended) = timeout(time_limit, &mut work.ends).await
        {
            work.ended = Some(ended.unwrap_or_else(|_| panicked()));
        }
        self.state()
    }

    /// Returns the result of the work. Unless it has succeeded before, this begins it and waits for
    /// `time_limit`. `activity` follows "the agent is", as in "saving the writes that exist only on
    /// this instance".
    ///
    /// # Errors
    /// [`StoreError::UnderWay`] with the progress, if the work takes longer. A retry waits for the
    /// same work. Any other error says why the work has failed, and a retry repeats that error
    /// until the pause is over.
    pub async fn run<F>(
        &mut self,
        key: K,
        activity: &str,
        time_limit: Duration,
        access: &WriteAccess,
        work: impl FnOnce(StepProgress, WriteAccess) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        if !matches!(self.state(), LongStepState::Done { key: done, .. } if done == key) {
            self.begin(key, access, work);
        }
        let bytes = match self.wait(time_limit).await {
            LongStepState::Done { output, .. } => return Ok(output),
            LongStepState::Failed { error, .. } => return Err(error),
            LongStepState::Running { bytes, .. } => bytes,
            LongStepState::Idle => 0,
        };
        let what = format!("the agent is {activity} ({} so far)", grammar::size(bytes));
        Err(StoreError::UnderWay { what })
    }

    /// Makes the pause after the next try the shortest again.
    pub fn reset_pause(&mut self) {
        self.backoff = self.pauses.build();
    }

    /// Stops the work, and forgets its result.
    pub fn forget(&mut self) {
        self.latest = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);

    async fn run(
        step: &mut LongStep<u8, u8>,
        key: u8,
        takes: Duration,
        result: Option<u8>,
    ) -> Result<u8, StoreError> {
        let work = |progress: StepProgress, _| async move {
            progress.add(2_048);
            tokio::time::sleep(takes).await;
            result.ok_or(StoreError::Blocked("no".to_owned()))
        };
        let access = WriteAccess::for_operator();
        step.run(key, "copying", PAUSE / 2, &access, work).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_waits_for_the_same_work_and_hears_its_progress() {
        let mut step = LongStep::new(PAUSE, PAUSE * 8);
        let first = run(&mut step, 1, PAUSE * 3 / 4, Some(7)).await;
        let progress = format!("the agent is copying ({} so far)", grammar::size(2_048));
        assert_eq!(first, Err(StoreError::UnderWay { what: progress }));
        assert_eq!(run(&mut step, 1, Duration::ZERO, Some(8)).await, Ok(7));
        tokio::time::sleep(PAUSE * 9).await;
        assert_eq!(run(&mut step, 1, Duration::ZERO, Some(8)).await, Ok(7));
        assert_eq!(run(&mut step, 2, Duration::ZERO, Some(8)).await, Ok(8));
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_after_a_failure_doubles() {
        let mut step = LongStep::new(PAUSE, PAUSE * 8);
        for pause in [PAUSE, PAUSE * 2, PAUSE * 4] {
            assert!(run(&mut step, 1, Duration::ZERO, None).await.is_err());
            tokio::time::sleep(pause * 9 / 10).await;
            assert!(run(&mut step, 1, Duration::ZERO, Some(7)).await.is_err());
            tokio::time::sleep(pause / 5).await;
            assert!(step.is_due(&1));
        }
        assert_eq!(run(&mut step, 1, Duration::ZERO, Some(7)).await, Ok(7));
    }
}
