//! What an instance is proven to be, and how that compares with its goal.
//!
//! A report contains these proofs besides the latest observation. All of them end when the store's
//! process exits or its run number changes.

use super::{Acks, Aspect, PrimaryGoal, StoreRequest};
use crate::values::{Endpoint, Epoch, Moment, NodeId};
use std::collections::BTreeMap;

/// What the facts of an instance have proven it to be. It has the shape of a [`Goal`](super::Goal).
///
/// No store shows all of its goal in each observation: Redis, for one, does not show a pause. So a
/// proof stands until a step is sent that may change the same part, or until an observation
/// contradicts it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proven {
    /// No agent has given the instance a role yet. An operator may have set up its replication.
    Unmanaged,
    /// Nothing is proven. The instance was fenced, a step had an unknown outcome, or the store or
    /// the agent has restarted.
    Unknown,
    /// The instance was made primary, and no fence has succeeded since.
    Primary(ProvenPrimary),
    /// The instance follows this primary. Only an observation shows whether the link is up.
    Replica {
        /// The epoch of the primary.
        epoch: Epoch,
        /// Where the primary is reached.
        primary: Endpoint,
        /// Whether it acknowledges writes.
        kind: crate::failover::store::ReplicaKind,
    },
    /// The instance receives nothing.
    Idle,
}

/// What is proven of a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvenPrimary {
    /// The epoch of the promotion.
    pub epoch: Epoch,
    /// Whether the promotion is in force.
    pub promotion: Promotion,
    /// How it waits for its replicas. None if that is unknown.
    pub acks: Option<Acks>,
    /// Which replicas may be attached.
    pub members: Attachable,
    /// Whether it holds writes back.
    pub pause: WritePause,
}

/// Whether a promotion is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// The facts have proven it.
    Complete,
    /// An earlier process of the agent began it, and may have ended before it was complete.
    Inherited,
    /// An observation has shown since that the instance refuses writes.
    Undone,
}

/// Which replicas may be attached to a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attachable {
    /// The agent has named no replicas since the promotion. Without members it names none, because
    /// that would detach the replicas of an adopted primary whose agents have not joined yet.
    NotSet,
    /// These members, and no other replica.
    Only(BTreeMap<NodeId, Endpoint>),
    /// These members were proven last, but a later step may have let others in.
    Uncertain(BTreeMap<NodeId, Endpoint>),
}

/// Whether a primary holds writes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePause {
    /// It does not.
    No,
    /// It does, at least until this moment.
    Until(Moment),
    /// A step had an unknown outcome. A pause that begins late has no known end.
    Unknown,
}

impl Proven {
    /// What is proven of the instance as primary of this epoch.
    pub(crate) fn primary_in(&self, epoch: Epoch) -> Option<&ProvenPrimary> {
        match self {
            Self::Primary(primary) if primary.epoch == epoch => Some(primary),
            Self::Primary(_)
            | Self::Unmanaged
            | Self::Unknown
            | Self::Replica { .. }
            | Self::Idle => None,
        }
    }

    /// The epoch of the primary that the instance follows.
    pub(crate) fn follows_in(&self) -> Option<Epoch> {
        match self {
            Self::Replica { epoch, .. } => Some(*epoch),
            Self::Unmanaged | Self::Unknown | Self::Primary(_) | Self::Idle => None,
        }
    }

    /// Whether the instance is the replica that this goal asks for.
    pub(crate) fn follows(&self, goal: &super::Goal) -> bool {
        let Self::Replica {
            epoch,
            primary,
            kind,
        } = self.clone()
        else {
            return false;
        };
        *goal
            == super::Goal::Replica {
                epoch,
                primary,
                kind,
            }
    }

    /// Gives up the proof of the role. An unmanaged instance stays unmanaged, so that its
    /// replication is left alone.
    pub(super) fn forget(&mut self) {
        if *self != Self::Unmanaged {
            *self = Self::Unknown;
        }
    }

    /// Gives up what a request for a primary makes uncertain from its beginning, because the agent
    /// may end before it hears the outcome. A store may apply the whole goal at once, so this
    /// covers every part that differs.
    pub(crate) fn doubt_during(&mut self, request: &StoreRequest) {
        let Some((goal, aspect)) = request.of_primary() else {
            return;
        };
        let primary = match self {
            Self::Primary(primary) if primary.epoch == goal.epoch => primary,
            Self::Primary(_)
            | Self::Unmanaged
            | Self::Unknown
            | Self::Replica { .. }
            | Self::Idle => return *self = Self::Unknown,
        };
        if aspect == Aspect::Role {
            primary.acks = None;
            // A store forgets its members at a promotion, and stops maintaining their accounts.
            primary.members = Attachable::NotSet;
            if primary.pause != WritePause::No {
                primary.pause = WritePause::Unknown;
            }
            return;
        }
        primary.acks.take_if(|acks| *acks != goal.acks);
        if !primary.members.is(&goal.members) {
            primary.members = Attachable::Uncertain(primary.members.last_proven());
        }
    }
}

impl ProvenPrimary {
    /// Whether the instance holds writes back now.
    pub(crate) fn is_paused(&self, now: Moment) -> bool {
        matches!(self.pause, WritePause::Until(end) if now < end)
    }

    /// The first part in which this primary differs from its goal.
    pub(crate) fn difference(&self, goal: &PrimaryGoal, now: Moment) -> Option<Aspect> {
        // Promise 3: after a change of the policy, the primary must not keep the old settings. They
        // wait during a switchover, because a promotion would end the pause.
        let is_steady = goal.pause.is_none() && !self.is_paused(now);
        if self.promotion == Promotion::Undone || (is_steady && self.acks != Some(goal.acks)) {
            return Some(Aspect::Role);
        }
        if goal.pause.is_some() {
            return (!self.is_paused(now)).then_some(Aspect::Pause);
        }
        if self.pause != WritePause::No {
            return Some(Aspect::Pause);
        }
        (!self.members.is(&goal.members)).then_some(Aspect::Members)
    }
}

impl Attachable {
    /// Whether nothing is left to do for these members. A member that has moved needs a new
    /// permission.
    fn is(&self, wanted: &BTreeMap<NodeId, Endpoint>) -> bool {
        match self {
            Self::NotSet => wanted.is_empty(),
            Self::Only(members) => members == wanted,
            Self::Uncertain(_) => false,
        }
    }

    fn last_proven(&self) -> BTreeMap<NodeId, Endpoint> {
        match self {
            Self::NotSet => BTreeMap::new(),
            Self::Only(members) | Self::Uncertain(members) => members.clone(),
        }
    }
}
