//! The sentences for the holds of a topology's plan.

use crate::decision::{Obstacle, PlanHold};
use std::fmt;

impl fmt::Display for PlanHold {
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
            Self::PinnedDown { reason } => write!(f, "the node is pinned down ({reason})"),
            Self::RemovalNotAsked => {
                write!(
                    f,
                    "not in the topology; kept, because removal was not requested"
                )
            }
            Self::IsPrimary => write!(f, "it is the primary; make another one primary first"),
            Self::HasCopies { copies } => {
                write!(f, "it holds {copies} copies; drain its node first")
            }
            Self::HasItems { items } => write!(f, "it has {items} items; remove them first"),
            Self::NodeActive => write!(f, "it is active; drain it first"),
            Self::NamedByService => write!(f, "a service of the topology names it"),
            Self::PrimaryOf { service } => write!(f, "it is the primary of {service}"),
            Self::HolderOf { service } => write!(f, "it holds copies of {service}"),
        }
    }
}
