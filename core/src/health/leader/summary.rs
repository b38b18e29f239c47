//! Fills in the summary of a service from the heartbeats that the leader hears now.

use crate::failover::controller::Context;
use crate::failover::controller::cluster::Cluster;
use crate::failover::controller::heard::Heard;
use crate::failover::decision::ReplicaState;
use crate::health::leader::primary::ServiceHealth;
use crate::health::leader::proxies;
use crate::health::summary::{Duty, SUMMARY_NAMES_MAX, ServiceSummary, Survival};
use crate::records::{Health, InstanceRole, Policy};
use crate::values::count;
use crate::values::{NodeId, ServiceName};

/// What the leader expects of a service with a primary.
pub(super) struct Succession {
    /// Whether the primary has taken its role. Nothing is in sync with one that has not.
    pub is_confirmed: bool,
    /// The node that would take over. None if the service would not survive every loss.
    pub successor: Option<NodeId>,
}

/// None if the service does not exist.
pub(super) fn of(
    ctx: Context<'_>,
    cluster: &Cluster,
    name: &ServiceName,
    health: &ServiceHealth,
    succession: Option<Succession>,
) -> Option<ServiceSummary> {
    let (service, heard) = (
        ctx.state.services().get(name)?,
        Heard::of(ctx, cluster, name)?,
    );
    let assignment = ctx.state.assignment(name);
    let primary = assignment.and_then(|assignment| Some(assignment.primary?.node));
    let in_sync = || {
        let replicas = health.replicas.iter();
        replicas.filter(|replica| replica.state == ReplicaState::InSync)
    };
    let duty = |node| match heard.health(node) {
        _ if Some(node) == primary => Duty::Primary,
        Health::Unknown => Duty::Unknown,
        Health::Failing => Duty::Failing,
        Health::Starting => Duty::NotReady,
        Health::Healthy | Health::Degraded => match service.policy {
            Policy::Primary(_) if in_sync().any(|replica| replica.node == ctx.name_of(node)) => {
                Duty::Ready
            }
            Policy::Primary(_) => Duty::NotReady,
            Policy::Peers(_) | Policy::Copies(_) if ctx.state.takes_load(node) => Duty::Serving,
            Policy::Peers(_) | Policy::Copies(_) => Duty::Drained,
        },
    };
    let mut summary = ServiceSummary::of_duties(ctx.state, service, duty);

    let (have, survives) = match service.policy {
        Policy::Primary(_) => {
            let succession = succession?;
            summary.successor = succession.successor.map(|node| ctx.name_of(node));
            let ready = heard
                .statuses
                .iter()
                .filter(|(node, _)| duty(*node) == Duty::Ready);
            let equal_at =
                ready.map(|(_, status)| (*status)?.report.facts.sameness.as_ref()?.equal_at);
            summary.rows_equal_at = equal_at.min().flatten();
            let have = succession.is_confirmed.then(|| count(in_sync()));
            (have, succession.successor.is_some())
        }
        Policy::Peers(policy) => (
            Some(summary.serving),
            summary.serving > policy.healthy_min.max(1),
        ),
        Policy::Copies(policy) => {
            let have = heard.fewest_copies(policy);
            (Some(have), have > policy.write_min)
        }
    };
    summary.redundancy.have = have;
    summary.survival = if survives {
        Survival::Yes
    } else {
        Survival::No
    };

    let mut proxies = proxies::of(ctx, cluster, name);
    proxies.retain(|(_, proxy)| proxy.role != InstanceRole::Replica);
    if !proxies.is_empty() {
        proxies.sort_by_key(|(_, proxy)| proxy.error.is_some());
        summary.addresses.clear();
        for (node, proxy) in proxies {
            // The proxies of many machines may all listen at the same address of loopback.
            let address = reachable_at(ctx, name, node, proxy.listen.as_str());
            if !summary.addresses.contains(&address) && summary.addresses.len() < SUMMARY_NAMES_MAX
            {
                summary.addresses.push(address);
            }
        }
    }
    Some(summary)
}

/// The address of a proxy for clients. One that listens at all addresses gets the host of its
/// node's instance.
fn reachable_at(ctx: Context<'_>, service: &ServiceName, node: NodeId, listen: &str) -> String {
    match (listen.rsplit_once(':'), ctx.state.instance(service, node)) {
        (Some(("0.0.0.0" | "[::]", port)), Some(instance)) => {
            format!("{}:{port}", instance.endpoint.host())
        }
        (_, _) => listen.to_owned(),
    }
}
