//! Assignments: which instance is the primary of a service.

use crate::recovery::Signature;
use crate::{Epoch, Loss, Member, MembershipRecord, Millis, NodeId, Note, Revision, ServiceName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The primary of a service, its epoch, and the instances that hold every acknowledged write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Assignment {
    /// The service that this assignment belongs to.
    #[n(0)] pub service: ServiceName,
    /// The primary, in the incarnation that was assigned. None before the first assignment.
    #[n(1)] pub primary: Option<Member>,
    /// The fencing token. It grows by one at each change of primary, and by more in a new era.
    #[n(2)] pub epoch: Epoch,
    /// The loss number. It grows by one at each change that was allowed to lose acknowledged
    /// writes.
    #[n(3)] pub loss: Loss,
    /// The instances that hold every write that was acknowledged before this set was committed. The
    /// primary is one of them. Every later write is on `write_acks` of the other instances, in sync
    /// or syncing.
    #[n(4)] pub in_sync: BTreeSet<NodeId>,
    /// The instances that follow the primary and may acknowledge writes, but may lack older ones.
    #[n(5)] pub syncing: BTreeSet<NodeId>,
    /// Why the assignment was last changed.
    #[n(6)] pub reason: Note,
    /// The revision that last changed the assignment.
    #[n(7)] pub modified: Revision,
    /// Set from the beginning of an era until the roll call has ended: what the log knew before.
    /// Meanwhile the assignment names no primary, although one may serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(8)] pub recovering: Option<Box<MembershipRecord>>,
    /// No leader grants the primary a longer lease than this, so a new leader need not wait any
    /// longer for a primary that was lost with the old one. None without an outage objective.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(9)] pub lease_limit: Option<Millis>,
}

impl Assignment {
    /// The assignment of a service that never had a primary.
    #[must_use]
    pub fn vacant(service: ServiceName, at: Revision) -> Self {
        Self {
            service,
            primary: None,
            epoch: Epoch(0),
            loss: Loss(0),
            in_sync: BTreeSet::new(),
            syncing: BTreeSet::new(),
            reason: Note::default(),
            modified: at,
            recovering: None,
            lease_limit: None,
        }
    }

    /// The instances that may acknowledge a write to the primary, without the primary itself.
    pub fn acknowledgers(&self) -> impl Iterator<Item = NodeId> {
        let primary = self.primary.map(|primary| primary.node);
        let all = self.in_sync.union(&self.syncing).copied();
        all.filter(move |node| Some(*node) != primary)
    }

    /// The same members, with only the primary in sync. Writes that were acknowledged under other
    /// rules must reach the others first.
    pub(crate) fn restated(&self) -> Self {
        let primary = self.primary.map(|primary| primary.node);
        Self {
            in_sync: primary.into_iter().collect(),
            syncing: self.acknowledgers().collect(),
            ..self.clone()
        }
    }

    /// Whether each acknowledged write is on an instance in `heard`. These instances must have
    /// reported their positions after the primary was fenced, and must have lost nothing.
    ///
    /// A write since the last change of the in-sync set is on `write_acks` of the acknowledgers. So
    /// `heard` must lack fewer than `write_acks` of them. If `write_acks` is 0, that is impossible,
    /// and nothing is proven. An older write is on every instance of the in-sync set. So one of
    /// these must be in `heard`.
    #[must_use]
    pub fn proves_complete(&self, heard: &BTreeSet<NodeId>, write_acks: u32) -> bool {
        let acks = usize::try_from(write_acks).unwrap_or(usize::MAX);
        let may_acknowledge: BTreeSet<NodeId> = self.acknowledgers().collect();
        let counted = heard.intersection(&may_acknowledge).count();
        counted.saturating_add(acks) > may_acknowledge.len()
            && heard
                .intersection(&may_acknowledge)
                .any(|node| self.in_sync.contains(node))
    }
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
}
