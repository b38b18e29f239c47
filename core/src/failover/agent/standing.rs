//! Why an instance may take writes, or may not. Only metrics and the log read this.

use crate::values::Millis;

/// An instance's right to take writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteRight {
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
