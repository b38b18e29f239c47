//! `node`: the machines that run services.

use super::{
    Context, find_node,
    lifecycle::{self, DrainArgs, LifecycleArgs},
    node_change, node_remove,
};
use crate::{
    args,
    exit::{Exit, Failure},
    output::{Out, escape, shape},
};
use clap::{Args, Subcommand};
use serde::Serialize;
use tenure_core::{
    Attributes, Command, Incarnation, Node, NodeName, NodeRef, RecordKind, State, Zone,
};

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
    /// Show one node, its instances and its pin
    #[command(after_help = "Example:\n  tenure node show db-1")]
    Show {
        /// Name of the node, or its number as id:7
        #[arg(value_parser = args::node)]
        node: NodeRef,
    },
    /// Add a node; its lifecycle starts as `joining`
    #[command(after_help = "Example:\n  tenure node add db-4 --zone b --label disk=nvme")]
    Add(AddArgs),
    /// Change a node's zone, labels or weight
    #[command(after_help = "Example:\n  tenure node update db-4 --weight 50")]
    Update(node_change::UpdateArgs),
    /// Remove a node for good; its number is never used again
    #[command(after_help = "\
Tenure first copies the node's items to other nodes, for at most --deadline. If some are left then, the node
stays draining and the exit code is 1. Remove the node's other instances first. If items would have too
few copies, Tenure rejects the removal and names the items. A joining node is removed at once, unless items
need its copies.

Example:
  tenure node remove db-4 --reason sold
  tenure node remove storage-4 --deadline 1h")]
    Remove(node_remove::RemoveArgs),
    /// Let a node take roles; the same as `tenure activate`
    #[command(after_help = "Example:\n  tenure node activate db-4")]
    Activate(LifecycleArgs),
    /// Move a node's primaries and copies to other nodes; the same as `tenure drain`
    #[command(after_help = "Example:\n  tenure node drain db-4 --reason 'new disks'")]
    Drain(DrainArgs),
    /// Put a node under maintenance; the same as `tenure maintenance`
    #[command(after_help = "Example:\n  tenure node maintenance db-4 --reason 'new disks'")]
    Maintenance(LifecycleArgs),
    /// Start a node's next incarnation, as its agent does when it starts
    #[command(after_help = "Example:\n  tenure node join db-4")]
    Join {
        /// Name of the node, or its number as id:7
        #[arg(value_parser = args::node)]
        node: NodeRef,
        /// Previous incarnation of the node; default: the current one
        #[arg(long, value_name = "N")]
        last: Option<u64>,
    },
}

/// A node to add.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Name of the node: a-z, 0-9 and -
    name: NodeName,
    /// Failure domain of the node
    #[arg(long)]
    zone: Option<Zone>,
    /// Label to set; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = args::pair)]
    label: Vec<(String, String)>,
    /// Relative share of copies and load, 0 to 100000
    #[arg(long, default_value_t = 100)]
    weight: u32,
}

pub(super) async fn run(command: NodeCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        NodeCommand::List { removed } => list(removed, context).await,
        NodeCommand::Show { node } => show(&node, context).await,
        NodeCommand::Add(args) => add(args, context).await,
        NodeCommand::Update(args) => node_change::update(args, context).await,
        NodeCommand::Remove(args) => node_remove::run(args, context).await,
        NodeCommand::Activate(args) => lifecycle::activate(args, context).await,
        NodeCommand::Drain(args) => lifecycle::drain(args, context).await,
        NodeCommand::Maintenance(args) => lifecycle::maintenance(args, context).await,
        NodeCommand::Join { node, last } => join(node, last, context).await,
    }
}

async fn list(removed: bool, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let heard = async { Ok(cluster.admin().hearing().await?.1) };
    let (state, heard) = tokio::try_join!(cluster.state(&[RecordKind::Node], &[]), heard)?;
    let nodes: Vec<&Node> = state
        .nodes()
        .values()
        .map(AsRef::as_ref)
        .filter(|node| removed || node.is_present())
        .collect();
    let of = |node: &Node| heard.iter().find(|heard| heard.node == node.id).copied();
    let shape = |node: &&Node| ListedShape {
        node: Node::clone(node),
        silent_ms: of(node).map(|heard| heard.silent.0),
        lost: of(node).is_some_and(|heard| heard.lost),
    };
    let shapes: Vec<ListedShape> = nodes.iter().map(shape).collect();
    let listed = || {
        let mut grid = context.out.grid(&[
            "node",
            "id",
            "zone",
            "lifecycle",
            "last heard",
            "incarnation",
            "weight",
            "labels",
        ]);
        for node in &nodes {
            let [name, id, zone, lifecycle, rest @ ..] = cells(node);
            let [incarnation, weight, labels] = rest;
            let heard = of(node).map_or_else(|| "-".to_owned(), |heard| heard.to_string());
            grid.row([
                name,
                id,
                zone,
                lifecycle,
                heard,
                incarnation,
                weight,
                labels,
            ]);
        }
        grid.to_string()
    };
    context.out.show(&shapes, listed)?;
    Ok(Exit::Ok)
}

/// One node of `node list --json`.
#[derive(Serialize)]
struct ListedShape {
    #[serde(flatten)]
    node: Node,
    /// Time since the leader last heard the agent; null when the node has none.
    silent_ms: Option<u64>,
    /// Whether the node has been silent for longer than its lease.
    lost: bool,
}

fn cells(node: &Node) -> [String; 7] {
    [
        node.name.to_string(),
        node.id.to_string(),
        node.zone
            .as_ref()
            .map_or_else(|| "-".to_owned(), ToString::to_string),
        node.lifecycle.to_string(),
        node.incarnation.to_string(),
        node.weight.to_string(),
        labels(&node.labels),
    ]
}

fn table(out: Out, nodes: &[&Node]) -> String {
    let mut grid = out.grid(&[
        "node",
        "id",
        "zone",
        "lifecycle",
        "incarnation",
        "weight",
        "labels",
    ]);
    for node in nodes {
        grid.row(cells(node));
    }
    grid.to_string()
}

fn labels(labels: &Attributes) -> String {
    let pairs: Vec<String> = labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if pairs.is_empty() {
        "-".to_owned()
    } else {
        pairs.join(" ")
    }
}

/// What `node show --json` prints.
#[derive(Serialize)]
struct NodeShape {
    node: Node,
    instances: Vec<shape::Instance>,
    pin: Option<shape::Pin>,
    /// Time since the leader last heard the agent; null when the node has none.
    silent_ms: Option<u64>,
}

async fn show(node: &NodeRef, context: &Context) -> Result<Exit, Failure> {
    let kinds = [
        RecordKind::Node,
        RecordKind::Service,
        RecordKind::Assignment,
        RecordKind::Instance,
        RecordKind::Pin,
    ];
    let cluster = context.cluster().await?;
    let heard = async { Ok(cluster.admin().hearing().await?.1) };
    let (state, heard) = tokio::try_join!(cluster.state(&kinds, &[]), heard)?;
    let node = find_node(&state, node)?;
    let heard = heard.iter().find(|heard| heard.node == node.id);
    let instances = state
        .services_on(node.id)
        .filter_map(|service| state.instance(service, node.id))
        .map(|instance| shape::Instance::new(&state, instance))
        .collect();
    let pin = state
        .pins()
        .get(&node.id)
        .map(|pin| shape::Pin::new(&state, pin));
    let shape = NodeShape {
        node: node.clone(),
        instances,
        pin,
        silent_ms: heard.map(|heard| heard.silent.0),
    };
    context
        .out
        .show(&shape, || describe(context.out, &state, node))?;
    Ok(Exit::Ok)
}

fn describe(out: Out, state: &State, node: &Node) -> String {
    let mut text = table(out, &[node]);
    if !node.reason.as_str().is_empty() {
        text.push_str(&format!("\nreason: {}", escape(node.reason.as_str())));
    }
    if let Some(pin) = state.pins().get(&node.id) {
        text.push_str(&format!(
            "\npinned {}: {}",
            pin.kind,
            escape(pin.reason.as_str())
        ));
    }
    let instances = state
        .services_on(node.id)
        .filter_map(|service| state.instance(service, node.id));
    format!(
        "{text}\n\n{}",
        super::instance::table(out, state, instances.map(AsRef::as_ref))
    )
}

async fn add(args: AddArgs, context: &Context) -> Result<Exit, Failure> {
    let AddArgs {
        name,
        zone,
        label,
        weight,
    } = args;
    let labels = args::attributes(&Attributes::default(), &label, &[])?;
    let what = format!("node {name} added");
    let command = Command::AddNode {
        name,
        zone,
        labels,
        weight,
    };
    let done = context.cluster().await?.execute(command).await?;
    context.done(&what, done)
}

async fn join(node: NodeRef, last: Option<u64>, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let last = match last {
        Some(last) => Incarnation(last),
        None => find_node(&cluster.state(&[RecordKind::Node], &[]).await?, &node)?.incarnation,
    };
    let what = format!("node {node} joined, in incarnation {}", last.next());
    let done = cluster.execute(Command::JoinNode { node, last }).await?;
    context.done(&what, done)
}
