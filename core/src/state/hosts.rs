//! The host names and addresses at which `git` and `curl` reach a storage node.

use crate::access::NAMES_ATTRIBUTE;
use crate::state::State;
use crate::values::NodeId;
use std::collections::BTreeSet;

/// A certificate has at most this many names.
const NAMES_MAX: usize = 32;
/// A client that connects to a proxy on its own machine uses one of these.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

impl State {
    /// The names that a node claims for its certificate. Empty unless it stores copies, because
    /// other programs connect to no other node. The node chooses them, so they prove nothing.
    #[must_use]
    pub fn claimed_hosts(&self, node: NodeId) -> BTreeSet<String> {
        let with_copies = self
            .services_on(node)
            .filter(|service| self.catalog(service).is_some());
        let mut hosts = Vec::new();
        for instance in with_copies.filter_map(|service| self.instance(service, node)) {
            let names = instance.report.attributes.get(NAMES_ATTRIBUTE);
            hosts.push(instance.endpoint.bare_host());
            hosts.extend(LOOPBACK);
            hosts.extend(names.unwrap_or_default().split_whitespace());
        }
        let hosts = hosts.into_iter().map(str::to_ascii_lowercase);
        BTreeSet::from_iter(hosts)
            .into_iter()
            .take(NAMES_MAX)
            .collect()
    }
}
