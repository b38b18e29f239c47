//! The error messages for refused requests about copies.

use crate::copies::{CopiesRefusal, Counted, ITEM_NAME_BYTES_MAX, NameFault, Obstacles};
use crate::values::NodeId;
use crate::values::grammar::{counted, listed};
use std::fmt;

#[expect(
    clippy::too_many_lines,
    reason = "a table with one row for each refusal"
)]
impl fmt::Display for CopiesRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::BadName(fault) => write!(f, "invalid item name: {fault}"),
            Self::NoSuchItem(item) => write!(
                f,
                "item {item:?} does not exist; place it first",
                item = item.as_str()
            ),
            Self::NoSuchNode(node) => write!(
                f,
                "the node with id {node} stores no copies for this service"
            ),
            Self::NodeKnown(node) => write!(f, "the node with id {node} is known already"),
            Self::NodeTakesNone(node) => {
                write!(
                    f,
                    "the node with id {node} is lost or draining, and takes no new copies"
                )
            }
            Self::NotACopy { item, node } => {
                write!(
                    f,
                    "the node with id {node} was never given a copy of {item}"
                )
            }
            Self::AlreadyACopy { item, node } => {
                write!(f, "the node with id {node} has a copy of {item} already")
            }
            Self::Changed {
                item,
                expected,
                actual,
            } => write!(
                f,
                "{item} has changed (expected version {expected}, found {actual}); read it again before you retry"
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
                "the checksum of {item} at version {version} differs, so the copy does not have the same data"
            ),
            Self::ChecksumLength { given, expected } => write!(
                f,
                "the checksum has {}, but must have {expected} (1 to 32 in a first report)",
                counted(given, "byte")
            ),
            Self::NothingToCompare(item) => write!(f, "no checksum of {item} was ever reported"),
            Self::TooFewCopies { item, have, need } => write!(
                f,
                "the write of {item} reached {}, but must reach {need}",
                counted(have, "storage node")
            ),
            Self::TooMany { what, given, max } => {
                write!(f, "there are {given} {what}, but at most {max} are allowed")
            }
            Self::BadWanted(wanted) => {
                write!(
                    f,
                    "the number of copies must be between 1 and 16, not {wanted}"
                )
            }
            Self::CopyNeeded { item, node } => write!(
                f,
                "{item} would have too few up-to-date copies without the one on the node with id {node}"
            ),
            Self::WouldLeaveTooFew { node, obstacles } => obstructed(f, *node, obstacles),
        }
    }
}

fn obstructed(f: &mut fmt::Formatter<'_>, node: NodeId, obstacles: &Obstacles) -> fmt::Result {
    write!(
        f,
        "without the node with id {node}, {} would have too few up-to-date copies, including {}",
        counted(obstacles.count, "item"),
        listed(&obstacles.first)
    )
}

impl fmt::Display for NameFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(f, "it is empty"),
            Self::TooLong(bytes) => write!(
                f,
                "it has {bytes} bytes, but at most {ITEM_NAME_BYTES_MAX} are allowed"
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
