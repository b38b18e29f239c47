//! What the leader hears of the proxies.

use crate::failover::ProxyStatus;
use crate::failover::controller::Context;
use crate::failover::controller::cluster::Cluster;
use crate::failover::decision::Fact;
use crate::health::Severity::{Critical, Unknown, Warning};
use crate::health::leader::instances::NAMED_MAX;
use crate::health::way_in::WayIn;
use crate::health::{Finding, Problem};
use crate::records::{InstanceRole, Lifecycle, ProxyRecord};
use crate::values::{Millis, NodeId, Note, ServiceName};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A proxy, as the leader knows it.
pub(super) struct KnownProxy<'a> {
    pub node: NodeId,
    pub record: ProxyRecord,
    /// What its agent reports now, or for how long that agent has been silent.
    pub status: Result<&'a ProxyStatus, Millis>,
}

impl KnownProxy<'_> {
    pub fn works(&self) -> bool {
        self.status.is_ok_and(|status| status.error.is_none())
    }
}

/// The proxies of a service. Those of a silent node come from its last heartbeat, or from the log.
pub(super) fn known<'a>(
    ctx: Context<'a>,
    cluster: &'a Cluster,
    service: &ServiceName,
) -> Vec<KnownProxy<'a>> {
    let nodes = cluster.members.proxying(service);
    let mut all = Vec::new();
    for node in BTreeSet::from_iter(nodes.chain(ctx.state.proxying(service))) {
        let Some(record) = ctx
            .state
            .nodes()
            .get(&node)
            .filter(|node| node.is_present())
        else {
            continue;
        };
        let member = cluster.members.member(record.member());
        let silent = cluster.lease.silence(ctx, member);
        match member {
            Some(member) => {
                all.extend(
                    member
                        .beat
                        .self_tests
                        .proxies
                        .iter()
                        .map(|status| KnownProxy {
                            node,
                            record: status.record(),
                            status: member.is_fresh(ctx).then_some(status).ok_or(silent),
                        }),
                )
            }
            None => all.extend(record.proxies.iter().flatten().map(|proxy| KnownProxy {
                node,
                record: proxy.clone(),
                status: Err(silent),
            })),
        }
    }
    all.retain(|proxy| proxy.record.service == *service);
    all
}

/// The proxies of a service that an agent reports now.
pub(super) fn of<'a>(
    ctx: Context<'a>,
    cluster: &'a Cluster,
    service: &ServiceName,
) -> Vec<(NodeId, &'a ProxyStatus)> {
    let all = known(ctx, cluster, service).into_iter();
    all.filter_map(|proxy| Some((proxy.node, proxy.status.ok()?)))
        .collect()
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
/// applications if no proxy to its primary or its peers is left.
pub(super) fn findings(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName) -> Vec<Finding> {
    let mut all = known(ctx, cluster, service);
    let is_way_in = |proxy: &KnownProxy<'_>| proxy.record.role != InstanceRole::Replica;
    all.sort_by_key(|proxy| !is_way_in(proxy));
    let way_of = |proxy: &KnownProxy<'_>| WayIn::of(ctx.state, proxy.node, &proxy.record);
    let working = all.iter().filter(|proxy| proxy.works()).filter_map(way_of);
    let substitute = working.min_by_key(WayIn::is_local);
    let finding = |proxy: &KnownProxy<'_>| {
        let way = way_of(proxy);
        let has_way_in = Option::zip(substitute.as_ref(), way.as_ref())
            .is_some_and(|(substitute, way)| substitute.replaces(way));
        // The clients of such a proxy were stopped with their machine.
        let is_retired = way.is_some_and(|way| way.is_local() && !is_active(ctx, way.node));
        let (node, listen) = (ctx.name_of(proxy.node), proxy.record.listen.clone());
        let is_outage = is_way_in(proxy) && (!has_way_in || is_given_out(ctx, proxy));
        let (problem, severity) = match proxy.status {
            Ok(ProxyStatus {
                error: Some(why), ..
            }) => {
                let why = why.clone();
                let severity = if is_outage { Critical } else { Warning };
                (Problem::ProxyFails { why, node, listen }, severity)
            }
            Ok(status) if status.is_cut_off => (Problem::ProxyCutOff { node, listen }, Warning),
            // A proxy outlives its agent, so it may still serve while that restarts.
            Err(silent) if is_way_in(proxy) && !has_way_in && !is_retired => {
                let is_lost = silent >= ctx.automation().agent_grace;
                let problem = Problem::ProxyUnheard {
                    node,
                    listen,
                    silent,
                };
                (problem, if is_lost { Critical } else { Unknown })
            }
            Ok(_) | Err(_) => return None,
        };
        Some(problem.of(service.into(), severity))
    };
    let mut found = Vec::from_iter(all.iter().filter_map(finding));
    found.sort_by_key(|finding| Reverse(finding.severity));
    found.truncate(NAMED_MAX);
    found
}

fn is_active(ctx: Context<'_>, node: NodeId) -> bool {
    let record = ctx.state.nodes().get(&node);
    record.is_some_and(|record| record.lifecycle == Lifecycle::Active)
}

/// Whether DNS, Sentinel's or Consul's port sends all its clients to this proxy.
fn is_given_out(ctx: Context<'_>, proxy: &KnownProxy<'_>) -> bool {
    let service = &proxy.record.service;
    let primary = ctx.state.assignment(service).and_then(|now| now.primary);
    let own = primary.filter(|primary| primary.node == proxy.node);
    let instance = own.and_then(|own| ctx.state.instance(service, own.node));
    let published = instance.and_then(|instance| instance.report.facts.published.as_ref());
    let port = |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_owned());
    let mut tables = ctx.state.settings().shared.iter().flatten();
    published.is_some_and(|address| port(address.as_str()) == port(proxy.record.listen.as_str()))
        && tables.any(|(name, _)| matches!(name.as_str(), "consul" | "dns" | "sentinel"))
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
