//! Receipts: the evidence for every change of primary, kept with the state.

use crate::records::cause::Cause;
use crate::records::{Evidence, PassedOver, Returned, StopReason, Uncarried};
use crate::values::{Epoch, Member, Millis, NodeId, Position, ServiceName, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The proof that the old primary no longer serves (promise 2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum FenceProof {
    /// There was no primary.
    #[n(0)] Nobody,
    /// The old primary's agent confirmed that its instance takes no writes.
    #[n(1)] Confirmed,
    /// The old primary's agent saw the process exit, and does not let the instance return as
    /// primary.
    #[n(2)] Exited,
    /// The old primary's lease has expired, with the clock drift added. No member can have pledged
    /// to it.
    #[n(3)] LeaseOver {
        /// How long the old primary had been silent when the leader had this proof.
        #[n(0)] silent: Millis,
    },
    /// An operator vouched that the old primary no longer serves.
    #[n(4)] Operator,
    /// The old primary's node says that its lease has run out, and that its program had not let go
    /// by then.
    #[n(5)] LeaseRanOut,
}

/// How complete the new primary is known to be (promise 3).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum Completeness {
    /// There was no earlier primary, so the new primary lacks nothing.
    #[n(0)] First,
    /// The new primary reached the position of the old primary, whose writes were paused.
    #[n(1)] Equal,
    /// The new primary has all writes of some surveyed instances. Each acknowledged write is on at
    /// least one of them.
    #[n(2)] Proven {
        /// The nodes of those instances. They reported their positions after the old primary was
        /// fenced.
        #[n(0)] heard: BTreeSet<NodeId>,
    },
    /// The new primary lacks a bounded part of what the old primary last reported.
    #[n(3)] Bounded {
        /// What the new primary lacks of that report, in units of position: bytes or transactions.
        #[n(0)] lacks: u64,
    },
    /// Nothing is proven.
    #[n(4)] Unknown,
    /// The service has no data.
    #[n(5)] Stateless,
    /// The old primary has restarted with the identity of its data, and is the new primary too.
    #[n(6)] Kept,
    /// Restarts have left no proof. Every member has answered, and no instance is known to have
    /// later data than the new primary.
    #[n(7)] BestSurvivor {
        /// Whether the positions show that it has all that any other instance still had.
        #[n(0)] has_all_that_survived: bool,
    },
}

/// Why an instance may become primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Ground {
    /// It has every acknowledged write.
    Proof,
    /// All members are back, so waiting could bring back no write that it lacks.
    BestSurvivor,
    /// The asynchronous mode or an operator accepts what it may lack.
    Permission,
}

impl Completeness {
    /// The ground of the promotion.
    #[must_use]
    pub fn ground(&self) -> Ground {
        match self {
            Self::First | Self::Equal | Self::Proven { .. } | Self::Stateless | Self::Kept => {
                Ground::Proof
            }
            Self::BestSurvivor { .. } => Ground::BestSurvivor,
            Self::Bounded { .. } | Self::Unknown => Ground::Permission,
        }
    }

    /// Whether no acknowledged write can be missing.
    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.ground() == Ground::Proof
    }
}

/// An instance that the leader considered as the new primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Considered {
    /// The candidate's node.
    #[n(0)] pub node: NodeId,
    /// The position that the candidate reported.
    #[n(1)] pub position: Position,
    /// Why the candidate was not chosen. None for the chosen one.
    #[n(2)] pub passed_over: Option<PassedOver>,
    /// Whether the candidate's data were not those that the log named, so that they might have
    /// lacked writes which it had acknowledged.
    #[n(3)] pub restarted: bool,
}

/// The steps of a change of primary that a receipt times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Phase {
    /// The evidence was complete.
    #[n(0)] Detected,
    /// The failover was no longer blocked. Only one that was has this phase, from feature level 2
    /// on.
    #[n(5)] Unblocked,
    /// There was a proof that the old primary no longer serves.
    #[n(1)] Fenced,
    /// The candidates had reported their positions.
    #[n(2)] Surveyed,
    /// The change was committed.
    #[n(3)] Committed,
    /// The new primary confirmed that it serves.
    #[n(4)] Confirmed,
}

impl Phase {
    /// The phases of a change that nothing has blocked, in order.
    pub const ALL: [Self; 5] = [
        Self::Detected,
        Self::Fenced,
        Self::Surveyed,
        Self::Committed,
        Self::Confirmed,
    ];

    /// The name of the work that ends with this phase, in metrics and traces.
    #[must_use]
    pub fn step(self) -> &'static str {
        match self {
            Self::Detected => "detect",
            Self::Unblocked => "blocked",
            Self::Fenced => "fence",
            Self::Surveyed => "survey",
            Self::Committed => "commit",
            Self::Confirmed => "promote",
        }
    }

    /// Each phase of a timeline with the start and the end of its work, in the order of time.
    #[must_use]
    pub fn spans(timeline: &Timeline) -> Vec<(Self, Millis, Millis)> {
        let mut ends: Vec<_> = timeline.iter().map(|(phase, end)| (*end, *phase)).collect();
        ends.sort_unstable();
        let mut start = Millis(0);
        let span = |(end, phase)| (phase, std::mem::replace(&mut start, end), end);
        ends.into_iter().map(span).collect()
    }
}

/// When each step was done, in milliseconds after the last sign of life of the old primary (for a
/// switchover: after its writes were paused).
pub type Timeline = BTreeMap<Phase, Millis>;

/// The evidence for a change of primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Account {
    /// Why the primary was changed.
    #[n(0)] pub cause: Cause,
    /// The proof that the old primary no longer serves.
    #[n(1)] pub fence: FenceProof,
    /// How complete the new primary is known to be.
    #[n(2)] pub completeness: Completeness,
    /// What was seen, and by whom.
    #[n(3)] pub evidence: Vec<Evidence>,
    /// The candidates, in the order of preference.
    #[n(4)] pub considered: Vec<Considered>,
    /// When each step was done.
    #[n(5)] pub timeline: Timeline,
    /// The old primary's latest position. In a switchover, this is its position after the fence.
    #[n(6)] pub old_primary: Position,
}

/// The record of one change of primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Receipt {
    /// The service whose primary changed.
    #[n(0)] pub service: ServiceName,
    /// The epoch that began with this change.
    #[n(1)] pub epoch: Epoch,
    /// The old primary.
    #[n(2)] pub from: Option<Member>,
    /// The new primary.
    #[n(3)] pub to: Member,
    /// The evidence for the change.
    #[n(4)] pub account: Account,
    /// The proposer's wall clock, for people and for the anti-flap window.
    #[n(5)] pub stamp: Timestamp,
    /// Whether an operator has reviewed the change. Then the service may fail over
    /// automatically again.
    #[n(6)] pub reviewed: bool,
    /// What became of the old primary when it returned. None until then.
    #[n(7)] pub returned: Option<Returned>,
    /// Whether an instance has had data set aside, and no operator has reviewed the receipt since.
    #[n(8)] pub amended: bool,
    /// The data that agents have set aside in this epoch, beyond those in `returned`. None if there
    /// are none, and below feature level 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(9)] pub set_aside: Option<BTreeMap<NodeId, Returned>>,
}

impl Account {
    /// Whether the change counts for the anti-flap window. A restart that has kept the role and all
    /// data does not, and neither does the return of all members.
    pub(crate) fn is_failover(&self) -> bool {
        self.cause.is_failover()
            && self.completeness != Completeness::Kept
            && self.completeness.ground() != Ground::BestSurvivor
    }

    /// Whether an operator has chosen the new primary's data, and has given up all others.
    pub(crate) fn is_reseed(&self) -> bool {
        self.cause == Cause::Operator && self.evidence.contains(&Evidence::Reseeded)
    }

    /// Whether the new primary only passes its data on, and takes no writes.
    pub(crate) fn is_interim(&self) -> bool {
        self.evidence.contains(&Evidence::Interim)
    }

    /// Why a program has failed, in its own words or those of `tenure run`.
    pub(crate) fn program_failure(&self) -> Option<&crate::values::Note> {
        self.evidence.iter().find_map(|evidence| {
            let Evidence::ProgramFailed { note, .. } = evidence else {
                return None;
            };
            Some(note)
        })
    }

    /// Why the old primary's own agent has stopped it, if it has.
    pub(crate) fn stopped_for(&self) -> Option<StopReason> {
        self.evidence.iter().find_map(|evidence| {
            let Evidence::Stopped { why, .. } = evidence else {
                return None;
            };
            Some(*why)
        })
    }

    /// In what the new primary was known to differ from the old one.
    pub(crate) fn difference(&self) -> Option<&crate::values::Note> {
        self.evidence.iter().find_map(|evidence| {
            let Evidence::Differed { what } = evidence else {
                return None;
            };
            Some(what)
        })
    }

    /// What the change could not carry.
    pub fn left_behind(&self) -> impl Iterator<Item = (Uncarried, &crate::values::Note)> {
        self.evidence.iter().filter_map(|evidence| {
            let Evidence::LeftBehind { kind, what } = evidence else {
                return None;
            };
            Some((*kind, what))
        })
    }

    /// Whether a program has handed its role over. Such a receipt needs no acknowledgement.
    pub(crate) fn is_resignation(&self) -> bool {
        self.evidence
            .iter()
            .any(|evidence| matches!(evidence, crate::records::Evidence::Resigned { .. }))
    }
}

impl Receipt {
    /// The position that the new primary had when it was chosen.
    pub(crate) fn chosen_at(&self) -> &Position {
        let mut rows = self.account.considered.iter();
        let chosen = rows.find(|row| row.node == self.to.node);
        chosen.map_or(&Position::Unknown, |chosen| &chosen.position)
    }

    /// Whether the receipt says how this instance has rejoined.
    pub(crate) fn tells_of(&self, node: NodeId, returned: &Returned) -> bool {
        let is_old_primary = self.from.is_some_and(|from| from.node == node);
        let set_aside = self.set_aside.as_ref().and_then(|all| all.get(&node));
        set_aside == Some(returned) || (is_old_primary && self.returned.as_ref() == Some(returned))
    }

    /// Whether `set_aside` may grow. Without a limit, the receipt could outgrow a row of the image.
    pub(crate) fn has_room(&self) -> bool {
        (self.set_aside.as_ref()).is_none_or(|all| all.len() < crate::values::limits::IN_SYNC_MAX)
    }

    /// Whether an operator has yet to review something: a failover, a possible loss, a gap in the
    /// archive, or writes that came back.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let account = &self.account;
        let has_gap = account
            .left_behind()
            .any(|(kind, _)| kind.breaks_restores());
        let is_notable =
            account.cause.is_failover() || !account.completeness.is_lossless() || has_gap;
        self.amended || (is_notable && !self.reviewed)
    }
}
