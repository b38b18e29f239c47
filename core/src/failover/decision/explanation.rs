//! What `explain` and `what-if` report.

use crate::failover::{Presence, PrimaryState};
use crate::records::{Cause, Health, Mode, TestWrite, Uncarried};
use crate::values::{Epoch, Millis, NodeName, Note, Unknown};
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
    /// The service's mode, and the acknowledgements in force.
    Policy { mode: Mode, acks: u32 },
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
    /// An instance's latest status. [`InstanceStatus`](crate::failover::InstanceStatus) explains
    /// the values.
    Instance {
        node: NodeName,
        silent: Millis,
        presence: Presence,
        health: Health,
        primary_state: PrimaryState,
        linked: bool,
        offset: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        test_write: Option<TestWrite>,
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
    /// The lease that the service's policy sets.
    Lease { lease: Millis },
    /// The forecast change of primary would lose this. `what` quotes an agent.
    LeftBehind { kind: Uncarried, what: Note },
}

impl From<Unknown> for Fact {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
