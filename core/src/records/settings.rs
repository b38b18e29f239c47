//! Settings of the whole cluster, replicated so that all servers agree.

use crate::records::policy::within;
use crate::records::{PolicyError, Recovery};
use crate::values::{Revision, ServerId, Timestamp};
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
    pub const FEATURE_LEVEL_SUPPORTED: u32 = 2;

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
