//! `service manual`: an operator states what agents would report and the leader would decide.

use super::{Context, instance::InstanceArgs};
use crate::{
    args::{Expected, ReasonArgs},
    exit::{CommandError, Exit},
};
use clap::{Subcommand, builder::PossibleValuesParser};
use tenure_client::ops::find_node;
use tenure_core::records::{BarrierKind, Health, InstanceFacts, NodeRef, Report};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, HistoryId, Note, Position, ServiceName};

/// The commands of `service manual`.
#[derive(Debug, Subcommand)]
pub enum ManualCommand {
    /// Declare which instance is the primary
    #[command(after_help = "\
This command only records the primary. It does not fence the old primary, and does not check that
the new one has every write. For a service that has agents and a primary, Tenure rejects it; use
`tenure switchover` or `tenure failover` there.

First report the instance as healthy with `tenure service manual report`. Take the expected epoch
from `tenure primary SERVICE`. If somebody else changes the primary first, the epoch no longer
matches and Tenure rejects this command.

Example:
  tenure service manual primary hosted-db --to db-2 --expected-epoch 1 --reason 'new disks in db-1'")]
    Primary {
        /// Name of the service
        service: ServiceName,
        /// Node of the new primary, by its name or its id in the form id:7
        #[arg(long, value_name = "NODE")]
        to: NodeRef,
        /// Current epoch of the service
        #[arg(long, value_name = "EPOCH")]
        expected_epoch: u64,
        /// Allow the loss of acknowledged writes, as far as the service's policy allows it
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        why: ReasonArgs,
    },
    /// Declare which instances are in sync, and so have every acknowledged write
    #[command(after_help = "\
Unless the mode is asynchronous, only an in-sync instance can become primary.

Example:
  tenure service manual in-sync hosted-db db-1 db-2 db-3")]
    InSync {
        /// Name of the service
        service: ServiceName,
        /// The nodes of these instances, including the primary's
        #[arg(required = true)]
        nodes: Vec<NodeRef>,
        #[command(flatten)]
        expected: Expected,
    },
    /// Report the state of an instance; this replaces the whole previous report
    #[command(
        after_help = "Example:\n  tenure service manual report hosted-db db-1 healthy --position a1b2:42"
    )]
    Report {
        #[command(flatten)]
        place: InstanceArgs,
        /// Health of the instance
        #[arg(value_parser = PossibleValuesParser::new(["unknown", "starting", "healthy", "degraded", "failing"]))]
        health: String,
        /// Replication position, as the id of a replication history and an offset in it
        #[arg(long, value_name = "HISTORY:OFFSET", value_parser = position)]
        position: Option<Position>,
        /// Free text to store with the report
        #[arg(long, value_parser = Note::new)]
        note: Option<Note>,
    },
}

fn position(text: &str) -> Result<Position, &'static str> {
    let parsed = text.rsplit_once(':').and_then(|(history, offset)| {
        let (history, offset) = (HistoryId::new(history).ok()?, offset.parse().ok()?);
        Some(Position::at(history, offset))
    });
    parsed.ok_or("expected HISTORY:OFFSET, such as a1b2:42")
}

pub(super) async fn run(command: ManualCommand, context: &Context) -> Result<Exit, CommandError> {
    match command {
        ManualCommand::Primary {
            service,
            to,
            expected_epoch,
            accept_loss,
            why,
        } => {
            let what = format!(
                "{to} is now the primary of {service} (epoch {:#}).",
                expected_epoch.saturating_add(1)
            );
            let (succeeds, reason) = (Epoch(expected_epoch), why.reason);
            context
                .execute(
                    what,
                    Command::SetPrimary {
                        service,
                        to,
                        succeeds,
                        accept_loss,
                        reason,
                    },
                )
                .await
        }
        ManualCommand::InSync {
            service,
            nodes,
            expected,
        } => in_sync(service, &nodes, expected, context).await,
        ManualCommand::Report {
            place: InstanceArgs { service, node },
            health,
            position,
            note,
        } => {
            let state = context.ops().await?.service_state(&service).await?;
            let what = format!("Reported {service} on {node} as {health}.");
            let report = Report {
                health: serde_json::from_value::<Health>(health.into())
                    .map_err(CommandError::invalid)?,
                position: position.unwrap_or_default(),
                note: note.unwrap_or_default(),
                facts: InstanceFacts {
                    barrier: BarrierKind::None,
                    ..InstanceFacts::default()
                },
                ..Report::default()
            };
            let (mut member, expected, mut commands) =
                (find_node(&state, &node)?.member(), None, vec![]);
            // No agent joins this node, and only a node that has joined can be primary.
            if member.incarnation.0 == 0 {
                commands.push(Command::JoinNode {
                    node,
                    last: member.incarnation,
                });
                member.incarnation = member.incarnation.next();
            }
            commands.push(Command::ReportInstance {
                service,
                member,
                expected,
                report,
            });
            context.execute(what, Command::Batch(commands)).await
        }
    }
}

async fn in_sync(
    service: ServiceName,
    nodes: &[NodeRef],
    expected: Expected,
    context: &Context,
) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let (now, state) = (
        ops.primary(&service).await?.answer,
        ops.service_state(&service).await?,
    );
    let in_sync = nodes
        .iter()
        .map(|name| find_node(&state, name).map(|node| node.id));
    let what = format!(
        "{service} now has {} in sync.",
        tenure_core::values::grammar::counted(nodes.len(), "instance")
    );
    let command = Command::SetInSync {
        service,
        epoch: now.epoch,
        expected: expected.or(now.modified),
        in_sync: in_sync.collect::<Result<_, _>>()?,
    };
    context.execute(what, command).await
}
