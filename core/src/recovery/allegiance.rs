//! What agents remember for the day on which the log is lost.

use serde::{Deserialize, Serialize};

use super::LeaderContact;
use crate::records::encoded;
use crate::records::{Lineage, Signature};
use crate::values::{Era, NodeId, Revision};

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
