//! Commands: the changes that log entries ask for. Each names the fact that it was decided on.
//! Otherwise a repeated or late command would undo a newer change.

mod batch;

use crate::access::{AccessCommand, Principal};
use crate::copies::CopiesCommand;
use crate::records::Settings;
use crate::records::{
    Account, Automation, Lifecycle, Membership, MembershipRecord, NodeRef, PinKind, Policy, Report,
    Returned, Scope, SharedTables, Subject, Timeline,
};
use crate::state::{Reject, RejectCode, RequestId};
use crate::values::{
    Attributes, ClientId, Endpoint, Epoch, Era, Member, NodeId, NodeName, Note, Revision, ServerId,
    ServiceName, Timestamp, Zone,
};
use minicbor::{Decode, Encode};
use std::collections::BTreeSet;

/// The change that a log entry asks for. `expected` is the record's `modified` revision when the
/// caller read it. The command is rejected if the record has changed since.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub enum Command {
    /// Registers a client. Answers with its id.
    #[n(0)] OpenClient,
    /// Forgets a client's registration.
    #[n(1)] CloseClient {
        /// The id of the registration to remove.
        #[n(0)] client: ClientId,
    },
    /// Changes the cluster's settings (all but the feature level).
    #[n(2)] SetSettings {
        /// The revision of the settings that the caller read.
        #[n(0)] expected: Revision,
        /// How many entries of history to keep.
        #[n(1)] history_max: u32,
        /// How many clients' registrations to keep.
        #[n(2)] clients_max: u32,
    },
    /// Allows newer kinds of command. The level is never lowered.
    #[n(3)] RaiseFeatureLevel {
        /// The current level, as the caller read it.
        #[n(0)] from: u32,
        /// The new level.
        #[n(1)] to: u32,
    },
    /// Lets a server take part. Repeating it with the same addresses changes nothing.
    #[n(4)] AdmitServer {
        /// The new server's id. It must never have been used.
        #[n(0)] id: ServerId,
        /// Where other servers reach it.
        #[n(1)] raft: Endpoint,
        /// Where clients reach it.
        #[n(2)] api: Endpoint,
    },
    /// Binds a server to its data directory.
    #[n(5)] BindServer {
        /// The server to bind.
        #[n(0)] id: ServerId,
        /// The random id of its data directory.
        #[cbor(with = "crate::values::stored::directory_id")]
        #[n(1)] directory_id: u128,
    },
    /// Records that a server was removed.
    #[n(6)] RetireServer {
        /// The removed server.
        #[n(0)] id: ServerId,
    },
    /// Adds a node. Answers with its id.
    #[n(7)] AddNode {
        /// The new node's name. No present node may have it.
        #[n(0)] name: NodeName,
        /// The node's failure domain.
        #[n(1)] zone: Option<Zone>,
        /// The node's labels, for people and for placement.
        #[n(2)] labels: Attributes,
        /// The node's relative share of load and copies; 0 to 100,000.
        #[n(3)] weight: u32,
    },
    /// Changes a node's zone, labels and weight.
    #[n(8)] UpdateNode {
        /// The node to change.
        #[n(0)] node: NodeRef,
        /// The revision of the node that the caller read.
        #[n(1)] expected: Revision,
        /// The node's new failure domain.
        #[n(2)] zone: Option<Zone>,
        /// The node's new labels.
        #[n(3)] labels: Attributes,
        /// The node's new relative share of load and copies.
        #[n(4)] weight: u32,
    },
    /// Begins a new incarnation of a node, because its process restarted.
    #[n(9)] JoinNode {
        /// The node that joins.
        #[n(0)] node: NodeRef,
        /// The node's incarnation before this join.
        #[n(1)] last: crate::values::Incarnation,
    },
    /// Moves a node along its lifecycle; removal has a command of its own.
    #[n(10)] SetLifecycle {
        /// The node to move to another stage.
        #[n(0)] node: NodeRef,
        /// The revision of the node that the caller read.
        #[n(1)] expected: Revision,
        /// The new stage of the lifecycle.
        #[n(2)] to: Lifecycle,
        /// The caller's reason, for the history.
        #[n(3)] reason: Note,
        /// Whether to drain even if items would be left with fewer fresh copies than wanted.
        #[n(4)] accept_loss: bool,
    },
    /// Removes a node for good. Rejected while it has instances.
    #[n(11)] RemoveNode {
        /// The node to remove.
        #[n(0)] node: NodeRef,
        /// The revision of the node that the caller read.
        #[n(1)] expected: Revision,
        /// The caller's reason, for the history.
        #[n(2)] reason: Note,
    },
    /// Adds a service.
    #[n(12)] AddService {
        /// The new service's name. No other service may have it.
        #[n(0)] name: ServiceName,
        /// The service's policy, which also sets its kind.
        #[n(1)] policy: Policy,
    },
    /// Changes a service's policy; the kind stays.
    #[n(13)] UpdateService {
        /// The service to change.
        #[n(0)] name: ServiceName,
        /// The revision of the service that the caller read.
        #[n(1)] expected: Revision,
        /// The new policy.
        #[n(2)] policy: Policy,
    },
    /// Removes a service. Rejected while it has instances.
    #[n(14)] RemoveService {
        /// The service to remove.
        #[n(0)] name: ServiceName,
        /// The revision of the service that the caller read.
        #[n(1)] expected: Revision,
    },
    /// Adds an instance of a service on a node.
    #[n(15)] AddInstance {
        /// The service that gets the instance.
        #[n(0)] service: ServiceName,
        /// The node that runs the instance.
        #[n(1)] node: NodeRef,
        /// The address of the instance.
        #[n(2)] endpoint: Endpoint,
        /// The instance's preference as primary. Higher comes first, 0 means never, and 100 is
        /// usual.
        #[n(3)] preference: u32,
    },
    /// Changes an instance.
    #[n(16)] UpdateInstance {
        /// The service of the instance.
        #[n(0)] service: ServiceName,
        /// The node of the instance.
        #[n(1)] node: NodeRef,
        /// The revision of the instance that the caller read.
        #[n(2)] expected: Revision,
        /// The new address of the instance.
        #[n(3)] endpoint: Endpoint,
        /// The instance's new preference as primary.
        #[n(4)] preference: u32,
    },
    /// Removes an instance. Rejected while it is the primary.
    #[n(17)] RemoveInstance {
        /// The service of the instance.
        #[n(0)] service: ServiceName,
        /// The node of the instance.
        #[n(1)] node: NodeRef,
        /// The revision of the instance that the caller read.
        #[n(2)] expected: Revision,
    },
    /// Stores the report of an instance.
    #[n(18)] ReportInstance {
        /// The service of the reporting instance.
        #[n(0)] service: ServiceName,
        /// The node, in the incarnation that sends the report.
        #[n(1)] member: Member,
        /// Revision of the instance that the report follows. With None, the report replaces any
        /// earlier one.
        #[n(2)] expected: Option<Revision>,
        /// The instance's health, role and position.
        #[n(3)] report: Report,
    },
    /// Changes the primary by hand, or assigns the first primary. For the first primary, `succeeds`
    /// is 0.
    #[n(19)] SetPrimary {
        /// The service whose primary changes.
        #[n(0)] service: ServiceName,
        /// The node of the new primary.
        #[n(1)] to: NodeRef,
        /// The current epoch, as the caller read it.
        #[n(2)] succeeds: Epoch,
        /// Whether the change may lose acknowledged writes. It counts as a loss unless the
        /// candidate is in sync.
        #[n(3)] accept_loss: bool,
        /// The caller's reason, for the history.
        #[n(4)] reason: Note,
    },
    /// States which instances hold every acknowledged write. Commit this before the primary
    /// acknowledges with fewer replicas.
    #[n(20)] SetInSync {
        /// The service whose in-sync set changes.
        #[n(0)] service: ServiceName,
        /// The epoch for which the set is valid.
        #[n(1)] epoch: Epoch,
        /// The revision of the assignment that the caller read.
        #[n(2)] expected: Revision,
        /// The new in-sync set, including the primary.
        #[n(3)] in_sync: BTreeSet<NodeId>,
    },
    /// Sets or replaces a node's pin.
    #[n(21)] SetPin {
        /// The node to pin.
        #[n(0)] node: NodeRef,
        /// Revision of the pin to replace; None when there is none.
        #[n(1)] expected: Option<Revision>,
        /// Whether the node keeps its roles or gets none.
        #[n(2)] kind: PinKind,
        /// When the pin expires. None means never.
        #[n(3)] until: Option<Timestamp>,
        /// The operator's reason for the pin.
        #[n(4)] reason: Note,
    },
    /// Removes a node's pin.
    #[n(22)] RemovePin {
        /// The pinned node.
        #[n(0)] node: NodeRef,
        /// Revision of the pin.
        #[n(1)] expected: Revision,
    },
    /// Changes the automation settings.
    #[n(23)] SetAutomation {
        /// The revision of the settings that the caller read. 0 if they were never set.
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
        /// When the pause expires. None means never.
        #[n(2)] until: Option<Timestamp>,
        /// The operator's reason for the pause.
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
        /// The service whose primary changes.
        #[n(0)] service: ServiceName,
        /// The new primary, in the incarnation that the leader chose.
        #[n(1)] to: Member,
        /// The current epoch, as the leader read it.
        #[n(2)] succeeds: Epoch,
        /// The revision of the assignment for which the evidence was gathered.
        #[n(7)] expected: Revision,
        /// The members under the new primary. Those in sync are known to hold what it holds.
        #[n(3)] members: Membership,
        /// The evidence for the change.
        #[n(5)] account: Account,
        /// The reason for the change, in one sentence.
        #[n(6)] reason: Note,
    },
    /// States which instances hold every acknowledged write, and which others may acknowledge.
    /// Commit this before an instance follows the primary. To leave an instance out, the primary
    /// must detach it first.
    #[n(27)] SetMembers {
        /// The service whose members change.
        #[n(0)] service: ServiceName,
        /// The epoch for which the sets are valid.
        #[n(1)] epoch: Epoch,
        /// The revision of the assignment that the caller read.
        #[n(2)] expected: Revision,
        /// The members, including the primary, and the acknowledgements in force.
        #[n(3)] members: Membership,
    },
    /// Orders each node to give its instance of a service back to the operator. No failover begins
    /// from then on, and only the removal of the service ends the order. Repeating it changes
    /// nothing.
    #[n(61)] OrderToLeave {
        /// The service that is to leave.
        #[n(0)] service: ServiceName,
    },
    /// Records that a node has given back its instance of a service that is leaving. A replica's
    /// instance is removed, and a primary's stays until the service is.
    #[n(62)] ReleaseInstance {
        /// The service that is leaving.
        #[n(0)] service: ServiceName,
        /// The node of the instance.
        #[n(1)] node: NodeRef,
    },
    /// Gives the assignment a new revision and changes nothing else, so that no proposal for the
    /// present revision can take effect afterwards.
    #[n(43)] VoidProposals {
        /// The service whose assignment the proposals would change.
        #[n(0)] service: ServiceName,
        /// The revision of the assignment on which they are conditional.
        #[n(1)] expected: Revision,
    },
    /// Adds the later steps to a receipt. Repeating it changes nothing.
    #[n(28)] CompleteReceipt {
        /// The service of the receipt.
        #[n(0)] service: ServiceName,
        /// The receipt's epoch.
        #[n(1)] epoch: Epoch,
        /// When each step was done. Steps that the receipt already has are not changed.
        #[n(2)] timeline: Timeline,
    },
    /// Notes in a receipt what became of the old primary when it returned.
    #[n(29)] NoteReturn {
        /// The service of the receipt.
        #[n(0)] service: ServiceName,
        /// How the old primary returned. Its epoch names the receipt.
        #[n(1)] returned: Returned,
    },
    /// Notes in a receipt that an agent has set data aside. It needs feature level 2.
    #[n(63)] NoteSetAside {
        /// The service of the receipt.
        #[n(0)] service: ServiceName,
        /// The node of the instance.
        #[n(1)] node: NodeId,
        /// What its agent has reported. Its epoch names the receipt.
        #[n(2)] returned: Returned,
    },
    /// Notes which proxies the agent of a node reports. It needs feature level 2.
    #[n(64)] NoteProxies {
        /// The node of the proxies.
        #[n(0)] node: NodeId,
        /// All its proxies.
        #[n(1)] proxies: Vec<crate::records::ProxyRecord>,
    },
    /// Notes that an operator has seen a change of primary. This allows automatic failovers again.
    #[n(30)] Review {
        /// The service whose primary changed.
        #[n(0)] service: ServiceName,
        /// The epoch that the operator has seen.
        #[n(1)] epoch: Epoch,
    },
    /// Advances a hook's cursor in the history.
    #[n(60)] NoteDelivered {
        /// The hook whose cursor advances.
        #[n(0)] hook: crate::values::HookName,
        /// The last entry that the hook has delivered or does not want.
        #[n(1)] upto: Revision,
    },
    /// A command on the copies of a service's items.
    #[n(31)] Copies {
        /// The service that stores the items.
        #[n(0)] service: ServiceName,
        /// The command on the copies.
        #[n(1)] what: CopiesCommand,
    },
    /// Applies several commands atomically. Batches cannot be nested.
    #[n(32)] Batch(#[cbor(n(0), with = "batch")] Vec<Command>),
    /// A command on identities, invites or CAs.
    #[n(33)] Access(#[n(0)] Box<AccessCommand>),
    /// Begins a new era, because agents know of decisions that the log lacks.
    #[n(34)] BeginEra {
        /// The present era, as the caller read it.
        #[n(0)] succeeds: Era,
        /// The latest era that an agent has heard of.
        #[n(1)] above: Era,
        /// Whether each service with a primary then waits for its roll call.
        #[n(2)] primaries: crate::records::PrimariesKnownTo,
    },
    /// Ends the roll call of a service, and takes over its result.
    #[n(35)] Adopt {
        /// The service that recovers.
        #[n(0)] service: ServiceName,
        /// The revision of the assignment that the leader read.
        #[n(1)] expected: Revision,
        /// The latest membership record that any member knows.
        #[n(2)] membership_record: MembershipRecord,
    },
    /// Tells a recovering cluster of a node, or of an incarnation, that its log has lost.
    #[n(36)] ReturnNode {
        /// The id and the incarnation that the node has from an earlier era.
        #[n(0)] member: Member,
        /// The name of the node.
        #[n(1)] name: NodeName,
    },
    /// Records that the agents have accepted a restored log.
    #[n(38)] TakeOver {
        /// The era that they follow.
        #[n(0)] era: Era,
    },
    /// Gives an admin's word where a recovery has no proof.
    #[n(39)] ConfirmRecovery {
        /// The present era, as the caller read it.
        #[n(0)] era: Era,
        /// What is added to the earlier assurances.
        #[n(1)] assurances: crate::records::Assurances,
        /// The nodes that no longer count as gone.
        #[n(2)] back: BTreeSet<NodeName>,
    },
    /// Records the tables of `server.toml` that belong to the cluster.
    #[n(40)] ShareTables {
        /// The revision of the settings that the leader read.
        #[n(0)] expected: Revision,
        /// All tables.
        #[n(1)] tables: SharedTables,
    },
    /// Records that a backup was saved.
    #[n(41)] NoteBackup {
        /// When that was.
        #[n(0)] at: Timestamp,
    },
    /// Removes an ephemeral node with its instances, because its process is gone.
    #[n(42)] DismissNode {
        /// The node, in the incarnation that the leader has missed.
        #[n(0)] member: Member,
    },
}

impl Command {
    /// The lowest feature level that allows the command. A command that is added after a release
    /// needs a new level, because an older server would stop at its entry.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        match self {
            // A cluster at any level must be able to raise its level.
            Self::RaiseFeatureLevel { .. } => 0,
            Self::Promote { members, .. } | Self::SetMembers { members, .. }
                if !members.bounds.0.is_empty() =>
            {
                2
            }
            Self::Access(what) if what.names_running_agent() => 2,
            Self::NoteSetAside { .. } | Self::NoteProxies { .. } => 2,
            Self::Promote { account, .. }
                if account
                    .evidence
                    .iter()
                    .any(crate::records::Evidence::needs_level_2) =>
            {
                2
            }
            Self::ReportInstance { report, .. } if report.facts.need_level_2() => 2,
            Self::AddService { policy, .. } | Self::UpdateService { policy, .. }
                if policy.needs_level_2() =>
            {
                2
            }
            Self::Copies { .. }
            | Self::SetAutomation { .. }
            | Self::SetPause { .. }
            | Self::RemovePause { .. }
            | Self::Promote { .. }
            | Self::SetMembers { .. }
            | Self::OrderToLeave { .. }
            | Self::ReleaseInstance { .. }
            | Self::VoidProposals { .. }
            | Self::CompleteReceipt { .. }
            | Self::NoteReturn { .. }
            | Self::NoteDelivered { .. }
            | Self::Review { .. }
            | Self::Access(_)
            | Self::BeginEra { .. }
            | Self::Adopt { .. }
            | Self::TakeOver { .. }
            | Self::ConfirmRecovery { .. }
            | Self::ShareTables { .. }
            | Self::NoteBackup { .. }
            | Self::DismissNode { .. }
            | Self::ReturnNode { .. }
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
            | Self::RemovePin { .. } => 1,
            Self::Batch(parts) => parts.iter().map(Self::feature_level).fold(1, Ord::max),
        }
    }

    /// The feature level to which this command raises the cluster, if it finalizes an upgrade.
    #[must_use]
    pub fn raised_level(&self) -> Option<u32> {
        if let Self::Batch(parts) = self {
            return parts.iter().filter_map(Self::raised_level).max();
        }
        let Self::RaiseFeatureLevel { to, .. } = self else {
            return None;
        };
        Some(*to)
    }

    /// How many items the command names. The cost of applying the command grows with this number.
    #[must_use]
    pub fn items(&self) -> usize {
        if let Self::Copies { what, .. } = self {
            what.items()
        } else {
            0
        }
    }

    /// Whether the command may leave items with fewer fresh copies. Such a command reports missed
    /// or lost copies, or the operator accepted the loss. C7 holds for every other command.
    #[must_use]
    pub fn may_lose_copies(&self) -> bool {
        if let Self::Batch(commands) = self {
            return commands.iter().any(Self::may_lose_copies);
        }
        let Self::Copies { what, .. } = self else {
            return false;
        };
        match what {
            CopiesCommand::Report(_)
            | CopiesCommand::Accept(_)
            | CopiesCommand::Verify(_)
            | CopiesCommand::Lose { .. }
            | CopiesCommand::Renew { .. } => true,
            CopiesCommand::Empty { accept_loss, .. } => *accept_loss,
            CopiesCommand::Place(_)
            | CopiesCommand::Assign(_)
            | CopiesCommand::Drop(_)
            | CopiesCommand::Dropped(_)
            | CopiesCommand::Remove(_)
            | CopiesCommand::Regain { .. }
            | CopiesCommand::Rebalance(_) => false,
        }
    }
}

impl Settings {
    /// Checks that the cluster's feature level allows a command. A leader must do this before it
    /// proposes the command, because an older server stops at a log entry that it cannot read, even
    /// at one that would be rejected.
    ///
    /// # Errors
    /// [`RejectCode::FeatureLevelTooLow`]. A retry is safe, and succeeds once the upgrade is
    /// finalized.
    pub fn admit(&self, command: &Command) -> Result<(), Reject> {
        let needed = command.feature_level();
        if needed > self.feature_level {
            let reject = Reject::new(RejectCode::FeatureLevelTooLow, Subject::Command);
            return Err(reject.values(needed.into(), self.feature_level.into()));
        }
        Ok(())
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
    /// The proposer's wall clock: for the history, and for the expiry of join tokens and users.
    #[n(2)] pub stamp: Timestamp,
    /// The change that the entry asks for.
    #[n(3)] pub command: Command,
    /// The caller, whose rights `apply` checks. None for the leader itself, and in an open cluster.
    #[n(4)] pub by: Option<Principal>,
}
