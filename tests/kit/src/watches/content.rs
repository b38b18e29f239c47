//! Creates many or large records, and commands that change many at once.

use std::collections::BTreeMap;

use tenure_client::{Client, Consistency};
use tenure_core::records::NodeRef;
use tenure_core::state::{Command, Filter};
use tenure_core::values::limits::BATCH_COMMANDS_MAX;
use tenure_core::values::{Attributes, Incarnation, NodeName, Revision};

use super::picture::{Records, by_key};
use crate::cluster::{Cluster, ClusterError, Timing};

/// This many bytes of commands fit into one log entry, with room to spare.
const BATCH_BYTES: usize = 800 << 10;
const VALUE_BYTES: usize = 1_000;

/// A client with long timeouts, whatever the cluster's timing is.
///
/// # Errors
/// No server answers.
pub async fn patient(cluster: &Cluster) -> Result<Client, ClusterError> {
    cluster.connect(Timing::Relaxed.client_options()).await
}

/// Labels of about `bytes` bytes in all.
///
/// # Panics
/// When that is more than a node may have.
#[must_use]
pub fn labels(bytes: usize) -> Attributes {
    let mut pairs = BTreeMap::new();
    let mut left = bytes;
    while left > 0 {
        let take = left.min(VALUE_BYTES);
        pairs.insert(format!("k{}", pairs.len()), "v".repeat(take));
        left -= take;
    }
    Attributes::new(pairs).expect("labels within their bounds")
}

/// The name of the node with a number.
///
/// # Panics
/// Never: the name is valid.
#[must_use]
pub fn name(at: usize) -> NodeName {
    NodeName::new(&format!("node-{at}")).expect("a name")
}

/// Adds the nodes `0..count`, each with `label_bytes` of labels.
///
/// # Errors
/// The client's error.
pub async fn add_nodes(client: &Client, count: usize, label_bytes: usize) -> Result<(), String> {
    let labels = labels(label_bytes);
    let at_once = (BATCH_BYTES / (label_bytes + 64)).clamp(1, BATCH_COMMANDS_MAX);
    for from in (0..count).step_by(at_once) {
        let add = |at| Command::AddNode {
            name: name(at),
            zone: None,
            labels: labels.clone(),
            weight: 100,
        };
        let batch = (from..count.min(from + at_once)).map(add).collect();
        execute(client, Command::Batch(batch)).await?;
    }
    Ok(())
}

/// A batch that joins all these nodes again. The batch is small, but changes all their records in
/// one revision.
#[must_use]
pub fn join(nodes: std::ops::Range<usize>, last: u64) -> Command {
    let one = |at| Command::JoinNode {
        node: NodeRef::Name(name(at)),
        last: Incarnation(last),
    };
    Command::Batch(nodes.map(one).collect())
}

/// Executes a command, and returns its revision.
///
/// # Errors
/// The client's error.
pub async fn execute(client: &Client, command: Command) -> Result<Revision, String> {
    let done = client
        .admin()
        .execute(command)
        .await
        .map_err(|error| error.to_string())?;
    Ok(done.revision)
}

/// Lists all records with a linearizable read.
///
/// # Errors
/// The client's error.
pub async fn list(client: &Client) -> Result<(Revision, Records), String> {
    let listed = client
        .discovery()
        .list(&Filter::default(), Consistency::Linearizable)
        .await;
    let listed = listed.map_err(|error| error.to_string())?;
    Ok((listed.header.revision, by_key(listed.records)))
}
