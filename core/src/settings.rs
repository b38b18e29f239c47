//! Settings of the whole cluster, replicated so that all servers agree.

use crate::recovery::Recovery;
use crate::{
    AgentFacts, Command, NodeId, PolicyError, Reject, RejectCode, Revision, ServerId, State,
    Subject, Timestamp, policy::within,
};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Settings {
    /// How many entries of history are kept, beside those about access; 1 to 100,000.
    #[n(0)] pub history_max: u32,
    /// How many clients' registrations are kept; 16 to 1,000,000. Beyond that, the least recently
    /// active one is dropped, and its client must register again.
    #[n(1)] pub clients_max: u32,
    /// Which kinds of command may be used: the lowest level that every server understands.
    #[n(2)] pub feature_level: u32,
    /// The revision that last changed these settings.
    #[n(3)] pub modified: Revision,
    /// The latest recovery, if there was one. Only servers know this field and the following ones.
    #[serde(skip)]
    #[n(4)] pub recovery: Option<Recovery>,
    /// When the latest backup was saved, to within an hour.
    #[serde(skip)]
    #[n(5)] pub backed_up: Option<Timestamp>,
    /// The hooks, scheduled backups and optional ports of the cluster. None if there are none.
    #[serde(skip)]
    #[n(6)] pub shared: Option<SharedTables>,
}

/// The tables of `server.toml` that belong to the cluster, by their names.
pub type SharedTables = std::collections::BTreeMap<String, SharedTable>;

/// A table of one server's `server.toml`, which the servers without such a table use too.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct SharedTable {
    /// The server in whose file the table is, or was.
    #[n(0)] pub source: ServerId,
    /// The table as TOML. None if a restore lacked the key to it. It may contain a secret, so
    /// `Debug` leaves it out.
    #[n(1)] pub text: Option<String>,
    /// Whether the table comes from a restore, and so no longer follows the file of `source`.
    #[n(2)] pub is_restored: bool,
}

impl std::fmt::Debug for SharedTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedTable({})", self.source)
    }
}

impl Settings {
    /// The level up to which this build understands commands.
    pub const FEATURE_LEVEL_SUPPORTED: u32 = 1;

    /// Checks that the cluster's feature level allows a command. A leader must do this before it
    /// proposes the command, because an older server stops at a log entry that it cannot read, even
    /// at one that would be rejected.
    ///
    /// # Errors
    /// [`RejectCode::FeatureLevelTooLow`]. A retry is safe, and succeeds once the upgrade is
    /// finalized.
    pub fn admit(&self, command: &Command) -> Result<(), Reject> {
        let needed = command.feature_level();
        if needed > self.feature_level {
            let reject = Reject::new(RejectCode::FeatureLevelTooLow, Subject::Command);
            return Err(reject.values(needed.into(), self.feature_level.into()));
        }
        Ok(())
    }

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
            recovery: None,
            backed_up: None,
            shared: None,
        }
    }
}

impl State {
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
