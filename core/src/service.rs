//! Services: what the nodes run.

use crate::{Kind, Policy, Revision, ServiceName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Something that the nodes run. Its instances say on which nodes, and its assignment says which instance
/// is primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Service {
    /// Its name.
    #[n(0)] pub name: ServiceName,
    /// Its policy. The kind never changes.
    #[n(1)] pub policy: Policy,
    /// When it was added.
    #[n(2)] pub created: Revision,
    /// When it was last changed.
    #[n(3)] pub modified: Revision,
}

impl Service {
    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.policy.kind()
    }
}
