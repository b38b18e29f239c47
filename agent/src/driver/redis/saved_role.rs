//! What the agent must still know of an instance after the agent was restarted: the run id of its process,
//! and the role of that run. If another run answers then, the instance was restarted too.

use serde::{Deserialize, Serialize};

/// The role that the instance was last given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AssignedRole {
    Primary,
    /// The instance gets its data from a primary.
    Replica,
}

/// The run id of a process, and the role that the agent gave it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedRole {
    pub(super) assigned: AssignedRole,
    pub(super) run: String,
    /// As primary: how many replicas a write needs.
    pub(super) acks: Option<u32>,
}
