//! Pins: an operator's decision about a node, which outranks every automatic one.

use crate::values::{NodeId, Note, Revision, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The effect of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum PinKind {
    /// The node keeps its roles. The automation does not take them away.
    #[n(0)] Up,
    /// The node gets no role.
    #[n(1)] Down,
}

impl fmt::Display for PinKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Up => "up",
            Self::Down => "down",
        })
    }
}

/// An operator's decision about a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Pin {
    /// The pinned node.
    #[serde(rename = "node_id")]
    #[n(0)] pub node: NodeId,
    /// Whether the node keeps its roles or gets none.
    #[serde(rename = "pin")]
    #[n(1)] pub kind: PinKind,
    /// When the pin ends. None if it lasts until an operator removes it. The leader proposes the
    /// removal when its own clock has passed this time, because `apply` compares no clocks.
    #[serde(rename = "until_ms")]
    #[n(2)] pub until: Option<Timestamp>,
    /// The operator's reason for the pin.
    #[n(3)] pub reason: Note,
    /// The revision that set the pin.
    #[n(4)] pub modified: Revision,
}

impl Pin {
    /// The reason of the pin that the leader sets on a node that was away for longer than
    /// `away_max`.
    pub const AWAY: &str = "it was away for longer than away_max";
}
