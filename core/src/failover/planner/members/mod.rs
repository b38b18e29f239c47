//! The steps that change the members of a service, as pure functions. They keep invariants P2 and
//! P3 of `docs/concepts/protocol.md`. The leader decides when a step is due
//! (`core/src/failover/controller/service/membership.rs`).

use crate::records::{Assignment, DataBound, DataIdentity, Membership, TestWrite};
use crate::values::{DataId, NodeId, Position, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// What the leader has heard of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// The identity of its data. None if that is unknown, or the service has no data.
    pub data: Option<DataId>,
    /// Its position.
    pub position: Position,
    /// Whether it is linked to the present primary.
    pub follows: bool,
}

/// What holds from before a barrier is asked for until it is used. If any of it changes, the
/// leader needs a new barrier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Premise {
    /// The revision of the assignment, and so the members.
    pub revision: Revision,
    /// For how many replicas the primary is told to wait.
    pub acks: u32,
    /// The member that the primary is told to detach.
    pub detached: Option<NodeId>,
    /// The members whose data are not those that the log names, with their present identities.
    pub replaced: BTreeMap<NodeId, DataId>,
    /// The members that follow the primary. An older barrier would be as safe for them, but would
    /// let one count as in sync that is far behind.
    pub following: BTreeSet<NodeId>,
}

/// A position that the primary has read while a premise was in force. It covers every write that
/// was acknowledged under other orders, or by data that are gone.
#[derive(Debug, Clone, Copy)]
pub struct MemberBarrier<'a> {
    /// What was in force.
    pub premise: &'a Premise,
    /// The primary's position.
    pub position: &'a Position,
}

/// The changes that are possible for one assignment. Each step returns the next membership, or None
/// if it does not apply.
#[derive(Debug, Clone)]
pub struct MemberChanges<'a> {
    /// The present assignment. It has a primary.
    pub assignment: &'a Assignment,
    /// The instances that the leader hears, without the primary.
    pub heard: BTreeMap<NodeId, Heard>,
}

impl MemberChanges<'_> {
    /// The premise of a barrier for a primary that has these orders.
    #[must_use]
    pub fn premise(&self, acks: u32, detached: Option<NodeId>) -> Premise {
        let members = || {
            let heard = self.heard.iter().map(|(node, heard)| (*node, heard));
            heard.filter(|(node, _)| self.assignment.is_member(*node))
        };
        let replaced = members().filter(|(node, heard)| !self.assignment.names(*node, heard.data));
        let following = members().filter(|(node, heard)| heard.follows && Some(*node) != detached);
        Premise {
            revision: self.assignment.modified,
            acks,
            detached,
            replaced: replaced
                .filter_map(|(node, heard)| Some((node, heard.data?)))
                .collect(),
            following: following.map(|(node, _)| node).collect(),
        }
    }

    /// Adds instances to `syncing`. They must acknowledge nothing before the commit.
    #[must_use]
    pub fn admit(&self, newcomers: &BTreeSet<NodeId>, primary: &Position) -> Option<Membership> {
        let mut next = self.assignment.membership();
        for node in newcomers {
            self.add_syncing(&mut next, *node, primary);
        }
        self.if_other(next)
    }

    /// The members that follow the primary, and have reached a barrier.
    #[must_use]
    pub fn caught_up(&self, barrier: MemberBarrier<'_>) -> BTreeSet<NodeId> {
        let following = barrier.premise.following.iter().copied();
        following
            .filter(|node| self.has_reached(*node, barrier))
            .collect()
    }

    /// Moves the members that have caught up to `in_sync`, and raises `acks` to the number for
    /// which the primary waits. Both happen in one entry, so that no replica looks in sync while
    /// the service is still unprotected.
    #[must_use]
    pub fn confirm(&self, barrier: MemberBarrier<'_>) -> Option<Membership> {
        let (caught_up, mut next) = (self.caught_up(barrier), self.assignment.membership());
        if barrier.premise.acks > next.acks {
            // P3: the writes from before the barrier may be on fewer replicas.
            if crate::values::count(caught_up.iter()) < barrier.premise.acks {
                return None;
            }
            next.acks = barrier.premise.acks;
        }
        for node in caught_up {
            next.syncing.remove(&node);
            next.in_sync.insert(node);
            let data = self.heard.get(&node).and_then(|heard| heard.data);
            next.identities.extend(data.map(|data| (node, data.into())));
        }
        self.if_other(next)
    }

    /// Lets the members whose data have a new identity join like newcomers. The old identities then
    /// no longer count as missing.
    #[must_use]
    pub fn replace(&self, barrier: MemberBarrier<'_>) -> Option<Membership> {
        let replaced = &barrier.premise.replaced;
        let mut next = self.assignment.membership();
        for node in replaced.keys() {
            next.remove(*node);
            self.add_syncing(&mut next, *node, barrier.position);
        }
        // Without a replica in sync, nothing could be proven afterwards either.
        let is_useful = self.in_sync_replicas(&next).next().is_some();
        self.if_held(next, barrier).filter(|_| is_useful)
    }

    /// Takes out the member that the primary has detached.
    #[must_use]
    pub fn remove(&self, barrier: MemberBarrier<'_>) -> Option<Membership> {
        let mut next = self.assignment.membership();
        next.remove(barrier.premise.detached?);
        self.if_held(next, barrier)
    }

    /// Lowers `acks`. That needs no barrier, but the primary must not hear of it before the commit.
    #[must_use]
    pub fn lower(&self, acks: u32) -> Option<Membership> {
        let next = self.assignment.membership();
        (acks < next.acks).then_some(Membership { acks, ..next })
    }

    /// The copies that are no members and receive nothing, but have no bound yet. `instances` are
    /// the nodes that have one now.
    #[must_use]
    pub fn unbounded(&self, instances: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let bounds = &self.assignment.bounds;
        let is_absent = |node: &NodeId| !self.assignment.is_member(*node) && !self.follows(*node);
        let absent = instances.iter().copied().filter(is_absent);
        let copies = absent.chain(bounds.0.keys().copied());
        copies.filter(|node| !bounds.is_known(*node)).collect()
    }

    /// Bounds those copies by a barrier. The primary must have read `test_write` after the barrier.
    #[must_use]
    pub fn bound(
        &self,
        instances: &BTreeSet<NodeId>,
        barrier: MemberBarrier<'_>,
        test_write: Option<TestWrite>,
    ) -> Option<Membership> {
        let mut next = self.assignment.membership();
        for node in self.unbounded(instances) {
            let bound: &mut DataBound = next.bounds.0.entry(node).or_default();
            (bound.position, bound.test_write) = (barrier.position.clone(), test_write);
        }
        self.if_other(next)
    }

    /// Forgets the bounds of the readers that receive writes again. Removed instances would pile
    /// up, so it also forgets one of those if the bound of another lies beyond its own.
    #[must_use]
    pub fn unbound(&self, instances: &BTreeSet<NodeId>) -> Option<Membership> {
        let mut next = self.assignment.membership();
        let all = self.assignment.bounds.0.iter();
        let removed = all.filter(|(node, _)| !instances.contains(node));
        let is_surpassed = |own: &DataBound| {
            let covers = |a: &DataBound, b: &DataBound| b.is_covered_by(&a.position, a.test_write);
            (removed.clone()).any(|(_, other)| covers(other, own) && !covers(own, other))
        };
        next.bounds
            .0
            .retain(|node, bound| match instances.contains(node) {
                true => self.assignment.is_member(*node) || !self.follows(*node),
                false => !is_surpassed(bound),
            });
        self.if_other(next)
    }

    fn follows(&self, node: NodeId) -> bool {
        self.heard.get(&node).is_some_and(|heard| heard.follows)
    }

    fn add_syncing(&self, next: &mut Membership, node: NodeId, primary: &Position) {
        next.syncing.insert(node);
        let identity = self
            .heard
            .get(&node)
            .and_then(|heard| Some(DataIdentity::joining(heard.data?, &heard.position, primary)));
        next.identities
            .extend(identity.map(|identity| (node, identity)));
    }

    /// P3: a write that a departing member has acknowledged must be on all that stay in sync.
    fn if_held(&self, next: Membership, barrier: MemberBarrier<'_>) -> Option<Membership> {
        let is_held = self
            .in_sync_replicas(&next)
            .all(|node| self.has_reached(node, barrier));
        self.if_other(next).filter(|_| is_held)
    }

    fn in_sync_replicas(&self, members: &Membership) -> impl Iterator<Item = NodeId> {
        let replicas = self.assignment.acknowledgers();
        replicas.filter(|node| members.in_sync.contains(node))
    }

    /// Data that have appeared after the barrier was asked for may lack what their predecessors
    /// have acknowledged since.
    fn has_reached(&self, node: NodeId, barrier: MemberBarrier<'_>) -> bool {
        let logged = self.assignment.identities.get(&node);
        let replaced = barrier.premise.replaced.get(&node).copied();
        let expected = replaced.or(logged.map(|identity| identity.data));
        self.heard
            .get(&node)
            .is_some_and(|heard| heard.data == expected && heard.position.covers(barrier.position))
    }

    fn if_other(&self, next: Membership) -> Option<Membership> {
        (next != self.assignment.membership()).then_some(next)
    }
}

#[cfg(test)]
mod tests;
