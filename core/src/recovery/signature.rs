//! A leader signs what agents remember for it, so that a later leader can tell their memory from a
//! lie.

use crate::{HighWaterMark, MembershipRecord, NodeId, ServiceName, State};
use serde::{Deserialize, Serialize};

/// A leader's signature. Agents cannot check it, and only hand it back. The default is valid for
/// nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Signature(pub [u8; 16]);

/// The secret that the servers of a cluster share, and that a backup preserves. The core itself
/// does no cryptography.
///
/// Both functions must be pure and fast. `state` says which certificate authorities the cluster
/// trusts.
pub trait LeaderKey: std::fmt::Debug + Send + Sync {
    /// Signs a statement.
    fn sign(&self, state: &State, statement: &[u8]) -> Signature;

    /// Whether a leader of this cluster has signed the statement.
    fn verify(&self, state: &State, statement: &[u8], signature: Signature) -> bool;
}

impl HighWaterMark {
    /// The bytes that a leader signs. They name the node, so that one grant cannot make two
    /// witnesses.
    #[must_use]
    pub fn statement(&self, node: NodeId) -> Vec<u8> {
        let numbers = [
            node.0,
            self.lineage.0,
            self.term,
            self.revision.0,
            self.grant,
        ];
        encoded(("high-water mark", numbers))
    }
}

impl MembershipRecord {
    /// The bytes that a leader signs.
    #[must_use]
    pub fn statement(&self, service: &ServiceName) -> Vec<u8> {
        encoded(("membership record", service, self))
    }
}

fn encoded(value: impl minicbor::Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    minicbor::encode(value, &mut bytes).expect("a vector grows as needed");
    bytes
}
