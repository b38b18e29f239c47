//! Whether a server or a node may stop now. When in doubt, the answer is no.

use super::{OF_SERVICES, Ops, find_node, not_found, spread::spreads};
use crate::Error;
use serde::Serialize;
use tenure_core::health::stopping::{self, StopObstacle};
use tenure_core::records::NodeRef;
use tenure_core::values::ServerId;

/// Whether a server and a node may stop now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// The answer reserves nothing. Two callers that stop different machines at once both get a
    /// yes.
    pub async fn may_stop(
        &self,
        server: Option<ServerId>,
        node: Option<&NodeRef>,
    ) -> Result<StopView, Error> {
        let status = self.status().await?;
        let findings = status.plain_findings();
        let mut obstacles = stopping::of_cluster(&findings);
        if let Some(server) = server {
            let known = status
                .servers
                .iter()
                .find(|candidate| candidate.id == server.0);
            let known = known.ok_or_else(|| {
                not_found(format!(
                    "there is no server {server}. Run `tenure raft status` to see the servers"
                ))
            })?;
            let voters = status.servers.iter().filter(|server| server.voter);
            let voters = Vec::from_iter(voters.map(|voter| ServerId(voter.id)));
            obstacles.extend(stopping::of_server(&findings, &voters, server, &known.api));
        }
        if let Some(node) = node.filter(|_| status.leader.is_some()) {
            let state = self.state(OF_SERVICES, &[]).await?;
            let node = find_node(&state, node)?.id;
            let (_, forecasts) = self.client.admin().what_if_lost(&node.into()).await?;
            obstacles.extend(stopping::of_node(&findings, &forecasts, &state, node));
            // This reads the whole catalog, so it comes last.
            if obstacles.is_empty() {
                let spreads = spreads(self, None, &[node].into()).await?.into_iter();
                obstacles.extend(spreads.filter_map(|found| {
                    let items = found.spread.items?;
                    (items.unreadable + items.unwritable > 0).then(|| {
                        StopObstacle::ItemsUnavailable {
                            service: found.service,
                            node: state.named(node),
                            unreadable: items.unreadable,
                            unwritable: items.unwritable,
                        }
                    })
                }));
            }
        }
        Ok(StopView {
            may_stop: obstacles.is_empty(),
            obstacles: obstacles.iter().map(ToString::to_string).collect(),
        })
    }
}
