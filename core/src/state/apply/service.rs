//! Commands on services.

use super::{ApplyResult, copies, known_service, unchanged, within_limit};
use crate::records::{
    Assignment, Health, LeaseLimit, Policy, Scope, Service, ServiceKind, Subject,
};
use crate::state::change::Change;
use crate::state::{Command, Detail, Key, Record, Reject, RejectCode, State};
use crate::values::limits::SERVICES_MAX;
use crate::values::{NodeId, Revision, ServiceName};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::AddService { name, policy } => add(change, name, *policy),
        Command::UpdateService {
            name,
            expected,
            policy,
        } => update(change, name, *expected, *policy),
        Command::RemoveService { name, expected } => remove(change, name, *expected),
        other => unreachable!("{other:?} is not a command on services"),
    }
}

fn add(change: &mut Change<'_>, name: &ServiceName, policy: Policy) -> ApplyResult {
    if change.state.services.contains_key(name) {
        return Err(Reject::new(RejectCode::AlreadyExists, name));
    }
    within_limit(Subject::Services, change.state.services.len(), SERVICES_MAX)?;
    check(name, &policy)?;
    let vacant =
        policy.kind() == ServiceKind::Primary && !change.state.assignments.contains_key(name);
    if vacant {
        // The assignments of removed services stay in the state, and could pile up. So they need
        // their own limit.
        let known = change.state.assignments.len();
        within_limit(Subject::Assignments, known, SERVICES_MAX)?;
    }
    let at = change.revision;
    let service = Service {
        name: name.clone(),
        policy,
        created: at,
        modified: at,
    };
    change.put(Record::Service(Arc::new(service)));
    if vacant {
        change.put(Record::Assignment(Arc::new(Assignment {
            lease_limit: LeaseLimit::of(policy.lease()),
            ..Assignment::vacant(name.clone(), at)
        })));
    }
    follow_policy(change, name, policy);
    Ok(None)
}

fn update(
    change: &mut Change<'_>,
    name: &ServiceName,
    expected: Revision,
    policy: Policy,
) -> ApplyResult {
    let now = known_service(change.state, name)?;
    unchanged(&Subject::Service(name.clone()), expected, now.modified)?;
    if policy.kind() != now.kind() {
        return Err(
            Reject::new(RejectCode::KindIsFixed, name).detail(Detail::KindChange {
                from: now.kind(),
                to: policy.kind(),
            }),
        );
    }
    if let Some(key) = changed_though_fixed(&now.policy, &policy) {
        return Err(
            Reject::new(RejectCode::KindIsFixed, name).detail(Detail::Fixed(key.to_owned()))
        );
    }
    check(name, &policy)?;
    if policy != now.policy {
        follow_policy(change, name, policy);
        let next = Service {
            policy,
            modified: change.revision,
            ..(*now).clone()
        };
        change.put(Record::Service(Arc::new(next)));
    }
    Ok(None)
}

/// Promises 1 and 3: a primary that is cut off would not hear of such a change. The leader would
/// then replace it while it lives on pledges, or without regard to its data.
fn changed_though_fixed(now: &Policy, next: &Policy) -> Option<&'static str> {
    let (Policy::Primary(now), Policy::Primary(next)) = (now, next) else {
        return None;
    };
    let stateless = (now.stateless != next.stateless).then_some("stateless");
    stateless.or((now.needs_quorum != next.needs_quorum).then_some("needs_quorum"))
}

/// Records what a new policy allows before any leader can act on it. The number of acknowledgements
/// falls here before it falls at the primary (P2), and a new leader must know of a longer lease
/// (P1). A higher number waits until replicas have caught up.
fn follow_policy(change: &mut Change<'_>, name: &ServiceName, policy: Policy) {
    let (Policy::Primary(policy), Some(now)) = (policy, change.state.assignment(name)) else {
        return;
    };
    let next = Assignment {
        acks: now.acks.min(policy.wanted_acks()),
        lease_limit: now.lease_limit.including(policy.lease_ms),
        ..(**now).clone()
    };
    // A proposal to raise the number must not outlive the mode under which the primary was told so.
    let has_other_mode = change.state.services.get(name).is_some_and(
        |service| matches!(service.policy, Policy::Primary(before) if before.mode != policy.mode),
    );
    if next != **now || has_other_mode {
        let modified = change.revision;
        change.put(Record::Assignment(Arc::new(Assignment {
            modified,
            ..next
        })));
    }
}

/// Removes a service, together with its primary as the last instance.
///
/// A later service of the same name must not accept this service's fencing tokens. So the
/// assignment stays, with its epoch but without a primary. The later service continues from that
/// epoch.
fn remove(change: &mut Change<'_>, name: &ServiceName, expected: Revision) -> ApplyResult {
    let now = known_service(change.state, name)?;
    unchanged(&Subject::Service(name.clone()), expected, now.modified)?;
    copies::check_service(change.state, name)?;
    let assignment = change.state.assignment(name).cloned();
    let primary = assignment
        .as_ref()
        .and_then(|now| now.primary)
        .map(|primary| primary.node);
    let nodes: Vec<NodeId> = change
        .state
        .instances(name)
        .map(|instance| instance.node)
        .collect();
    let others = change
        .state
        .instances(name)
        .filter(|instance| Some(instance.node) != primary && !change.state.has_left(instance))
        .count();
    if others > 0 {
        return Err(Reject::new(RejectCode::ServiceHasInstances, name)
            .detail(Detail::Replicas(others as u64)));
    }
    check_stopped(change.state, &now)?;
    change.delete(&Key::Rebalance(name.clone()));
    change.delete(&Key::Floor(name.clone()));
    for node in nodes {
        change.delete(&Key::Instance(name.clone(), node));
    }
    if let Some(now) = assignment {
        let next = Assignment {
            epoch: now.epoch,
            loss: now.loss,
            lease_limit: now.lease_limit,
            ..Assignment::vacant(name.clone(), change.revision)
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
    let epochs: Vec<_> = change.state.receipts(name).map(|one| one.epoch).collect();
    for epoch in epochs {
        change.delete(&Key::Receipt(name.clone(), epoch));
    }
    change.delete(&Key::Pause(Scope::Service(name.clone())));
    change.delete(&Key::Service(name.clone()));
    Ok(None)
}

/// Promise 1: a later stateless service of this name begins by itself, and knows of no primary to
/// fence.
fn check_stopped(state: &State, service: &Service) -> Result<(), Reject> {
    let is_stateless = matches!(service.policy, Policy::Primary(policy) if policy.stateless);
    let primary = state
        .assignment(&service.name)
        .and_then(|assignment| assignment.primary);
    let Some(primary) = primary.filter(|_| is_stateless) else {
        return Ok(());
    };
    let has_stopped = state
        .instance(&service.name, primary.node)
        .is_some_and(|instance| {
            instance.reported_in >= primary.incarnation
                && instance.report.health == Health::Failing
                && instance.report.role.is_none()
        });
    match has_stopped {
        true => Ok(()),
        false => {
            Err(Reject::new(RejectCode::ServiceHasInstances, &service.name).detail(Detail::MayRun))
        }
    }
}

fn check(name: &ServiceName, policy: &Policy) -> Result<(), Reject> {
    policy.validate().map_err(|why| {
        Reject::new(RejectCode::Invalid, Subject::Policy(name.clone())).detail(Detail::Setting(why))
    })
}
