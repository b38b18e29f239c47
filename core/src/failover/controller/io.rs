//! Inputs and outputs of the controller.

use crate::failover::decision::{Blocker, Notice};
use crate::failover::{Grant, Heartbeat};
use crate::records::{Discard, NodeRef};
use crate::state::{Command, Outcome};
use crate::values::{Epoch, Member, Moment, NodeId, Note, ServerId, ServiceName};
use std::collections::BTreeSet;

/// An input of the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ControllerInput {
    /// This server leads from now on.
    Lead {
        /// The term in which it leads.
        term: u64,
    },
    /// None of the servers that elected this leader has led, or has heard a leader, since this
    /// moment. It must follow [`Self::Lead`] directly. Without it, the leases of earlier leaders
    /// count from the election.
    LeaderlessSince(Moment),
    /// This server does not lead, or no longer leads.
    Follow,
    /// The servers that vote.
    Voters(BTreeSet<ServerId>),
    /// A quorum has acknowledged what this leader sent at this moment. No other leader can be
    /// elected until one Raft lease later.
    Quorum(Moment),
    /// A server's relay to this leader is up: the leader gets every heartbeat that this server
    /// hears.
    RelayAlive(ServerId),
    /// A member's heartbeat, relayed by the server that heard it.
    Heartbeat {
        /// The server that received the heartbeat. The grant goes back through the same server.
        via: ServerId,
        /// The member that sent the heartbeat.
        member: Member,
        /// The heartbeat, with the reports of the member's instances.
        beat: Heartbeat,
    },
    /// An agent of another lineage has answered this server's call.
    Answered {
        /// The agent's node.
        node: crate::values::NodeId,
        /// Which log the agent follows.
        allegiance: crate::recovery::Allegiance,
    },
    /// A member's session has lost its connection with this server.
    SessionEnded {
        /// The member whose session has ended.
        member: Member,
        /// The session's number.
        session: u64,
    },
    /// This server refused a session to a second agent process that speaks for a member.
    Doubled(Member),
    /// The replicated state has changed.
    Applied,
    /// The outcome of a proposal.
    Outcome {
        /// The proposal's number, from [`ControllerOutput::Propose`].
        proposal: u64,
        /// None when it is unknown whether the proposal was committed.
        outcome: Option<Outcome>,
    },
    /// An operator asks for a change of primary.
    Ask {
        /// The request's number. [`ControllerOutput::Answer`] repeats it.
        ask: u64,
        /// The change that the operator asks for.
        request: OperatorRequest,
    },
    /// Time has passed.
    Tick,
}

/// An operator's request to change a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperatorRequest {
    /// Move a primary that works, without losing a write.
    Switchover {
        /// The service whose primary should move.
        service: ServiceName,
        /// The node to move to. The controller chooses when this is None.
        to: Option<NodeRef>,
        /// What the move may lose, beyond what the policy accepts.
        discard: Discard,
        /// The operator's reason.
        reason: Note,
    },
    /// Replace a primary that does not work.
    Failover {
        /// The service whose primary should be replaced.
        service: ServiceName,
        /// The node to move to. The controller chooses when this is None.
        to: Option<NodeRef>,
        /// Whether acknowledged writes may be lost, as far as the policy allows any loss.
        accept_loss: bool,
        /// Whether the operator vouches that the old primary takes no more writes.
        fenced: bool,
        /// The operator's reason.
        reason: Note,
    },
    /// Make an instance the primary with the data that it has, whatever the policy says about loss.
    Reseed {
        /// The service whose data are chosen.
        service: ServiceName,
        /// The node whose data count.
        from: NodeRef,
        /// Whether the operator vouches that the old primary takes no more writes.
        fenced: bool,
        /// The operator's reason.
        reason: Note,
    },
    /// Replace the data of one replica by a copy of the primary's. The primary keeps its role and
    /// its epoch.
    Rebuild {
        /// The service of the replica.
        service: ServiceName,
        /// The node that the operator takes for the primary.
        from: NodeRef,
        /// The replica's node.
        replica: NodeRef,
    },
    /// Restart one instance. The answer comes once its agent has begun that.
    Restart {
        /// The service of the instance.
        service: ServiceName,
        /// The instance's node.
        node: NodeRef,
        /// What the restart of a primary may lose, beyond what the policy accepts.
        discard: Discard,
    },
    /// Compare all data of one replica with the primary's. The answer comes once its agent has
    /// begun.
    Verify {
        /// The service of the replica.
        service: ServiceName,
        /// The replica's node.
        node: NodeRef,
    },
}

impl OperatorRequest {
    /// The service that the request is about.
    #[must_use]
    pub fn service(&self) -> &ServiceName {
        match self {
            Self::Switchover { service, .. }
            | Self::Failover { service, .. }
            | Self::Reseed { service, .. }
            | Self::Rebuild { service, .. }
            | Self::Restart { service, .. }
            | Self::Verify { service, .. } => service,
        }
    }
}

/// An output of the controller. The driver carries outputs out in order.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the large variant is the frequent one, and a box would allocate for each"
)]
pub enum ControllerOutput {
    /// Send a grant to a member.
    Grant {
        /// The server that forwards the grant to the member.
        via: ServerId,
        /// The grant, which names the member.
        grant: Grant,
    },
    /// Propose a command to the log. The driver reports the result by [`ControllerInput::Outcome`].
    Propose {
        /// The proposal's number.
        proposal: u64,
        /// The command to append to the log.
        command: Command,
    },
    /// Answer an operator's request.
    Answer {
        /// The request's number, from [`ControllerInput::Ask`].
        ask: u64,
        /// Where the primary has moved, or why it has not.
        answer: Result<Moved, Blocker>,
    },
    /// A line for the server's log.
    Note(Notice),
}

/// The result of a request that moved a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moved {
    /// The new primary's node.
    pub to: NodeId,
    /// The epoch of the new primary. Its receipt has the details.
    pub epoch: Epoch,
}
