//! The sentences for the steps and the blockers of a topology's plan.

use crate::state::topology::{Obstacle, PlanBlocker, PlanStep};
use crate::values::grammar::counted;
use std::fmt;

impl fmt::Display for PlanStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => write!(f, "{unknown}"),
            Self::AddNode { node } => write!(f, "add node {node}"),
            Self::ChangeNode { node } => write!(f, "change node {node}"),
            Self::RemoveNode { node } => write!(f, "remove node {node}"),
            Self::AddService { service, kind } => write!(f, "add service {service} ({kind})"),
            Self::ChangePolicy { service } => write!(f, "change policy of {service}"),
            Self::RemoveService { service } => write!(f, "remove service {service}"),
            Self::AddInstance { service, node } => write!(f, "add {service} on {node}"),
            Self::ChangeInstance { service, node } => write!(f, "change {service} on {node}"),
            Self::RemoveInstance { service, node } => {
                write!(f, "remove {service} from {node}")
            }
            Self::FirstPrimary { service, node } => {
                write!(f, "make {node} the first primary of {service}")
            }
        }
    }
}

impl fmt::Display for PlanBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => write!(f, "{unknown}"),
            Self::Unchanged { subject, why } => {
                write!(f, "{subject} is left out of the plan, because {why}")
            }
            Self::FirstPrimary { service, node, why } => {
                write!(
                    f,
                    "{node} cannot be the first primary of {service}, because {why}"
                )
            }
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuchNode => write!(f, "there is no such node"),
            Self::NodeUnavailable { lifecycle } => {
                write!(f, "the node is {}", super::stage(*lifecycle))
            }
            Self::KindFixed { from, to } => write!(
                f,
                "it is of kind {from} and the kind cannot be changed. Remove it first to make it {to}"
            ),
            Self::KindWithoutPrimary { kind } => {
                write!(f, "a service of kind {kind} has no primary")
            }
            Self::NoInstance => write!(f, "it has no instance of that service"),
            Self::NeverPrimary => write!(f, "its preference there is 0, which means never"),
            Self::HadPrimary => f.write_str(
                "the service had a primary before, so the file may be out of date. \
                 Name the node that has the data with `tenure service start`",
            ),
            Self::PinnedDown { reason } => write!(f, "the node is pinned down ({reason})"),
            Self::RemovalNotAsked => {
                write!(f, "it is not in the file, and --remove was not given")
            }
            Self::AgentRuns => write!(f, "an agent runs it. Stop that agent first"),
            Self::IsPrimary => write!(f, "it is the primary. Run `tenure switchover` first"),
            Self::HasCopies { copies } => {
                write!(
                    f,
                    "it stores {}. Drain its node first",
                    counted(copies, "copy")
                )
            }
            Self::HasItems { items } => write!(
                f,
                "it has {}. Remove the items first",
                counted(items, "item")
            ),
            Self::NodeActive => write!(f, "it is active. Drain it first"),
            Self::NamedByService => write!(f, "a service in the file names it"),
            Self::PrimaryOf { service } => write!(f, "it is the primary of {service}"),
            Self::StorageNodeOf { service } => write!(f, "it stores copies of {service}"),
        }
    }
}
