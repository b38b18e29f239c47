//! The feature levels that the servers and the agents have reported.

use crate::records::AgentFacts;
use crate::state::State;
use crate::values::NodeId;

impl State {
    /// Whether the cluster has been finalized to this feature level, or was founded with it.
    #[must_use]
    pub fn has_level(&self, level: u32) -> bool {
        self.settings().feature_level >= level
    }

    /// What a node's agent last said about itself. One of its instances carries that.
    #[must_use]
    pub fn of_agent(&self, node: NodeId) -> Option<&AgentFacts> {
        let mut own = self
            .services_on(node)
            .filter_map(|service| self.instance(service, node));
        own.find_map(|instance| instance.report.facts.agent.as_ref())
    }

    /// The highest feature level that all these servers and all agents support. None if a server's
    /// level is unknown. A program that has joined through the library names no level, and does not
    /// count.
    pub fn common_level(&self, of_servers: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
        let level = |node: &NodeId| Some(self.of_agent(*node)?.feature_level);
        let of_agents = self.nodes().keys().filter_map(level).map(Some);
        of_servers.into_iter().chain(of_agents).min()?
    }
}
