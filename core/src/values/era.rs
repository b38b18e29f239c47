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

use crate::values::id::NUMBERS_PER_ERA;
use crate::values::limits::NODES_MAX;
use crate::values::{Epoch, Era, InEra, Incarnation, NodeId, Revision, ServerId};

const REVISIONS_PER_ERA: u64 = NUMBERS_PER_ERA;
const NODES_PER_ERA: u64 = 1_000_000;
// Removed nodes count toward the limit, so the ids of one era cannot reach those of the next.
const _: () = assert!((NODES_MAX as u64) < NODES_PER_ERA);
const SERVERS_PER_ERA: u64 = 100;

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

    /// The epoch of the first promotion in this era.
    #[must_use]
    pub fn first_epoch(self) -> Epoch {
        Epoch(self.floor()).next()
    }

    /// The epoch that follows `epoch` in this era. A service that never had a primary begins
    /// with 1.
    #[must_use]
    pub fn epoch_after(self, epoch: Epoch) -> Epoch {
        match epoch {
            Epoch(0) => Epoch(1),
            Epoch(_) => epoch.next().max(self.first_epoch()),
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

impl Epoch {
    /// The epoch as `--epoch` takes it: the number, or `ERA:NUMBER` after a recovery.
    #[must_use]
    pub fn as_argument(self) -> String {
        match InEra::from(self.0) {
            InEra {
                era: Era(0),
                number,
            } => number.to_string(),
            InEra {
                era: Era(era),
                number,
            } => format!("{era}:{number}"),
        }
    }

    /// Reads the integer, or the result of [`Self::as_argument`].
    #[must_use]
    pub fn of_argument(text: &str) -> Option<Self> {
        let Some((era, number)) = text.split_once(':') else {
            return text.parse().ok().map(Self);
        };
        let era = Some(Era(era.parse().ok()?)).filter(|era| *era <= Era::LAST)?;
        let number = Some(number.parse().ok()?).filter(|number| *number < NUMBERS_PER_ERA)?;
        Some(Self(era.floor().saturating_add(number)))
    }
}
