//! Converts commands to messages. The servers' own commands have no message.

use super::{
    assignment::{nodes_to_wire, until_to_wire},
    field,
};
use crate::{NotOnWire, v1, v1::command::Kind};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::records::{
    Assurances, Automation, Lifecycle, NodeRef, PinKind, Policy, PrimariesKnownTo, Report, Scope,
};
use tenure_core::state::Command;
use tenure_core::values::{
    Attributes, ClientId, Endpoint, Epoch, Era, Incarnation, Member, NodeId, NodeName, Note,
    Revision, ServiceName, Zone,
};

impl TryFrom<&Command> for v1::Command {
    type Error = NotOnWire;

    fn try_from(asked: &Command) -> Result<Self, NotOnWire> {
        let kind = if let Command::Batch(commands) = asked {
            let commands = commands
                .iter()
                .map(|one| kind(one).map(|kind| Self { kind: Some(kind) }));
            Kind::Batch(v1::Batch {
                commands: commands.collect::<Result<_, _>>()?,
            })
        } else {
            kind(asked)?
        };
        Ok(Self { kind: Some(kind) })
    }
}

/// Builds a `match` on a command. A listed command becomes the message with the same name and
/// fields. The other arms are copied unchanged.
macro_rules! same_fields {
    (
        $asked:expr,
        { $($name:ident { $($field:ident),* })* },
        $($pattern:pat => $value:expr),* $(,)?
    ) => {
        match $asked {
            $(Command::$name { $($field),* } => Ok(Kind::$name(v1::$name {
                $($field: $field.to_wire()),*
            })),)*
            $($pattern => $value,)*
        }
    };
}

fn kind(asked: &Command) -> Result<Kind, NotOnWire> {
    same_fields!(
        asked,
        {
            OpenClient {}
            CloseClient { client }
            SetSettings { expected, history_max, clients_max }
            RaiseFeatureLevel { from, to }
            AddNode { name, zone, labels, weight }
            UpdateNode { node, expected, zone, labels, weight }
            JoinNode { node, last }
            ReturnNode { member, name }
            SetLifecycle { node, expected, to, reason, accept_loss }
            RemoveNode { node, expected, reason }
            AddService { name, policy }
            UpdateService { name, expected, policy }
            RemoveService { name, expected }
            AddInstance { service, node, endpoint, preference }
            UpdateInstance { service, node, expected, endpoint, preference }
            RemoveInstance { service, node, expected }
            ReportInstance { service, member, expected, report }
            SetPrimary { service, to, succeeds, accept_loss, reason }
            SetInSync { service, epoch, expected, in_sync }
            RemovePin { node, expected }
            SetAutomation { expected, automation }
            RemovePause { scope, expected }
            OrderToLeave { service }
            ReleaseInstance { service, node }
            Review { service, epoch }
        },
        Command::SetPin { node, expected, kind, until, reason } => Ok(Kind::SetPin(v1::SetPin {
            node: node.to_wire(),
            expected: expected.to_wire(),
            kind: kind.to_wire(),
            until_ms: until_to_wire(*until),
            reason: reason.to_wire(),
        })),
        Command::SetPause { scope, expected, until, reason } => Ok(Kind::SetPause(v1::SetPause {
            scope: scope.to_wire(),
            expected: expected.to_wire(),
            until_ms: until_to_wire(*until),
            reason: reason.to_wire(),
        })),
        Command::Promote { .. } => Err(NotOnWire("the command that promotes on evidence")),
        Command::SetMembers { .. } => Err(NotOnWire("the command that sets the members")),
        Command::VoidProposals { .. } => Err(NotOnWire("the command that voids proposals")),
        Command::CompleteReceipt { .. } => Err(NotOnWire("the command that completes a receipt")),
        Command::NoteDelivered { .. } => Err(NotOnWire("the command that notes a delivery")),
        Command::NoteReturn { .. } | Command::NoteSetAside { .. } => Err(NotOnWire("the command that notes a return")),
        Command::BeginEra { succeeds, above, primaries } => Ok(begin_era(*succeeds, *above, *primaries)),
        Command::ConfirmRecovery { era, assurances, back } => Ok(confirm_recovery(*era, assurances, back)),
        Command::Adopt { .. } | Command::TakeOver { .. } =>
            Err(NotOnWire("a command that recovers from a lost log")),
        Command::ShareTables { .. } => Err(NotOnWire("the command that shares settings")),
        Command::NoteProxies { .. } => Err(NotOnWire("the command that notes the proxies of a node")),
        Command::DismissNode { .. } => Err(NotOnWire("the command that removes an ephemeral node")),
        Command::NoteBackup { .. } => Err(NotOnWire("the command that notes a backup")),
        Command::AdmitServer { .. } => Err(NotOnWire("the command that admits a server")),
        Command::BindServer { .. } => Err(NotOnWire("the command that binds a server to its directory")),
        Command::RetireServer { .. } => Err(NotOnWire("the command that retires a server")),
        Command::Copies { .. } => Err(NotOnWire("a command on copies, which has its own calls")),
        Command::Access(_) => Err(NotOnWire("a command on access, which has its own calls")),
        Command::Batch(_) => Err(NotOnWire("a batch in a batch")),
    )
}

/// A field of a command as its message holds it.
trait ToWire {
    type Wire;

    fn to_wire(&self) -> Self::Wire;
}

macro_rules! to_wire {
    ($($core:ty => $wire:ty: |$value:ident| $how:expr;)*) => {
        $(impl ToWire for $core {
            type Wire = $wire;

            fn to_wire(&self) -> $wire {
                let $value = self;
                $how
            }
        })*
    };
}

to_wire! {
    u32 => u32: |number| *number;
    bool => bool: |word| *word;
    ClientId => u64: |id| id.0;
    Revision => u64: |revision| revision.0;
    Option<Revision> => Option<u64>: |revision| revision.map(|revision| revision.0);
    Era => u64: |era| era.0;
    Option<Era> => Option<u64>: |era| era.map(|era| era.0);
    Epoch => u64: |epoch| epoch.0;
    Incarnation => u64: |incarnation| incarnation.0;
    BTreeSet<NodeId> => Vec<u64>: |nodes| nodes_to_wire(nodes);
    NodeName => String: |name| name.as_str().to_owned();
    ServiceName => String: |name| name.as_str().to_owned();
    Option<Zone> => String: |zone| field::zone_to_wire(zone.as_ref());
    Note => String: |note| note.as_str().to_owned();
    Endpoint => String: |endpoint| endpoint.as_str().to_owned();
    Attributes => BTreeMap<String, String>: |attributes| field::attributes_to_wire(attributes);
    NodeRef => Option<v1::NodeRef>: |node| Some(node.into());
    Member => Option<v1::Member>: |member| Some((*member).into());
    Automation => Option<v1::Automation>: |automation| Some(automation.into());
    Scope => Option<v1::Scope>: |scope| Some(scope.into());
    Policy => Option<v1::Policy>: |policy| Some(policy.into());
    Report => Option<v1::Report>: |report| Some(report.into());
    Lifecycle => i32: |lifecycle| v1::Lifecycle::from(*lifecycle).into();
    PinKind => i32: |kind| v1::PinKind::from(*kind).into();
}

fn begin_era(succeeds: Era, above: Era, primaries: PrimariesKnownTo) -> Kind {
    Kind::BeginEra(v1::BeginEra {
        succeeds: succeeds.0,
        above: above.0,
        keeps_primaries: primaries == PrimariesKnownTo::Log,
    })
}

fn confirm_recovery(era: Era, assurances: &Assurances, back: &BTreeSet<NodeName>) -> Kind {
    let names = |nodes: &BTreeSet<NodeName>| nodes.iter().map(ToString::to_string).collect();
    Kind::ConfirmRecovery(v1::ConfirmRecovery {
        era: era.0,
        gone: names(&assurances.gone),
        trusted: names(&assurances.trusted),
        back: names(back),
    })
}
