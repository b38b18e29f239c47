//! The error messages for refused requests about copies.

use crate::NodeId;
use crate::copies::{CopiesRefusal, Counted, ITEM_NAME_BYTES_MAX, NameFault, Obstacles};
use std::fmt;

impl fmt::Display for CopiesRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::BadName(fault) => write!(f, "invalid item name: {fault}"),
            Self::NoSuchItem(item) => write!(
                f,
                "item {item:?} does not exist: place it first",
                item = item.as_str()
            ),
            Self::NoSuchNode(node) => write!(f, "node {node} holds no copies for this service"),
            Self::NodeKnown(node) => write!(f, "node {node} is known already"),
            Self::NodeTakesNone(node) => {
                write!(f, "node {node} is lost or drains and takes no new copies")
            }
            Self::NotACopy { item, node } => {
                write!(f, "node {node} was never given a copy of {item}")
            }
            Self::AlreadyACopy { item, node } => {
                write!(f, "node {node} has a copy of {item} already")
            }
            Self::Changed {
                item,
                expected,
                actual,
            } => write!(
                f,
                "{item} has changed (expected version {expected}, is {actual}): read it again before you retry"
            ),
            Self::OldVersion {
                item,
                given,
                actual,
            } => write!(
                f,
                "version {given} of {item} is not the current one, which is {actual}"
            ),
            Self::ChecksumDiffers { item, version } => write!(
                f,
                "the checksum of {item} at version {version} differs: the copy does not have the same data"
            ),
            Self::ChecksumLength { given, expected } => write!(
                f,
                "the checksum has {given} bytes, {expected} are expected (1 to 32 in a first report)"
            ),
            Self::NothingToCompare(item) => write!(f, "no checksum of {item} was ever reported"),
            Self::TooFewCopies { item, have, need } => write!(
                f,
                "the write of {item} reached {have} copies, but must reach {need}"
            ),
            Self::TooMany { what, given, max } => {
                write!(f, "{given} {what}, at most {max} are allowed")
            }
            Self::BadWanted(wanted) => {
                write!(f, "{wanted} copies are out of range: ask for 1 to 16")
            }
            Self::CopyNeeded { item, node } => write!(
                f,
                "{item} would have too few fresh copies without the one on node {node}"
            ),
            Self::WouldLeaveTooFew { node, obstacles } => obstructed(f, *node, obstacles),
        }
    }
}

fn obstructed(f: &mut fmt::Formatter<'_>, node: NodeId, obstacles: &Obstacles) -> fmt::Result {
    write!(
        f,
        "without node {node}, {} item(s) would have too few fresh copies:",
        obstacles.count
    )?;
    obstacles
        .first
        .iter()
        .try_for_each(|item| write!(f, " {item}"))
}

impl fmt::Display for NameFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(f, "it is empty"),
            Self::TooLong(bytes) => write!(
                f,
                "it has {bytes} bytes, at most {ITEM_NAME_BYTES_MAX} are allowed"
            ),
            Self::Control(at) => write!(f, "there is a control character at byte {at}"),
        }
    }
}

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Items => "items",
            Self::Reports => "reports",
            Self::Checksums => "checksums",
            Self::Copies => "copies of one item",
            Self::Nodes => "nodes for one item",
            Self::StorageNodes => "nodes that store copies of one service",
        })
    }
}
