//! Numbers that identify or order things. Each has its own type, so the compiler catches a mix-up.
//!
//! `{}` prints the integer, which programs need. In a sentence, `{:#}` prints an epoch, a revision
//! or an incarnation beside its era ([`InEra`]).

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Each epoch, term and incarnation takes a log entry, so they last as long as the revisions do.
pub(crate) const NUMBERS_PER_ERA: u64 = 1_000_000_000_000;

/// How often a cluster has recovered from a lost log. The first era is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Era(#[n(0)] pub u64);

/// A revision, an epoch, a term or an incarnation as people read it, such as "3 of era 1" for
/// 1000000000003. Programs get the integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InEra {
    /// The era in which the number was given out.
    pub era: Era,
    /// The number above that era's floor.
    pub number: u64,
}

impl From<u64> for InEra {
    fn from(integer: u64) -> Self {
        Self {
            era: Era(integer / NUMBERS_PER_ERA),
            number: integer % NUMBERS_PER_ERA,
        }
    }
}

impl fmt::Display for InEra {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.era {
            Era(0) => write!(f, "{}", self.number),
            Era(era) => write!(f, "{} of era {era}", self.number),
        }
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[derive(Encode, Decode)]
        #[cbor(transparent)]
        #[serde(transparent)]
        #[cfg_attr(feature = "schema", schemars(inline))]
        pub struct $name(#[n(0)] pub u64);

        impl $name {
            /// The number after this one.
            ///
            /// # Panics
            /// After 2^64 steps, which no cluster reaches. Wrapping around would break the order.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a counter never reaches 2^64"))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match f.alternate() {
                    true => InEra::from(self.0).fmt(f),
                    false => self.0.fmt(f),
                }
            }
        }
    };
}

number!(
    /// A managed machine. Allocated by the cluster, never used twice.
    NodeId
);
number!(
    /// A process of Tenure in the Raft group. Chosen by the operator, never used twice.
    ServerId
);
number!(
    /// Counts a node's joins: a restarted node is a different member.
    Incarnation
);
number!(
    /// Per service, one more at each change of primary: the fencing token.
    Epoch
);
number!(
    /// Per service, one more whenever a change of primary was allowed to drop acknowledged writes.
    Loss
);
number!(
    /// Index of the last applied log entry that changed visible state, plus the first revision of
    /// its era.
    Revision
);
number!(
    /// Index of a log entry.
    LogIndex
);
number!(
    /// A client's registration, by which its retries are recognised. Allocated by the cluster.
    ClientId
);

/// A node in one of its incarnations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Member {
    /// The machine.
    #[n(0)] pub node: NodeId,
    /// The incarnation of the node. It grows with each join.
    #[n(1)] pub incarnation: Incarnation,
}

impl Member {
    /// Whether an agent has ever joined for the node. Before that, the node gets no lease.
    #[must_use]
    pub fn has_joined(self) -> bool {
        self.incarnation > Incarnation(0)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} (incarnation {:#})", self.node, self.incarnation)
    }
}

/// Names the data of one instance for as long as they have every write that they ever acknowledged.
/// The instance's agent makes a new one whenever that is in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct DataId(#[n(0)] pub u64);
