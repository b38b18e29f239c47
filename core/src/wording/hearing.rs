//! The sentences about how recently the leader heard a node.

use crate::{Millis, controller::Hearing};
use std::fmt;

impl Hearing {
    /// What is wrong with the node, one sentence each. Each continues a sentence that begins with the
    /// node's name.
    #[must_use]
    pub fn troubles(&self) -> Vec<String> {
        let mut troubles = Vec::new();
        let silent = seconds(self.silent);
        if self.lost && self.known {
            troubles.push(format!("was last heard from {silent} ago"));
        } else if self.lost {
            troubles.push(format!(
                "has not been heard from since the leader was elected {silent} ago"
            ));
        }
        if let Some(ago) = self.doubled {
            let ago = seconds(ago);
            troubles.push(format!(
                "another agent tried to speak for it {ago} ago and was refused: two agents have this node \
                 name, or a copied state folder; give each its own"
            ));
        }
        troubles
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
