//! Eras, and what agents remember for the day on which the log is lost.
//!
//! A log that was restored or set back lacks decisions. It must not repeat the numbers that these
//! decisions used. So it begins a new era, and every counter continues far above those of all
//! earlier eras.

use crate::recovery::{Lineage, Signature};
use crate::{
    Assignment, Epoch, Incarnation, Loss, Member, NodeId, Revision, Scope, ServerId, ServiceName,
    State, limits::NODES_MAX,
};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const REVISIONS_PER_ERA: u64 = 1_000_000_000_000;
/// Epochs, terms and incarnations. Each takes a log entry, so they last as long as the revisions
/// do.
const NUMBERS_PER_ERA: u64 = REVISIONS_PER_ERA;
const NODES_PER_ERA: u64 = 1_000_000;
// Removed nodes count toward the limit, so the ids of one era cannot reach those of the next.
const _: () = assert!((NODES_MAX as u64) < NODES_PER_ERA);
const SERVERS_PER_ERA: u64 = 100;

/// How often a cluster has recovered from a lost log. The first era is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Era(#[n(0)] pub u64);

impl Era {
    /// Later eras would have revisions that JavaScript cannot hold.
    pub const LAST: Self = Self(4_000);

    /// The revision from which this era counts. No entry has it.
    #[must_use]
    pub fn first_revision(self) -> Revision {
        Revision(self.0.saturating_mul(REVISIONS_PER_ERA))
    }

    /// A number above every epoch, term and incarnation of the earlier eras.
    #[must_use]
    pub fn floor(self) -> u64 {
        self.0.saturating_mul(NUMBERS_PER_ERA)
    }

    /// The floor of the next era. No epoch or incarnation of this era reaches it.
    #[must_use]
    pub fn ceiling(self) -> u64 {
        self.floor().saturating_add(NUMBERS_PER_ERA)
    }

    /// An id above those of all nodes that earlier eras have added.
    #[must_use]
    pub fn node_floor(self) -> NodeId {
        NodeId(self.0.saturating_mul(NODES_PER_ERA))
    }

    /// The first id that this era gives to a server.
    #[must_use]
    pub fn first_server(self) -> ServerId {
        ServerId(self.0.saturating_mul(SERVERS_PER_ERA)).next()
    }

    /// The epoch that follows `epoch` in this era. A service that never had a primary begins
    /// with 1.
    #[must_use]
    pub fn epoch_after(self, epoch: Epoch) -> Epoch {
        match epoch {
            Epoch(0) => Epoch(1),
            Epoch(_) => epoch.next().max(Epoch(self.floor())),
        }
    }

    /// The incarnation that follows `last` in this era.
    #[must_use]
    pub fn incarnation_after(self, last: Incarnation) -> Incarnation {
        last.next().max(Incarnation(self.floor()))
    }
}

impl State {
    /// The epoch of a service's next primary. The nodes of a stateless service may keep no file. So
    /// after a restore none may be left to tell of the epochs that a resource has seen, and even a
    /// first primary begins above the earlier eras.
    pub(crate) fn epoch_after(&self, now: &Assignment) -> Epoch {
        let (era, service) = (self.era(), self.services().get(&now.service));
        let next = era.epoch_after(now.epoch);
        match service.map(|service| service.policy) {
            Some(crate::Policy::Primary(primary)) if primary.stateless => {
                next.max(Epoch(era.floor()))
            }
            _ => next,
        }
    }
}

impl Revision {
    /// The era in which this revision was made.
    #[must_use]
    pub fn era(self) -> Era {
        Era(self.0 / REVISIONS_PER_ERA)
    }
}

impl Incarnation {
    /// The era in which a node got this incarnation.
    #[must_use]
    pub fn era(self) -> Era {
        Era(self.0 / NUMBERS_PER_ERA)
    }
}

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

impl Ballot {
    /// Whether an agent that follows `other` may change to this log. Two logs of one era would give
    /// out the same epochs, so neither supersedes the other.
    #[must_use]
    pub fn supersedes(self, other: Self) -> bool {
        self.era > other.era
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
#[allow(missing_docs, reason = "the fields mean what they mean in `Assignment`")]
#[rustfmt::skip]
pub struct MembershipRecord {
    #[n(0)] pub primary: Option<Member>,
    #[n(1)] pub epoch: Epoch,
    #[n(2)] pub loss: Loss,
    #[n(3)] pub in_sync: BTreeSet<NodeId>,
    #[n(4)] pub syncing: BTreeSet<NodeId>,
    /// The policy's value. The two sets prove nothing without it.
    #[n(5)] pub write_acks: u32,
    #[n(6)] pub modified: Revision,
    /// The leader's signature of the other fields. The log does not store it.
    #[serde(default)]
    #[cbor(skip)] pub signature: Signature,
}

impl MembershipRecord {
    pub(crate) fn of(assignment: &Assignment, write_acks: u32) -> Self {
        Self {
            primary: assignment.primary,
            epoch: assignment.epoch,
            loss: assignment.loss,
            in_sync: assignment.in_sync.clone(),
            syncing: assignment.syncing.clone(),
            write_acks,
            modified: assignment.modified,
            signature: Signature::default(),
        }
    }

    /// The primary, and the instances that may acknowledge its writes.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.union(&self.syncing).copied()
    }
}

impl State {
    /// The present era.
    #[must_use]
    pub fn era(&self) -> Era {
        self.revision.era()
    }

    /// Whether a service's catalog may lack what its storage nodes have. So it is from the
    /// beginning of an era, until an operator ends the pause that began then.
    #[must_use]
    pub fn is_catalog_suspect(&self, service: &ServiceName) -> bool {
        let era = self.era();
        let pause = || self.pauses.get(&Scope::Service(service.clone()));
        era > Era(0) && pause().is_some_and(|pause| pause.modified == era.first_revision())
    }
}
