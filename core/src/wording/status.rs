//! The messages of findings. Each continues a sentence that starts with the service or node.

use crate::Problem;
use std::fmt;

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Access(concern) => concern.fmt(f),
            Self::NoPrimary => write!(f, "has no primary"),
            Self::PrimaryUnhealthy { node, health } => {
                write!(f, "its primary, node {node}, is {health}")
            }
            Self::PrimaryRestarted { assigned, now } => write!(
                f,
                "its primary, node {}, was assigned in incarnation {}, but is now in {now}",
                assigned.node, assigned.incarnation
            ),
            Self::TooFewReplicas { have, need } => {
                write!(f, "{have} replica(s) in sync of {need} wanted")
            }
            Self::TooFewPeers { have, need } => {
                write!(f, "{have} healthy peer(s) of {need} needed")
            }
            Self::TooFewHoldersToWrite { have, need } => {
                write!(f, "{have} healthy holder(s), a write needs {need}")
            }
            Self::TooFewHolders { have, need } => {
                write!(f, "{have} healthy holder(s) for {need} copies")
            }
            Self::InstancesFailing(count) => write!(f, "{count} instance(s) failing"),
            Self::InstanceWarns { node, warning } => write!(f, "{node}: {warning}"),
            Self::NotActive { lifecycle, reason } => match reason.as_str() {
                "" => write!(f, "is {}", super::stage(*lifecycle)),
                reason => write!(f, "is {} ({reason})", super::stage(*lifecycle)),
            },
        }
    }
}
