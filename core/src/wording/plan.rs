//! The sentences for the steps and the holds of a topology's plan.

use crate::decision::{Obstacle, PlanBlocker, PlanStep};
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
                write!(f, "remove instance of {service} on node {node}")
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
            Self::Unchanged { subject, why } => write!(f, "{subject}: {why}"),
            Self::FirstPrimary { service, node, why } => {
                write!(
                    f,
                    "{service}: {node} should be its first primary, but {why}"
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
                "it is of kind {from} and the kind is fixed; remove it first to make it {to}"
            ),
            Self::KindWithoutPrimary { kind } => write!(f, "a service of kind {kind} has none"),
            Self::NoInstance => write!(f, "has no instance of it"),
            Self::NeverPrimary => write!(f, "its preference there is 0, which means never"),
            Self::HadPrimary => f.write_str(
                "the service had a primary before, so the file may be outdated: \
                 name the node with the data by `tenure service start`",
            ),
            Self::PinnedDown { reason } => write!(f, "the node is pinned down ({reason})"),
            Self::RemovalNotAsked => {
                write!(
                    f,
                    "not in the topology; kept, because removal was not requested"
                )
            }
            Self::AgentRuns => write!(f, "an agent runs it; stop that agent first"),
            Self::IsPrimary => write!(f, "it is the primary; make another one primary first"),
            Self::HasCopies { copies } => {
                write!(f, "it holds {copies} copies; drain its node first")
            }
            Self::HasItems { items } => write!(f, "it has {items} items; remove them first"),
            Self::NodeActive => write!(f, "it is active; drain it first"),
            Self::NamedByService => write!(f, "a service of the topology names it"),
            Self::PrimaryOf { service } => write!(f, "it is the primary of {service}"),
            Self::StorageNodeOf { service } => write!(f, "it holds copies of {service}"),
        }
    }
}
