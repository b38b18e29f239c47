//! Fills in the summary of a service from the heartbeats that the leader hears now.

use crate::failover::controller::Context;
use crate::failover::controller::cluster::Cluster;
use crate::failover::controller::heard::Heard;
use crate::failover::decision::ReplicaState;
use crate::health::leader::primary::ServiceHealth;
use crate::health::leader::proxies::{self, KnownProxy};
use crate::health::summary::{Duty, ServiceSummary, Survival};
use crate::health::way_in::WayIn;
use crate::records::{Health, Policy};
use crate::values::count;
use crate::values::{NodeId, ServiceName};
use std::collections::BTreeSet;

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
        Health::Healthy | Health::Degraded
            if in_sync().any(|replica| replica.node == ctx.name_of(node)) =>
        {
            Duty::Ready
        }
        Health::Starting | Health::Healthy | Health::Degraded => Duty::NotReady,
    };
    let mut summary = match assignment {
        Some(_) => ServiceSummary::of_duties(ctx.state, service, |instance| duty(instance.node)),
        None => ServiceSummary::recorded(ctx.state, service),
    };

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
        Policy::Peers(policy) => {
            let have = heard.serving_peers().0;
            (Some(have), have > policy.healthy_min.max(1))
        }
        Policy::Copies(policy) => {
            let have = heard.fewest_copies(policy);
            (Some(have), have > policy.write_min)
        }
    };
    let ways_in = ways_in(ctx, cluster, name);
    let shared = ways_in.iter().filter(|way| !way.is_local());
    let hangs_on_one_node = BTreeSet::from_iter(shared.map(|way| way.node)).len() == 1;
    summary.lead_through(ways_in);
    summary.redundancy.have = have;
    summary.survival = match survives && !hangs_on_one_node {
        true => Survival::Yes,
        false => Survival::No,
    };
    Some(summary)
}

/// The proxies that work. If none does, all of them: the clients still connect there.
fn ways_in(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName) -> Vec<WayIn> {
    let all = proxies::known(ctx, cluster, service);
    let way_in = |proxy: &KnownProxy<'_>| WayIn::of(ctx.state, proxy.node, &proxy.record);
    let working = Vec::from_iter(all.iter().filter(|proxy| proxy.works()).filter_map(way_in));
    match working.is_empty() {
        true => all.iter().filter_map(way_in).collect(),
        false => working,
    }
}
