//! What `explain` and `what-if` report.

use crate::{
    Cause, Epoch, Health, LossPolicy, Millis, NodeName, Note, Presence, PrimaryState, ServiceName,
    wording::Unknown,
};
use serde::{Deserialize, Serialize};

/// The change of primary that the leader works on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Activity {
    /// A variant that only a newer server knows.
    Unknown(Unknown),
    /// The evidence is complete, and a failover is about to begin.
    FailoverDue { cause: Cause },
    /// A failover waits for its fence proof.
    Fencing { cause: Cause },
    /// A failover waits for the candidates' positions.
    Surveying { cause: Cause },
    /// A failover waits until these pledges have expired.
    AwaitingPledges { cause: Cause, pledges: Vec<Pledge> },
    /// A failover waits for the log.
    Committing { cause: Cause },
    /// The primary must hand its role over, and the leader is about to try.
    SwitchoverDue { cause: Cause },
    /// A switchover is at this step.
    Switchover { cause: Cause, to: NodeName, step: SwitchoverStep },
}

impl From<Unknown> for Activity {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

/// A pledge that still runs: `node` has promised the old primary `to` to refuse promotion. `left`
/// is the remaining time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pledge {
    pub node: NodeName,
    pub to: NodeName,
    pub left: Millis,
}

/// The steps of a switchover, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchoverStep {
    /// The leader waits until the candidate is close behind the primary. Writes continue meanwhile.
    Approach,
    /// The leader commits an empty entry, to see that the log works. Writes continue meanwhile.
    CheckLog,
    /// The leader tells the primary to hold its writes back.
    Quiesce,
    /// The leader surveys the candidate until it has reached the primary's position.
    CatchUp,
    /// The leader tells the primary to take no more writes.
    Fence,
    /// The leader surveys the candidate once more: it must have every write from before the fence.
    Verify,
    /// A program was asked to stop, and keeps its lease until it has.
    WindDown,
    /// The new primary is proposed. The old one stays fenced until the log has decided.
    Commit,
}

/// One thing that the leader knows about a service. `silent` is the age of the latest heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Fact {
    /// A variant that only a newer server knows.
    Unknown(Unknown),
    /// The service's policy, and for how many replicas a write waits under it.
    Policy { loss: LossPolicy, write_acks: u32 },
    /// The assigned primary.
    Primary { node: NodeName, epoch: Epoch },
    /// The in-sync set.
    InSync { nodes: Vec<NodeName> },
    /// The members that are not in sync yet.
    Syncing { nodes: Vec<NodeName> },
    /// The present state of a replica.
    Replica(super::Replica),
    /// A proxy, and the age of its latest confirmed request.
    Proxy { node: NodeName, listen: Note, confirmed: Option<Millis> },
    /// This leader has never heard the agent of an instance.
    NeverHeard { node: NodeName },
    /// An agent's heartbeats leave this service out.
    NotReported { node: NodeName, silent: Millis },
    /// An instance's latest status. [`InstanceStatus`](crate::InstanceStatus) explains the values.
    Instance {
        node: NodeName,
        silent: Millis,
        presence: Presence,
        health: Health,
        primary_state: PrimaryState,
        linked: bool,
        offset: Option<u64>,
        stalled: Millis,
        sees_primary: Option<bool>,
        note: Note,
    },
    /// Whether the leader has a quorum, and whether a majority of the servers relays heartbeats to
    /// it.
    Leader { has_quorum: bool, hears_majority: bool },
    /// The primary's zone has lost too many nodes at once.
    Storm,
    /// The outage objective, whether the loss of the primary's node would meet it, and the
    /// predicted outage for each cause.
    Objective {
        objective: Millis,
        met: bool,
        node_lost: Millis,
        /// If the leader is lost at the same moment. This counts for `met` if a server has the
        /// primary's host.
        with_leader: Millis,
        exited: Millis,
        stuck: Millis,
    },
    /// A node's lease, the shortest one that is safe, and what forbids a shorter one.
    Lease { node: NodeName, lease: Millis, shortest: Millis, limit: LeaseLimit },
    /// The primary's node has this lease because the policy of `service` asks for it.
    ServiceLease { node: NodeName, lease: Millis, service: ServiceName },
}

/// Why a node may get no shorter lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum LeaseLimit {
    /// The leader has not measured the node for long enough. `left` is the remaining time.
    Measuring { left: Millis },
    /// The election of a new leader may take this long.
    Election { took: Millis },
    /// One renewal took this long, because of the node or its network.
    NodeStalled { took: Millis },
    /// One renewal took this long, because the leader was stalled or had no quorum.
    LeaderStalled { took: Millis },
}

impl From<Unknown> for Fact {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl Fact {
    /// Whether the primary still has a longer lease than its objective gives it. The predicted
    /// outage shrinks as that lease runs out.
    #[must_use]
    pub fn lease_is_shrinking(facts: &[Self]) -> bool {
        let (mut primary, mut left) = (None, Millis(0));
        for fact in facts {
            if let Self::Primary { node, .. } = fact {
                primary = Some(node);
            } else if let Self::Objective {
                node_lost, exited, ..
            } = fact
            {
                left = node_lost.minus(*exited);
            }
        }
        facts.iter().any(|fact| matches!(fact, Self::Lease { node, lease, .. } if Some(node) == primary && *lease < left))
    }
}
