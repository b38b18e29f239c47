//! `invite server --replace` and `invite machine`: invite the successor of a dead machine, whose
//! server goes.
//!
//! The node keeps its record, with its zone, labels and instances. The successor takes it over when
//! it joins, and its empty databases then count as new data, as after the loss of a disk.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{escape, remark},
};
use serde_json::json;
use tenure_client::{
    access::{Invitation, TokenOptions},
    ops::{Ops, OpsErrorKind, ServerView, find_node},
};
use tenure_core::access::AccessRole;
use tenure_core::state::{RecordKind, State};
use tenure_core::values::grammar::listed;
use tenure_core::values::{NodeName, ServerId};

/// Invites a machine by its name, whether or not the cluster has had one of that name.
pub(super) async fn invite_machine(
    name: &NodeName,
    options: TokenOptions,
    context: &Context,
) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let state = ops.state(&[RecordKind::Node], &[]).await?;
    let servers = ops.status().await?.servers;
    let has_server = servers
        .iter()
        .any(|server| server.node.as_ref() == Some(name));
    let known = state.find_node(&name.into()).map(|_| name);
    let is_dead = known.is_some() && sign_of_life(&ops, known, None).await?.is_none();
    if has_server || (is_dead && options.role == AccessRole::Server) {
        let options = TokenOptions::new(AccessRole::Server, "").with_valid(options.valid);
        return invite(name, options, context).await;
    }
    let is_node = options.role == AccessRole::Node;
    if is_node {
        refuse_living(&ops, known, None).await?;
    }
    let options = options.with_replaces(is_node && known.is_some());
    let token = ops.client().access().invite(&options).await?;
    let shape =
        json!({ "changed": true, "role": options.role, "name": name, "uses": 1, "token": token });
    context
        .out
        .line(&shape, || escape(&token))
        .map(|()| Exit::Ok)
}

pub(super) async fn invite(
    machine: &NodeName,
    options: TokenOptions,
    context: &Context,
) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let state = ops
        .state(&[RecordKind::Node, RecordKind::Instance], &[])
        .await?;
    let servers = ops.status().await?.servers;
    let on_node = servers
        .iter()
        .find(|server| server.node.as_ref() == Some(machine));
    let by_id = servers
        .iter()
        .find(|server| server.id.to_string() == machine.as_str());
    let (node, server) = match (find_node(&state, &machine.into()), by_id) {
        (Ok(_), _) => (Some(machine), on_node),
        (Err(_), Some(server)) => (server.node.as_ref(), Some(server)),
        (Err(why), None) => return Err(why.into()),
    };
    refuse_living(&ops, node, server).await?;
    // The token comes first, so that a caller without the right to invite removes nothing.
    let mut token = ops.client().access().invite(&options).await?;
    let mut said = Vec::new();
    if let Some(server) = server {
        ops.client()
            .admin()
            .remove_server(ServerId(server.id))
            .await?;
        said.push(format!(
            "Removed server {}, which was at {}.",
            server.id, server.api
        ));
    } else {
        said.extend(unplaced(&servers));
    }
    let flags = node.map_or("", |node| flags_for(&state, node));
    if let Some(node) = node {
        token = Invitation::parse(&token)?.text_for_successor_of(node.clone());
    }
    said.push(format!(
        "On the new machine, run `tenure join TOKEN{flags}` with this join token, or give it to `tenure cluster up`. The token is valid for {}; keep it secret.",
        tenure_core::values::Period(options.valid.into())
    ));
    if !context.out.json {
        said.iter().for_each(|line| remark(line));
    }
    let removed = server.map(|server| server.id);
    let shape = json!({ "changed": true, "role": options.role, "name": node, "uses": 1, "token": token, "removed_server": removed });
    context
        .out
        .line(&shape, || escape(&token))
        .map(|()| Exit::Ok)
}

/// Checks at the join that the old machine is still dead, and may be replaced.
pub(super) async fn refuse_takeover_of_living(
    ops: &Ops,
    node: &NodeName,
) -> Result<(), CommandError> {
    let again = "This machine's server has joined already. Run this command again to finish.";
    let checked = refuse_living(ops, Some(node), None).await;
    checked.map_err(|why| why.and(again))?;
    // During an upgrade, the join may reach a server that does not make this check itself.
    let kinds = [
        RecordKind::Settings,
        RecordKind::Node,
        RecordKind::Instance,
        RecordKind::Assignment,
    ];
    let state = ops.state(&kinds, &[]).await?;
    let checked = state.check_replaceable(find_node(&state, &node.into())?);
    checked.map_err(|why| CommandError::new(OpsErrorKind::Refused, why.to_string()).and(again))
}

/// A mistyped name would take a healthy machine out of a cluster that has just lost another.
async fn refuse_living(
    ops: &Ops,
    node: Option<&NodeName>,
    server: Option<&ServerView>,
) -> Result<(), CommandError> {
    let Some(sign) = sign_of_life(ops, node, server).await? else {
        return Ok(());
    };
    Err(CommandError::new(
        OpsErrorKind::Refused,
        format!(
            "that machine is not dead, because {sign}. Check the name with `tenure status`, or shut the machine down first"
        ),
    ))
}

/// What shows that a machine is at work.
pub(super) async fn sign_of_life(
    ops: &Ops,
    node: Option<&NodeName>,
    server: Option<&ServerView>,
) -> Result<Option<String>, CommandError> {
    let is_heard = match node {
        Some(node) => is_heard(ops, node).await?,
        None => false,
    };
    Ok(match server.filter(|server| server.reachable) {
        Some(server) => Some(format!("its server {} still answers", server.id)),
        None => is_heard.then(|| "its agent has just sent a heartbeat".to_owned()),
    })
}

/// A new leader has heard nobody yet. Its word counts once it has listened for long enough.
async fn is_heard(ops: &Ops, node: &NodeName) -> Result<bool, CommandError> {
    let silence = async || Ok::<_, CommandError>(ops.node(&node.into()).await?.node.silent_ms);
    let term = async || {
        let servers = ops.status().await?.servers;
        Ok::<_, CommandError>(servers.iter().filter_map(|server| server.term).max())
    };
    for _ in 0..LEADERS_ASKED_MAX {
        if let Some(silent) = silence().await? {
            return Ok(silent < SILENT_FOR_MS);
        }
        let before = term().await?;
        tokio::time::sleep(std::time::Duration::from_millis(SILENT_FOR_MS)).await;
        if silence().await?.is_none() && term().await? == before {
            return Ok(false);
        }
    }
    Err(CommandError::new(
        OpsErrorKind::Deadline,
        format!(
            "it is unknown whether {node} is dead, because the leader keeps changing. Check `tenure raft status`, and \
             run this command again"
        ),
    ))
}

const LEADERS_ASKED_MAX: u32 = 4;

/// How long an agent must have been silent. That is several heartbeats of the slowest kind.
const SILENT_FOR_MS: u64 = 3_000;

/// Says what is left to do if the dead machine's server could not be identified.
fn unplaced(servers: &[ServerView]) -> Option<String> {
    let silent = servers
        .iter()
        .filter(|server| !server.reachable && server.node.is_none());
    let ids = Vec::from_iter(silent.map(|server| server.id));
    (!ids.is_empty()).then(|| {
        format!(
            "Server {} does not answer, and its machine is unknown. If it was on this one, run `tenure raft remove ID` first.",
            listed(&ids)
        )
    })
}

pub(super) fn flags_for(state: &State, node: &NodeName) -> &'static str {
    let id = state.find_node(&node.into()).map(|node| node.id);
    let mut instances = id.into_iter().flat_map(|id| {
        state
            .services_on(id)
            .filter_map(move |service| state.instance(service, id))
    });
    match instances.any(|instance| instance.report.facts.is_database) {
        true => " --adopt",
        false => "",
    }
}
