//! What an instance should be.

use crate::values::{Endpoint, Epoch, Millis, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What an instance should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// It takes writes.
    ///
    /// The configuration on disk must stay fenced, so that a restarted process takes no writes. A
    /// process that has restarted since its last observation must not become primary, because it
    /// may have lost the writes for which the leader chose it.
    Primary(PrimaryGoal),
    /// It takes no writes, and replicates from this primary and no other. The link need not be up
    /// yet. A former primary first compares the histories, and saves the writes that only it has.
    Replica {
        /// The epoch of the primary.
        epoch: Epoch,
        /// Where the primary is reached.
        primary: Endpoint,
        /// Whether it acknowledges writes.
        kind: ReplicaKind,
    },
    /// It takes no writes, receives nothing, and keeps its data.
    Idle,
}

impl Goal {
    /// Whether the leader has chosen this part of the goal by the instance's data, or will rely on
    /// the position in its proof. It must then not be pursued for a process that has restarted
    /// since its last observation (promise 3).
    #[must_use]
    pub fn relies_on_data(&self, aspect: Aspect) -> bool {
        match self {
            Self::Primary(_) | Self::Idle => true,
            Self::Replica { .. } => aspect == Aspect::Position,
        }
    }
}

/// What a primary should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrimaryGoal {
    /// The epoch in which it takes writes.
    pub epoch: Epoch,
    /// How it waits for its replicas.
    pub acks: Acks,
    /// The only replicas that may be attached and acknowledge writes, with the addresses of their
    /// instances.
    pub members: BTreeMap<NodeId, Endpoint>,
    /// During a switchover: it holds new writes back for at most this long. Acknowledged writes
    /// stay.
    pub pause: Option<Millis>,
}

/// Whether a replica acknowledges writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaKind {
    /// It acknowledges writes, and the assignment names it.
    Member,
    /// It must acknowledge nothing, and the primary does not list it. Only a store that reports
    /// [`AckControl::PerReplica`](crate::records::AckControl::PerReplica) is asked for this.
    Reader,
}

/// How a primary waits for its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acks {
    /// It acknowledges a write only once this many replicas have it, and never falls back to fewer.
    WaitFor(u32),
    /// It is an interim primary, which serves its replicas and takes no writes. Only a store that
    /// reports [`AckControl::RefusesWrites`](crate::records::AckControl::RefusesWrites) is asked
    /// for this.
    RefuseWrites,
}

impl Acks {
    /// The number of replicas that the store must demand. To refuse writes, it demands more than a
    /// service can have.
    #[must_use]
    pub fn replicas(self) -> u32 {
        match self {
            Self::WaitFor(replicas) => replicas,
            Self::RefuseWrites => 1_000,
        }
    }
}

/// The part of its [`Goal`] that an instance is not proven to have.
///
/// The parts are proven one at a time, so that a new primary serves even while an unwanted replica
/// cannot be detached. A store may apply the whole goal for any of them, but it must not touch its
/// role for another part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aspect {
    /// The role with its epoch, and a primary's [`acks`](PrimaryGoal::acks). A promotion ends a
    /// fence and any earlier pause.
    ///
    /// It must not let in a replica that was detached before. That replica could acknowledge writes
    /// before the members are set again, and no failover would look for them there.
    Role,
    /// A primary's [`pause`](PrimaryGoal::pause).
    Pause,
    /// A primary's [`members`](PrimaryGoal::members).
    Members,
    /// The instance is what it should be, but the leader needs its present position.
    Position,
}

/// What a fence does to the replicas and the clients of a primary. Both kinds make it refuse every
/// write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceKind {
    /// All replicas are disconnected, and new ones are refused. Otherwise a replica that attaches
    /// later could acknowledge an earlier write, and a waiting client would count that write as
    /// done. Clients that wait for an acknowledgement are disconnected too.
    Full,
    /// The replicas stay attached, because the successor may still lack the last bytes. Clients
    /// whose writes are paused stay connected, and their writes are never done.
    Switchover,
}

/// What the agent's state machine asks of the reconciler of an instance. Every request is safe to
/// repeat.
///
/// A step with an unknown outcome may take effect at any later time. So a store must end its
/// abandoned commands before it reads the facts that prove a goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreRequest {
    /// Make the instance what it should be.
    Reach {
        /// What the instance should be.
        goal: Goal,
        /// The part in which the latest report differs from the goal.
        aspect: Aspect,
    },
    /// Make the instance refuse writes at once. This must work in every state of the instance, and
    /// interrupts any other request.
    Fence(FenceKind),
    /// Check whether the instance at this endpoint answers. It is the primary, or the replica that
    /// would replace it.
    Probe(Endpoint),
    /// Note that an operator has given up the instance's data. When it is next told to follow the
    /// primary of this epoch, it copies all data from there.
    Rebuild(Epoch),
    /// Begin to stop the store in order, and to start it again. It takes no writes afterwards.
    Restart,
    /// Begin to compare all data with the primary's.
    Verify,
}

impl StoreRequest {
    /// Whether this is a fence of either kind.
    #[must_use]
    pub fn is_fence(&self) -> bool {
        matches!(self, Self::Fence(_))
    }

    /// The goal and the aspect, if the instance should be primary.
    #[must_use]
    pub fn of_primary(&self) -> Option<(&PrimaryGoal, Aspect)> {
        match self {
            Self::Reach {
                goal: Goal::Primary(goal),
                aspect,
            } => Some((goal, *aspect)),
            Self::Reach { .. }
            | Self::Fence(_)
            | Self::Probe(_)
            | Self::Rebuild(_)
            | Self::Restart
            | Self::Verify => None,
        }
    }

    /// The goal, if the request gives the instance the role of primary.
    #[must_use]
    pub fn promotion(&self) -> Option<&PrimaryGoal> {
        let (goal, aspect) = self.of_primary()?;
        (aspect == Aspect::Role).then_some(goal)
    }

    /// Whether the request is only for the process that the agent knew when it made the request.
    ///
    /// Promise 3: a restarted primary may have lost writes. It must not be promoted, and must not
    /// admit its replicas, which would then replace their data with its own.
    pub(crate) fn is_void_after_restart(&self) -> bool {
        self.of_primary().is_some()
    }

    /// Whether the request lets writes in, so that it must not begin without a lease.
    #[must_use]
    pub fn needs_lease(&self) -> bool {
        self.of_primary()
            .is_some_and(|(goal, aspect)| match aspect {
                Aspect::Role => true,
                Aspect::Pause => goal.pause.is_none(),
                Aspect::Members | Aspect::Position => false,
            })
    }
}
