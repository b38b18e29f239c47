//! The names and ports of the nodes.

use std::collections::BTreeSet;

/// How many nodes there are.
pub const NODES: usize = 3;
/// The ports of each node's store and agent.
pub const STORE: u16 = 6_379;
pub const PLEDGES: u16 = 7_421;

/// The host of a node.
pub fn host(node: usize) -> String {
    format!("n{}", node + 1)
}

/// The node of a store's endpoint.
pub fn node_at(endpoint: &str) -> Option<usize> {
    (0..NODES).find(|node| endpoint == format!("{}:{STORE}", host(*node)))
}

/// Pairs of nodes that do not reach each other.
pub type Apart = BTreeSet<(usize, usize)>;
