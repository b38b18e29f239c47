//! What agents remember for the day on which the log is lost.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{LeaderContact, Lineage, Signature};
use crate::Era;
use crate::{DataId, Epoch, Loss, Member, NodeId, NodeName, Revision, ServiceName};

/// How far a leader's log went. Each grant carries it, and an agent reports the furthest one that
/// it has heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HighWaterMark {
    /// The lineage of the log.
    #[serde(default)]
    pub lineage: Lineage,
    /// The leader's term.
    pub term: u64,
    /// The revision of the leader's state.
    pub revision: Revision,
    /// The number of the grant in its term.
    #[serde(default)]
    pub grant: u64,
    /// The leader's signature of the other fields, for the node that got the grant.
    #[serde(default)]
    pub signature: Signature,
}

/// Identifies one log among those that may run side by side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ballot {
    era: Era,
    lineage: Lineage,
}

/// Which log an agent follows, and whether it hears that log's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Allegiance {
    /// The furthest grant that the agent has received.
    pub mark: HighWaterMark,
    /// Whether grants still come.
    pub contact: LeaderContact,
}

impl Allegiance {
    /// Whether the agent has never had a grant, and so has no leader to leave.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.mark == HighWaterMark::default()
    }

    /// R2: whether the agent may change to the log of `ballot`. Two logs of one era would give out
    /// the same epochs, so it follows only one of them. And it leaves no leader that it hears,
    /// whatever an operator has told the other log.
    #[must_use]
    pub fn admits(&self, ballot: Ballot) -> bool {
        let own = self.mark.ballot();
        let is_free = self.contact == LeaderContact::Lost || self.is_new();
        ballot.era > own.era && (ballot.lineage == own.lineage || is_free)
    }

    /// Whether the agent should connect to a server of this era that calls it. Only a restored
    /// server can be at an address that the agent has never learnt.
    #[must_use]
    pub fn heeds_call(&self, era: Era) -> bool {
        let is_free = self.contact == LeaderContact::Lost || self.is_new();
        is_free && era > Era(0) && era >= self.mark.revision.era()
    }
}

impl HighWaterMark {
    /// The log to which this mark belongs.
    #[must_use]
    pub fn ballot(self) -> Ballot {
        Ballot {
            era: self.revision.era(),
            lineage: self.lineage,
        }
    }

    pub(crate) fn further(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |mark| {
            (mark.revision.era(), mark.term, mark.revision, mark.grant)
        })
    }
}

/// The facts of an assignment that a roll call needs. Each directive carries them, and agents keep
/// them across boots.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[allow(missing_docs, reason = "the other fields mean what they mean in `Assignment`")]
#[rustfmt::skip]
pub struct MembershipRecord {
    #[n(0)] pub primary: Option<Member>,
    #[n(1)] pub epoch: Epoch,
    #[n(2)] pub loss: Loss,
    #[n(3)] pub in_sync: BTreeSet<NodeId>,
    #[n(4)] pub syncing: BTreeSet<NodeId>,
    #[n(5)] pub acks: u32,
    #[n(7)] pub identities: BTreeMap<NodeId, DataId>,
    #[n(6)] pub modified: Revision,
    /// The names of the members. A restored log may lack the nodes for which it must wait.
    #[serde(default)]
    #[n(8)] pub names: BTreeMap<NodeId, NodeName>,
    /// The leader's signature of the other fields. The log does not store it.
    #[serde(default)]
    #[cbor(skip)] pub signature: Signature,
}

impl MembershipRecord {
    /// The primary, and the instances that may acknowledge its writes.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.union(&self.syncing).copied()
    }
}

impl HighWaterMark {
    /// The bytes that a leader signs. They name the node, so that one grant cannot make two
    /// witnesses.
    #[must_use]
    pub fn statement(&self, node: NodeId) -> Vec<u8> {
        let numbers = [
            node.0,
            self.lineage.0,
            self.term,
            self.revision.0,
            self.grant,
        ];
        encoded(("high-water mark", numbers))
    }
}

impl MembershipRecord {
    /// The bytes that a leader signs.
    #[must_use]
    pub fn statement(&self, service: &ServiceName) -> Vec<u8> {
        encoded(("membership record", service, self))
    }
}

fn encoded(value: impl minicbor::Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    minicbor::encode(value, &mut bytes).expect("a vector grows as needed");
    bytes
}
