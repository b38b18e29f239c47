//! The evaluated state of a replica. The health, the forecasts and the metrics all count replicas
//! by it.

use crate::values::{Millis, NodeName};
use serde::{Deserialize, Serialize};

/// One replica, by the heartbeats that the leader hears now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    pub node: NodeName,
    pub state: ReplicaState,
    pub lag: Lag,
}

/// How long a write of the primary takes to reach a replica. A part is None until the leader has
/// measured it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lag {
    /// Until the replica has received the write, and can acknowledge it.
    pub received: Option<Millis>,
    /// Until a client can read the write there. A failover to this replica takes that much longer.
    pub applied: Option<Millis>,
}

/// What a replica contributes to the redundancy of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// It has caught up, and the primary's writes keep arriving.
    InSync,
    /// The primary's writes arrive, but it may lack older ones. Or it is a standby that is not
    /// ready.
    Syncing,
    /// Its link is up, but writes arrive later than the policy `max_lag` allows.
    Behind,
    /// The primary's writes arrive, but its definitions or rows differ from the primary's.
    Differs,
    /// It follows the primary without acknowledging.
    Reader,
    /// It does not replicate from the primary.
    Unlinked,
    /// The leader does not hear its agent.
    Unknown,
}
