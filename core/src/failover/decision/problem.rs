//! What is wrong with the heartbeats of a node.

use crate::values::Millis;
use serde::{Deserialize, Serialize};

/// What is wrong with the heartbeats of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum NodeProblem {
    /// The agent has been silent for longer than its lease.
    Silent { silent: Millis },
    /// The leader has not heard the agent since its election, `silent` ago.
    NeverHeard { silent: Millis },
    /// The leader refused a second agent that spoke for the node.
    SecondAgent { ago: Millis },
    /// The node is primary of a service that the restored log lacks.
    LostService,
}
