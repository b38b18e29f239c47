//! The addresses at which clients reach a service through Tenure's proxies.

use crate::health::{Finding, Problem};
use crate::records::{InstanceRole, ProxyRecord, Subject};
use crate::state::State;
use crate::values::{NodeId, ServiceName};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// One proxy that leads to the primary or to the peers of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WayIn {
    /// The node of the proxy.
    pub node: NodeId,
    /// Its address for clients, or its path.
    pub address: String,
}

impl WayIn {
    /// None for a proxy to the replicas. One that listens at all addresses gets the host of its
    /// node.
    pub(crate) fn of(state: &State, node: NodeId, proxy: &ProxyRecord) -> Option<Self> {
        let listen = proxy.listen.as_str();
        let mut services = [&proxy.service].into_iter().chain(state.services_on(node));
        let instance = services.find_map(|service| state.instance(service, node));
        let address = match (listen.rsplit_once(':'), instance) {
            (Some(("0.0.0.0" | "[::]", port)), Some(instance)) => {
                format!("{}:{port}", instance.endpoint.host())
            }
            (_, _) => listen.to_owned(),
        };
        (proxy.role != InstanceRole::Replica).then_some(Self { node, address })
    }

    /// Whether only applications on the proxy's own machine can use it. They stop with it.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let host = self.address.rsplit_once(':').map(|(host, _)| host);
        host.is_none_or(|host| {
            let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
            host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
        })
    }

    /// Whether this proxy can stand in for another. One for its own machine cannot replace one that
    /// other machines reach.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        other.is_local() || !self.is_local()
    }
}

/// The ways in that the log has for a service.
pub fn recorded<'a>(state: &'a State, service: &'a ServiceName) -> impl Iterator<Item = WayIn> {
    let nodes = state
        .proxying(service)
        .filter_map(|node| state.nodes().get(&node));
    nodes.flat_map(move |node| {
        let all = node.proxies.iter().flatten();
        all.filter(move |proxy| proxy.service == *service)
            .filter_map(|proxy| WayIn::of(state, node.id, proxy))
    })
}

/// The services that would have no working proxy without these nodes, each with the ways in that
/// it would lose.
#[must_use]
pub fn lost_with(
    state: &State,
    findings: &[Finding],
    lost: &BTreeSet<NodeId>,
) -> Vec<(ServiceName, Vec<WayIn>)> {
    let nodes = lost.iter().filter_map(|node| state.nodes().get(node));
    let proxies = nodes.flat_map(|node| node.proxies.iter().flatten());
    let services = BTreeSet::from_iter(proxies.map(|proxy| &proxy.service));
    let of_service = |service: &ServiceName| {
        state.services().get(service)?;
        let (gone, others): (Vec<WayIn>, Vec<WayIn>) =
            recorded(state, service).partition(|way| lost.contains(&way.node));
        let is_substitute = |way: &WayIn| {
            gone.iter().all(|lost| way.replaces(lost)) && works(state, findings, service, way.node)
        };
        (!gone.is_empty() && !others.iter().any(is_substitute)).then(|| (service.clone(), gone))
    };
    services.into_iter().filter_map(of_service).collect()
}

fn works(state: &State, findings: &[Finding], service: &ServiceName, node: NodeId) -> bool {
    let Some(name) = state.nodes().get(&node).map(|node| &node.name) else {
        return false;
    };
    !findings.iter().any(|finding| {
        let is_silent =
            matches!(finding.what, Problem::Unheard(_)) && finding.subject == Subject::from(name);
        let fails = finding.what.is_of_proxy()
            && finding.what.node() == Some(name)
            && finding.subject == Subject::from(service);
        is_silent || fails
    })
}
