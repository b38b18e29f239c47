//! Judges what the agents' tests say about the paths of a service: between its instances, for
//! pledges, from its proxies to its replicas, and to each instance's fence.

use crate::failover::controller::service::View;
use crate::failover::{Fault, FaultKind};
use crate::health::Problem;
use crate::health::leader::proxies;
use crate::values::{Millis, NodeId, Note};

/// A test may have failed while the other end was down. Its agent has repeated it after this time.
const RETESTED_WITHIN: Millis = Millis(4_000);

fn faults<'a>(view: &View<'a>, node: NodeId) -> &'a [Fault] {
    view.heard(node)
        .map_or(&[], |known| &known.beat.self_tests.faults)
}

/// Whether a failed test of the path to this node is news. A node that is down has a finding of its
/// own.
fn is_up_for_long(view: &View<'_>, node: NodeId) -> bool {
    view.heard(node).is_some_and(|known| {
        let since = known.running_since(view.name);
        let latest = since.max(known.returned_at).max(known.succeeded);
        since
            .and(latest)
            .is_some_and(|at| view.now.since(at) >= RETESTED_WITHIN)
    })
}

/// Why the instance on `from` could not follow that on `to`.
pub(super) fn obstacle<'a>(view: &View<'a>, from: NodeId, to: NodeId) -> Option<&'a Note> {
    let is_it = |fault: &&Fault| matches!(&fault.kind, FaultKind::Unreachable { service, other } if service == view.name && *other == to);
    let fault = faults(view, from).iter().find(is_it)?;
    is_up_for_long(view, to).then_some(&fault.why)
}

/// Whether no agent's trial of its fence has failed. A replica's counts too, because one that
/// restarts writable is a second writer.
pub(super) fn do_fences_work(view: &View<'_>) -> bool {
    let is_of_fence =
        |fault: &Fault| matches!(&fault.kind, FaultKind::Fence(service) if service == view.name);
    !view
        .nodes()
        .any(|node| faults(view, node).iter().any(is_of_fence))
}

pub(super) fn problems(view: &View<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in view.nodes() {
        problems.extend(
            faults(view, node)
                .iter()
                .filter_map(|fault| problem(view, node, fault)),
        );
    }
    for (node, proxy) in proxies::of(view.ctx, view.cluster, view.name) {
        let replicas = view.others().filter_map(|other| view.instance(other));
        let missed = replicas.filter(|replica| {
            proxy.unreachable.contains(&replica.endpoint) && is_up_for_long(view, replica.node)
        });
        problems.extend(missed.map(|replica| Problem::ProxyMissesReplica {
            node: view.ctx.name_of(node),
            replica: view.ctx.name_of(replica.node),
            address: replica.endpoint.clone(),
        }));
    }
    if let Some(primary) = view.primary_node().filter(|_| view.allows_pledges()) {
        let members = view.assignment.acknowledgers();
        problems.extend(members.filter_map(|member| of_pledges(view, primary, member)));
    }
    problems
}

fn problem(view: &View<'_>, own: NodeId, fault: &Fault) -> Option<Problem> {
    let (node, why) = (view.ctx.name_of(own), fault.why.clone());
    match &fault.kind {
        FaultKind::Instance(service) => (service == view.name).then(|| Problem::InstanceWarns {
            node,
            warning: why.to_string(),
        }),
        FaultKind::Fence(service) => {
            (service == view.name).then_some(Problem::FenceFails { node, why })
        }
        FaultKind::Unreachable { service, other } => {
            let is_news = service == view.name && is_up_for_long(view, *other);
            let other = view.ctx.name_of(*other);
            is_news.then_some(Problem::InstanceUnreachable { node, other, why })
        }
        FaultKind::Mismatch { service, other } => {
            let other = view.ctx.name_of(*other);
            (service == view.name).then_some(Problem::InstancesDiffer { node, other, why })
        }
        FaultKind::Agent | FaultKind::Server(_) | FaultKind::Pledges(_) => None,
    }
}

fn of_pledges(view: &View<'_>, primary: NodeId, member: NodeId) -> Option<Problem> {
    let node = view.ctx.name_of(member);
    let Some(address) = view.heard(member)?.beat.agent.clone() else {
        return Some(Problem::NoPledges { node });
    };
    let fault = faults(view, primary)
        .iter()
        .find(|fault| fault.kind == FaultKind::Pledges(member))?;
    is_up_for_long(view, member).then(|| Problem::PledgesFail {
        primary: view.ctx.name_of(primary),
        node,
        address,
        why: fault.why.clone(),
    })
}
