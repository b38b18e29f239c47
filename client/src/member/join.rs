//! Joins a node to the cluster. Each join begins a new incarnation of the node.

use crate::{Client, Consistency, Error, Refusal};
use backon::{BackoffBuilder, ExponentialBuilder};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tenure_core::records::{Automation, NodeRecord, NodeRef};
use tenure_core::state::{Command, Created, Detail, Filter, Record, RecordKind, Reject};
use tenure_core::values::{Attributes, Era, Incarnation, Member, Millis, NodeId, NodeName, Zone};

/// The pauses between attempts. They double each time.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(PAUSE_FIRST)
    .with_max_delay(PAUSE_LONGEST)
    .without_max_times();

/// A process of the same node may take this long to end after its successor has started.
const OUTLIVES: Duration = Duration::from_secs(2);
/// The default weight of a new node.
const USUAL_WEIGHT: u32 = 100;

/// The node that joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSpec {
    /// The name of the cluster. Empty accepts any cluster.
    pub cluster: String,
    /// The name of the node.
    pub name: NodeName,
    /// The result of the node's latest join, which restored servers may have lost. With None, the
    /// node is found by its name, or added.
    pub former: Option<Member>,
    /// The failure domain. None keeps the current one.
    pub zone: Option<Zone>,
    /// The labels. None keeps the current ones.
    pub labels: Option<Attributes>,
    /// The weight. None keeps the current one; a new node gets 100.
    pub weight: Option<u32>,
}

/// The result of a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Joined {
    /// The node and its new incarnation.
    pub member: Member,
    /// The longest lease that the cluster's settings, or a service on this node, allowed at the
    /// join.
    pub longest_lease: Millis,
}

/// Why a node cannot join. A retry cannot help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The servers belong to another cluster. The value is its name.
    #[error("the servers belong to another cluster, {0:?}. Check the server addresses")]
    OtherCluster(String),
    /// The node of [`NodeSpec::former`] is unknown, was removed, or has another name.
    #[error(
        "the saved node id {id} was removed, is unknown, or belongs to another node. Join again without it"
    )]
    NotThisNode {
        /// The id from the earlier join.
        id: NodeId,
        /// The cluster's record of that id.
        found: Option<Arc<NodeRecord>>,
    },
    /// A call is invalid.
    #[error("the cluster refuses this node: {0}")]
    Refused(Error),
}

/// Why an attempt failed.
enum Failure {
    Again(String),
    Failed(Error),
    Final(JoinError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(_) => Self::Final(JoinError::Refused(error)),
            // The next attempt reads the state again. That also resolves unknown outcomes and
            // conflicts.
            Error::Rejected(_)
            | Error::Refused { .. }
            | Error::Unreachable { .. }
            | Error::Deadline { .. }
            | Error::OutcomeUnknown { .. } => Self::Failed(error),
        }
    }
}

/// Joins with a new incarnation. Retries without a limit while no server answers.
///
/// If restored servers have lost [`NodeSpec::former`], the incarnation can be higher than the one
/// that they have recorded. A [`Registrar`](super::Registrar) then tells them of it.
///
/// # Errors
/// [`JoinError`]; a retry cannot help.
pub async fn join(client: &Client, spec: &NodeSpec) -> Result<Joined, JoinError> {
    join_unless(client, spec, |_| false).await
}

/// As [`join`], for a program that must hear of its mistake. It fails if the credentials file is
/// refused, or if another process of the node is alive. The heartbeats of a process that has died
/// are older than the first attempt.
pub(crate) async fn join_alone(client: &Client, spec: &NodeSpec) -> Result<Joined, JoinError> {
    let began = tokio::time::Instant::now();
    let is_alive = |reject: &Reject| matches!(reject.values.detail, Some(Detail::AgentHeard(silent)) if began.elapsed() > Duration::from_millis(silent.0) + OUTLIVES);
    join_unless(client, spec, |error| {
        is_denied(error) || matches!(error, Error::Rejected(rejection) if is_alive(rejection))
    })
    .await
}

/// Whether the cluster refuses the caller's credentials file, or the lack of one.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(
        error,
        Error::Refused {
            reason: Refusal::NotAllowed | Refusal::UnknownCaller,
            ..
        }
    )
}

async fn join_unless(
    client: &Client,
    spec: &NodeSpec,
    is_final: impl Fn(&Error) -> bool,
) -> Result<Joined, JoinError> {
    let mut pauses = PAUSES.build();
    let mut logged = String::new();
    loop {
        let why = match attempt(client, spec).await {
            Ok(joined) => return Ok(joined),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Failed(error)) if is_final(&error) => {
                return Err(JoinError::Refused(error));
            }
            Err(Failure::Failed(error)) => error.to_string(),
            Err(Failure::Again(why)) => why,
        };
        if why != logged {
            tracing::warn!(%why, "cannot join the cluster yet; retrying");
            logged = why;
        }
        tokio::time::sleep(pauses.next().unwrap_or(PAUSE_LONGEST)).await;
    }
}

async fn attempt(client: &Client, spec: &NodeSpec) -> Result<Joined, Failure> {
    let status = client.admin().status(Consistency::ANY_AGE).await?;
    if !spec.cluster.is_empty() && status.cluster != spec.cluster {
        return Err(Failure::Final(JoinError::OtherCluster(status.cluster)));
    }
    let (nodes, automation, era) = read(client).await?;
    let is_lost = |id: &NodeId| *id < era.node_floor() && nodes.iter().all(|node| node.id != *id);
    if let Some(node) = spec.former.map(|former| former.node).filter(is_lost) {
        let (incarnation, name) = (Incarnation(0), spec.name.clone());
        let member = Member { node, incarnation };
        client
            .admin()
            .execute(Command::ReturnNode { member, name })
            .await?;
        return Err(Failure::Again(
            "the cluster was restored from a backup that does not have this node, so Tenure adds it back".to_owned(),
        ));
    }
    let known = find(spec, nodes)?;
    let (id, last) = match &known {
        Some(node) => (node.id, node.incarnation),
        None => (add(client, spec).await?, Incarnation(0)),
    };
    let longest_lease = match known {
        Some(_) => longest_own_lease(client, id).await?,
        None => Millis(0),
    };
    let node = NodeRef::Id(id);
    let join = Command::JoinNode { node, last };
    let era = client.admin().execute(join).await?.revision.era();
    // A second process with the same name must not change the node's zone or labels. The cluster
    // refuses its join, so the update comes after the join.
    if known.is_some_and(|node| update(spec, &node).is_some()) {
        // The join has modified the record, and an operator may have too. So read it again.
        update_once(client, spec).await?;
    }
    Ok(Joined {
        member: Member {
            node: id,
            incarnation: era.incarnation_after(last).max(lowest_after(spec.former)),
        },
        longest_lease: longest_lease.max(automation.longest_lease()),
    })
}

/// The lowest incarnation that may follow `former`, even if restored servers have lost that join.
///
/// The same incarnation again would hide the reboot, and a lower one would be refused for good
/// after the restore of a newer backup. The node must not wait for servers of an earlier era,
/// because only its heartbeats can move them on.
fn lowest_after(former: Option<Member>) -> Incarnation {
    // Servers that were never restored take no incarnation back.
    let former = former.filter(|former| former.incarnation.era() > Era(0));
    former.map_or(Incarnation(0), |former| former.incarnation.next())
}

/// Gives a node that has joined the zone, labels and weight of `spec`. Retries without a limit
/// while no server answers.
///
/// # Errors
/// [`JoinError`]; a retry cannot help.
pub async fn update_node(client: &Client, spec: &NodeSpec) -> Result<(), JoinError> {
    if spec.zone.is_none() && spec.labels.is_none() && spec.weight.is_none() {
        return Ok(());
    }
    loop {
        match update_once(client, spec).await {
            Ok(()) => return Ok(()),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Again(_) | Failure::Failed(_)) => tokio::time::sleep(PAUSE_LONGEST).await,
        }
    }
}

async fn update_once(client: &Client, spec: &NodeSpec) -> Result<(), Failure> {
    let node = find(spec, read(client).await?.0)?;
    if let Some(command) = node.and_then(|node| update(spec, &node)) {
        client.admin().execute(command).await?;
    }
    Ok(())
}

async fn read(client: &Client) -> Result<(Vec<Arc<NodeRecord>>, Automation, Era), Failure> {
    let filter = Filter {
        kinds: [RecordKind::Node, RecordKind::Automation].into(),
        ..Filter::default()
    };
    let discovery = client.discovery();
    let listed = discovery.list(&filter, Consistency::Linearizable).await?;
    let era = listed.header.revision.era();
    let (mut nodes, mut automation) = (Vec::new(), Automation::default());
    for record in listed.records {
        if let Record::Node(node) = record {
            nodes.push(node);
        } else if let Record::Automation(set) = record {
            automation = *set;
        }
    }
    Ok((nodes, automation, era))
}

/// The longest lease that a service with an instance on this node has set for its primary. The
/// node may have pledged for that long just before it went down.
async fn longest_own_lease(client: &Client, node: NodeId) -> Result<Millis, Error> {
    let list = async |kind: RecordKind| {
        let filter = Filter {
            kinds: [kind].into(),
            ..Filter::default()
        };
        let discovery = client.discovery();
        let listed = discovery.list(&filter, Consistency::Linearizable).await;
        listed.map(|listed| listed.records)
    };
    let mut leases = BTreeMap::new();
    for record in list(RecordKind::Assignment).await? {
        if let Record::Assignment(assignment) = record
            && assignment.lease_limit.own > Millis(0)
        {
            leases.insert(assignment.service.clone(), assignment.lease_limit.own);
        }
    }
    let mut longest = Millis(0);
    if leases.is_empty() {
        return Ok(longest);
    }
    for record in list(RecordKind::Instance).await? {
        if let Record::Instance(instance) = record
            && instance.node == node
            && let Some(lease) = leases.get(&instance.service)
        {
            longest = longest.max(*lease);
        }
    }
    Ok(longest)
}

/// The cluster's record of the node, if there is one.
fn find(spec: &NodeSpec, nodes: Vec<Arc<NodeRecord>>) -> Result<Option<Arc<NodeRecord>>, Failure> {
    let named = |node: &Arc<NodeRecord>| node.is_present() && node.name == spec.name;
    let Some(Member { node: id, .. }) = spec.former else {
        return Ok(nodes.into_iter().find(named));
    };
    match nodes.into_iter().find(|node| node.id == id) {
        Some(node) if named(&node) => Ok(Some(node)),
        found => Err(Failure::Final(JoinError::NotThisNode { id, found })),
    }
}

async fn add(client: &Client, spec: &NodeSpec) -> Result<NodeId, Failure> {
    let add = Command::AddNode {
        name: spec.name.clone(),
        zone: spec.zone.clone(),
        labels: spec.labels.clone().unwrap_or_default(),
        weight: spec.weight.unwrap_or(USUAL_WEIGHT),
    };
    match client.admin().execute(add).await?.created {
        Some(Created::Node(id)) => Ok(id),
        Some(Created::Client(_) | Created::Epoch(_)) | None => Err(Failure::Again(
            "the server's answer has no id for the new node".to_owned(),
        )),
    }
}

/// The command that sets zone, labels and weight as configured. None if the node has them already.
fn update(spec: &NodeSpec, node: &NodeRecord) -> Option<Command> {
    let zone = spec.zone.clone().or_else(|| node.zone.clone());
    let labels = spec.labels.as_ref().unwrap_or(&node.labels).clone();
    let weight = spec.weight.unwrap_or(node.weight);
    if (&zone, &labels, weight) == (&node.zone, &node.labels, node.weight) {
        return None;
    }
    Some(Command::UpdateNode {
        node: NodeRef::Id(node.id),
        expected: node.modified,
        zone,
        labels,
        weight,
    })
}
