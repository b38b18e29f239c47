//! The messages between members and servers: members send heartbeats, and the leader answers with
//! grants.
//!
//! A member sends the same heartbeat to every server. Only the peers of a large deployment skip the
//! followers. Each message has the complete state. So a lost one costs a little time but no
//! information. No message is written to the log.
//!
//! A grant contains a lease, as a duration, and says what role each of the member's instances
//! should have. A member sends its heartbeats at the interval that the leader asks for, and reports
//! a change at once. Followers relay heartbeats to the leader and relay its grants back, so a
//! partition between only a node and the leader does no harm.

use crate::copies::{CopyOrder, StorageNodeStatus};
use crate::failover::SelfTests;
use crate::failover::store::{Acks, ReplicaKind};
use crate::records::{ControlLoss, InstanceRole, Lifecycle, MembershipRecord, Report, Returned};
use crate::recovery::{Allegiance, HighWaterMark, LeaderContact};
use crate::values::{
    DataId, Endpoint, Epoch, Incarnation, Member, Millis, NodeId, Note, Position, ServerId,
    ServiceName,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A heartbeat of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The session of the agent. It is larger than that of every earlier agent of the member. The
    /// sequence starts again with each session, so the leader ignores late heartbeats of an earlier
    /// one.
    pub session: u64,
    /// The number of the heartbeat in its session. It grows by one each time.
    pub sequence: u64,
    /// The term and the number of the latest grant that the agent has handled. Both are 0 before
    /// the first one.
    pub heard: (u64, u64),
    /// The furthest log that an agent of this node has heard of, in any boot.
    pub high_water_mark: HighWaterMark,
    /// Whether the agent gets grants from any leader.
    pub contact: LeaderContact,
    /// Where other agents reach this one.
    pub agent: Option<Endpoint>,
    /// Whether the node is about to stop, and its roles should move to other nodes first.
    pub leaving: bool,
    /// The report on each of its instances.
    pub statuses: Vec<InstanceStatus>,
    /// The results of the agent's other tests.
    pub self_tests: SelfTests,
}

impl Heartbeat {
    /// Which log the agent follows.
    #[must_use]
    pub fn allegiance(&self) -> Allegiance {
        Allegiance {
            mark: self.high_water_mark,
            contact: self.contact,
        }
    }

    /// The membership records that the agent remembers, by their services.
    #[must_use]
    pub fn membership_records(&self) -> Vec<(ServiceName, MembershipRecord)> {
        let records = self.statuses.iter().filter_map(|status| {
            let record = status.membership_record.clone()?;
            Some((status.service.clone(), record))
        });
        records.collect()
    }

    /// The highest feature level that the agent supports. None for a program that has joined
    /// through the library.
    #[must_use]
    pub fn feature_level(&self) -> Option<u32> {
        self.statuses.first()?.report.facts.feature_level()
    }

    /// Whether all instances serve as peers. Then no failover waits for this heartbeat.
    #[must_use]
    pub fn is_of_peers(&self) -> bool {
        let is_peer =
            |status: &InstanceStatus| matches!(status.report.role, Some((InstanceRole::Peer, _)));
        self.statuses.iter().all(is_peer)
    }
}

/// A member's report on one of its instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceStatus {
    /// The service that the instance belongs to.
    pub service: ServiceName,
    /// The health, the role and the position of the instance.
    pub report: Report,
    /// Whether the instance's process exists.
    pub presence: Presence,
    /// Whether the member may be taking writes.
    pub primary_state: PrimaryState,
    /// As primary: the members whose acknowledgements count. All others were detached.
    pub permits: Vec<NodeId>,
    /// As primary: whether it may take writes beyond its granted leases, on pledges for which a
    /// member may not have been asked. That member would tell a survey that it has pledged nothing,
    /// so it must not count as in sync yet.
    pub has_uncovered_pledges: bool,
    /// As replica: whether the link to its assigned primary is up.
    pub linked: bool,
    /// The identity of the instance's data. None until the agent has seen them in this boot, and
    /// while a restarted store loads them.
    pub data: Option<DataId>,
    /// As primary: how long a real write has made no progress. 0 while writes make progress.
    pub stalled: Millis,
    /// As primary: the result of the latest test write, if it is recent.
    pub writes: Writes,
    /// As replica, if the leader asks for it: whether the primary answers.
    pub sees_primary: Option<bool>,
    /// The directive's [`successor`](Directive::successor), if it has answered this instance.
    pub reaches: Option<Endpoint>,
    /// The answer to the directive's [`operator_order`](Directive::operator_order).
    pub operator_order: Option<OrderAnswer>,
    /// The answer to the latest survey.
    pub surveyed: Option<Surveyed>,
    /// How a former primary rejoined as a replica.
    pub returned: Option<Returned>,
    /// As holder of copies: the report on itself.
    pub storage_node: Option<StorageNodeStatus>,
    /// While no leader directs the instance: the latest membership record that it was told. This
    /// answers a roll call, and proves the epoch in `primary_state`.
    pub membership_record: Option<MembershipRecord>,
}

impl InstanceStatus {
    /// Whether a process of the instance runs. A restarted primary does, although its presence says
    /// that it has exited.
    pub(crate) fn has_process(&self) -> bool {
        let health = self.report.health;
        self.presence == Presence::Running
            || health.serves()
            || health == crate::records::Health::Starting
    }
}

/// An operator's order to one instance, with its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorOrder {
    /// Replace all data by a copy of the primary's.
    Rebuild(u64),
    /// Stop the store in order, and start it again.
    Restart(u64),
    /// Compare all data with the primary's now.
    Verify(u64),
}

impl OperatorOrder {
    pub(crate) fn number(self) -> u64 {
        let (Self::Rebuild(number) | Self::Restart(number) | Self::Verify(number)) = self;
        number
    }
}

/// An instance's answer to an [`OperatorOrder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderAnswer {
    /// The number of the order.
    pub order: u64,
    /// Why the driver will not obey. None if it will.
    pub refusal: Option<Note>,
}

/// Whether an instance's process exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// The process answers, or its connection is open.
    Running,
    /// The agent saw the process exit, or the process of this epoch's primary has restarted. The
    /// agent does not let the instance return as primary in this epoch.
    Exited,
    /// The agent cannot tell.
    Unknown,
}

/// Whether a primary takes writes, by a real write that its agent has just tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Writes {
    /// There is no recent evidence. For example, the driver makes no test write, or the store
    /// refuses its login.
    #[default]
    Unknown,
    /// The write was confirmed, by as many replicas as the policy demands.
    Confirmed,
    /// The write was refused, or is not confirmed.
    Failing,
}

/// Whether a member may be taking the writes of one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PrimaryState {
    /// The member takes no writes. Only a grant that answers this heartbeat or a later one can
    /// change that. The epoch is the latest one that the agent has heard of.
    Idle(Epoch),
    /// The member may be taking writes in this epoch.
    Primary(Epoch),
    /// The member is the primary of this epoch, and pauses writes for a switchover.
    Quiesced(Epoch),
}

impl PrimaryState {
    /// An epoch that the member has seen. It proves that a leader has committed this epoch.
    #[must_use]
    pub fn epoch(self) -> Epoch {
        let (Self::Idle(epoch) | Self::Primary(epoch) | Self::Quiesced(epoch)) = self;
        epoch
    }

    /// The epoch in which the member may be taking writes, if any.
    #[must_use]
    pub fn writes_in(self) -> Option<Epoch> {
        match self {
            Self::Idle(_) => None,
            Self::Primary(epoch) | Self::Quiesced(epoch) => Some(epoch),
        }
    }
}

/// The answer of an instance to a survey. In a failover the instance is detached from its primary
/// first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Surveyed {
    /// The number of the survey.
    pub survey_id: u64,
    /// The position of the instance.
    pub position: Position,
    /// How long its pledge to refuse promotion still lasts. 0 without a pledge.
    pub pledged: Millis,
}

/// The leader's answer to a heartbeat: a lease, and what each instance should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The leader that sends the grant.
    pub server: ServerId,
    /// The leader's log and term. An agent ignores a grant of an earlier log, or of an earlier term
    /// of the same log.
    pub high_water_mark: HighWaterMark,
    /// The number of the grant among all grants of the term. An agent ignores a grant that is not
    /// newer than the latest one that it has handled.
    pub number: u64,
    /// The member that gets the grant.
    pub member: Member,
    /// The session of the answered heartbeat.
    pub session: u64,
    /// The number of the answered heartbeat. The lease counts from the time when the agent sent it.
    pub answers: u64,
    /// How long the member may act in the roles below. 0 if the leader may not grant a lease.
    pub lease: Millis,
    /// The heartbeat interval of the member.
    pub heartbeat: Millis,
    /// By how many thousandths clocks may differ in rate.
    pub drift_permille: u32,
    /// What a primary does when no leader can be reached.
    pub control_loss: ControlLoss,
    /// The longest pledge that the member may give. A service's lease may be longer than that of
    /// the grant.
    pub pledge_max: Millis,
    /// The lifecycle of the member's node. The agent passes it on to load balancers.
    pub lifecycle: Lifecycle,
    /// What each instance should be. If the grant has a lease, the agent forgets the directive of
    /// every other instance: the service or the instance was removed.
    pub directives: Vec<Directive>,
}

/// What one instance should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directive {
    /// The service of the instance that the directive is for.
    pub service: ServiceName,
    /// The epoch of this decision. An agent ignores a directive with an earlier epoch than it has
    /// seen.
    pub epoch: Epoch,
    /// The primary of this epoch, as the log names it. The instance pledges to no other member.
    /// With None it neither gives pledges nor asks for any.
    pub leaseholder: Option<Member>,
    /// The assignment, if the service has one.
    pub membership_record: Option<MembershipRecord>,
    /// The role that the instance should have.
    pub wanted: DesiredRole,
    /// As primary: the service's own lease, which replaces that of the grant unless that is 0. It
    /// is [`Self::NO_LEASE`] for a primary that hangs.
    pub lease: Option<Millis>,
    /// As primary: hold writes back, for this long at most.
    pub quiesce: Option<Millis>,
    /// Answer the survey of this number with the current position. In a failover the instance first
    /// detaches from the primary, and pledges nothing more to it. A primary first puts the rest of
    /// this directive into force, and its answer is a barrier.
    pub survey: Option<u64>,
    /// As replica: check whether the primary answers.
    pub probe: bool,
    /// Whether the instance's data are older than the policy `max_lag` allows, so that it must get
    /// no reads.
    pub lags: bool,
    /// While the primary lacks replicas: check whether the instance at this endpoint, which would
    /// replace it, answers.
    pub successor: Option<Endpoint>,
    /// An operator's order that the instance has not answered yet.
    pub operator_order: Option<OperatorOrder>,
    /// As holder of copies: the complete list of orders. The holder cancels every order that is no
    /// longer in the list.
    pub orders: Vec<CopyOrder>,
}

impl Directive {
    /// The [`lease`](Self::lease) of a primary that keeps its role only for the time that it has
    /// left. It asks for no pledges either, because they would delay its failover.
    pub const NO_LEASE: Millis = Millis(0);

    /// Whether the directive lets a primary go on beyond the time that it has left.
    #[must_use]
    pub fn renews_lease(&self) -> bool {
        matches!(self.wanted, DesiredRole::Primary { .. }) && self.lease != Some(Self::NO_LEASE)
    }
}

/// The role that an instance should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DesiredRole {
    /// Take writes.
    Primary {
        /// For how many replicas its writes wait.
        acks: Acks,
        /// The members that may acknowledge writes according to the log. Each could replace this
        /// primary.
        members: BTreeMap<NodeId, Pledger>,
        /// The members that the primary must detach. The log may drop a member only after it was
        /// detached.
        detached: BTreeSet<NodeId>,
    },
    /// Follow the primary.
    Replica {
        /// The primary's node.
        primary: NodeId,
        /// The address of the primary's instance.
        endpoint: Endpoint,
        /// Whether the replica acknowledges writes.
        kind: ReplicaKind,
    },
    /// Take no writes and follow no primary, for now.
    Standby,
    /// Serve as one of equals.
    Peer,
}

/// A member that could be promoted in the primary's place. The primary asks it for pledges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pledger {
    /// The incarnation of its node.
    pub incarnation: Incarnation,
    /// Where its instance is reached.
    pub instance: Endpoint,
    /// Where its agent is reached. None if this leader has not heard from the agent yet.
    pub agent: Option<Endpoint>,
}

/// A primary's request to a member that could be promoted in its place. The member agrees only if
/// the leader's latest directive names this holder and this epoch, and for `fast_lease` at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PledgeRequest {
    /// The service of the primary that asks.
    pub service: ServiceName,
    /// The node that is asked. If another node gets the request under the same address, it refuses.
    pub of: NodeId,
    /// The primary that asks for the pledge.
    pub leaseholder: Member,
    /// The epoch of the primary.
    pub epoch: Epoch,
    /// How long the member must refuse promotion. 0 only tests the way there, and promises nothing.
    pub lasting: Millis,
}

/// What has come of a [`PledgeRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PledgeAnswer {
    /// No answer has come in time.
    Unknown,
    /// The member does not pledge, as after a survey.
    Refused,
    /// The member has pledged, in this incarnation. An agent of 0.3.0 does not name one.
    Given(Option<Incarnation>),
}

impl PledgeAnswer {
    /// Whether the member has pledged.
    #[must_use]
    pub fn is_given(self) -> bool {
        matches!(self, Self::Given(_))
    }
}
