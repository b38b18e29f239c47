//! Services: what the nodes run.

use crate::records::{Policy, ServiceKind};
use crate::values::{Revision, ServiceName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Something that the nodes run. Its instances say on which nodes, and its assignment says which
/// instance is primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Service {
    /// The service's name, unique in the cluster.
    #[n(0)] pub name: ServiceName,
    /// The service's policy. Its kind never changes.
    #[n(1)] pub policy: Policy,
    /// The revision that added the service.
    #[n(2)] pub created: Revision,
    /// The revision that last changed the service.
    #[n(3)] pub modified: Revision,
}

impl Service {
    /// The kind of the service, which its policy sets.
    #[must_use]
    pub fn kind(&self) -> ServiceKind {
        self.policy.kind()
    }
}
