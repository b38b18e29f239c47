//! Settings of the whole cluster, replicated so that all servers agree.

use crate::{AgentFacts, NodeId, PolicyError, Revision, State, Timestamp, policy::within};
use minicbor::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Settings {
    /// How many entries of history are kept, beside those about access; 1 to 100,000.
    #[n(0)] pub history_max: u32,
    /// How many clients' registrations are kept; 16 to 1,000,000. Beyond that, the least recently active
    /// one is dropped, and its client must register again.
    #[n(1)] pub clients_max: u32,
    /// Which kinds of command may be used: the lowest level that every server understands.
    #[n(2)] pub feature_level: u32,
    /// The revision that last changed these settings.
    #[n(3)] pub modified: Revision,
    /// When an operator last restored the cluster. Only servers know it.
    #[serde(skip)]
    #[n(4)] pub restored: Option<Timestamp>,
}

impl Settings {
    /// The level up to which this build understands commands.
    pub const FEATURE_LEVEL_SUPPORTED: u32 = 1;

    /// Checks the ranges.
    ///
    /// # Errors
    /// [`PolicyError`] names the setting, its value and what would be right.
    pub fn validate(&self) -> Result<(), PolicyError> {
        within("history_max", self.history_max.into(), 1, 100_000)?;
        within("clients_max", self.clients_max.into(), 16, 1_000_000)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            history_max: 1_000,
            clients_max: 10_000,
            feature_level: 1,
            modified: Revision(0),
            restored: None,
        }
    }
}

impl State {
    /// What a node's agent last said about itself. One of its instances carries that.
    #[must_use]
    pub fn of_agent(&self, node: NodeId) -> Option<&AgentFacts> {
        let mut own = self
            .services_on(node)
            .filter_map(|it| self.instance(it, node));
        own.find_map(|it| it.report.facts.agent.as_ref())
    }

    /// The highest feature level that all these servers and all agents support. None if a server's level is unknown.
    /// A program that has joined through the library names no level, and does not count.
    pub fn common_level(&self, of_servers: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
        let level = |node: &NodeId| Some(self.of_agent(*node)?.feature_level);
        let of_agents = self.nodes().keys().filter_map(level).map(Some);
        of_servers.into_iter().chain(of_agents).min()?
    }
}
