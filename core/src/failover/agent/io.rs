//! The inputs and the outputs of the agent's state machine.

use super::identity::KnownData;
use crate::copies::{CopyOrder, StorageNodeStatus};
use crate::failover::store::{Acks, Conclusion, StoreReport, StoreRequest};
use crate::failover::{Grant, Heartbeat, PledgeAnswer, PledgeRequest};
use crate::records::{ControlLoss, Lifecycle, MembershipRecord};
use crate::recovery::HighWaterMark;
use crate::values::{Endpoint, Epoch, Member, Millis, Moment, NodeId, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event for the agent's state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the large variant is the frequent one, and a box would allocate for each"
)]
pub enum AgentInput {
    /// A server sent a grant.
    Granted(Grant),
    /// The reconciler of an instance reports what the instance is. Pass the reports of one instance
    /// in their order.
    Reported {
        /// The service of the instance.
        service: ServiceName,
        /// The report, from the instance's [`Reporter`](crate::failover::store::Reporter).
        report: StoreReport,
        /// The request that has just ended. None if the report has a new observation.
        conclusion: Option<Conclusion>,
    },
    /// A storage node reports on itself and on its orders. The report must contain only the orders
    /// that the storage node has now.
    Stored {
        /// The service whose copies the storage node stores.
        service: ServiceName,
        /// The storage node's report on itself and on its orders.
        storage_node: StorageNodeStatus,
    },
    /// A store was told that its lease has ended, just before the renewal reached it. The instance
    /// must be fenced, because it takes no more writes under that lease.
    LeaseLapsed(ServiceName),
    /// Another agent asks for a pledge.
    PledgeAsked {
        /// Identifies the request in [`AgentOutput::AnswerPledge`].
        ask: u64,
        /// The pledge that the other agent asks for.
        request: PledgeRequest,
    },
    /// Another agent answered a request for a pledge.
    PledgeAnswered {
        /// The number of the request in [`AgentOutput::AskPledge`].
        request: u64,
        /// The node that answered.
        from: NodeId,
        /// What that node has said.
        answer: PledgeAnswer,
    },
    /// A server of the node's cluster has proven with its key that an admin has given the node to
    /// another machine. A key that is merely refused is no such decision.
    Replaced,
    /// The node is about to stop. Its roles must be handed over first.
    Leave,
    /// Time has passed.
    Tick,
}

/// What the agent's state machine wants done. The order matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentOutput {
    /// Send a heartbeat to every server.
    Heartbeat(Heartbeat),
    /// Give a request to the reconciler of an instance. It replaces a request that has not begun. A
    /// fence also interrupts a running request, and any request interrupts a probe.
    Request {
        /// The service of the instance.
        service: ServiceName,
        /// Identifies the request in its [`Conclusion`].
        id: u64,
        /// What is asked.
        request: StoreRequest,
        /// The only run of the store's process in which the request may begin. None if any will do.
        only_run: Option<u64>,
    },
    /// Give a storage node its orders. They replace all earlier ones. Late orders are harmless,
    /// because the log has decided each of them.
    Orders {
        /// The service whose copies the orders concern.
        service: ServiceName,
        /// The complete list of orders.
        orders: Vec<CopyOrder>,
    },
    /// Ask another agent for a pledge.
    AskPledge {
        /// Identifies the request in [`AgentInput::PledgeAnswered`].
        request: u64,
        /// The node to ask.
        node: NodeId,
        /// Where the agent of that node is reached.
        agent: Endpoint,
        /// The pledge to ask for.
        what: PledgeRequest,
    },
    /// Answer another agent that asked for a pledge.
    AnswerPledge {
        /// The number of the request in [`AgentInput::PledgeAsked`].
        ask: u64,
        /// Whether this agent pledges.
        pledged: bool,
    },
    /// Save this state for the next agent process in the same boot of the machine. Finish the save
    /// before you carry out any later output. Otherwise a restarted agent could break a pledge.
    Persist(PersistentState),
    /// The node holds no role any more. This follows [`AgentInput::Leave`].
    Left,
}

/// The state that survives a restart of the agent. Its moments come from the clock of one boot. So
/// after a reboot only its epochs, its known data, its membership records, its high-water mark
/// and the length of its longest pledge are valid.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PersistentState {
    /// The state of each service. Of a service that is no longer configured, only a pledge remains.
    pub services: BTreeMap<ServiceName, PersistentService>,
    /// For each service whose primary is here: the members that could replace the primary, with
    /// their agents' addresses. A service is missing if one of its members cannot be asked.
    pub pledgers: BTreeMap<ServiceName, BTreeMap<NodeId, Endpoint>>,
    /// The rules of the latest grant. None if there was no grant.
    pub rules: Option<PersistentRules>,
    /// The latest membership record of each service.
    pub membership_records: BTreeMap<ServiceName, MembershipRecord>,
    /// The furthest log that the agent has heard of.
    pub high_water_mark: HighWaterMark,
}

/// The rules of the latest grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistentRules {
    /// How long a grant or a pledge lasts.
    pub lease: Millis,
    /// The interval between heartbeats.
    pub heartbeat: Millis,
    /// By how many thousandths clocks may differ in rate.
    pub drift_permille: u32,
    /// What a primary does when no leader can be reached.
    pub control_loss: ControlLoss,
    /// The longest pledge that the agent may give.
    #[serde(default)]
    pub pledge_max: Millis,
    /// The lifecycle of the node. Without it, a restart of the agent would end a drain at the load
    /// balancers.
    #[serde(default)]
    pub lifecycle: Option<Lifecycle>,
}

/// The state of one service that outlives the agent's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PersistentService {
    /// The latest epoch that the agent has heard of.
    pub epoch: Epoch,
    /// The epoch in which the instance may be taking writes, if any.
    pub writes_in: Option<Epoch>,
    /// The latest epoch in which the instance took writes.
    pub wrote_in: Option<Epoch>,
    /// The process that the driver saw last.
    pub run: u64,
    /// Whether the process has restarted since it was last promoted.
    pub has_restarted: bool,
    /// The data that the agent has seen last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<KnownData>,
    /// Until when the instance may take writes.
    pub leased_until: Moment,
    /// Until when the instance refuses promotion, because it pledged to another primary.
    pub pledged_until: Moment,
    /// The instance pledges nothing for this epoch or an earlier one, because it answered a survey.
    pub surveyed: Epoch,
    /// The primary that the latest directive named. Without it a restarted agent could not pledge
    /// to any primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaseholder: Option<Member>,
    /// How the primary is proven to wait for its replicas. None while that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acks: Option<Acks>,
}

/// What an agent is started with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The node and the incarnation for which the agent acts.
    pub member: Member,
    /// Larger than the session of every earlier agent of the member. The agent's start time is a
    /// suitable value.
    pub session: u64,
    /// Where other agents reach this one.
    pub agent: Option<Endpoint>,
    /// The services that have an instance on this node.
    pub services: Vec<ServiceName>,
    /// The state that an earlier agent process saved since the machine booted. None if there is
    /// none.
    pub kept: Option<PersistentState>,
    /// The state that an agent of this node saved in an earlier boot. It counts only without
    /// `kept`. Without it, servers that were set back could give an epoch out twice.
    pub before_boot: PersistentState,
    /// The interval between heartbeats until a leader sets one.
    pub heartbeat: Millis,
    /// The longest lease that this member can have had before the machine booted.
    pub lease: Millis,
}
