//! The kinds of the real service of the demo.

use serde::{Deserialize, Serialize};
use tenure_core::ServiceName;

/// The kind of program that runs the service. A data folder belongs to one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The real `redis-server`.
    Redis,
    /// The real MariaDB.
    Mysql,
    /// The built-in service, which keeps its data in memory.
    BuiltIn,
}

impl Kind {
    /// The name of the service in the example.
    pub fn name(self) -> &'static str {
        match self {
            Self::Redis | Self::BuiltIn => "redis-server",
            Self::Mysql => "mysql-server",
        }
    }

    /// The name of the service, as a type of the core.
    pub fn service(self) -> ServiceName {
        ServiceName::new(self.name()).expect("the built-in name is valid")
    }
}
