//! `node`: the machines that run services.

use super::{
    Context, instance,
    lifecycle::{self, DrainArgs, LifecycleArgs, RemoveArgs},
};
use crate::{
    args::{self, Expected, ExpiryArgs, OfNode, Values},
    exit::{CommandError, Exit},
    output::{Out, dash, lines},
};
use clap::{Subcommand, builder::PossibleValuesParser};
use tenure_client::ops::WhichNodes;
use tenure_client::ops::{DoneView, NodeDetail, NodeView, find_node, values};
use tenure_core::records::{NodeRecord, NodeRef, Pin, PinKind};
use tenure_core::state::topology::TopologyNode;
use tenure_core::state::{Command, RecordKind};
use tenure_core::values::{NodeName, grammar};

/// Says which command takes a node out of use in which way.
pub const WHICH: &str = "\
There are three ways to take a node out of use:
  pin NODE down     moves nothing, but gives the node no new primaries
  drain NODE        also moves its primaries and copies away, and send it no new requests; its replicas keep running
  maintenance NODE  moves its primaries away, and raises no alarm while the node is off
`unpin` removes a pin, and `activate` ends a drain or maintenance. For a reboot or a restart, use
`tenure node patch` on the machine itself.";

/// The commands of `node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes
    #[command(after_help = "Example:\n  tenure node list")]
    List {
        /// Also list removed nodes
        #[arg(long)]
        removed: bool,
    },
    /// Show one node and its instances
    #[command(after_help = "Example:\n  tenure node show db-1")]
    Show(OfNode),
    /// Move a node's primaries and copies to other nodes; it still serves as a replica or peer
    #[command(after_help = "\
Tenure moves each primary with a switchover, so no write is lost. It copies each stored item to
another node before this node deletes its copy. If too few nodes are left for that, Tenure rejects
the drain and lists the items.

The command prints each move, and waits for at most --deadline. If something is still on the node
then, the exit code is 1 and the drain continues in the background. `tenure node activate` ends it.

Example:
  tenure node drain db-1 --reason 'new disks'
  tenure node drain storage-1 --deadline 1h")]
    Drain(DrainArgs),
    /// Move a node's primaries away, and raise no alarm while the node is off
    #[command(after_help = "\
Tenure first drains the node of its primaries, and waits for at most --deadline. If a primary is
left then, the node stays draining and the exit code is 1. A node in maintenance gets no roles until
you run `tenure node activate`.

Example:
  tenure node maintenance db-1 --reason 'new disks'")]
    Maintenance(LifecycleArgs),
    /// Reboot this machine or restart its database, when the cluster can do without it
    Patch(super::patch::PatchArgs),
    /// Put a node into use, such as after a drain or maintenance
    #[command(after_help = "Example:\n  tenure node activate db-1")]
    Activate(LifecycleArgs),
    /// Keep a node's primaries on it (up), or give it no new primaries (down)
    #[command(after_help = "\
A new pin replaces the old one. A pin expires by the clock of Tenure's leader.

Example:
  tenure node pin db-2 down --for 2h --reason 'disk is being replaced'")]
    Pin {
        #[command(flatten)]
        of: OfNode,
        /// Direction of the pin
        #[arg(value_parser = PossibleValuesParser::new(["up", "down"]))]
        pin: String,
        #[command(flatten)]
        lasting: ExpiryArgs,
        #[command(flatten)]
        expected: Expected,
    },
    /// Remove the pin of a node
    #[command(after_help = "Example:\n  tenure node unpin db-2")]
    Unpin {
        #[command(flatten)]
        of: OfNode,
        #[command(flatten)]
        expected: Expected,
    },
    /// Add a node by hand; an agent adds its own node automatically
    #[command(after_help = "Example:\n  tenure node add db-4 zone=b labels.disk=nvme")]
    Add {
        /// Name of the node, made of a-z, 0-9 and -
        name: NodeName,
        /// The same keys as for `set`
        #[arg(value_name = "KEY=VALUE", value_parser = args::pair)]
        values: Vec<values::Pair>,
    },
    /// Change the zone, weight or labels of a node
    #[command(after_help = "\
The keys are `zone`, `weight` and `labels.NAME`. The zone is the node's failure domain. The weight
is its share of copies and load, from 0 to 100000, and is 100 by default. An empty value removes the
zone or a label.

Example:
  tenure node set db-4 weight=50 labels.disk=")]
    Set {
        #[command(flatten)]
        of: OfNode,
        #[command(flatten)]
        wanted: Values,
        #[command(flatten)]
        expected: Expected,
    },
    /// Remove a node permanently; its id is never used again
    #[command(after_help = "\
First remove the node's database and peer instances with `tenure service instance remove`.

If the node stores copies, Tenure moves them to other nodes, and waits for at most --deadline. If
some are left then, the node stays draining and the exit code is 1. If items would be left with too
few copies, Tenure rejects the removal and lists them. A node that is still joining is removed at
once, unless items need its copies.

Example:
  tenure node remove db-4 --reason sold
  tenure node remove storage-4 --deadline 1h")]
    Remove(RemoveArgs),
}

pub(super) async fn run(command: NodeCommand, context: &Context) -> Result<Exit, CommandError> {
    let out = context.out;
    match command {
        NodeCommand::List { removed } => {
            let which = if removed {
                WhichNodes::PresentAndRemoved
            } else {
                WhichNodes::Present
            };
            let all = context.ops().await?.nodes(which).await?;
            out.show(&all, || table(out, &all)).map(|()| Exit::Ok)
        }
        NodeCommand::Show(of) => {
            let shown = context.ops().await?.node(&of.node).await?;
            out.show(&shown, || describe(out, &shown))
                .map(|()| Exit::Ok)
        }
        NodeCommand::Drain(args) => lifecycle::drain(args, context).await,
        NodeCommand::Maintenance(args) => lifecycle::maintenance(args, context).await,
        NodeCommand::Patch(args) => super::patch::run(args, context).await,
        NodeCommand::Activate(args) => lifecycle::activate(args, context).await,
        NodeCommand::Remove(args) => lifecycle::remove(args, context).await,
        NodeCommand::Pin {
            of,
            pin,
            lasting,
            expected,
        } => set_pin(&of, &pin, lasting, expected, context).await,
        NodeCommand::Unpin { of, expected } => {
            let (now, pin) = read(&of.node, context).await?;
            let Some(expected) = expected.given().or(pin.map(|pin| pin.modified)) else {
                return context.unchanged(&format!(
                    "Nothing changed. Node {} is not pinned.",
                    now.name
                ));
            };
            let (what, node) = (
                format!("Node {} is no longer pinned.", now.name),
                now.id.into(),
            );
            context
                .execute(what, Command::RemovePin { node, expected })
                .await
        }
        NodeCommand::Add { name, values } => add(name, &values, context).await,
        NodeCommand::Set {
            of,
            wanted,
            expected,
        } => set(&of.node, &wanted, expected, context).await,
    }
}

async fn add(
    name: NodeName,
    given: &[values::Pair],
    context: &Context,
) -> Result<Exit, CommandError> {
    let TopologyNode {
        zone,
        labels,
        weight,
    } = values::assign(TopologyNode::default(), given, "a node")?;
    let state = context.ops().await?.state(&[RecordKind::Node], &[]).await?;
    if let Some(now) = state.find_node(&(&name).into())
        && values::assign(values_of(now), given, "a node")? == values_of(now)
    {
        let what = format!("Nothing changed. Node {name} exists already, with these values.");
        return context.done(&DoneView::unchanged(what, now.modified));
    }
    let what = format!("Added node {name}.");
    let command = Command::AddNode {
        name,
        zone,
        labels,
        weight,
    };
    context.execute(what, command).await
}

fn values_of(node: &NodeRecord) -> TopologyNode {
    TopologyNode {
        zone: node.zone.clone(),
        labels: node.labels.clone(),
        weight: node.weight,
    }
}

/// A node, and its pin.
async fn read(
    node: &NodeRef,
    context: &Context,
) -> Result<(NodeRecord, Option<Pin>), CommandError> {
    let state = context
        .ops()
        .await?
        .state(&[RecordKind::Node, RecordKind::Pin], &[])
        .await?;
    let node = find_node(&state, node)?;
    Ok((
        node.clone(),
        state.pins().get(&node.id).map(|pin| Pin::clone(pin)),
    ))
}

async fn set_pin(
    of: &OfNode,
    pin: &str,
    lasting: ExpiryArgs,
    expected: Expected,
    context: &Context,
) -> Result<Exit, CommandError> {
    let end = lasting.end()?.check()?;
    let until = context.ops().await?.end_time(end).await?;
    let (now, pinned) = read(&of.node, context).await?;
    let what = format!(
        "Node {} is pinned {pin} {}.",
        now.name,
        grammar::until(until)
    );
    let kind = if pin == "up" {
        PinKind::Up
    } else {
        PinKind::Down
    };
    if let Some(old) = pinned.as_ref().filter(|_| expected.given().is_none())
        && (old.kind, old.until, &old.reason) == (kind, until, &lasting.reason)
    {
        let what = format!("Nothing changed. {what}");
        return context.done(&DoneView::unchanged(what, old.modified));
    }
    let command = Command::SetPin {
        node: now.id.into(),
        expected: expected.given().or(pinned.map(|old| old.modified)),
        kind,
        until,
        reason: lasting.reason,
    };
    context.execute(what, command).await
}

async fn set(
    node: &NodeRef,
    wanted: &Values,
    expected: Expected,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (now, _) = read(node, context).await?;
    let wanted = values::assign(values_of(&now), &wanted.values, "a node")?;
    if wanted == values_of(&now) && expected.or(now.modified) == now.modified {
        let what = format!(
            "Nothing changed. Node {} has these values already.",
            now.name
        );
        return context.done(&DoneView::unchanged(what, now.modified));
    }
    let command = Command::UpdateNode {
        node: now.id.into(),
        expected: expected.or(now.modified),
        zone: wanted.zone,
        labels: wanted.labels,
        weight: wanted.weight,
    };
    context
        .execute(format!("Changed node {}.", now.name), command)
        .await
}

fn table(out: Out, all: &[NodeView]) -> String {
    let header = [
        "node",
        "id",
        "zone",
        "lifecycle",
        "pin",
        "last heartbeat",
        "incarnation",
        "weight",
        "labels",
    ];
    out.table(
        header,
        all,
        |NodeView {
             node, pin, heard, ..
         }| {
            let labels = Vec::from_iter(
                node.labels
                    .iter()
                    .map(|(key, value)| format!("{key}={value}")),
            );
            [
                node.name.to_string(),
                node.id.to_string(),
                dash(node.zone.as_ref()),
                node.lifecycle.to_string(),
                dash(pin.as_ref().map(|view| view.pin.kind)),
                dash(heard.as_ref()),
                format!("{:#}", node.incarnation),
                node.weight.to_string(),
                dash(Some(labels.join(" "))),
            ]
        },
    )
}

fn describe(out: Out, shown: &NodeDetail) -> String {
    let reason = Some(&shown.node.node.reason).filter(|reason| !reason.as_str().is_empty());
    let pin = shown.node.pin.as_ref().map(|view| &view.pin);
    let pin = pin.map(|pin| {
        format!(
            "pinned {} {}: {}",
            pin.kind,
            grammar::until(pin.until),
            pin.reason
        )
    });
    let facts = lines(
        reason
            .map(|reason| format!("reason: {reason}"))
            .into_iter()
            .chain(pin),
    );
    let head = format!("{}\n{facts}", table(out, std::slice::from_ref(&shown.node)));
    format!(
        "{}\n\n{}",
        head.trim_end(),
        instance::table(out, &shown.instances)
    )
}
