//! What a shell runs on in the model world.

use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::shell::Host;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Observation, StoreRequest};
use tenure_core::values::{Endpoint, Millis, Moment};

/// Stands in for the clock and the supervisor. The world watches the process, and sends the test
/// writes.
#[derive(Debug, Clone, Default)]
pub struct SimulatedHost {
    pub(crate) now: Moment,
    pub(crate) stalled: Millis,
    /// After a promotion: the fence of the primary before.
    pub deposal: Option<Deposal>,
}

impl SimulatedHost {
    /// The former primary, if an attempt to fence it has failed and the next one is due.
    #[must_use]
    pub fn deposal_due(&self) -> Option<Endpoint> {
        let deposal = self.deposal.as_ref()?;
        let is_due = deposal.is_retry_due(self.now);
        is_due.then(|| deposal.former().clone())
    }

    /// Lets the deposal make its next attempt.
    pub fn retry_deposal(&mut self) {
        if let Some(deposal) = &mut self.deposal {
            deposal.retry(self.now);
        }
    }

    pub(crate) fn saw(&mut self, seen: &Observation) {
        self.deposal
            .take_if(|deposal| deposal.is_ended_by_observation(seen));
    }
}

impl<N> Host<N> for SimulatedHost {
    fn now(&self) -> Moment {
        self.now
    }

    /// No disk is slow here, so a new agent gets the notes of its predecessor's memory.
    fn save(&mut self, _: &N) {}

    fn stalled(&mut self) -> Millis {
        self.stalled
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.deposal
            .take_if(|_| Deposal::is_ended_by_request(request));
        Ok(())
    }

    fn fulfilled(&mut self, _: &StoreRequest) {}
}
