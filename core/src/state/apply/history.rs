//! The entry that a command leaves in the history.

use crate::access::AccessCommand;
use crate::copies::CopiesCommand;
use crate::records::{HistoryEntry, HistoryEvent as Event, NodeRef, Subject};
use crate::state::{Command, Detail, Envelope, State};
use crate::values::Note;

/// The most nodes that one entry of the history names in each of its lists.
const NAMED_MAX: usize = 16;

/// The entry for a command that has changed the state.
pub(super) fn entry(state: &State, envelope: &Envelope) -> Option<HistoryEntry> {
    let commands = if let Command::Batch(commands) = &envelope.command {
        commands.as_slice()
    } else {
        std::slice::from_ref(&envelope.command)
    };
    let mut all = commands
        .iter()
        .filter_map(|command| Some((command, event(state, command)?)));
    let (first, what) = all.next()?;
    Some(HistoryEntry {
        revision: state.revision,
        stamp: envelope.stamp,
        actor: envelope.actor.clone(),
        what,
        reason: reason(first),
        more: all.count() as u64,
    })
}

/// The history event for a command. None for frequent commands, which would flood the history.
#[expect(clippy::too_many_lines, reason = "a table with one row for each command")]
#[rustfmt::skip]
fn event(state: &State, command: &Command) -> Option<Event> {
    let named = |node: &NodeRef| match node {
        NodeRef::Id(id) => state.named(*id),
        NodeRef::Name(_) => node.clone(),
    };
    let instance = |service, node: &NodeRef| Subject::instance(service, named(node));
    Some(match command {
        Command::SetSettings { .. } | Command::ShareTables { .. } => Event::Changed(Subject::Settings),
        Command::SetAutomation { .. } => Event::Changed(Subject::Automation),
        Command::RaiseFeatureLevel { to, .. } => Event::LevelRaised(*to),
        Command::AdmitServer { id, raft, .. } => Event::Admitted { id: *id, raft: raft.clone() },
        Command::RetireServer { id } => Event::Retired(*id),
        Command::AddNode { name, .. } => Event::Added(name.into()),
        Command::UpdateNode { node, .. } => Event::Changed(Subject::Node(named(node))),
        Command::RemoveNode { node, .. } => Event::Removed(Subject::Node(named(node))),
        Command::DismissNode { member } => Event::Removed(Subject::Node(state.named(member.node))),
        Command::JoinNode { node, .. } => Event::Joined(named(node)),
        Command::ReturnNode { name, .. } => Event::Joined(name.into()),
        Command::BeginEra { .. } => Event::EraBegun(state.era().0),
        Command::ConfirmRecovery { assurances, back, .. } => Event::RecoveryConfirmed {
            gone: Vec::from_iter(assurances.gone.iter().take(NAMED_MAX).cloned()),
            trusted: Vec::from_iter(assurances.trusted.iter().take(NAMED_MAX).cloned()),
            back: Vec::from_iter(back.iter().take(NAMED_MAX).cloned()),
        },
        Command::Adopt { service, membership_record, .. } => Event::Recovered {
            service: service.clone(),
            primary: membership_record.primary.map(|primary| state.named(primary.node)),
            epoch: membership_record.epoch,
        },
        Command::SetLifecycle { node, to, .. } => Event::Lifecycle { node: named(node), to: *to },
        Command::AddService { name, .. } => Event::Added(name.into()),
        Command::UpdateService { name, .. } => Event::Changed(Subject::Policy(name.clone())),
        Command::RemoveService { name, .. } => Event::Removed(name.into()),
        Command::AddInstance { service, node, .. } => Event::Added(instance(service, node)),
        Command::UpdateInstance { service, node, .. } => Event::Changed(instance(service, node)),
        Command::RemoveInstance { service, node, .. } => Event::Removed(instance(service, node)),
        Command::SetPin { node, kind, .. } => Event::Pinned { node: named(node), kind: *kind },
        Command::RemovePin { node, .. } => Event::Unpinned(named(node)),
        Command::SetPause { scope, .. } => Event::Paused(Subject::of_scope(state, scope)),
        Command::OrderToLeave { service } => Event::Paused(service.into()),
        Command::ReleaseInstance { service, node } => Event::Removed(instance(service, node)),
        Command::RemovePause { scope, .. } => Event::Resumed(Subject::of_scope(state, scope)),
        Command::SetPrimary { service, to, succeeds, .. } => Event::Promoted {
            service: service.clone(),
            to: named(to),
            succeeds: *succeeds,
            cause: None,
        },
        Command::Promote { service, to, succeeds, account, .. } => Event::Promoted {
            service: service.clone(),
            to: state.named(to.node),
            succeeds: *succeeds,
            cause: Some(account.cause),
        },
        Command::Copies { service, what: CopiesCommand::Empty { node, accept_loss } } => {
            let storage_node = instance(service, &NodeRef::Id(*node));
            Event::Emptied { storage_node, accept_loss: *accept_loss }
        }
        Command::Copies { service, what: CopiesCommand::Accept(items) } => {
            Event::Accepted { service: service.clone(), items: items.len() as u64, first: Note::truncated(items.first()?.item.as_str()) }
        }
        Command::Review { service, epoch } => Event::Reviewed { service: service.clone(), epoch: *epoch },
        Command::ReportInstance { member, report, .. } if report.facts.is_clean_exit() => Event::Left(state.named(member.node)),
        // An agent repeats its latest act in each report, so that no change of leader loses it.
        Command::ReportInstance { service, member, report, .. } => {
            let what = report.facts.destroyed.clone()?;
            let event = Event::Destroyed { instance: instance(service, &NodeRef::Id(member.node)), what };
            return state.history().values().rev().all(|entry| entry.what != event).then_some(event);
        }
        Command::Access(what) => return access_event(state, what),
        Command::Batch(_)
        | Command::Copies { .. }
        | Command::OpenClient
        | Command::CloseClient { .. }
        | Command::BindServer { .. }
        | Command::SetInSync { .. }
        | Command::SetMembers { .. }
        | Command::VoidProposals { .. }
        | Command::TakeOver { .. }
        | Command::NoteBackup { .. }
        | Command::CompleteReceipt { .. }
        | Command::NoteDelivered { .. }
        | Command::NoteSetAside { .. }
        | Command::NoteProxies { .. }
        | Command::NoteReturn { .. } => return None,
    })
}

fn access_event(state: &State, what: &AccessCommand) -> Option<Event> {
    Some(match what {
        AccessCommand::AddCa { succeeds: None, .. } => Event::Added(Subject::Ca),
        AccessCommand::AddCa { .. } => Event::Changed(Subject::Ca),
        AccessCommand::RetireCas { .. } => Event::RotationFinished,
        AccessCommand::BindServer { id, .. } => Event::Enrolled(Subject::Server(*id)),
        AccessCommand::Invite(invite) => Event::Invited {
            role: invite.rights.role,
            name: invite.name.clone(),
            uses: invite.uses,
        },
        AccessCommand::Withdraw(_) => Event::Revoked(Subject::Invite),
        AccessCommand::Redeem { invite, key, .. } => {
            Event::Enrolled(state.subject(&state.access.redeemed(invite, &key.key)?.principal))
        }
        // This happens at each start of a process, and must not push the acts of admins out of the
        // history.
        AccessCommand::Sponsor { name, .. } => Event::Added(name.into()),
        AccessCommand::KeyProxy { of, .. } => {
            Event::Enrolled(state.subject(&crate::access::Principal::proxy_of(*of)))
        }
        AccessCommand::Renew { of, .. } => Event::KeyRenewed(state.subject(of)),
        AccessCommand::Readmit { of, .. } => Event::Readmitted(state.subject(of)),
        AccessCommand::Confirm { .. } => return None,
        AccessCommand::Revoke { of, .. } | AccessCommand::Expire { of, .. } => {
            Event::Revoked(state.subject(of))
        }
        AccessCommand::SetRights { of, rights, .. } => Event::RightsSet {
            of: state.subject(of),
            role: rights.role,
            services: Detail::first(&rights.services),
        },
    })
}

/// The reason that the caller gave.
fn reason(command: &Command) -> Note {
    if let Command::SetPrimary { reason, .. }
    | Command::Promote { reason, .. }
    | Command::SetLifecycle { reason, .. }
    | Command::RemoveNode { reason, .. }
    | Command::SetPin { reason, .. }
    | Command::SetPause { reason, .. } = command
    {
        return reason.clone();
    }
    Note::default()
}
