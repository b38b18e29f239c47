//! What the agent must know of an instance after its own restart: the run of the server, its role, and the
//! number of its data. A comparison that was not reported yet is kept too.

use serde::{Deserialize, Serialize};

use super::super::store::RejoinResult;

/// The role that the instance was last given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AssignedRole {
    /// The instance is primary. `acks` replicas must have a write before the write is acknowledged.
    Primary { acks: u32 },
    /// The instance gets its data from a primary.
    Replica,
}

impl AssignedRole {
    pub(super) fn is_primary(self) -> bool {
        matches!(self, Self::Primary { .. })
    }
}

/// A server process, and the role that the agent gave it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedRole {
    /// None before the first role.
    pub(super) assigned: Option<AssignedRole>,
    /// Identifies the server process, so that the agent notices a restart.
    pub(super) run: String,
    /// Identifies the instance's data in reports to the core; never 0.
    #[serde(deserialize_with = "not_zero")]
    pub(super) number: u64,
    /// The comparison with the primary's data that the agent has not reported yet.
    pub(super) verdict: Option<RejoinResult>,
}

fn not_zero<'de, D: serde::Deserializer<'de>>(number: D) -> Result<u64, D::Error> {
    std::num::NonZeroU64::deserialize(number).map(u64::from)
}
