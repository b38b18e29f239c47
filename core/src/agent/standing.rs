//! Why an instance may take writes, or may not. Only metrics read this.

use super::Agent;
use crate::{Millis, Moment, ServiceName};

/// An instance's right to take writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// A leader's grant allows writes for this much longer.
    Leased(Millis),
    /// Only the pledges of the other instances allow writes, for this much longer.
    Pledged(Millis),
    /// The instance is primary, but its lease and all pledges have expired.
    Expired,
    /// The instance is primary, but the leader wants it to stop.
    Deposed,
    /// The instance is not primary.
    Idle,
}

impl Agent {
    /// The standing of a service's instance now.
    #[must_use]
    pub fn standing(&self, service: &ServiceName, now: Moment) -> Standing {
        let instance = self.instances.get(service);
        let Some(instance) = instance.filter(|it| it.primary_state.writes_in().is_some()) else {
            return Standing::Idle;
        };
        let left = instance.may_write_until().since(now);
        match instance.primary_by(now) {
            Some(_) if now < instance.leased_until => Standing::Leased(left),
            Some(_) => Standing::Pledged(left),
            None if instance.is_wanted_primary() => Standing::Expired,
            None => Standing::Deposed,
        }
    }
}
