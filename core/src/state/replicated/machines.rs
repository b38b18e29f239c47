//! Where things are: which server shares a node's machine, and which nodes share a zone.

use crate::records::{Lifecycle, NodeRecord, ServerRecord};
use crate::state::State;
use crate::values::{Endpoint, NodeId, ServerId, Zone};
use std::collections::{BTreeMap, BTreeSet};

impl NodeRecord {
    /// The label by which an operator says that a server runs on this node's machine. Its value is
    /// the server's id.
    pub const SERVER_LABEL: &str = "server";
}

impl State {
    /// The node that has the lock for patching.
    #[must_use]
    pub fn patch_lock_holder(&self) -> Option<&NodeRecord> {
        let mut nodes = self.nodes().values().map(AsRef::as_ref);
        nodes.find(|node: &&NodeRecord| node.lifecycle.has_patch_lock())
    }

    /// Whether a node is being patched, so that it gets a role only from a failover without a
    /// better choice. At feature level 1 it gets none.
    #[must_use]
    pub fn is_last_choice(&self, node: &NodeRecord) -> bool {
        node.lifecycle == Lifecycle::Patching && self.has_level(2)
    }

    /// The node on a server's machine: the one with [`NodeRecord::SERVER_LABEL`], or else the one
    /// that has the server's host as its name or in an address. None unless exactly one node fits.
    #[must_use]
    pub fn node_of_server(&self, id: ServerId) -> Option<&NodeRecord> {
        let (server, label) = (self.servers().get(&id)?, id.to_string());
        let machines = || {
            let nodes = self.nodes().values().map(AsRef::as_ref);
            nodes.filter(|node: &&NodeRecord| {
                node.is_present() && !self.is_marked_ephemeral(node.id)
            })
        };
        let named =
            machines().filter(|node| node.labels.get(NodeRecord::SERVER_LABEL) == Some(&label));
        only(named).or_else(|| only(machines().filter(|node| self.shares_host(node, server))))
    }

    fn shares_host(&self, node: &NodeRecord, server: &ServerRecord) -> bool {
        let hosts = [server.api.host(), server.raft.host()];
        let is_named = |host: &&str| host.split('.').next() == Some(node.name.as_str());
        let is_there = |address: &Endpoint| hosts.contains(&address.host());
        // `tenure run` is a node of its own, beside the agent of the same machine.
        let mut of_agent = self
            .services_on(node.id)
            .filter(|service| !self.is_without_data(service))
            .filter_map(|service| self.instance(service, node.id));
        hosts.iter().any(is_named)
            || of_agent.any(|instance| {
                let agent = instance.report.facts.agent.as_ref();
                let pledges = agent.and_then(|agent| agent.pledges.as_ref());
                is_there(&instance.endpoint) || pledges.is_some_and(is_there)
            })
    }

    /// The present nodes of each zone.
    #[must_use]
    pub fn zones(&self) -> BTreeMap<&Zone, BTreeSet<NodeId>> {
        let mut zones = BTreeMap::<&Zone, BTreeSet<NodeId>>::new();
        for node in self.nodes().values().filter(|node| node.is_present()) {
            if let Some(zone) = &node.zone {
                zones.entry(zone).or_default().insert(node.id);
            }
        }
        zones
    }
}

fn only<T>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|_| all.next().is_none())
}
