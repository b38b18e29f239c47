//! Carries out a [`Deposal`] in the background, so that the promotion does not wait for it.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_client::clock;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::failover::store::{Observation, StoreRequest};
use tenure_core::values::Endpoint;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::deposal::{Deposal, DeposalAction, DeposalLook, FormerState};

/// A driver's connections to the primary before its own instance. Each attempt gets a new value.
pub trait FormerPrimary: Send + 'static {
    /// Reads the instance. For [`DeposalLook::Claimed`], this first claims its connection for
    /// steps.
    ///
    /// # Errors
    /// Any failure other than a refused connection. A retry is safe.
    fn look(
        &mut self,
        look: DeposalLook,
    ) -> impl Future<Output = Result<FormerState, StoreError>> + Send;

    /// Fences the instance and disconnects its clients, on the connection that the latest look has
    /// claimed.
    ///
    /// # Errors
    /// This must fail if that connection has ended, and must not claim another one. The instance's
    /// own agent may have promoted it since. A retry is safe only after another look.
    fn fence(
        &mut self,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Spawns one attempt into the set.
type Spawn = Box<dyn Fn(&mut JoinSet<()>, WriteAccess) + Send + Sync>;

struct Job {
    deposal: Arc<Mutex<Deposal>>,
    spawn: Spawn,
    /// Dropping the set stops the attempt.
    attempt: JoinSet<()>,
}

/// The fence of the primary before this instance. The
/// [`Supervisor`](crate::driver::process::Supervisor) ends it when the instance loses its role.
#[derive(Default)]
pub struct Deposer(Option<Job>);

impl Deposer {
    /// Begins the first attempt, and stops any earlier deposal. `connect` prepares the connections
    /// of one attempt. Must be called within a tokio runtime.
    pub fn begin<F: FormerPrimary>(
        &mut self,
        deposal: Deposal,
        connect: impl Fn() -> F + Send + Sync + 'static,
        access: &WriteAccess,
    ) {
        let deposal = Arc::new(Mutex::new(deposal));
        let shared = Arc::clone(&deposal);
        let spawn: Spawn = Box::new(move |tasks, access| {
            tasks.spawn(attempt(Arc::clone(&shared), connect(), access));
        });
        let mut attempt = JoinSet::new();
        spawn(&mut attempt, access.clone());
        self.0 = Some(Job {
            deposal,
            spawn,
            attempt,
        });
    }

    /// The former primary, if the latest attempt has failed and the next one is due.
    #[must_use]
    pub fn due(&self) -> Option<Endpoint> {
        let deposal = self.0.as_ref()?.deposal.lock();
        let is_due = deposal.is_retry_due(clock::now());
        is_due.then(|| deposal.former().clone())
    }

    /// The repair that begins another attempt. It does nothing unless one is due.
    pub fn retry(&mut self, access: &WriteAccess) {
        if self.due().is_some()
            && let Some(job) = &mut self.0
        {
            job.deposal.lock().retry(clock::now());
            job.attempt = JoinSet::new();
            (job.spawn)(&mut job.attempt, access.clone());
        }
    }

    /// Takes note of a request to the own instance, before it is carried out.
    pub(crate) fn hear(&mut self, request: &StoreRequest) {
        self.0.take_if(|_| Deposal::is_ended_by_request(request));
    }

    /// Takes note of an observation of the own instance.
    pub(crate) fn saw(&mut self, seen: &Observation) {
        self.0
            .take_if(|job| job.deposal.lock().is_ended_by_observation(seen));
    }
}

async fn attempt(
    deposal: Arc<Mutex<Deposal>>,
    mut instance: impl FormerPrimary,
    access: WriteAccess,
) {
    let former = deposal.lock().former().clone();
    loop {
        let action = deposal.lock().next(clock::now());
        let done = match action {
            DeposalAction::Done | DeposalAction::Retry(_) => return,
            DeposalAction::Wait(until) => {
                // The difference is rounded down.
                let left = until.since(clock::now()).0 + 1;
                sleep(std::time::Duration::from_millis(left)).await;
                Ok(())
            }
            DeposalAction::Look(look) => {
                let state = instance.look(look).await;
                state.map(|state| deposal.lock().saw(state, clock::now()))
            }
            DeposalAction::Fence => instance.fence(&access).await.map(|()| {
                tracing::warn!(%former, "fenced the former primary, because its own agent had not done so");
                deposal.lock().fenced();
            }),
        };
        if let Err(why) = done {
            tracing::warn!(%former, %why, "cannot check that the former primary is fenced; the agent keeps \
                trying. If this lasts, check that the database there is down or takes no writes");
            deposal.lock().failed(clock::now());
        }
    }
}
