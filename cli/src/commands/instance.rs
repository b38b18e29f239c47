//! `service instance`: one service on one node.

use super::Context;
use crate::{
    args::{self, Expected, Values},
    exit::{CommandError, Exit},
    output::{Out, dash},
};
use clap::{Args, Subcommand};
use std::sync::Arc;
use tenure_client::ops::{DoneView, InstanceView, OpsErrorKind, values};
use tenure_core::records::{Instance, NodeRef};
use tenure_core::state::topology::TopologyInstance;
use tenure_core::state::{Command, State};
use tenure_core::values::{Endpoint, Position, ServiceName};

/// The commands of `service instance`.
#[derive(Debug, Subcommand)]
pub enum InstanceCommand {
    /// Add an instance of a service on a node
    #[command(
        after_help = "Example:\n  tenure service instance add redis-server db-4 10.0.2.4:6379 preference=50"
    )]
    Add {
        #[command(flatten)]
        place: InstanceArgs,
        /// Address of the instance
        #[arg(value_name = "HOST:PORT", value_parser = Endpoint::new)]
        endpoint: Endpoint,
        /// The key `preference`, as for `set` [default: 100]
        #[arg(value_name = "KEY=VALUE", value_parser = args::pair)]
        values: Vec<values::Pair>,
    },
    /// Change the `endpoint` or `preference` of an instance
    #[command(after_help = "\
Among candidates with the same data, the one with the highest preference becomes primary. An
instance with preference 0 never becomes primary.

Example:
  tenure service instance set redis-server db-4 preference=50")]
    Set {
        #[command(flatten)]
        place: InstanceArgs,
        #[command(flatten)]
        wanted: Values,
        #[command(flatten)]
        expected: Expected,
    },
    /// Remove an instance that is not the primary
    #[command(after_help = "Example:\n  tenure service instance remove redis-server db-4")]
    Remove {
        #[command(flatten)]
        place: InstanceArgs,
        #[command(flatten)]
        expected: Expected,
    },
}

/// Names one instance by its service and node.
#[derive(Debug, Args)]
pub struct InstanceArgs {
    /// Name of the service
    pub(super) service: ServiceName,
    /// Name of the node, or its id in the form id:7
    pub(super) node: NodeRef,
}

pub(super) async fn run(command: InstanceCommand, context: &Context) -> Result<Exit, CommandError> {
    match command {
        InstanceCommand::Add {
            place: InstanceArgs { service, node },
            endpoint,
            values,
        } => add(service, node, endpoint, &values, context).await,
        InstanceCommand::Set {
            place,
            wanted,
            expected,
        } => {
            let now = read(&place, context).await?;
            let base = TopologyInstance {
                endpoint: now.endpoint.clone(),
                preference: now.preference,
            };
            let wanted = values::assign(base.clone(), &wanted.values, "an instance")?;
            if wanted == base && expected.or(now.modified) == now.modified {
                let what = "Nothing changed. The instance has these values already.";
                return context.done(&DoneView::unchanged(what, now.modified));
            }
            let what = format!("Changed {} on {}.", place.service, place.node);
            let command = Command::UpdateInstance {
                service: place.service,
                node: now.node.into(),
                expected: expected.or(now.modified),
                endpoint: wanted.endpoint,
                preference: wanted.preference,
            };
            context.execute(what, command).await
        }
        InstanceCommand::Remove { place, expected } => {
            let now = match read(&place, context).await {
                Err(why) if expected.given().is_none() => return context.is_gone(why),
                found => found?,
            };
            let (ops, expected) = (context.ops().await?, expected.or(now.modified));
            context.done(
                &ops.remove_instance(&place.service, now.node, expected)
                    .await?,
            )
        }
    }
}

async fn add(
    service: ServiceName,
    node: NodeRef,
    endpoint: Endpoint,
    values: &[values::Pair],
    context: &Context,
) -> Result<Exit, CommandError> {
    let base = TopologyInstance {
        endpoint,
        preference: 100,
    };
    let TopologyInstance {
        endpoint,
        preference,
    } = values::assign(base, values, "an instance")?;
    let state = context.ops().await?.service_state(&service).await;
    if let Some(now) = state.ok().and_then(|state| find(&state, &service, &node))
        && now.endpoint == endpoint
        && (values.is_empty() || now.preference == preference)
    {
        let what = format!("Nothing changed. {service} has this instance on {node} already.");
        return context.done(&DoneView::unchanged(what, now.modified));
    }
    let what = format!("Added {service} on {node}.");
    context
        .execute(
            what,
            Command::AddInstance {
                service,
                node,
                endpoint,
                preference,
            },
        )
        .await
}

async fn read(
    InstanceArgs { service, node }: &InstanceArgs,
    context: &Context,
) -> Result<Arc<Instance>, CommandError> {
    let state = context.ops().await?.service_state(service).await?;
    let why = format!(
        "there is no instance of {service} on node {node}. `tenure service show {service}` lists the \
         instances"
    );
    find(&state, service, node).ok_or_else(|| CommandError::new(OpsErrorKind::NotFound, why))
}

fn find(state: &State, service: &ServiceName, node: &NodeRef) -> Option<Arc<Instance>> {
    state.instance(service, state.find_node(node)?.id).cloned()
}

/// The instances as a table.
pub(super) fn table(out: Out, instances: &[InstanceView]) -> String {
    let header = [
        "service",
        "node",
        "endpoint",
        "assigned",
        "health",
        "reported role",
        "position",
        "preference",
        "note",
    ];
    out.table(header, instances, |instance| {
        let role = instance
            .role
            .as_ref()
            .zip(instance.role_epoch)
            .map(|(role, epoch)| match role.as_str() {
                "peer" => role.clone(),
                _ => format!("{role}, epoch {epoch:#}"),
            });
        [
            instance.service.to_string(),
            instance.node.clone(),
            instance.endpoint.to_string(),
            dash(instance.assigned),
            instance.health.clone(),
            dash(role),
            dash(position(&instance.position)),
            instance.preference.to_string(),
            instance.note.to_string(),
        ]
    })
}

/// A position for people; None if it is unknown. Long history names are cut: their first characters
/// tell them apart.
pub(super) fn position(position: &Position) -> Option<String> {
    const SHOWN: usize = 8;
    let (history, offset) = match position {
        Position::Unknown => return None,
        Position::Empty => return Some("empty".to_owned()),
        Position::Known {
            history, offset, ..
        } => (history.as_str(), offset),
    };
    // A name in words, such as that of an epoch or a timeline, differs from others only at its end.
    let is_long = history.chars().count() > SHOWN + 2 && !history.contains(' ');
    Some(match history.char_indices().nth(SHOWN) {
        Some((end, _)) if is_long => format!("{}..:{offset}", &history[..end]),
        Some(_) | None => format!("{history}:{offset}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::HistoryId;

    #[test]
    fn a_long_history_name_is_truncated() {
        let table = [
            ("8f3a", "8f3a:7"),
            ("64d0488691", "64d0488691:7"),
            ("64d0488691d69bf03a49410a84bde92b79626d8a", "64d04886..:7"),
            ("größengrößen", "größengr..:7"),
        ];
        for (history, text) in table {
            let history = HistoryId::new(history).unwrap();
            assert_eq!(position(&Position::at(history, 7)).as_deref(), Some(text));
        }
    }
}
