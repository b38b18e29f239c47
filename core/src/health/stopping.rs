//! Whether a server and a node may stop now. The answer follows from the leader's findings and
//! forecasts, and in doubt it is no.

use crate::failover::decision::NodeProblem;
use crate::health::summary::Quorum;
use crate::health::way_in::{self, WayIn};
use crate::health::{Finding, Forecast, Problem, Severity};
use crate::records::{
    Health, Instance, InstanceRole, Lifecycle, NodeRef, Policy, Service, Subject,
};
use crate::state::RoutingRecords as _;
use crate::state::State;
use crate::values::count;
use crate::values::{NodeId, ServerId, ServiceName};

/// Why a machine must not stop.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
pub enum StopObstacle {
    /// Something is wrong already, or unknown.
    Finding(Finding),
    /// Too few voters would be left that store new entries.
    Quorum {
        server: ServerId,
        left: u32,
        need: u32,
    },
    /// The forecast says that a service would take no writes.
    NoWrites { service: ServiceName, node: NodeRef },
    /// The node of a service's primary is out of service, so a switchover may begin at any moment.
    SwitchoverPending { service: ServiceName, from: NodeRef },
    /// Without the node, this many items could not be read, and this many could not be written.
    ItemsUnavailable {
        service: ServiceName,
        node: NodeRef,
        unreadable: u64,
        unwritable: u64,
    },
    /// The node has the last working proxy through which other machines reach a service.
    LastProxy { service: ServiceName, node: NodeRef },
    /// Too few instances of a service would be left.
    TooFewInstances {
        service: ServiceName,
        node: NodeRef,
        left: u32,
        need: u32,
    },
}

/// The findings which mean that Tenure cannot tell the health of all services. They forbid any
/// stop.
#[must_use]
pub fn of_cluster(findings: &[Finding]) -> Vec<StopObstacle> {
    let hides_health = |finding: &&Finding| {
        matches!(
            finding.what,
            Problem::NoQuorum | Problem::Incomplete | Problem::Unheard(NodeProblem::LostService)
        )
    };
    findings
        .iter()
        .filter(hides_health)
        .cloned()
        .map(StopObstacle::Finding)
        .collect()
}

/// Why the server that clients reach at `api` must not stop.
#[must_use]
pub fn of_server(
    findings: &[Finding],
    voters: &[ServerId],
    server: ServerId,
    api: &str,
) -> Option<StopObstacle> {
    let others = || {
        voters
            .iter()
            .filter(|voter| **voter != server && !is_unfit(findings, **voter))
    };
    let left = count(others());
    let need = (count(voters.iter()) / 2).saturating_add(1);
    if left < need {
        return Some(StopObstacle::Quorum { server, left, need });
    }
    // This server may be the only one that such an agent reaches.
    let misses_another = |finding: &&Finding| matches!(&finding.what, Problem::NoSession { api: missed, .. } if missed.as_str() != api);
    // One of the servers that are left must be able to collect a majority of votes.
    let votes_for =
        |candidate| count(others().filter(|voter| are_linked(findings, candidate, **voter)));
    let can_elect = others().any(|candidate| votes_for(*candidate) >= need);
    let parts_others = |finding: &&Finding| {
        !can_elect
            && matches!(finding.what, Problem::NoLinkTo(to) if to != server)
            && finding.subject != Subject::Server(server)
    };
    findings
        .iter()
        .find(|finding| misses_another(finding) || parts_others(finding))
        .cloned()
        .map(StopObstacle::Finding)
}

/// Whether the quorum would outlast the loss of any one of the voters.
#[must_use]
pub fn quorum(findings: &[Finding], voters: &[ServerId]) -> Quorum {
    let is_needed = |server: &ServerId| {
        let obstacle = of_server(findings, voters, *server, "");
        obstacle.is_some_and(|obstacle| {
            // An agent that misses a server does not endanger the quorum.
            !matches!(&obstacle, StopObstacle::Finding(found) if matches!(found.what, Problem::NoSession { .. }))
        })
    };
    match voters.iter().any(is_needed) {
        true => Quorum::Bare,
        false => Quorum::WithSpare,
    }
}

fn are_linked(findings: &[Finding], one: ServerId, other: ServerId) -> bool {
    let misses = |from, to| {
        findings.iter().any(|finding| {
            finding.subject == Subject::Server(from) && finding.what == Problem::NoLinkTo(to)
        })
    };
    !misses(one, other) && !misses(other, one)
}

/// Whether a server has a serious problem, or does not keep up with the leader.
fn is_unfit(findings: &[Finding], server: ServerId) -> bool {
    findings.iter().any(|finding| {
        let lags = matches!(
            finding.what,
            Problem::NoAnswer(_)
                | Problem::Behind { .. }
                | Problem::OtherTerm { .. }
                | Problem::NotDurable { .. }
                | Problem::DiskFails(_)
        );
        finding.subject == Subject::Server(server) && (finding.severity > Severity::Warning || lags)
    })
}

/// Why a node must not stop. `forecasts` are those for its loss.
#[must_use]
pub fn of_node(
    findings: &[Finding],
    forecasts: &[Forecast],
    state: &State,
    node: NodeId,
) -> Vec<StopObstacle> {
    let services = state
        .services_on(node)
        .filter_map(|name| state.services().get(name));
    let of_services = services.filter_map(|service| of_service(findings, state, service, node));
    let blocked = forecasts
        .iter()
        .filter(|forecast| forecast.decision.is_err());
    let blocked = blocked.map(|forecast| StopObstacle::NoWrites {
        service: forecast.service.clone(),
        node: state.named(node),
    });
    let unreachable = way_in::lost_with(state, findings, &[node].into()).into_iter();
    // Such a service loses nothing by the stop if that proxy is down already.
    let is_reached = |service: &ServiceName| {
        !findings.iter().any(|finding| {
            finding.what.is_of_proxy()
                && finding.subject == Subject::from(service)
                && finding.what.node().map(NodeRef::from) == Some(state.named(node))
        })
    };
    let unreachable = unreachable
        .filter(|(service, lost)| is_reached(service) && !lost.iter().all(WayIn::is_local))
        .map(|(service, _)| StopObstacle::LastProxy {
            service,
            node: state.named(node),
        });
    of_services.chain(blocked).chain(unreachable).collect()
}

fn of_service(
    findings: &[Finding],
    state: &State,
    service: &Service,
    id: NodeId,
) -> Option<StopObstacle> {
    let (subject, node) = (Subject::from(&service.name), state.named(id));
    let primary = state
        .assignment(&service.name)
        .and_then(|assignment| assignment.primary);
    let is_primary = primary.is_some_and(|primary| primary.node == id);
    let forbids = |finding: &&Finding| {
        // A program without data can start anywhere, whether it works now or not.
        if matches!(finding.what, Problem::ServingUnknown { .. }) {
            return false;
        }
        let is_recovering = matches!(
            finding.what,
            Problem::Moving(_) | Problem::ItemsLackCopies(_)
        );
        let hinders_successor = is_primary
            && matches!(
                finding.what,
                Problem::SuccessorLags { .. }
                    | Problem::ProxyMissesReplica { .. }
                    | Problem::InstanceUnreachable { .. }
            );
        // A storage node is degraded if it cannot reach another, whose copies then get no writes.
        let is_split = matches!(service.policy, Policy::Copies(_))
            && matches!(
                finding.what,
                Problem::InstanceUnhealthy {
                    health: Health::Degraded,
                    ..
                }
            );
        let is_obstacle = is_recovering || hinders_successor || is_split;
        finding.subject == subject && (finding.severity > Severity::Warning || is_obstacle)
    };
    if let Some(finding) = findings.iter().find(forbids) {
        return Some(StopObstacle::Finding(finding.clone()));
    }
    let (policy, service) = (service.policy, service.name.clone());
    if let Some(primary) =
        primary.filter(|primary| !is_primary && is_handing_over(state, primary.node))
    {
        let from = state.named(primary.node);
        return Some(StopObstacle::SwitchoverPending { service, from });
    }
    // A machine that is being patched may reboot at any moment.
    let stays = |other: &&NodeId| {
        let record = state.nodes().get(other);
        **other != id && record.is_some_and(|record| record.lifecycle != Lifecycle::Patching)
    };
    let left = count(
        serving_nodes(findings, state, &service)
            .iter()
            .filter(stays),
    );
    let need = match policy {
        // The number falls at once for a member that has stopped, but only after a grace for one
        // that runs and acknowledges nothing.
        Policy::Primary(policy) if policy.mode.goes_on_alone() => {
            state.assignment(&service).map_or(1, |assignment| {
                let replicas = count(assignment.acknowledgers());
                assignment.acks.saturating_add(1).min(replicas).max(1)
            })
        }
        Policy::Primary(policy) => policy.wanted_acks().saturating_add(1),
        Policy::Peers(policy) => policy.healthy_min,
        // This is for new items. The caller asks the catalog about those that exist.
        Policy::Copies(policy) => policy.write_min,
    };
    (left < need).then_some(StopObstacle::TooFewInstances {
        service,
        node,
        left,
        need,
    })
}

fn is_handing_over(state: &State, node: NodeId) -> bool {
    let node = state.nodes().get(&node);
    node.is_some_and(|node| node.lifecycle.is_out_of_service())
}

/// The nodes whose instances of a service send heartbeats, are healthy, have their role and keep
/// up.
#[must_use]
pub fn serving_nodes(findings: &[Finding], state: &State, service: &ServiceName) -> Vec<NodeId> {
    let is_unheard = |node| {
        let subject = Subject::Node(state.named(node));
        findings.iter().any(|finding| {
            finding.subject == subject && matches!(finding.what, Problem::Unheard(_))
        })
    };
    let instances = state.instances(service);
    let serving = instances.filter(|instance| {
        has_its_role(state, instance)
            && state.health(instance).serves()
            && !is_unheard(instance.node)
    });
    serving.map(|instance| instance.node).collect()
}

/// With a primary, whether the instance is in sync and reports a role in the current epoch. Without
/// one, whether its node takes load.
fn has_its_role(state: &State, instance: &Instance) -> bool {
    let Some(assignment) = state.assignment(&instance.service) else {
        return state.takes_load(instance.node);
    };
    let Some((InstanceRole::Primary | InstanceRole::Replica, epoch)) = instance.report.role else {
        return false;
    };
    epoch == assignment.epoch
        && assignment.in_sync.contains(&instance.node)
        && !instance.report.facts.lags
}
