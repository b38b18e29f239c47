//! Eras keep the numbers of a restored log apart from those of the log that was lost.
//!
//! An *era* is the time between two losses of the log. A log that was restored or set back lacks
//! decisions, and must not repeat the numbers that these decisions used, so it begins a new era.
//! Every revision contains its era, and epochs, Raft terms, ids and incarnations continue from the
//! era's *floor*, which lies far above the values of all earlier eras. An era has room for 10¹²
//! epochs, and `apply` rejects an epoch beyond that, so that the next restore cannot make an epoch
//! fall.
//!
//! When an era begins, watchers receive a new snapshot, and each catalog of items stays paused
//! until an operator accepts it.

use crate::limits::NODES_MAX;
use crate::{Epoch, Incarnation, NodeId, Revision, ServerId};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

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
