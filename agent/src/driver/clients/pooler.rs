//! Pauses the poolers for a switchover, and resumes them until that has succeeded.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_client::store::StoreError;
use tenure_core::values::{Endpoint, ServiceName};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::driver::process::program::run_to_success;
use crate::driver::settings::program;
use crate::driver::{DriverFuture, SettingsError};

/// The pause after a resume or a check that has failed.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The pause after a check that has passed. A pooler logs each login.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// A program between the applications and the database that can hold its clients back. Each future
/// may be dropped at any time.
pub trait Pooler: std::fmt::Debug + Send + Sync {
    /// Returns once no transaction is open, and none can begin.
    fn pause(&self) -> DriverFuture<'_, Result<(), StoreError>>;

    /// Lets the clients go on. It succeeds too if they are not held back.
    fn resume<'a>(
        &'a self,
        primary: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Result<(), StoreError>>;

    /// Tries whether the agent may do both, and changes nothing.
    fn check(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }
}

/// The operator's programs `pause` and `resume`.
#[derive(Debug)]
pub struct PoolerPrograms {
    service: ServiceName,
    pause: Vec<String>,
    resume: Vec<String>,
}

impl PoolerPrograms {
    /// Checks the two settings. None if neither is set.
    ///
    /// # Errors
    /// [`SettingsError`] names the key and the right form. A retry cannot help.
    pub fn parse(
        service: &ServiceName,
        pause: Option<Vec<String>>,
        resume: Option<Vec<String>>,
    ) -> Result<Option<Arc<dyn Pooler>>, SettingsError> {
        match (pause, resume) {
            (None, None) => Ok(None),
            (Some(pause), Some(resume)) => Ok(Some(Arc::new(Self {
                service: service.clone(),
                pause: program("pause", pause)?,
                resume: program("resume", resume)?,
            }))),
            (Some(_), None) | (None, Some(_)) => {
                let why = "only one of pause and resume is set. Set both or neither";
                Err(SettingsError(why.to_owned()))
            }
        }
    }

    async fn run(&self, argv: &[String], primary: Option<&Endpoint>) -> Result<(), StoreError> {
        let mut environment = vec![("TENURE_SERVICE", self.service.to_string())];
        environment.extend(primary.map(|primary| ("TENURE_PRIMARY", primary.to_string())));
        run_to_success(argv, &environment, Duration::MAX).await
    }
}

impl Pooler for PoolerPrograms {
    fn pause(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(self.run(&self.pause, None))
    }

    fn resume<'a>(
        &'a self,
        primary: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Result<(), StoreError>> {
        Box::pin(self.run(&self.resume, primary))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chore {
    Resume,
    Check,
}

/// All poolers of a service, as one agent knows them.
#[derive(Debug, Default)]
pub struct Poolers {
    all: Vec<Arc<dyn Pooler>>,
    /// The timeout of each call.
    within: Duration,
    /// What `resume` is told.
    pub(super) primary: Option<Endpoint>,
    /// When they must be resumed. None unless they may be paused.
    resume_at: Option<Instant>,
    check_at: Option<Instant>,
    /// At most one chore.
    running: JoinSet<(Chore, Result<(), StoreError>)>,
    /// Whether the running resume began after the latest reason for one.
    is_resume_current: bool,
    failure: Option<String>,
}

impl Poolers {
    /// `may_be_paused` is from the journal of the agent before.
    #[must_use]
    pub fn new(all: Vec<Arc<dyn Pooler>>, within: Duration, may_be_paused: bool) -> Self {
        let mut poolers = Self {
            all,
            within,
            ..Self::default()
        };
        if may_be_paused {
            poolers.resume_at(Instant::now());
        }
        poolers
    }

    /// Whether a resume has yet to succeed. The journal must keep this.
    #[must_use]
    pub fn may_be_paused(&self) -> bool {
        self.resume_at.is_some()
    }

    /// A pooler that does not pause costs its clients an error, which is no reason to keep the
    /// primary where it is. One client that is idle in a transaction is enough for that.
    pub(super) async fn pause(&mut self, within: Duration) {
        // A late resume would end this pause.
        self.running.shutdown().await;
        let pausing = Vec::from_iter(self.all.iter().map(|pooler| pooler.pause()));
        if let Err(why) = all_within(pausing, "the pause", within.min(self.within)).await {
            tracing::info!(%why, "a pooler has not paused, so its clients may get errors in this switchover");
        }
    }

    pub(super) fn resume_at(&mut self, at: Instant) {
        self.resume_at = (!self.all.is_empty()).then_some(at);
        self.is_resume_current = false;
    }

    /// Resumes them, if they may be paused.
    pub(super) fn resume_now(&mut self) {
        if self.may_be_paused() {
            self.resume_at(Instant::now());
        }
        self.tend();
    }

    /// Takes in the result of a chore, and begins the next if one is due.
    pub(super) fn tend(&mut self) {
        let now = Instant::now();
        if let Some(Ok((chore, result))) = self.running.try_join_next() {
            self.note(chore, result, now);
        }
        let chore = match self.resume_at {
            _ if self.all.is_empty() || !self.running.is_empty() => return,
            Some(at) if now >= at => Chore::Resume,
            None if self.check_at.is_none_or(|at| now >= at) => Chore::Check,
            Some(_) | None => return,
        };
        self.is_resume_current = true;
        let (all, primary, within) = (self.all.clone(), self.primary.clone(), self.within);
        self.running.spawn(async move {
            let calls = all.iter().map(|pooler| match chore {
                Chore::Resume => pooler.resume(primary.as_ref()),
                Chore::Check => pooler.check(),
            });
            let calls = Vec::from_iter(calls);
            (
                chore,
                all_within(calls, "the call of a pooler", within).await,
            )
        });
    }

    fn note(&mut self, chore: Chore, result: Result<(), StoreError>, now: Instant) {
        let again = result.is_err().then_some(now + AGAIN_AFTER);
        match chore {
            Chore::Resume if self.is_resume_current => self.resume_at = again,
            Chore::Resume => {}
            Chore::Check => self.check_at = again.or(Some(now + CHECK_EVERY)),
        }
        self.failure = result.err().map(|why| match chore {
            Chore::Resume => format!("the pooler may still be paused ({why})"),
            Chore::Check => format!("the agent could not pause the pooler in a switchover ({why})"),
        });
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }
}

/// Makes all calls side by side, so that one which fails keeps none of the others from its end.
async fn all_within(
    calls: Vec<DriverFuture<'_, Result<(), StoreError>>>,
    what: &str,
    within: Duration,
) -> Result<(), StoreError> {
    let ended = timeout(within, join_all(calls)).await;
    let ended = ended.map_err(|_| StoreError::timed_out(what, within))?;
    ended.into_iter().collect()
}
