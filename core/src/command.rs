//! Commands: the changes that log entries ask for. Each names the fact that it was decided on. Otherwise
//! a repeated or late command would undo a newer change.

mod batch;

use crate::access::{AccessCommand, Principal};
use crate::copies::CopiesCommand;
use crate::{
    Account, Attributes, Automation, ClientId, Endpoint, Epoch, Lifecycle, Member, NodeId,
    NodeName, NodeRef, Note, PinKind, Policy, Report, RequestId, Returned, Revision, Scope,
    ServerId, ServiceName, Timeline, Timestamp, Zone,
};
use minicbor::{Decode, Encode};
use std::collections::BTreeSet;

/// The change that a log entry asks for. `expected` is the `modified` revision of the record that it was
/// decided on.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub enum Command {
    /// Registers a client. Answers with its id.
    #[n(0)] OpenClient,
    /// Forgets a client's registration.
    #[n(1)] CloseClient {
        /// The registration.
        #[n(0)] client: ClientId,
    },
    /// Changes the cluster's settings (all but the feature level).
    #[n(2)] SetSettings {
        /// Revision of the settings it was decided on.
        #[n(0)] expected: Revision,
        /// How many entries of history to keep.
        #[n(1)] history_max: u32,
        /// How many clients' registrations to keep.
        #[n(2)] clients_max: u32,
    },
    /// Allows newer kinds of command. Never lowered.
    #[n(3)] RaiseFeatureLevel {
        /// The level it was decided on.
        #[n(0)] from: u32,
        /// The new level.
        #[n(1)] to: u32,
    },
    /// Lets a server take part. Repeating it with the same addresses changes nothing.
    #[n(4)] AdmitServer {
        /// Its id, never used before.
        #[n(0)] id: ServerId,
        /// Where other servers reach it.
        #[n(1)] raft: Endpoint,
        /// Where clients reach it.
        #[n(2)] api: Endpoint,
    },
    /// Binds a server to its data folder.
    #[n(5)] BindServer {
        /// The server.
        #[n(0)] id: ServerId,
        /// The random id of its data folder.
        #[cbor(with = "crate::stored::folder_id")]
        #[n(1)] store: u128,
    },
    /// Remembers that a server was removed.
    #[n(6)] RetireServer {
        /// The server.
        #[n(0)] id: ServerId,
    },
    /// Adds a node. Answers with its id.
    #[n(7)] AddNode {
        /// Its name, which no present node may have.
        #[n(0)] name: NodeName,
        /// Its failure domain.
        #[n(1)] zone: Option<Zone>,
        /// Its labels.
        #[n(2)] labels: Attributes,
        /// Its relative share; 0 to 100,000.
        #[n(3)] weight: u32,
    },
    /// Changes a node's zone, labels and weight.
    #[n(8)] UpdateNode {
        /// The node.
        #[n(0)] node: NodeRef,
        /// Revision of the node it was decided on.
        #[n(1)] expected: Revision,
        /// Its failure domain.
        #[n(2)] zone: Option<Zone>,
        /// Its labels.
        #[n(3)] labels: Attributes,
        /// Its relative share.
        #[n(4)] weight: u32,
    },
    /// Begins a new incarnation of a node, because its process restarted.
    #[n(9)] JoinNode {
        /// The node.
        #[n(0)] node: NodeRef,
        /// The incarnation it had.
        #[n(1)] last: crate::Incarnation,
    },
    /// Moves a node along its lifecycle; removal has a command of its own.
    #[n(10)] SetLifecycle {
        /// The node.
        #[n(0)] node: NodeRef,
        /// Revision of the node it was decided on.
        #[n(1)] expected: Revision,
        /// The new stage of the lifecycle.
        #[n(2)] to: Lifecycle,
        /// Why.
        #[n(3)] reason: Note,
        /// Whether to drain even if items would be left with fewer fresh copies than wanted.
        #[n(4)] accept_loss: bool,
    },
    /// Removes a node for good. Rejected while it has instances.
    #[n(11)] RemoveNode {
        /// The node.
        #[n(0)] node: NodeRef,
        /// Revision of the node it was decided on.
        #[n(1)] expected: Revision,
        /// Why.
        #[n(2)] reason: Note,
    },
    /// Adds a service.
    #[n(12)] AddService {
        /// Its name, not in use.
        #[n(0)] name: ServiceName,
        /// Its policy, which also sets its kind.
        #[n(1)] policy: Policy,
    },
    /// Changes a service's policy; the kind stays.
    #[n(13)] UpdateService {
        /// The service.
        #[n(0)] name: ServiceName,
        /// Revision of the service it was decided on.
        #[n(1)] expected: Revision,
        /// The new policy.
        #[n(2)] policy: Policy,
    },
    /// Removes a service. Rejected while it has instances.
    #[n(14)] RemoveService {
        /// The service.
        #[n(0)] name: ServiceName,
        /// Revision of the service it was decided on.
        #[n(1)] expected: Revision,
    },
    /// Adds an instance of a service on a node.
    #[n(15)] AddInstance {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The node.
        #[n(1)] node: NodeRef,
        /// Where it is reached.
        #[n(2)] endpoint: Endpoint,
        /// Its preference as primary: higher first, 0 never, 100 is usual.
        #[n(3)] preference: u32,
    },
    /// Changes an instance.
    #[n(16)] UpdateInstance {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The node.
        #[n(1)] node: NodeRef,
        /// Revision of the instance it was decided on.
        #[n(2)] expected: Revision,
        /// Where it is reached.
        #[n(3)] endpoint: Endpoint,
        /// Its preference as primary.
        #[n(4)] preference: u32,
    },
    /// Removes an instance. Rejected while it is the primary.
    #[n(17)] RemoveInstance {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The node.
        #[n(1)] node: NodeRef,
        /// Revision of the instance it was decided on.
        #[n(2)] expected: Revision,
    },
    /// Stores the report of an instance.
    #[n(18)] ReportInstance {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The node, in the incarnation that sends the report.
        #[n(1)] member: Member,
        /// Revision of the instance that the report follows. With None, the report replaces any earlier one.
        #[n(2)] expected: Option<Revision>,
        /// The report.
        #[n(3)] report: Report,
    },
    /// A manual change of primary, or the first assignment (which succeeds epoch 0).
    #[n(19)] SetPrimary {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The node of the new primary.
        #[n(1)] to: NodeRef,
        /// The epoch it was decided on.
        #[n(2)] succeeds: Epoch,
        /// Whether the change may lose acknowledged writes. It counts as a loss unless the candidate is
        /// in sync.
        #[n(3)] accept_loss: bool,
        /// Why.
        #[n(4)] reason: Note,
    },
    /// States which instances hold every acknowledged write. Commit this before the primary acknowledges
    /// with fewer replicas.
    #[n(20)] SetInSync {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The epoch in which it holds.
        #[n(1)] epoch: Epoch,
        /// Revision of the assignment it was decided on.
        #[n(2)] expected: Revision,
        /// The instances, including the primary.
        #[n(3)] in_sync: BTreeSet<NodeId>,
    },
    /// Sets or replaces a node's pin.
    #[n(21)] SetPin {
        /// The node.
        #[n(0)] node: NodeRef,
        /// Revision of the pin to replace; None when there is none.
        #[n(1)] expected: Option<Revision>,
        /// Whether the node keeps its roles or gets none.
        #[n(2)] kind: PinKind,
        /// Until when.
        #[n(3)] until: Option<Timestamp>,
        /// Why.
        #[n(4)] reason: Note,
    },
    /// Removes a node's pin.
    #[n(22)] RemovePin {
        /// The node.
        #[n(0)] node: NodeRef,
        /// Revision of the pin.
        #[n(1)] expected: Revision,
    },
    /// Changes the automation settings.
    #[n(23)] SetAutomation {
        /// Revision of the settings it was decided on. 0 if they were never set.
        #[n(0)] expected: Revision,
        /// The new settings.
        #[n(1)] automation: Automation,
    },
    /// Sets or replaces a pause of the automation.
    #[n(24)] SetPause {
        /// What the pause covers.
        #[n(0)] scope: Scope,
        /// Revision of the pause to replace; None when there is none.
        #[n(1)] expected: Option<Revision>,
        /// Until when.
        #[n(2)] until: Option<Timestamp>,
        /// Why.
        #[n(3)] reason: Note,
    },
    /// Removes a pause.
    #[n(25)] RemovePause {
        /// What the pause covers.
        #[n(0)] scope: Scope,
        /// Revision of the pause.
        #[n(1)] expected: Revision,
    },
    /// Changes the primary on evidence and a fence proof, and keeps a receipt.
    #[n(26)] Promote {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The new primary, in the incarnation that the leader chose.
        #[n(1)] to: Member,
        /// The epoch it was decided on.
        #[n(2)] succeeds: Epoch,
        /// The instances that are known to hold what the new primary holds, including the new primary.
        #[n(3)] in_sync: BTreeSet<NodeId>,
        /// The other instances that may follow the new primary and acknowledge its writes.
        #[n(4)] syncing: BTreeSet<NodeId>,
        /// The evidence for the change.
        #[n(5)] account: Account,
        /// Why, in a sentence.
        #[n(6)] reason: Note,
    },
    /// States which instances hold every acknowledged write, and which others may acknowledge. Commit
    /// this before an instance follows the primary. To leave an instance out, the primary must detach it
    /// first.
    #[n(27)] SetMembers {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The epoch in which it holds.
        #[n(1)] epoch: Epoch,
        /// Revision of the assignment it was decided on.
        #[n(2)] expected: Revision,
        /// The in-sync set, including the primary.
        #[n(3)] in_sync: BTreeSet<NodeId>,
        /// The other instances that may acknowledge.
        #[n(4)] syncing: BTreeSet<NodeId>,
    },
    /// Adds the later steps to a receipt. Repeating it changes nothing.
    #[n(28)] CompleteReceipt {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The receipt's epoch.
        #[n(1)] epoch: Epoch,
        /// When the steps were done; those that the receipt has already stay as they are.
        #[n(2)] timeline: Timeline,
    },
    /// Notes in a receipt what became of the old primary when it returned.
    #[n(29)] NoteReturn {
        /// The service.
        #[n(0)] service: ServiceName,
        /// How the old primary returned. Its epoch names the receipt.
        #[n(1)] returned: Returned,
    },
    /// Notes that an operator has seen a change of primary. This allows automatic failovers again.
    #[n(30)] Acknowledge {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The epoch that the operator has seen.
        #[n(1)] epoch: Epoch,
    },
    /// Advances a hook's cursor in the history.
    #[n(60)] NoteDelivered {
        /// The hook.
        #[n(0)] hook: crate::HookName,
        /// The last entry that the hook has delivered or does not want.
        #[n(1)] upto: Revision,
    },
    /// A command on the copies of a service's items.
    #[n(31)] Copies {
        /// The service.
        #[n(0)] service: ServiceName,
        /// The command on the copies.
        #[n(1)] what: CopiesCommand,
    },
    /// Several commands, all or none. They do not nest.
    #[n(32)] Batch(#[cbor(n(0), with = "batch")] Vec<Command>),
    /// A command on identities, invites or authorities.
    #[n(33)] Access(#[n(0)] Box<AccessCommand>),
}

impl Command {
    /// The lowest feature level that allows the command. A command that is added after a release needs a
    /// new level, because an older server would stop at its entry.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        match self {
            // A cluster at any level must be able to raise its level.
            Self::RaiseFeatureLevel { .. } => 0,
            Self::Copies { .. }
            | Self::SetAutomation { .. }
            | Self::SetPause { .. }
            | Self::RemovePause { .. }
            | Self::Promote { .. }
            | Self::SetMembers { .. }
            | Self::CompleteReceipt { .. }
            | Self::NoteReturn { .. }
            | Self::NoteDelivered { .. }
            | Self::Acknowledge { .. }
            | Self::Access(_)
            | Self::OpenClient
            | Self::CloseClient { .. }
            | Self::SetSettings { .. }
            | Self::AdmitServer { .. }
            | Self::BindServer { .. }
            | Self::RetireServer { .. }
            | Self::AddNode { .. }
            | Self::UpdateNode { .. }
            | Self::JoinNode { .. }
            | Self::SetLifecycle { .. }
            | Self::RemoveNode { .. }
            | Self::AddService { .. }
            | Self::UpdateService { .. }
            | Self::RemoveService { .. }
            | Self::AddInstance { .. }
            | Self::UpdateInstance { .. }
            | Self::RemoveInstance { .. }
            | Self::ReportInstance { .. }
            | Self::SetPrimary { .. }
            | Self::SetInSync { .. }
            | Self::SetPin { .. }
            | Self::RemovePin { .. }
            | Self::Batch(_) => 1,
        }
    }
}

/// A command with everything else that its log entry contains.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Envelope {
    /// Identifies a retry. None for commands that are safe to repeat.
    #[n(0)] pub request: Option<RequestId>,
    /// The caller's name and address, for the history.
    #[n(1)] pub actor: Note,
    /// The proposer's wall clock: for the history, and for the expiry of invites and logins.
    #[n(2)] pub stamp: Timestamp,
    /// The command.
    #[n(3)] pub command: Command,
    /// The caller, whose rights `apply` checks. None for the leader itself, and in an open cluster.
    #[n(4)] pub by: Option<Principal>,
}
