//! A service's primary and members, as agents remember them for the day on which the log is lost.

use crate::records::Signature;
use crate::records::signature::encoded;
use crate::values::{DataId, Epoch, Loss, Member, NodeId, NodeName, Revision, ServiceName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The facts of an assignment that a roll call needs. Each directive carries them, and agents keep
/// them across boots.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[allow(missing_docs, reason = "the other fields mean what they mean in `Assignment`")]
#[rustfmt::skip]
pub struct MembershipRecord {
    #[n(0)] pub primary: Option<Member>,
    #[n(1)] pub epoch: Epoch,
    #[n(2)] pub loss: Loss,
    #[n(3)] pub in_sync: BTreeSet<NodeId>,
    #[n(4)] pub syncing: BTreeSet<NodeId>,
    #[n(5)] pub acks: u32,
    #[n(7)] pub identities: BTreeMap<NodeId, DataId>,
    #[n(6)] pub modified: Revision,
    /// The names of the members. A restored log may lack the nodes for which it must wait.
    #[serde(default)]
    #[n(8)] pub names: BTreeMap<NodeId, NodeName>,
    /// The leader's signature of the other fields. The log does not store it.
    #[serde(default)]
    #[cbor(skip)] pub signature: Signature,
}

impl MembershipRecord {
    /// The primary, and the instances that may acknowledge its writes.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.union(&self.syncing).copied()
    }

    /// The bytes that a leader signs.
    #[must_use]
    pub fn statement(&self, service: &ServiceName) -> Vec<u8> {
        encoded(("membership record", service, self))
    }
}
