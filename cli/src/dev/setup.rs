//! Loads the example. Some of its nodes have real agents. This module sends the reports for all other nodes.

use super::{
    kind::Kind,
    seen::Seen,
    store::{NODES, has_agent},
};
use crate::{cluster::Cluster, exit::Failure, lock, topology::carry_out};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tenure_core::controller::HoldCode;
use tenure_core::{
    Assignment, Command, Health, Incarnation, Instance, Lifecycle, NodeId, NodeName, NodeRef, Note,
    RecordKind, Report, Role, State, Topology,
};

const KINDS: &[RecordKind] = &[
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
    RecordKind::Instance,
];

/// Poll interval while waiting for the cluster.
const ASK_EVERY: Duration = Duration::from_millis(20);
/// How long the service may take until its primary serves and all others are in sync.
const SERVED_WITHIN: Duration = Duration::from_secs(20);
/// How often the simulated instances are checked.
const SIMULATE_EVERY: Duration = Duration::from_secs(2);

/// Adds the nodes to an empty cluster, and joins the nodes without an agent. Returns whether the cluster was
/// empty.
///
/// # Errors
/// The error of the cluster.
pub async fn nodes(cluster: &Cluster, example: &Topology) -> Result<bool, Failure> {
    if !cluster.state(KINDS, &[]).await?.services().is_empty() {
        return Ok(false);
    }
    let nodes = Topology {
        nodes: example.nodes.clone(),
        ..Topology::default()
    };
    carry_out(cluster, &cluster.admin().plan(&nodes, false).await?).await?;
    batch(cluster, joins(&cluster.state(KINDS, &[]).await?)).await?;
    Ok(true)
}

/// Adds the services after the agents have joined, because only joined nodes can get roles.
///
/// # Errors
/// The error of the cluster.
pub async fn services(cluster: &Cluster, kind: Kind, example: &Topology) -> Result<(), Failure> {
    while !agents_joined(&cluster.state(&[RecordKind::Node], &[]).await?) {
        tokio::time::sleep(ASK_EVERY).await;
    }
    // An agent adds its own instance if it finds the service without it. One log entry for all steps avoids
    // that race.
    carry_out(cluster, &cluster.admin().plan(example, false).await?).await?;
    let state = cluster.state(KINDS, &[]).await?;
    let commands = reports(&state, kind, |_| true).chain(in_sync_sets(&state, kind));
    batch(cluster, commands.collect()).await?;
    super::items::write(cluster).await
}

/// Waits until the service has a working primary and all replicas are in sync. Returns false after a timeout.
///
/// # Errors
/// The error of the cluster.
pub async fn served(cluster: &Cluster, kind: Kind) -> Result<bool, Failure> {
    let until = Instant::now() + SERVED_WITHIN;
    loop {
        let state = cluster.state(KINDS, &[kind.service()]).await?;
        if is_served(&state, kind) && is_heard(cluster, kind).await {
            return Ok(true);
        }
        if Instant::now() >= until {
            return Ok(false);
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// When an agent is lost, the leader also marks the simulated instances of its node as lost. This task
/// reports them as healthy again once the agent is back. It runs until it is dropped.
pub async fn simulate(cluster: Cluster, kind: Kind, seen: Arc<Mutex<Seen>>) {
    loop {
        tokio::time::sleep(SIMULATE_EVERY).await;
        let commands: Vec<Command> = {
            let seen = lock(&seen);
            let state = &seen.state;
            let heard = |node| {
                let own = state.instance(&kind.service(), node);
                own.is_some_and(|own| own.report.health != Health::Unknown)
            };
            // Instances without any report were added by a person, and are not simulated.
            let lost = |one: &Instance| {
                let was_told = one.reported_in > Incarnation(0);
                was_told && one.report.health == Health::Unknown && heard(one.node)
            };
            reports(state, kind, lost).collect()
        };
        // After an error, the next round repeats the reports.
        let _again = batch(&cluster, commands).await;
    }
}

/// Whether the primary has told the leader that it serves. The report in the replicated state is not enough, because it
/// may be from the previous run.
async fn is_heard(cluster: &Cluster, kind: Kind) -> bool {
    let explained = cluster.admin().explain(&kind.service()).await;
    explained.is_ok_and(|(_, explained)| {
        explained
            .decision
            .is_err_and(|hold| matches!(hold.kind(), HoldCode::Nothing | HoldCode::Unguarded))
    })
}

fn is_served(state: &State, kind: Kind) -> bool {
    let service = kind.service();
    let Some(now) = state.assignment(&service) else {
        return false;
    };
    let Some(primary) = now.primary else {
        return false;
    };
    let serves = state.instance(&service, primary.node).is_some_and(|it| {
        it.reported_in == primary.incarnation && it.report.role == Some((Role::Primary, now.epoch))
    });
    let well =
        |it: &Instance| now.in_sync.contains(&it.node) && it.report.health == Health::Healthy;
    serves && state.instances(&service).all(|it| well(it))
}

fn agents_joined(state: &State) -> bool {
    NODES.iter().all(|name| {
        let name = NodeName::new(name).ok();
        let node = name.and_then(|name| state.find_node(&NodeRef::Name(name)));
        node.is_some_and(|node| node.lifecycle == Lifecycle::Active)
    })
}

async fn batch(cluster: &Cluster, commands: Vec<Command>) -> Result<(), Failure> {
    if commands.is_empty() {
        return Ok(());
    }
    cluster.execute(Command::Batch(commands)).await.map(drop)
}

fn joins(state: &State) -> Vec<Command> {
    let joining = state
        .nodes()
        .values()
        .filter(|node| node.lifecycle == Lifecycle::Joining && !has_agent(&node.name));
    let join = |node: &tenure_core::Node| Command::JoinNode {
        node: NodeRef::Id(node.id),
        last: node.incarnation,
    };
    joining.map(|node| join(node)).collect()
}

/// Reports for the simulated instances: all instances except those with an agent.
fn reports(
    state: &State,
    kind: Kind,
    wanted: impl Fn(&Instance) -> bool,
) -> impl Iterator<Item = Command> {
    let services = state.services().keys();
    let simulated = services.filter(move |service| service.as_str() != kind.name());
    let instances = simulated.flat_map(|service| state.instances(service));
    let wanted = instances.filter(move |instance| wanted(instance));
    wanted.filter_map(|instance| {
        let node = state.nodes().get(&instance.node)?;
        Some(Command::ReportInstance {
            service: instance.service.clone(),
            member: node.member(),
            expected: None,
            report: Report {
                health: Health::Healthy,
                note: Note::new("said by tenure dev").unwrap_or_default(),
                ..Report::default()
            },
        })
    })
}

fn in_sync_sets(state: &State, kind: Kind) -> impl Iterator<Item = Command> {
    let assigned = state
        .services()
        .keys()
        .filter(move |service| service.as_str() != kind.name())
        .filter_map(|service| state.assignment(service));
    assigned
        .filter(|now| now.primary.is_some())
        .map(|now: &std::sync::Arc<Assignment>| {
            let in_sync: BTreeSet<NodeId> =
                state.instances(&now.service).map(|one| one.node).collect();
            Command::SetInSync {
                service: now.service.clone(),
                epoch: now.epoch,
                expected: now.modified,
                in_sync,
            }
        })
}
