//! Commands on the automation settings, and on pauses of the automation.

use super::{ApplyResult, known_service, present_node, unchanged, within_limit};
use crate::records::{Automation, NodeRef, Pause, PauseKind, Scope, Subject};
use crate::state::change::Change;
use crate::state::{Command, Detail, Key, Record, Reject, RejectCode};
use crate::values::limits::PAUSES_MAX;
use crate::values::{Millis, Note, Revision, ServiceName, Timestamp};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::SetAutomation {
            expected,
            automation,
        } => set(change, *expected, automation),
        Command::SetPause {
            scope,
            expected,
            until,
            reason,
        } => pause(change, scope, *expected, *until, reason),
        Command::RemovePause { scope, expected } => resume(change, scope, *expected),
        Command::OrderToLeave { service } => order_to_leave(change, service),
        Command::ReleaseInstance { service, node } => release(change, service, node),
        other => unreachable!("{other:?} is not a command on automation"),
    }
}

fn set(change: &mut Change<'_>, expected: Revision, wanted: &Automation) -> ApplyResult {
    let now = change.state.automation.clone();
    unchanged(&Subject::Automation, expected, now.modified)?;
    wanted.validate().map_err(|why| {
        Reject::new(RejectCode::Invalid, Subject::Automation).detail(Detail::Setting(why))
    })?;
    let longest = now.longest_lease();
    let same = Automation {
        earlier_lease: if longest > wanted.fast_lease {
            longest
        } else {
            Millis(0)
        },
        modified: now.modified,
        ..*wanted
    };
    if same != *now {
        let next = Automation {
            modified: change.revision,
            ..same
        };
        change.put(Record::Automation(Arc::new(next)));
    }
    Ok(None)
}

/// Replaces an operator's pause of the service, if it has one.
fn order_to_leave(change: &mut Change<'_>, name: &ServiceName) -> ApplyResult {
    known_service(change.state, name)?;
    if change.state.is_catalog_suspect(name) {
        return Err(Reject::new(RejectCode::Recovering, name));
    }
    if !change
        .state
        .pauses
        .contains_key(&Scope::Service(name.clone()))
    {
        within_limit(Subject::Pauses, change.state.pauses.len(), PAUSES_MAX)?;
    }
    if !change.state.is_leaving(name) {
        put_order(change, name, PauseKind::Leaving);
    }
    Ok(None)
}

fn release(change: &mut Change<'_>, name: &ServiceName, wanted: &NodeRef) -> ApplyResult {
    let scope = Scope::Service(name.clone());
    let order = change.state.pauses.get(&scope);
    let Some(order) = order.filter(|order| order.leaving().is_some()).cloned() else {
        return Err(Reject::new(RejectCode::NotFound, Subject::Pause(scope)));
    };
    let node = present_node(change.state, wanted)?.id;
    let instance = super::instance::instance(change, name, node)?;
    let primary = change.state.assignment(name).and_then(|now| now.primary);
    if primary.is_none_or(|primary| primary.node != node) {
        return super::instance::remove(change, name, wanted, instance.modified);
    }
    if order.kind != PauseKind::PrimaryReleased {
        put_order(change, name, PauseKind::PrimaryReleased);
    }
    Ok(None)
}

/// Takes back the mark of a released primary when the role moves to another node, which has not
/// been given back yet.
pub(super) fn on_primary_moved(change: &mut Change<'_>, name: &ServiceName) {
    let order = change.state.pauses.get(&Scope::Service(name.clone()));
    if order.is_some_and(|order| order.kind == PauseKind::PrimaryReleased) {
        put_order(change, name, PauseKind::Leaving);
    }
}

fn put_order(change: &mut Change<'_>, name: &ServiceName, kind: PauseKind) {
    change.put(Record::Pause(Arc::new(Pause {
        scope: Scope::Service(name.clone()),
        until: None,
        reason: Note::truncated(crate::records::LEAVING),
        modified: change.revision,
        kind,
    })));
}

fn pause(
    change: &mut Change<'_>,
    scope: &Scope,
    expected: Option<Revision>,
    until: Option<Timestamp>,
    reason: &Note,
) -> ApplyResult {
    match scope {
        Scope::Cluster => {}
        // A changed pause would end the doubt.
        Scope::Service(name) if change.state.is_catalog_suspect(name) => {
            return Err(Reject::new(RejectCode::Recovering, name));
        }
        Scope::Service(name) => drop(known_service(change.state, name)?),
        Scope::Node(node) => drop(present_node(change.state, &NodeRef::Id(*node))?),
    }
    not_leaving(change, scope)?;
    let subject = Subject::Pause(scope.clone());
    match (change.state.pauses.get(scope), expected) {
        (None, None) => within_limit(Subject::Pauses, change.state.pauses.len(), PAUSES_MAX)?,
        (Some(now), Some(expected)) => unchanged(&subject, expected, now.modified)?,
        (Some(now), None) => {
            return Err(
                Reject::new(RejectCode::AlreadyExists, subject).detail(Detail::Paused {
                    since: now.modified,
                    reason: now.reason.clone(),
                }),
            );
        }
        (None, Some(_)) => return Err(Reject::new(RejectCode::NotFound, subject)),
    }
    let next = Pause {
        scope: scope.clone(),
        until,
        reason: reason.clone(),
        modified: change.revision,
        kind: PauseKind::Operator,
    };
    let known = change.state.pauses.get(scope);
    let same = known.is_some_and(|now| now.until == until && now.reason == *reason);
    if !same {
        change.put(Record::Pause(Arc::new(next)));
    }
    Ok(None)
}

/// Promise 1: nothing can fence a primary that has been given back, so the order to leave ends only
/// with its service.
fn not_leaving(change: &Change<'_>, scope: &Scope) -> Result<(), Reject> {
    let Some(order) = change
        .state
        .pauses
        .get(scope)
        .filter(|pause| pause.leaving().is_some())
    else {
        return Ok(());
    };
    let detail = Detail::Paused {
        since: order.modified,
        reason: order.reason.clone(),
    };
    Err(Reject::new(RejectCode::Invalid, Subject::Pause(scope.clone())).detail(detail))
}

fn resume(change: &mut Change<'_>, scope: &Scope, expected: Revision) -> ApplyResult {
    let subject = Subject::Pause(scope.clone());
    let Some(now) = change.state.pauses.get(scope) else {
        return Err(Reject::new(RejectCode::NotFound, subject));
    };
    unchanged(&subject, expected, now.modified)?;
    not_leaving(change, scope)?;
    change.delete(&Key::Pause(scope.clone()));
    Ok(None)
}
