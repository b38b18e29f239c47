//! Whether a server or a node may stop now. When in doubt, the answer is no.

use super::{FindingView, OF_SERVICES, Ops, StatusView, find_node, not_found};
use crate::Error;
use schemars::JsonSchema;
use serde::Serialize;
use tenure_core::decision::NodeProblem;
use tenure_core::wording::{agreeing, counted};
use tenure_core::{
    Instance, InstanceRole, NodeId, NodeRef, Policy, Problem, ServerId, Service, ServiceName,
    Severity, State, Subject,
};

/// Whether a server and a node may stop now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct StopView {
    /// Whether all services and the quorum would go on.
    pub may_stop: bool,
    /// Why they would not, or may not.
    pub obstacles: Vec<String>,
}

impl Ops {
    /// Whether the cluster and each service would go on without this server and this node.
    ///
    /// The answer reserves nothing. Two callers that stop different machines at once both get a yes.
    pub async fn may_stop(
        &self,
        server: Option<ServerId>,
        node: Option<&NodeRef>,
    ) -> Result<StopView, Error> {
        let status = self.status().await?;
        let mut obstacles = Vec::new();
        for finding in &status.findings {
            if hides_health(&finding.what.reason) {
                obstacles.push(finding.what.to_string());
            }
        }
        if let Some(server) = server {
            obstacles.extend(server_obstacle(&status, server)?);
        }
        if let Some(node) = node
            && status.leader.is_some()
        {
            obstacles.extend(self.node_obstacles(&status, node).await?);
        }
        Ok(StopView {
            may_stop: obstacles.is_empty(),
            obstacles,
        })
    }

    async fn node_obstacles(
        &self,
        status: &StatusView,
        node: &NodeRef,
    ) -> Result<Vec<String>, Error> {
        let state = self.state(OF_SERVICES, &[]).await?;
        let id = find_node(&state, node)?.id;
        let mut obstacles = Vec::new();
        for name in state.services_on(id) {
            if let Some(service) = state.services().get(name) {
                obstacles.extend(service_obstacle(status, &state, service, id));
            }
        }
        let (_, forecasts) = self.client.admin().what_if_lost(&id.into()).await?;
        for forecast in forecasts {
            if forecast.decision.is_err() {
                let service = forecast.service;
                obstacles.push(format!(
                    "{service} would get no new primary. Run `tenure what-if node lost {node}` to see why."
                ));
            }
        }
        Ok(obstacles)
    }
}

/// Whether a problem means that Tenure cannot tell the health of all services.
fn hides_health(problem: &Problem) -> bool {
    matches!(
        problem,
        Problem::NoQuorum | Problem::Incomplete | Problem::Unheard(NodeProblem::LostService)
    )
}

fn server_obstacle(status: &StatusView, server: ServerId) -> Result<Option<String>, Error> {
    if status.servers.iter().all(|it| it.id != server.0) {
        return Err(not_found(format!(
            "there is no server {server}. Run `tenure raft status` to see the servers"
        )));
    }
    let voters: Vec<_> = status.servers.iter().filter(|it| it.voter).collect();
    let mut left = 0;
    for voter in &voters {
        let id = ServerId(voter.id);
        if id != server && voter.reachable && !is_unfit(status, id) {
            left += 1;
        }
    }
    let need = voters.len() / 2 + 1;
    if left >= need {
        return Ok(None);
    }
    Ok(Some(format!(
        "A quorum needs {}, but stopping server {server} would leave {left} that {} healthy and up to date. Run \
         `tenure raft status` to check the other servers.",
        counted(need, "server"),
        agreeing(left, "is", "are")
    )))
}

/// Whether a server has a serious problem, or does not keep up with the leader.
fn is_unfit(status: &StatusView, server: ServerId) -> bool {
    status.findings.iter().any(|finding| {
        let lags = matches!(
            finding.what.reason,
            Problem::Behind { .. } | Problem::OtherTerm { .. }
        );
        finding.subject.reason == Subject::Server(server)
            && (finding.severity > Severity::Warning || lags)
    })
}

/// The nodes whose instances of a service send heartbeats, are healthy and have their role.
pub(super) fn serving_nodes(status: &StatusView, state: &State, name: &ServiceName) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for instance in state.instances(name) {
        if has_its_role(state, instance)
            && state.health(instance).serves()
            && !is_unheard(status, state, instance.node)
        {
            nodes.push(instance.node);
        }
    }
    nodes
}

/// With a primary, whether the instance is in sync and reports a role in the current epoch. Without one, whether its
/// node takes load.
fn has_its_role(state: &State, instance: &Instance) -> bool {
    let Some(assignment) = state.assignment(&instance.service) else {
        return state.takes_load(instance.node);
    };
    let Some((InstanceRole::Primary | InstanceRole::Replica, epoch)) = instance.report.role else {
        return false;
    };
    epoch == assignment.epoch && assignment.in_sync.contains(&instance.node)
}

fn is_unheard(status: &StatusView, state: &State, node: NodeId) -> bool {
    let Some(record) = state.nodes().get(&node) else {
        return false;
    };
    let subject = Subject::from(&record.name);
    status.findings.iter().any(|finding| {
        finding.subject.reason == subject && matches!(finding.what.reason, Problem::Unheard(_))
    })
}

fn service_obstacle(
    status: &StatusView,
    state: &State,
    service: &Service,
    node: NodeId,
) -> Option<String> {
    let name = &service.name;
    let subject = Subject::from(name);
    let findings: Vec<&FindingView> = status
        .findings
        .iter()
        .filter(|it| it.subject.reason == subject)
        .collect();
    for finding in &findings {
        let is_recovering = matches!(
            finding.what.reason,
            Problem::Moving(_) | Problem::ItemsLackCopies(_)
        );
        if finding.severity > Severity::Warning || is_recovering {
            return Some(finding.what.to_string());
        }
    }
    let serving = serving_nodes(status, state, name);
    let mut left = serving.len();
    for finding in &findings {
        // The leader's count is newer than the reports in the log. It leaves the primary out.
        if let Problem::TooFewReplicas { have, .. } = finding.what.reason {
            left = left.min(have as usize + 1);
            break;
        }
    }
    if serving.contains(&node) {
        left = left.saturating_sub(1);
    }
    let need = match service.policy {
        Policy::Primary(policy) => policy.write_acks + 1,
        Policy::Peers(policy) => policy.healthy_min,
        Policy::Copies(policy) if policy.copies < 2 => {
            return Some(format!(
                "{name} keeps only one copy of each item, so the items on {} would be unreadable until it is back.",
                state.named(node)
            ));
        }
        Policy::Copies(policy) => policy.write_min,
    };
    if left >= need as usize {
        return None;
    }
    Some(format!(
        "{name} needs {}, but stopping {} would leave {left}.",
        counted(need, "healthy instance"),
        state.named(node)
    ))
}
