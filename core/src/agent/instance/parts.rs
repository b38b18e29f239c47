//! The parts of what the agent knows about one instance.

use super::Running;
use crate::agent::{Observation, PersistentService, pledges::Pledges};
use crate::{Endpoint, Epoch, Member, Moment, NodeId, Returned, Surveyed};
use std::collections::BTreeMap;

/// What the driver has seen.
#[derive(Debug, Clone)]
pub(in crate::agent) struct DriverObservation {
    pub seen: Observation,
    /// When the driver made that observation.
    pub at: Moment,
    /// Since when a promoted instance has been seen as a replica. Somebody else has told it to follow.
    pub strayed_at: Option<Moment>,
    /// Whether the agent told the driver to attach the instance to a primary, and has had no observation since.
    pub is_stale: bool,
    /// The process that the driver saw last.
    pub run: u64,
    /// Whether the instance still has every write that it ever acknowledged.
    pub data_intact: bool,
}

impl DriverObservation {
    pub fn new(kept: &PersistentService) -> Self {
        Self {
            seen: Observation::nothing(),
            at: Moment(0),
            strayed_at: None,
            is_stale: false,
            run: kept.run,
            data_intact: kept.data_intact,
        }
    }
}

/// What allows the instance to take writes.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct Lease {
    /// Until when grants allow the instance to take writes.
    pub until: Moment,
    /// The number of the latest heartbeat that reports the instance as idle. That heartbeat may not be sent yet. A
    /// grant that answers an earlier heartbeat is void: the leader may have promoted another instance since.
    pub idle_since: u64,
    /// Until when the first primary of a service may take writes before its promotion. It took writes
    /// already before a leader knew of it.
    pub adopted_until: Moment,
    /// The members that could replace this primary, with the addresses of their agents for pledge requests. None if the
    /// members are unknown, or if one of them cannot be asked.
    pub pledgers: Option<BTreeMap<NodeId, Endpoint>>,
    /// The last known agent address of each member that could replace this primary.
    pub agents: BTreeMap<Member, Endpoint>,
    /// The pledges of other members, which also allow the instance to take writes.
    pub pledges: Pledges,
}

/// What the instance has pledged to another primary.
#[derive(Debug, Clone)]
pub(in crate::agent) struct Pledge {
    /// Until when the instance refuses promotion.
    pub until: Moment,
    /// The instance pledges nothing for this epoch or an earlier one.
    pub refuses: Epoch,
    /// The primary that the latest directive named. The instance pledges to no other member.
    pub leaseholder: Option<Member>,
}

/// Whom the instance follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) enum Link {
    /// No agent has changed it yet.
    Untouched,
    /// An action had an unknown outcome, or the process or the agent has restarted.
    Unknown,
    Detached,
    /// The primary of an epoch, at the endpoint that the driver received.
    To(Epoch, NodeId, Endpoint),
}

impl Link {
    /// The epoch of the primary that the instance is known to follow.
    pub fn epoch(&self) -> Option<Epoch> {
        match self {
            Self::To(epoch, ..) => Some(*epoch),
            Self::Untouched | Self::Unknown | Self::Detached => None,
        }
    }

    /// Notes that something may have changed the link.
    pub fn suspect(&mut self) {
        if *self != Self::Untouched {
            *self = Self::Unknown;
        }
    }
}

/// What the driver's actions have done to the instance, or may have done.
#[derive(Debug, Clone)]
pub(in crate::agent) struct Effects {
    /// The epoch for which the driver confirmed that the instance takes writes.
    pub promoted: Option<Epoch>,
    /// The settings of the last promotion.
    /// None while unknown, such as during a promotion. Then the agent promotes the instance again.
    pub ack_settings: Option<crate::agent::AckSettings>,
    /// Whether `promoted` comes from an earlier agent process, which may not have finished the promotion.
    pub taken_over: bool,
    pub link: Link,
    /// The members that may acknowledge, with their endpoints. A replica that moved needs a new
    /// permission.
    pub permits: BTreeMap<NodeId, Endpoint>,
    /// Whether the latest `Permit` has not succeeded yet. The store may then permit other members than `permits`, so
    /// the agent sends `Permit` again even for the same members.
    pub permit_open: bool,
    /// Until when the instance holds writes back.
    pub quiesced_until: Moment,
    /// Whether a quiesce or a resume had an unknown outcome. A late quiesce has no known end, so only a resume helps.
    pub may_be_quiesced: bool,
    /// Since when a fence may have left the replicas attached. It was orderly, or its outcome is unknown.
    pub partly_fenced_at: Option<Moment>,
}

impl Effects {
    pub fn new(kept: &PersistentService) -> Self {
        Self {
            promoted: kept.writes_in,
            ack_settings: kept.ack_settings,
            taken_over: kept.writes_in.is_some(),
            link: match kept.leaseholder.is_some() || kept.epoch > Epoch(1) {
                true => Link::Unknown,
                false => Link::Untouched,
            },
            permits: BTreeMap::new(),
            permit_open: false,
            quiesced_until: Moment(0),
            may_be_quiesced: false,
            partly_fenced_at: None,
        }
    }
}

/// The instance's answers to the leader.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct Answers {
    pub surveyed: Option<Surveyed>,
    pub sees_primary: Option<bool>,
    pub returned: Option<Returned>,
}

/// The running action, and when the next ones are due.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct Work {
    pub running: Option<Running>,
    /// The end of the pause after a failed action.
    pub not_before: Moment,
    /// The end of the pause after a failed fence.
    pub no_fence_before: Moment,
    pub followed_at: Moment,
    pub probed_at: Moment,
}
