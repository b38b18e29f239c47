//! Waits for a condition, with a time limit.

use std::time::{Duration, Instant};

use crate::Error;

/// The time limit and the poll interval of a wait.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// The time limit. It must be enough on a busy machine.
    pub bound: Duration,
    /// The first pause between two checks. Later pauses grow.
    pub poll: Duration,
}

impl Wait {
    /// The wait of [`eventually`].
    pub const DEFAULT: Self = Self::seconds(30).every_ms(2);

    /// Polls every 10 ms, for at most `bound` seconds.
    #[must_use]
    pub const fn seconds(bound: u64) -> Self {
        Self {
            bound: Duration::from_secs(bound),
            poll: POLL,
        }
    }

    /// Changes the poll interval.
    #[must_use]
    pub const fn every_ms(self, poll: u64) -> Self {
        Self {
            poll: Duration::from_millis(poll),
            ..self
        }
    }

    /// Polls until `check` succeeds.
    ///
    /// # Errors
    /// [`Error::TooLate`], with the error of the last check.
    pub async fn until<T>(
        self,
        what: impl Into<String>,
        mut check: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, Error> {
        let (began, bound) = (Instant::now(), self.bound);
        loop {
            let last = match check().await {
                Ok(found) => return Ok(found),
                Err(why) => why,
            };
            if began.elapsed() > bound {
                let what = what.into();
                return Err(Error::TooLate { what, bound, last });
            }
            // Fast polling through a long wait would take the processor from the tests beside this
            // one.
            let grown = (began.elapsed() / 5).min(POLL_MAX);
            tokio::time::sleep(self.poll.max(grown)).await;
        }
    }

    /// Polls until `check` returns a value. Returns `None` at the time limit.
    pub async fn find<T>(self, mut check: impl AsyncFnMut() -> Option<T>) -> Option<T> {
        let found = self.until("", async || check().await.ok_or_else(String::new));
        found.await.ok()
    }

    /// Polls until `check` returns a value. Panics at the time limit.
    pub async fn eventually<T>(self, what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
        let found = self.find(check).await;
        found.unwrap_or_else(|| panic!("not within {:?}: {what}", self.bound))
    }
}

const POLL: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(100);

/// [`Wait::until`], polling every 10 ms.
pub async fn until<T>(
    what: impl Into<String>,
    bound: Duration,
    check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Error> {
    Wait { bound, poll: POLL }.until(what, check).await
}

/// [`Wait::eventually`], with [`Wait::DEFAULT`].
pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    Wait::DEFAULT.eventually(what, check).await
}
