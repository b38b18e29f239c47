//! What the state records about a restore of its log. [`recovery`](crate::recovery) has the rules.

use crate::values::NodeName;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many eras a cluster may advance at once. Without this limit, one false claim could use up
/// all eras, and no restore would be possible afterwards.
pub const ERAS_AHEAD_MAX: u64 = 500;

/// How many nodes each set of the [`Assurances`] may have, so that the settings fit into one row.
pub const ASSURED_MAX: usize = 256;

/// The random number that tells one restore's log from another's. It is 0 for a cluster that was
/// never restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Lineage(#[n(0)] pub u64);

/// What the state records about the latest recovery.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Recovery {
    /// The lineage of this log.
    #[n(0)] pub lineage: Lineage,
    /// What the recovery is waiting for.
    #[n(1)] pub stage: RecoveryStage,
    /// What an operator has said, and Tenure cannot check.
    #[n(2)] pub assurances: Assurances,
}

/// An operator's word, where a recovery has no proof. It goes by names, because the log may have
/// lost the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Assurances {
    /// The nodes whose machines are off. Neither the takeover nor a roll call waits for them.
    #[n(0)] pub gone: BTreeSet<NodeName>,
    /// The nodes whose membership records count without a signature, as after the loss of the CA.
    #[n(1)] pub trusted: BTreeSet<NodeName>,
}

/// What a recovery is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum RecoveryStage {
    /// Nothing.
    #[default]
    #[n(0)] Complete,
    /// The log was restored, and needs a majority of the agents before it takes over.
    #[n(1)] AwaitsAgents,
}

/// Who knows the primaries at the beginning of an era.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum PrimariesKnownTo {
    /// The log has lost decisions, so each service needs a roll call.
    #[n(0)] Agents,
    /// The log has run all along, and only moves past the era of a restore that is given up.
    #[n(1)] Log,
}
