//! The sentences about how recently the leader heard a node.

use crate::{Millis, controller::Hearing, decision::NodeProblem};
use std::fmt;

impl fmt::Display for NodeProblem {
    /// Continues a sentence that begins with the node's name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Silent { silent } => write!(f, "was last heard from {} ago", seconds(silent)),
            Self::NeverHeard { silent } => write!(
                f,
                "has not been heard from since the leader was elected {} ago",
                seconds(silent)
            ),
            Self::LostService => write!(
                f,
                "is primary of a service that the restored log lacks, so nothing would replace it; its agent's log names \
                 the service for `tenure service add`"
            ),
            Self::SecondAgent { ago } => write!(
                f,
                "another agent tried to speak for it {} ago and was refused: two agents have this node \
                 name, or a copied state directory; give each its own",
                seconds(ago)
            ),
        }
    }
}

impl fmt::Display for Hearing {
    /// For a table: how long ago the agent was heard, and `LOST` if that is too long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.lost, self.known) {
            (true, true) => write!(f, "LOST, {} ago", seconds(self.silent)),
            (true, false) => f.write_str("LOST"),
            (false, true) if self.silent < Millis(2_000) => f.write_str("now"),
            (false, true) => write!(f, "{} ago", seconds(self.silent)),
            (false, false) => f.write_str("not yet"),
        }
    }
}

fn seconds(span: Millis) -> String {
    format!("{} s", span.0.div_ceil(1_000))
}
