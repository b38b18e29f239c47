//! What the leader hears of the proxies.

use crate::failover::ProxyStatus;
use crate::failover::controller::Context;
use crate::failover::controller::cluster::Cluster;
use crate::failover::decision::Fact;
use crate::health::Severity::{Critical, Warning};
use crate::health::leader::instances::NAMED_MAX;
use crate::health::{Finding, Problem};
use crate::records::InstanceRole;
use crate::values::{NodeId, Note, ServiceName};
use std::collections::BTreeMap;

pub(super) fn of<'a>(
    ctx: Context<'a>,
    cluster: &'a Cluster,
    service: &ServiceName,
) -> Vec<(NodeId, &'a ProxyStatus)> {
    let mut all = Vec::new();
    for node in cluster.members.proxying(service) {
        let proxies = cluster
            .heard(ctx, node)
            .into_iter()
            .flat_map(|known| &known.beat.self_tests.proxies);
        all.extend(
            proxies
                .filter(|proxy| proxy.service == *service)
                .map(|proxy| (node, proxy)),
        );
    }
    all
}

pub(super) fn facts(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName) -> Vec<Fact> {
    let fact = |(node, proxy): (NodeId, &ProxyStatus)| Fact::Proxy {
        node: ctx.name_of(node),
        listen: proxy.listen.clone(),
        confirmed: proxy.confirmed,
    };
    of(ctx, cluster, service)
        .into_iter()
        .take(NAMED_MAX)
        .map(fact)
        .collect()
}

/// The proxies that serve nobody, or would miss a failover. The service is down for its
/// applications if no proxy to its primary is left.
pub(super) fn findings(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName) -> Vec<Finding> {
    let mut all = of(ctx, cluster, service);
    all.sort_by_key(|(_, proxy)| proxy.role);
    let can_write = all
        .iter()
        .any(|(_, proxy)| proxy.role == InstanceRole::Primary && proxy.error.is_none());
    let finding = |(node, proxy): &(NodeId, &ProxyStatus)| {
        let (node, listen) = (ctx.name_of(*node), proxy.listen.clone());
        let Some(why) = proxy.error.clone() else {
            let problem = Problem::ProxyCutOff { node, listen };
            return proxy
                .is_cut_off
                .then(|| problem.of(service.into(), Warning));
        };
        let problem = Problem::ProxyFails { why, node, listen };
        let is_outage = proxy.role == InstanceRole::Primary && !can_write;
        Some(problem.of(service.into(), if is_outage { Critical } else { Warning }))
    };
    all.iter().filter_map(finding).take(NAMED_MAX).collect()
}

/// The nodes with proxies, by the version of their proxy process. None stands for an unknown one.
pub(super) fn versions(ctx: Context<'_>, cluster: &Cluster) -> BTreeMap<Option<Note>, Vec<NodeId>> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for known in cluster.members.iter().filter(|known| known.is_heard(ctx)) {
        let proxies = known.beat.self_tests.proxies.iter();
        if let Some(version) = proxies.map(|proxy| &proxy.version).max() {
            let of_version = nodes.entry(version.clone()).or_default();
            of_version.push(known.member.node);
        }
    }
    nodes
}
