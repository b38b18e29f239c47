//! The join tokens for the machines that a recovered cluster lacks.

use crate::commands::{Context, replace::flags_for};
use crate::exit::CommandError;
use crate::output::lines;
use serde::Serialize;
use std::collections::BTreeSet;
use tenure_client::access::{Invitation, TokenOptions};
use tenure_client::ops::Ops;
use tenure_core::access::AccessRole;
use tenure_core::records::ServerStatus;
use tenure_core::state::State;
use tenure_core::values::{Era, NodeName};

/// How many servers a cluster needs to survive the loss of one.
const SERVERS: usize = 3;

/// A place for a machine, and how to fill it.
#[derive(Serialize)]
pub(super) struct Vacancy {
    /// The node that it replaces. None for a mere server.
    node: Option<NodeName>,
    token: String,
    /// What to run there.
    command: String,
}

/// Invites a successor for each node that is gone, and enough servers to survive the next loss.
pub(super) async fn create(
    ops: &Ops,
    state: &State,
    era: Era,
    gone: &BTreeSet<NodeName>,
) -> Result<Vec<Vacancy>, CommandError> {
    // An open cluster has no join tokens.
    if era == Era(0) || ops.client().credentials().is_none() {
        return Ok(Vec::new());
    }
    let servers = state.servers().values();
    let (admitted, retired): (Vec<_>, Vec<_>) =
        servers.partition(|server| server.status == ServerStatus::Admitted);
    let mut missing = SERVERS.saturating_sub(admitted.len());
    let hosts = BTreeSet::from_iter(retired.iter().map(|server| server.api.bare_host()));
    let (access, mut all) = (ops.client().access(), Vec::new());
    let for_server = TokenOptions::new(AccessRole::Server, "");
    for node in gone.iter().filter_map(|name| state.find_node(&name.into())) {
        let services = Vec::from_iter(state.services_on(node.id).cloned());
        let mut instances = services
            .iter()
            .filter_map(|service| state.instance(service, node.id));
        let had_server = instances.any(|instance| hosts.contains(instance.endpoint.bare_host()));
        let token = if had_server && missing > 0 {
            missing -= 1;
            let token = access.invite(&for_server).await?;
            Invitation::parse(&token)?.text_for_successor_of(node.name.clone())
        } else {
            let options = TokenOptions::new(AccessRole::Node, node.name.as_str());
            access.invite(&options.with_replaces(true)).await?
        };
        all.push(Vacancy {
            command: format!("tenure join {token}{}", flags_for(state, &node.name)),
            node: Some(node.name.clone()),
            token,
        });
    }
    for _ in 0..missing {
        let token = access.invite(&for_server).await?;
        all.push(Vacancy {
            command: format!("tenure join {token} --again"),
            node: None,
            token,
        });
    }
    Ok(all)
}

pub(super) fn text(all: &[Vacancy], context: &Context) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut text = vec![context.out.paragraph(
        "Next, fill the places of the lost machines, which may have new addresses. Each needs Tenure, and a successor \
         also an empty database with the same settings and password as before. The join tokens are valid for an hour; \
         keep them secret.",
    )];
    for vacancy in all {
        text.push(match &vacancy.node {
            Some(node) => format!("On the machine that replaces {node}:"),
            None => "On a machine that is to run a server:".to_owned(),
        });
        text.push(format!("  {}", vacancy.command));
    }
    text.push("Then wait until the cluster is healthy:".to_owned());
    text.push("  tenure status --wait".to_owned());
    lines(text)
}
