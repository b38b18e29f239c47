//! `node remove`: removes a node for good, after its items have copies on other nodes.

use super::{
    Context,
    copies::Step,
    find_node,
    lifecycle::{self, LifecycleArgs, evacuation},
};
use crate::{
    cluster::Cluster,
    exit::{Exit, Failure, Why},
};
use clap::Args;
use tenure_core::{Command, Lifecycle, Node, NodeRef, RecordKind, Revision, ServiceName};
use tokio::time::Instant;

/// A node to remove.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    of: LifecycleArgs,
    /// Remove the node at once, even if items are left with too few copies or with none
    #[arg(long)]
    accept_loss: bool,
}

pub(super) async fn run(args: RemoveArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let node = read(&cluster, &args.of.node).await?;
    let services = evacuation::services(&cluster, &node).await?;
    if services.is_empty() {
        return remove(&cluster, &node, &args, context).await;
    }
    // An active node would get new copies, and would register the instances again that are removed below.
    // Draining prevents both. A joining node cannot drain, and does neither: it never had an agent.
    let joins = node.lifecycle == Lifecycle::Joining;
    if !joins
        && node.lifecycle != Lifecycle::Draining
        && let Err(why) = lifecycle::begin_drain(&cluster, &node, &args.of, args.accept_loss).await
    {
        return Err(evacuation::explained(why, &cluster, &node, Step::Drain).await);
    }
    if !args.accept_loss && !joins {
        let until = Instant::now() + context.global.deadline();
        let left = evacuation::wait(&cluster, &node, &services, until, context).await?;
        if !left.is_empty() {
            let left: Vec<String> = left.iter().map(ToString::to_string).collect();
            return Err(Failure::new(
                Why::Held,
                format!(
                    "node {} is draining and not removed yet: {}; run the same command again to continue",
                    node.name,
                    left.join("; ")
                ),
            ));
        }
    }
    for service in &services {
        let taken = take_away(&cluster, &node, service, args.accept_loss).await;
        taken.map_err(|why| with_way_out(why, &node))?;
    }
    let node = read(&cluster, &NodeRef::Id(node.id)).await?;
    let of = LifecycleArgs {
        // A drain changes the node's revision, so `--expected` would no longer match after it.
        expected: args.of.expected.filter(|_| joins),
        ..args.of
    };
    remove(&cluster, &node, &RemoveArgs { of, ..args }, context).await
}

async fn read(cluster: &Cluster, node: &NodeRef) -> Result<Node, Failure> {
    let state = cluster.state(&[RecordKind::Node], &[]).await?;
    find_node(&state, node).cloned()
}

/// Adds advice to the error when a joining node has copies that items still need.
fn with_way_out(why: Failure, node: &Node) -> Failure {
    if why.why != Why::Rejected || node.lifecycle != Lifecycle::Joining {
        return why;
    }
    let (sentence, name) = (&why.sentence, &node.name);
    let sentence = format!(
        "{sentence}\nnode {name} is joining, so its copies do not move to other nodes: run `tenure activate \
         {name}`, then remove it again"
    );
    Failure { sentence, ..why }
}

/// Removes a node's instance from a service of the kind `copies`, and the node's copies from the ledger.
async fn take_away(
    cluster: &Cluster,
    node: &Node,
    service: &ServiceName,
    accept_loss: bool,
) -> Result<(), Failure> {
    let id = NodeRef::Id(node.id);
    let copies = cluster.client().copies(service.clone());
    if let Err(why) = copies.empty_holder(&id, accept_loss).await {
        let why = evacuation::explained(why.into(), cluster, node, Step::Removal);
        return Err(why.await);
    }
    let kinds = [RecordKind::Service, RecordKind::Instance];
    let state = cluster.state(&kinds, std::slice::from_ref(service)).await?;
    let Some(instance) = state.instance(service, node.id) else {
        return Ok(());
    };
    let command = Command::RemoveInstance {
        service: service.clone(),
        node: id,
        expected: instance.modified,
    };
    cluster.execute(command).await.map(drop)
}

async fn remove(
    cluster: &Cluster,
    node: &Node,
    args: &RemoveArgs,
    context: &Context,
) -> Result<Exit, Failure> {
    let command = Command::RemoveNode {
        node: NodeRef::Id(node.id),
        expected: args.of.expected.map_or(node.modified, Revision),
        reason: args.of.reason.clone(),
    };
    let done = cluster.execute(command).await?;
    context.done(&format!("node {} removed", node.name), done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Attributes, Incarnation, NodeId, NodeName, Note};

    #[test]
    fn a_joining_node_whose_copies_are_needed_must_be_activated_first() {
        let node = |lifecycle| Node {
            id: NodeId(4),
            name: NodeName::new("storage-4").unwrap(),
            zone: None,
            labels: Attributes::default(),
            weight: 100,
            incarnation: Incarnation(0),
            lifecycle,
            reason: Note::default(),
            created: Revision(1),
            modified: Revision(1),
        };
        let told = |why, lifecycle| {
            let failure = Failure::new(why, "3 items need it");
            with_way_out(failure, &node(lifecycle)).sentence
        };
        let joining = told(Why::Rejected, Lifecycle::Joining);
        assert!(joining.starts_with("3 items need it\n"), "{joining}");
        assert!(joining.contains("`tenure activate storage-4`"), "{joining}");
        assert_eq!(told(Why::Rejected, Lifecycle::Draining), "3 items need it");
        assert_eq!(
            told(Why::Unreachable, Lifecycle::Joining),
            "3 items need it"
        );
    }
}
