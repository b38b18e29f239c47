//! The peers that take requests, with what the choice among them needs.

use crate::watch::Records;
use tenure_core::records::Instance;
use tenure_core::state::{Routing, RoutingRecords as _};
use tenure_core::values::{Endpoint, NodeId, ServiceName, Zone};

/// One usable peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) endpoint: Endpoint,
    pub(super) zone: Option<Zone>,
    pub(super) load: u32,
    pub(super) weight: u32,
}

pub(super) fn usable(records: &Records, service: &ServiceName) -> Vec<Peer> {
    let peer = |instance: &Instance| {
        let node = records.node(instance.node)?;
        Some(Peer {
            node: node.id,
            endpoint: instance.endpoint.clone(),
            zone: node.zone.clone(),
            load: instance.report.facts.load.unwrap_or(0),
            weight: node.weight,
        })
    };
    let routing = Routing::of(records, service);
    routing.taking_requests().filter_map(peer).collect()
}
