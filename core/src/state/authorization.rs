//! The access rules. A server checks them before it acts or proposes, and `apply` checks them
//! again.
//!
//! Everything is denied unless a rule allows it. A new command does not compile without a rule.

use crate::access::{
    AccessCommand, AccessRole, DAY, Denied, Fingerprint, Identity, ItemRight, JOIN_TOKEN_LASTS_MAX,
    JoinTokenRecord, Principal,
};
use crate::copies::CopiesCommand;
use crate::records::{Lifecycle, NodeRef, ServerStatus};
use crate::state::{Command, State};
use crate::values::{ClientId, NodeId, ServiceName, Timestamp};

/// What a caller wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask<'a> {
    /// Read the topology and the status. Every identity may.
    Read,
    /// Read history, receipts, plans and explanations.
    Inspect,
    /// Ask what the loss of a node would do. The node itself may, before it is patched.
    Forecast(NodeId),
    /// Act as an operator.
    Operate,
    /// Act as an admin.
    Administer,
    /// Send heartbeats for a node.
    Attend(NodeId),
    /// Read the items of a service.
    ReadItems(&'a ServiceName),
    /// Write the items of a service.
    Items(&'a ServiceName),
    /// Use the registration of a client.
    Client(ClientId),
    /// Commit a command.
    Command(&'a Command),
}

impl Ask<'_> {
    /// Decides for a caller whose identity is valid.
    pub(crate) fn decide(self, state: &State, caller: &Identity) -> Result<(), Denied> {
        let rules = Rules { state, caller };
        match self {
            Self::Read => Ok(()),
            Self::Inspect => rules.at_least(AccessRole::Reader),
            Self::Forecast(node) => {
                (rules.is(&Principal::Node(node))).or_else(|_| rules.at_least(AccessRole::Reader))
            }
            Self::Operate => rules.at_least(AccessRole::Operator),
            Self::Administer => rules.at_least(AccessRole::Admin),
            Self::Attend(node) => rules.is(&Principal::Node(node)),
            Self::ReadItems(service) if caller.rights.role == AccessRole::Reader => require(
                caller.rights.services.contains(service),
                Denied::OtherService(service.clone()),
            ),
            Self::ReadItems(service) | Self::Items(service) => rules.own_service(service),
            Self::Client(id) => rules.own_client(id),
            Self::Command(command) => rules.command(command),
        }
    }
}

impl State {
    /// The highest right of `who` at the storage nodes of a service, at the time `now`.
    ///
    /// # Errors
    /// The identity is not valid, or may not even read.
    pub fn item_right(
        &self,
        who: &Principal,
        service: &ServiceName,
        now: Timestamp,
    ) -> Result<ItemRight, Denied> {
        self.may(who, Ask::ReadItems(service), now)?;
        Ok(match self.identity(who, now)?.rights.role {
            AccessRole::Reader => ItemRight::Read,
            AccessRole::Service => ItemRight::Write,
            AccessRole::Node => match who {
                Principal::Node(id) if self.instance(service, *id).is_some() => {
                    ItemRight::Replicate
                }
                Principal::Node(_) | Principal::Server(_) | Principal::User(_) => ItemRight::Write,
            },
            AccessRole::Operator | AccessRole::Admin | AccessRole::Server => ItemRight::Operate,
        })
    }
}

impl State {
    /// The identity of this name, if it is valid at the time `now`.
    ///
    /// # Errors
    /// The identity is unknown, removed, revoked or expired.
    pub fn identity(&self, who: &Principal, now: Timestamp) -> Result<&Identity, Denied> {
        let identity = self
            .access
            .identities
            .get(who)
            .ok_or(Denied::UnknownIdentity)?;
        let is_present = match who {
            Principal::Server(id) => self
                .servers
                .get(id)
                .is_some_and(|server| server.status == ServerStatus::Admitted),
            Principal::Node(id) => self.nodes.get(id).is_some_and(|node| node.is_present()),
            Principal::User(_) => identity.sponsor.as_ref().is_none_or(|node| {
                let node = self
                    .access
                    .identities
                    .get(node)
                    .filter(|node| match node.principal {
                        Principal::Node(id) => self.believes(id),
                        Principal::Server(_) | Principal::User(_) => false,
                    });
                node.is_some_and(|node| node.invite == identity.invite)
            }),
        };
        require(is_present, Denied::Removed)?;
        require(!identity.revoked, Denied::Revoked)?;
        identity.until.map_or(Ok(()), |until| {
            require(now < until, Denied::Ended { until, now })
        })?;
        Ok(identity)
    }

    /// The identity of a caller that has proven to own `key`.
    ///
    /// # Errors
    /// The identity or the key is not valid. Only the key's owner learns of a removal, revocation
    /// or expiry.
    pub fn identify(
        &self,
        who: &Principal,
        key: &Fingerprint,
        now: Timestamp,
    ) -> Result<&Identity, Denied> {
        let known = self.access.identities.get(who);
        require(
            known.is_none_or(|identity| identity.has_key(key)),
            Denied::UnknownKey,
        )?;
        self.identity(who, now)
    }

    /// The join token of this id, if it has not expired and its author may still invite. It may be
    /// used up.
    ///
    /// # Errors
    /// The join token is unknown or expired, or its author may no longer invite.
    pub fn invite(&self, id: &Fingerprint, now: Timestamp) -> Result<&JoinTokenRecord, Denied> {
        let invite = self
            .access
            .invites
            .get(id)
            .ok_or(Denied::UnknownJoinToken)?;
        let until = invite.until;
        // A leader whose clock was far ahead could leave a join token that is valid for years. So
        // refuse such a join token.
        require(
            until.0.saturating_sub(now.0) <= JOIN_TOKEN_LASTS_MAX.plus(DAY).0,
            Denied::UnknownJoinToken,
        )?;
        require(now < until, Denied::Ended { until, now })?;
        require(
            self.may(&invite.by, Ask::Administer, now).is_ok(),
            Denied::UnknownJoinToken,
        )?;
        Ok(invite)
    }

    /// Decides whether `who` may do something at the time `now`.
    ///
    /// # Errors
    /// The identity is not valid, or lacks the right.
    pub fn may(&self, who: &Principal, ask: Ask<'_>, now: Timestamp) -> Result<(), Denied> {
        let caller = self.identity(who, now)?;
        ask.decide(self, caller)
    }
}

pub(super) fn require(holds: bool, otherwise: Denied) -> Result<(), Denied> {
    if holds { Ok(()) } else { Err(otherwise) }
}

struct Rules<'a> {
    state: &'a State,
    caller: &'a Identity,
}

impl Rules<'_> {
    fn command(&self, command: &Command) -> Result<(), Denied> {
        match command {
            Command::OpenClient => self.writes(),
            Command::CloseClient { client } => self.own_client(*client),
            Command::UpdateNode { node, .. }
            | Command::JoinNode { node, .. }
            | Command::ReleaseInstance { node, .. }
            | Command::UpdateInstance { node, .. } => self.own_node(node),
            Command::ReportInstance { member, .. } | Command::ReturnNode { member, .. } => {
                self.own_node(&member.node.into())
            }
            Command::AddInstance { service, node, .. } => {
                self.own_node(node).and(self.own_service(service))?;
                self.caller
                    .sponsor
                    .as_ref()
                    .map_or(Ok(()), |_| self.for_ephemeral_nodes(service))
            }
            Command::SetLifecycle { node, to, .. } if self.is_patching_itself(node, *to) => Ok(()),
            Command::AddNode { .. }
            | Command::SetLifecycle { .. }
            | Command::RemoveNode { .. }
            | Command::AddService { .. }
            | Command::UpdateService { .. }
            | Command::RemoveService { .. }
            | Command::RemoveInstance { .. }
            | Command::SetPrimary { .. }
            | Command::SetInSync { .. }
            | Command::SetPin { .. }
            | Command::RemovePin { .. }
            | Command::SetAutomation { .. }
            | Command::OrderToLeave { .. }
            | Command::SetPause { .. }
            | Command::RemovePause { .. }
            | Command::Review { .. } => self.at_least(AccessRole::Operator),
            Command::SetSettings { .. }
            | Command::RaiseFeatureLevel { .. }
            | Command::BeginEra { .. }
            | Command::ConfirmRecovery { .. }
            | Command::AdmitServer { .. }
            | Command::RetireServer { .. } => self.at_least(AccessRole::Admin),
            Command::BindServer { .. }
            | Command::Adopt { .. }
            | Command::TakeOver { .. }
            | Command::ShareTables { .. }
            | Command::NoteBackup { .. }
            | Command::DismissNode { .. }
            | Command::Promote { .. }
            | Command::SetMembers { .. }
            | Command::VoidProposals { .. }
            | Command::CompleteReceipt { .. }
            | Command::NoteDelivered { .. }
            | Command::NoteSetAside { .. }
            | Command::NoteProxies { .. }
            | Command::NoteReturn { .. } => Err(Denied::LeaderOnly),
            Command::Copies { service, what } => self.copies(service, what),
            Command::Access(what) => self.access(what),
            Command::Batch(parts) => {
                self.writes()?;
                parts.iter().try_for_each(|part| self.command(part))
            }
        }
    }

    fn copies(&self, service: &ServiceName, what: &CopiesCommand) -> Result<(), Denied> {
        match what {
            CopiesCommand::Place(_) | CopiesCommand::Report(_) | CopiesCommand::Remove(_) => {
                self.own_service(service)?;
                // An application could otherwise report a version that no disk has, and the true
                // one would be lost.
                let has_gateways = || {
                    self.state
                        .instances(service)
                        .any(|instance| instance.report.facts.is_gateway)
                };
                let is_application = self.caller.rights.role == AccessRole::Service;
                require(
                    !(is_application && has_gateways()),
                    Denied::StorageNodesOnly(service.clone()),
                )
            }
            CopiesCommand::Empty { .. }
            | CopiesCommand::Rebalance(_)
            | CopiesCommand::Accept(_) => self.at_least(AccessRole::Operator),
            CopiesCommand::Verify(_)
            | CopiesCommand::Assign(_)
            | CopiesCommand::Drop(_)
            | CopiesCommand::Dropped(_)
            | CopiesCommand::Lose { .. }
            | CopiesCommand::Regain { .. }
            | CopiesCommand::Renew { .. } => Err(Denied::LeaderOnly),
        }
    }

    fn access(&self, what: &AccessCommand) -> Result<(), Denied> {
        match what {
            AccessCommand::Renew { of, .. } | AccessCommand::Confirm { of, .. } => self.is(of),
            AccessCommand::Invite(invite) => {
                self.at_least(AccessRole::Admin).and(self.is(&invite.by))
            }
            AccessCommand::Sponsor { by, services, .. } => {
                let (has, needs) = (self.caller.rights.role, AccessRole::Service);
                require(has == needs, Denied::NeedsRole { has, needs })?;
                require(!services.is_empty(), Denied::NotOwn)?;
                for service in services {
                    self.own_service(service)
                        .and(self.for_ephemeral_nodes(service))?;
                }
                self.is(by)
            }
            AccessCommand::KeyProxy { of, .. } => {
                require(self.caller.sponsor.is_none(), Denied::NotOwn)?;
                self.is(&Principal::Node(*of))
            }
            AccessCommand::AddCa { .. }
            | AccessCommand::RetireCas { .. }
            | AccessCommand::Withdraw(_)
            | AccessCommand::Revoke { .. }
            | AccessCommand::SetRights { .. } => self.at_least(AccessRole::Admin),
            AccessCommand::BindServer { .. }
            | AccessCommand::Redeem { .. }
            | AccessCommand::Expire { .. }
            | AccessCommand::Readmit { .. } => Err(Denied::LeaderOnly),
        }
    }

    /// A node may take the lock for patching, and give it to the leader to end. No stage that an
    /// operator has set leads to either.
    fn is_patching_itself(&self, node: &NodeRef, to: Lifecycle) -> bool {
        to.has_patch_lock() && self.caller.sponsor.is_none() && self.own_node(node).is_ok()
    }

    fn for_ephemeral_nodes(&self, service: &ServiceName) -> Result<(), Denied> {
        require(
            self.state.is_without_data(service),
            Denied::NotForEphemeralNodes(service.clone()),
        )
    }

    fn at_least(&self, needs: AccessRole) -> Result<(), Denied> {
        let rank = |role| match role {
            AccessRole::Node | AccessRole::Service => 0,
            AccessRole::Reader => 1,
            AccessRole::Operator => 2,
            AccessRole::Admin | AccessRole::Server => 3,
        };
        let has = self.caller.rights.role;
        require(rank(has) >= rank(needs), Denied::NeedsRole { has, needs })
    }

    fn is(&self, principal: &Principal) -> Result<(), Denied> {
        require(self.caller.principal == *principal, Denied::NotOwn)
    }

    /// A reader could fill the log with commands that change nothing. So only nodes, operators and
    /// higher roles pass.
    fn writes(&self) -> Result<(), Denied> {
        if self.caller.rights.role == AccessRole::Node {
            return Ok(());
        }
        self.at_least(AccessRole::Operator)
    }

    /// Checks that the caller owns a registration. Otherwise an attacker could plant the answers to
    /// a victim's next requests.
    fn own_client(&self, id: ClientId) -> Result<(), Denied> {
        self.writes()?;
        let owner = self
            .state
            .clients
            .get(&id)
            .and_then(|client| client.owner.as_ref());
        owner.map_or(Ok(()), |owner| self.is(owner))
    }

    fn own_node(&self, node: &NodeRef) -> Result<(), Denied> {
        if self.caller.rights.role != AccessRole::Node {
            return self.at_least(AccessRole::Operator);
        }
        let node = self.state.find_node(node).ok_or(Denied::NotOwn)?;
        self.is(&Principal::Node(node.id))
    }

    /// A node's services are those in its rights, and those that an operator has placed on it.
    fn own_service(&self, service: &ServiceName) -> Result<(), Denied> {
        let Identity {
            principal, rights, ..
        } = self.caller;
        if !matches!(rights.role, AccessRole::Node | AccessRole::Service) {
            return self.at_least(AccessRole::Operator);
        }
        let runs =
            matches!(principal, Principal::Node(id) if self.state.instance(service, *id).is_some());
        require(
            runs || rights.services.contains(service),
            Denied::OtherService(service.clone()),
        )
    }
}
