//! The words for how recently the leader heard a node.

use crate::failover::controller::Hearing;
use crate::values::Millis;
use std::fmt;

impl fmt::Display for Hearing {
    /// For a table: how long ago the agent was heard, and `LOST` if that is too long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.lost, self.known) {
            (true, true) => write!(f, "LOST, {} ago", self.silent),
            (true, false) => f.write_str("LOST"),
            (false, true) if self.silent < Millis(2_000) => f.write_str("now"),
            (false, true) => write!(f, "{} ago", self.silent),
            (false, false) => f.write_str("not yet"),
        }
    }
}
