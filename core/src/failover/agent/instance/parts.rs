//! The parts of what the agent knows about one instance.

use super::request::Running;
use crate::failover::agent::pledges::Pledges;
use crate::failover::agent::{KnownData, PersistentService};
use crate::failover::store::{
    Attachable, Observation, Promotion, Proven, ProvenPrimary, StoreReport, WritePause,
};
use crate::failover::{OrderAnswer, Surveyed};
use crate::records::{Returned, StopReason};
use crate::values::{DataId, Endpoint, Epoch, Incarnation, Member, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The report before the first observation, from what an earlier process of the agent has saved.
pub(super) fn first_report(kept: &PersistentService) -> StoreReport {
    let proven = match kept.writes_in {
        Some(epoch) => Proven::Primary(ProvenPrimary {
            epoch,
            promotion: Promotion::Inherited,
            acks: kept.acks,
            members: Attachable::NotSet,
            pause: WritePause::No,
        }),
        None if kept.leaseholder.is_some() || kept.epoch > Epoch(1) => Proven::Unknown,
        None => Proven::Unmanaged,
    };
    StoreReport {
        seen: Observation::nothing(),
        proven,
        is_partly_fenced: false,
        is_stale: false,
    }
}

/// What the reports of an instance have shown over time.
#[derive(Debug, Clone)]
pub(in crate::failover::agent) struct Seen {
    /// When the latest observation was made.
    pub at: Moment,
    /// Since when a promoted instance has been seen as a replica. Somebody else has told it to
    /// follow.
    pub strayed_at: Option<Moment>,
    /// Since when the reports have said that a fence may have left replicas attached.
    pub partly_fenced_at: Option<Moment>,
    /// The process that was observed last.
    pub run: u64,
    /// Whether the process has restarted since it was last promoted.
    pub has_restarted: bool,
    /// Why this agent may have ended the process since it was last promoted.
    pub stopped_for: Option<StopReason>,
    pub data: Option<KnownData>,
    /// The node's present incarnation.
    pub incarnation: Incarnation,
}

impl Seen {
    pub fn new(kept: &PersistentService, incarnation: Incarnation) -> Self {
        Self {
            at: Moment(0),
            strayed_at: None,
            partly_fenced_at: None,
            run: kept.run,
            has_restarted: kept.has_restarted,
            stopped_for: None,
            data: kept.data,
            incarnation,
        }
    }

    /// The identity of the present data. None while it is not decided.
    pub fn identity(&self) -> Option<DataId> {
        self.data?.id_in(self.run, self.incarnation)
    }
}

/// What allows the instance to take writes.
#[derive(Debug, Clone, Default)]
pub(in crate::failover::agent) struct Lease {
    /// Until when grants allow the instance to take writes.
    pub until: Moment,
    /// The number of the latest heartbeat that reports the instance as idle. That heartbeat may not
    /// be sent yet. A grant that answers an earlier heartbeat is void: the leader may have promoted
    /// another instance since.
    pub idle_since: u64,
    /// Until when the first primary of a service may take writes before its promotion. It took
    /// writes already before a leader knew of it.
    pub adopted_until: Moment,
    /// Until when an agent that was absent waits for a grant before it fences.
    pub asks_until: Moment,
    /// The members that could replace this primary, with the addresses of their agents for pledge
    /// requests. None if the members are unknown, or if one of them cannot be asked.
    pub pledgers: Option<BTreeMap<NodeId, Endpoint>>,
    /// The last known agent address of each member that could replace this primary.
    pub agents: BTreeMap<Member, Endpoint>,
    /// The members whose latest answer was a pledge, in the incarnation that `agents` has.
    pub willing: BTreeSet<NodeId>,
    /// The pledges of other members, which also allow the instance to take writes.
    pub pledges: Pledges,
}

/// What the instance has pledged to another primary.
#[derive(Debug, Clone)]
pub(in crate::failover::agent) struct Pledge {
    /// Until when the instance refuses promotion.
    pub until: Moment,
    /// The instance pledges nothing for this epoch or an earlier one.
    pub refuses: Epoch,
    /// The primary that the latest directive named. The instance pledges to no other member.
    pub leaseholder: Option<Member>,
}

/// The instance's answers to the leader.
#[derive(Debug, Clone, Default)]
pub(in crate::failover::agent) struct Answers {
    pub surveyed: Option<Surveyed>,
    pub sees_primary: Option<bool>,
    pub reaches: Option<Endpoint>,
    pub operator_order: Option<OrderAnswer>,
    pub returned: Option<Returned>,
}

/// The running request, and when the next ones are due.
#[derive(Debug, Clone, Default)]
pub(in crate::failover::agent) struct Work {
    pub running: Option<Running>,
    /// The end of the pause after a failed request.
    pub not_before: Moment,
    /// Since when the attempts to promote the instance have failed without any progress.
    pub promotion_fails_since: Option<Moment>,
    /// The end of the pause after a failed fence.
    pub no_fence_before: Moment,
    pub followed_at: Moment,
    pub probed_at: Moment,
    pub successor_probed_at: Moment,
}
