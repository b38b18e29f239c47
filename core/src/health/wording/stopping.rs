//! The messages of `tenure cluster may-stop`.

use crate::health::stopping::StopObstacle;
use crate::values::grammar::{agreeing, counted};
use std::fmt::{self, Display, Formatter};

impl Display for StopObstacle {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Finding(finding) => finding.fmt(f),
            Self::Quorum { server, left, need } => write!(
                f,
                "A quorum needs {}, but stopping server {server} would leave {left} that {} healthy and up to date. Run \
                 `tenure raft status` to check the other servers.",
                counted(need, "server"),
                agreeing(left, "is", "are")
            ),
            Self::NoWrites { service, node } => write!(
                f,
                "{service} would take no writes. Run `tenure what-if node lost {node}` to see why."
            ),
            Self::LastProxy { service, node } => write!(
                f,
                "{node} has the only working proxy for {service}, so its clients could not connect. Run a proxy on \
                 another machine first."
            ),
            Self::SwitchoverPending { service, from } => write!(
                f,
                "The primary of {service} has yet to move away from {from}, which is out of service. Wait for that \
                 switchover, or cancel it with `tenure node activate {from}`."
            ),
            Self::ItemsUnavailable {
                service,
                node,
                unreadable,
                unwritable,
            } => write!(
                f,
                "Without {node}, {} of {service} could not be written, and {unreadable} could not be read. Move its \
                 copies to other nodes first, with `tenure node drain {node}`.",
                counted(unwritable, "item")
            ),
            Self::TooFewInstances {
                service,
                node,
                left,
                need,
            } => write!(
                f,
                "{service} needs {}, but stopping {node} would leave {left}.",
                counted(need, "healthy instance")
            ),
        }
    }
}
