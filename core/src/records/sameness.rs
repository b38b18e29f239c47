//! What a replica's agent has found by comparing its data with the primary's. Equal positions do
//! not prove equal data where a store replicates statements or rows.

use crate::values::{Note, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The state of the comparison at one replica.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cbor(map)]
#[rustfmt::skip]
pub struct Sameness {
    /// The confirmed differences, as a phrase such as "the rows of app.users at id 1 to 3".
    #[n(0)] pub differs: Option<Note>,
    /// Every table was found equal at this time or later. None until each has been.
    #[n(1)] pub equal_at: Option<Timestamp>,
    /// Why some data cannot be compared now.
    #[n(2)] pub obstacle: Option<Note>,
    /// The latest comparison that an operator has ordered from this process of the agent.
    #[n(3)] pub verification: Option<Verification>,
    /// What must be compared before a switchover to this replica. Its survey starts that, so this
    /// is None only for a moment.
    #[n(4)] pub awaited: Option<Note>,
    /// Whether some definition or table has not been compared at all since the adoption.
    #[n(5)] pub is_unknown: bool,
}

/// A comparison of all data at full speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Verification {
    /// When the agent got the order.
    #[n(0)] pub began: Timestamp,
    /// How much is done. It is 100 only at the end.
    #[n(1)] pub percent: u32,
}
