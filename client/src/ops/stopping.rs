//! Whether a server or a node may stop now. When in doubt, the answer is no.

use super::{OF_SERVICES, Ops, StatusView, find_node, not_found};
use crate::Error;
use schemars::JsonSchema;
use serde::Serialize;
use tenure_core::decision::NodeProblem;
use tenure_core::{
    Instance, InstanceRole, NodeId, NodeRef, Policy, Problem, ServerId, Service, Severity, State,
    Subject,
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
        let is_blind = |it: &&super::FindingView| {
            matches!(
                it.what.reason,
                Problem::NoQuorum
                    | Problem::Incomplete
                    | Problem::Unheard(NodeProblem::LostService)
            )
        };
        let mut obstacles = Vec::from_iter(
            status
                .findings
                .iter()
                .filter(is_blind)
                .map(|it| it.what.to_string()),
        );
        if let Some(server) = server {
            obstacles.extend(of_server(&status, server)?);
        }
        if let Some(node) = node.filter(|_| status.leader.is_some()) {
            let state = self.state(OF_SERVICES, &[]).await?;
            let id = find_node(&state, node)?.id;
            let services = state
                .services_on(id)
                .filter_map(|it| state.services().get(it));
            obstacles.extend(services.filter_map(|it| of_service(&status, &state, it, id)));
            for forecast in self.client.admin().what_if_lost(&id.into()).await?.1 {
                if forecast.decision.is_err() {
                    let service = forecast.service;
                    obstacles.push(format!(
                        "{service} would get no new primary; `tenure what-if node lost {node}` says why"
                    ));
                }
            }
        }
        let may_stop = obstacles.is_empty();
        Ok(StopView {
            may_stop,
            obstacles,
        })
    }
}

fn of_server(status: &StatusView, server: ServerId) -> Result<Option<String>, Error> {
    if status.servers.iter().all(|it| it.id != server.0) {
        return Err(not_found(format!(
            "there is no server {server}; `tenure raft status` shows all servers"
        )));
    }
    let is_troubled = |id| {
        let mut own = status
            .findings
            .iter()
            .filter(|it| it.subject.reason == Subject::Server(ServerId(id)));
        own.any(|it| {
            it.severity > Severity::Warning
                || matches!(
                    it.what.reason,
                    Problem::Behind { .. } | Problem::OtherTerm { .. }
                )
        })
    };
    let voters = || status.servers.iter().filter(|it| it.voter);
    let left = voters()
        .filter(|it| it.id != server.0 && it.reachable && !is_troubled(it.id))
        .count();
    let need = voters().count() / 2 + 1;
    Ok((left < need).then(|| {
        format!("a quorum needs {need} servers, and {left} other(s) answer and have caught up")
    }))
}

/// The nodes whose instances of a service are heard, are healthy and have their role.
pub(super) fn serving(
    status: &StatusView,
    state: &State,
    name: &tenure_core::ServiceName,
) -> Vec<NodeId> {
    let serves = |it: &&std::sync::Arc<Instance>| {
        let own = state
            .nodes()
            .get(&it.node)
            .map(|it| Subject::from(&it.name));
        let is_unheard = |it: &super::FindingView| {
            matches!(it.what.reason, Problem::Unheard(_))
                && Some(&it.subject.reason) == own.as_ref()
        };
        let has_role = state.assignment(name).map_or(state.takes_load(it.node), |now| {
            now.in_sync.contains(&it.node) && matches!(it.report.role, Some((InstanceRole::Primary | InstanceRole::Replica, epoch)) if epoch == now.epoch)
        });
        has_role && state.health(it).serves() && !status.findings.iter().any(is_unheard)
    };
    Vec::from_iter(state.instances(name).filter(serves).map(|it| it.node))
}

fn of_service(
    status: &StatusView,
    state: &State,
    service: &Service,
    node: NodeId,
) -> Option<String> {
    let name = &service.name;
    let findings = || {
        status
            .findings
            .iter()
            .filter(|it| it.subject.reason == name.into())
    };
    let is_open = |it: &&super::FindingView| {
        it.severity > Severity::Warning
            || matches!(
                it.what.reason,
                Problem::Moving(_) | Problem::ItemsLackCopies(_)
            )
    };
    if let Some(it) = findings().find(is_open) {
        return Some(it.what.to_string());
    }
    let serving = serving(status, state, name);
    // The leader's count is newer than the reports in the log.
    let seen = findings().find_map(|it| {
        let Problem::TooFewReplicas { have, .. } = it.what.reason else {
            return None;
        };
        Some(have as usize + 1)
    });
    let left = serving
        .len()
        .min(seen.unwrap_or(usize::MAX))
        .saturating_sub(serving.contains(&node).into());
    let need = match service.policy {
        Policy::Primary(it) => it.write_acks + 1,
        Policy::Peers(it) => it.healthy_min,
        Policy::Copies(it) if it.copies < 2 => {
            return Some(format!("{name} keeps only one copy of each item"));
        }
        Policy::Copies(it) => it.write_min,
    };
    (left < need as usize)
        .then(|| format!("{name} needs {need} instance(s), and {left} other(s) serve"))
}
