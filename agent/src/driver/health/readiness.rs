//! Checks now what only a failover would show otherwise (promise 10), and that no other agent has
//! the instance (promise 11).

use std::time::Duration;

use tenure_core::failover::store::Observation;
use tenure_core::records::{Health, Unfit};
use tenure_core::values::Note;
use tokio::time::Instant;

use crate::driver::net::{ConnectionError, Denial};
use tenure_client::store::{StoreError, warn};

/// How often a driver checks.
const EVERY: Duration = Duration::from_secs(4);

/// The name by which an agent marks the instance that it manages. The mark ends with the agent's
/// connection.
pub const MARK: &str = "tenure-agent";
const TAKEN: &str = "another agent manages the store at this endpoint. Give this agent the address of its own store";

/// The result of the latest check.
#[derive(Debug, Default)]
pub struct Readiness {
    checked_at: Option<Instant>,
    /// Why the agent could not change the instance's role.
    pub unfit: Option<String>,
    /// Whether another agent has marked the instance, and this one has never acted on it.
    pub is_taken: bool,
    /// A digest of who may log in, if the store does not replicate that.
    pub logins: Option<String>,
}

impl Readiness {
    /// Whether a check is due. If so, the next one is due after the interval.
    pub fn begin(&mut self) -> bool {
        let is_due = self.checked_at.is_none_or(|at| at.elapsed() >= EVERY);
        if is_due {
            self.checked_at = Some(Instant::now());
        }
        is_due
    }

    /// Notes that a new connection failed. Open connections outlive a change of the password, so
    /// only a new one shows it.
    pub fn not_connected(&mut self, error: &ConnectionError) {
        if matches!(error, ConnectionError::Denied(Denial::Login(_))) {
            self.unfit = Some(format!(
                "the agent cannot open new connections, because {error}"
            ));
        }
    }

    /// Refuses to act on the instance of another agent.
    pub fn allows(&self) -> Result<(), StoreError> {
        match self.is_taken {
            true => Err(StoreError::Blocked(TAKEN.to_owned())),
            false => Ok(()),
        }
    }

    /// Adds the result to an observation.
    pub fn report(&self, seen: &mut Observation) {
        warn(seen, self.unfit.clone());
        if self.is_taken {
            warn(seen, Some(TAKEN.to_owned()));
            seen.health = Health::Failing;
        }
        if self.unfit.is_some() {
            seen.facts.unfit = Some(Unfit::Rights);
        }
        seen.facts.logins = self.logins.as_deref().map(Note::truncated);
    }
}
