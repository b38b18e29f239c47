//! The pauses that keep writers from seeing an error while the role moves.
//!
//! Redis checks `min-replicas-to-write` before it looks at a pause. So the agent turns that check off during these
//! pauses, and turns it on again before it ends them.

use std::time::Duration;

/// Redis must not end these pauses by itself: it would take writes without replicas, or beside its successor.
pub(crate) const ENDLESS: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Why the agent has paused the instance. Redis does not show a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// A new primary waits for the replicas that a write needs. `min-replicas-to-write` is 0.
    Early,
    /// The orderly fence of a former primary. It shows the fence's number, but `min-replicas-max-lag` is 0.
    Still,
}

impl Pause {
    /// After this time the agent lets Redis refuse writes.
    pub(crate) fn patience(self) -> Duration {
        match self {
            Self::Early => Duration::from_millis(500),
            Self::Still => Duration::from_secs(1),
        }
    }
}
