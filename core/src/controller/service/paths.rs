//! Judges what the agents' tests say about the paths of a service: between its instances, for pledges, and from its
//! proxies to its replicas.

use super::View;
use crate::{Fault, FaultKind, Millis, NodeId, Note, Problem};

/// A test may have failed while the other end was down. Its agent has repeated it after this time.
const RETESTED_WITHIN: Millis = Millis(4_000);

fn faults<'a>(view: &View<'a>, node: NodeId) -> &'a [Fault] {
    view.heard(node)
        .map_or(&[], |it| &it.beat.self_tests.faults)
}

/// Whether a failed test of the path to this node is news. A node that is down has a finding of its own.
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
    let is_it = |it: &&Fault| matches!(&it.kind, FaultKind::Unreachable { service, other } if service == view.name && *other == to);
    let fault = faults(view, from).iter().find(is_it)?;
    is_up_for_long(view, to).then_some(&fault.why)
}

pub(super) fn problems(view: &View<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in view.nodes() {
        problems.extend(
            faults(view, node)
                .iter()
                .filter_map(|it| problem(view, node, it)),
        );
    }
    for (node, proxy) in crate::controller::findings::proxies(view.ctx, view.cluster, view.name) {
        let replicas = view.others().filter_map(|it| view.instance(it));
        let missed = replicas
            .filter(|it| proxy.unreachable.contains(&it.endpoint) && is_up_for_long(view, it.node));
        problems.extend(missed.map(|it| Problem::ProxyMissesReplica {
            node: view.ctx.name_of(node),
            replica: view.ctx.name_of(it.node),
            address: it.endpoint.clone(),
        }));
    }
    if let Some(primary) = view.primary_node().filter(|_| view.allows_pledges()) {
        let members = view.assignment.acknowledgers();
        problems.extend(members.filter_map(|it| of_pledges(view, primary, it)));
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
        .find(|it| it.kind == FaultKind::Pledges(member))?;
    is_up_for_long(view, member).then(|| Problem::PledgesFail {
        primary: view.ctx.name_of(primary),
        node,
        address,
        why: fault.why.clone(),
    })
}
