//! Assignments: which instance is the primary of a service.

use crate::records::{DataBound, DataBounds, MembershipRecord, Mode, Signature};
use crate::values::{
    DataId, Epoch, HistoryId, Loss, Member, Millis, NodeId, Note, Position, Revision, ServiceName,
};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
    /// primary is one of them. Every later write is on `acks` of the other instances, in sync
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
    /// The longest lease that a leader may have granted to this primary.
    #[n(9)] pub lease_limit: LeaseLimit,
    /// The data with which each member has joined. A member that reports other data, or has no
    /// entry here, counts as missing in a proof. Empty for a service without data.
    #[n(10)] pub identities: BTreeMap<NodeId, DataIdentity>,
    /// The acknowledgements in force: the primary waits for at least this many replicas.
    #[n(11)] pub acks: u32,
    /// How much the copies that are no members can have. Only servers know this field.
    #[serde(skip)]
    #[n(12)] pub bounds: DataBounds,
}

/// What the log knows about the data of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct DataIdentity {
    /// The identity that the member's agent has reported.
    #[n(0)] pub data: DataId,
    /// The history in which the data joined, if they had none in common with the primary. Until a
    /// copy has replaced that history, the member has acknowledged nothing.
    #[n(1)] pub foreign: Option<HistoryId>,
}

impl DataIdentity {
    /// The identity of data at `position` that are about to follow a primary.
    #[must_use]
    pub fn joining(data: DataId, position: &Position, primary: &Position) -> Self {
        let is_foreign = primary.history().is_some() && position.shared_with(primary).is_none();
        let foreign = position.history().filter(|_| is_foreign).cloned();
        Self { data, foreign }
    }

    /// Whether data at this position have received nothing from the primary.
    pub(crate) fn is_unreached(&self, position: &Position) -> bool {
        self.foreign.is_some() && self.foreign.as_ref() == position.history()
    }
}

impl From<DataId> for DataIdentity {
    fn from(data: DataId) -> Self {
        Self {
            data,
            foreign: None,
        }
    }
}

/// The members of a service and the acknowledgements in force, as a command sets them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[allow(missing_docs, reason = "the fields mean what they mean in `Assignment`")]
#[rustfmt::skip]
pub struct Membership {
    #[n(0)] pub in_sync: BTreeSet<NodeId>,
    #[n(1)] pub syncing: BTreeSet<NodeId>,
    #[n(2)] pub identities: BTreeMap<NodeId, DataIdentity>,
    #[n(3)] pub acks: u32,
    #[serde(skip)]
    #[n(4)] pub bounds: DataBounds,
}

impl Membership {
    /// Whether a node is in one of the two sets.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.syncing.contains(&node)
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.in_sync.remove(&node);
        self.syncing.remove(&node);
        self.identities.remove(&node);
    }
}

/// The leases that a service's policy has allowed since its primary was promoted. A primary that
/// hears no leader keeps the one that it heard last, so a new leader waits for the longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct LeaseLimit {
    /// The longest lease that the policy has set; 0 if it has set none.
    #[n(0)] pub own: Millis,
    /// Whether the policy has left the lease to the cluster at some time.
    #[n(1)] pub includes_clusters: bool,
}

impl Default for LeaseLimit {
    fn default() -> Self {
        Self::of(Millis(0))
    }
}

impl LeaseLimit {
    /// The limit under a policy with this `lease`.
    #[must_use]
    pub fn of(lease: Millis) -> Self {
        Self {
            own: lease,
            includes_clusters: lease == Millis(0),
        }
    }

    /// The limit after the policy has changed to this `lease`.
    pub(crate) fn including(self, lease: Millis) -> Self {
        Self {
            own: self.own.max(lease),
            includes_clusters: self.includes_clusters || lease == Millis(0),
        }
    }

    /// The longest of these leases. `clusters` is the longest that the cluster ever had.
    #[must_use]
    pub fn longest(self, clusters: Millis) -> Millis {
        match self.includes_clusters {
            true => self.own.max(clusters),
            false => self.own,
        }
    }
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
            lease_limit: LeaseLimit::default(),
            identities: BTreeMap::new(),
            acks: 0,
            bounds: DataBounds::default(),
        }
    }

    /// The instances that may acknowledge a write to the primary, without the primary itself.
    pub fn acknowledgers(&self) -> impl Iterator<Item = NodeId> {
        let primary = self.primary.map(|primary| primary.node);
        let all = self.in_sync.union(&self.syncing).copied();
        all.filter(move |node| Some(*node) != primary)
    }

    /// Whether writes would stop for good in this mode if the node's replica were removed.
    #[must_use]
    pub fn depends_on(&self, node: NodeId, mode: Mode) -> bool {
        let others = self.acknowledgers().filter(|other| *other != node).count();
        let is_replica = others < self.acknowledgers().count();
        is_replica && !mode.goes_on_alone() && others < self.acks.min(mode.acks()) as usize
    }

    /// The members and the acknowledgements in force.
    #[must_use]
    pub fn membership(&self) -> Membership {
        Membership {
            in_sync: self.in_sync.clone(),
            syncing: self.syncing.clone(),
            identities: self.identities.clone(),
            acks: self.acks,
            bounds: self.bounds.clone(),
        }
    }

    /// This assignment with other members.
    #[must_use]
    pub fn with(&self, members: Membership) -> Self {
        Self {
            bounds: self.bounds_after(&members),
            in_sync: members.in_sync,
            syncing: members.syncing,
            identities: members.identities,
            acks: members.acks,
            ..self.clone()
        }
    }

    /// The bounds that still hold once the members have become `next`.
    ///
    /// A member receives writes, so it has no bound. That of a former machine stays until the
    /// node's new machine is in sync, and covers the new one too if that leaves before.
    fn bounds_after(&self, next: &Membership) -> DataBounds {
        let kept = next.bounds.0.iter().filter_map(|(node, bound)| {
            let bound = match (next.contains(*node), bound.is_on_former_machine) {
                (true, false) => return None,
                (true, true) if next.in_sync.contains(node) => return None,
                (false, true) if self.is_member(*node) => DataBound {
                    is_on_former_machine: true,
                    ..DataBound::default()
                },
                (true, true) | (false, _) => bound.clone(),
            };
            Some((*node, bound))
        });
        DataBounds(kept.collect())
    }

    /// Whether a node is the primary, or may acknowledge its writes.
    #[must_use]
    pub fn is_member(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.syncing.contains(&node)
    }

    /// Whether these are the data with which a member has joined. They then have every write that
    /// the member has acknowledged since. None, for unknown data, never is.
    #[must_use]
    pub fn names(&self, node: NodeId, data: Option<DataId>) -> bool {
        let identity = self.identities.get(&node);
        identity.is_some_and(|identity| Some(identity.data) == data)
    }

    /// The same members, with only the primary in sync. That keeps invariant P3 when a member
    /// leaves without a barrier, because the primary has every write.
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
    /// A write since the last change of the in-sync set is on `acks` of the acknowledgers. So
    /// `heard` must lack fewer than `acks` of them. If `acks` is 0, that is impossible,
    /// and nothing is proven. An older write is on every instance of the in-sync set. So one of
    /// these must be in `heard`.
    #[must_use]
    pub fn proves_complete(&self, heard: &BTreeSet<NodeId>) -> bool {
        let acks = usize::try_from(self.acks).unwrap_or(usize::MAX);
        let may_acknowledge: BTreeSet<NodeId> = self.acknowledgers().collect();
        let counted = heard.intersection(&may_acknowledge).count();
        counted.saturating_add(acks) > may_acknowledge.len()
            && heard
                .intersection(&may_acknowledge)
                .any(|node| self.in_sync.contains(node))
    }
}

impl MembershipRecord {
    pub(crate) fn of(
        assignment: &Assignment,
        name_of: impl Fn(NodeId) -> Option<crate::values::NodeName>,
    ) -> Self {
        let identities = assignment.identities.iter();
        let members = assignment.in_sync.union(&assignment.syncing);
        let names = members.filter_map(|node| Some((*node, name_of(*node)?)));
        Self {
            primary: assignment.primary,
            epoch: assignment.epoch,
            loss: assignment.loss,
            in_sync: assignment.in_sync.clone(),
            syncing: assignment.syncing.clone(),
            acks: assignment.acks,
            identities: identities
                .map(|(node, identity)| (*node, identity.data))
                .collect(),
            modified: assignment.modified,
            names: names.collect(),
            signature: Signature::default(),
        }
    }
}
