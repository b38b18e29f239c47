//! The records of identities, invites and CAs.

use super::{DAY, Fingerprint, Principal};
use crate::values::{Millis, Revision, ServiceName, Timestamp, UserName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// The role of an identity, which decides what it may do. The first four roles are for users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum AccessRole {
    /// Sees topology, history and receipts, and reads the items of its own services.
    #[n(0)] Reader,
    /// Sees the topology. In its own services, it writes items and runs ephemeral nodes.
    #[n(1)] Service,
    /// Changes nodes and services, and moves primaries.
    #[n(2)] Operator,
    /// Also changes identities, servers and the cluster's settings.
    #[n(3)] Admin,
    /// Acts for one node, as its agent.
    #[n(4)] Node,
    /// Takes part in consensus, and is an admin.
    #[n(5)] Server,
}

impl AccessRole {
    /// Every role.
    pub const ALL: [Self; 6] = [
        Self::Reader,
        Self::Service,
        Self::Operator,
        Self::Admin,
        Self::Node,
        Self::Server,
    ];

    /// Whether people and programs can have this role.
    #[must_use]
    pub fn is_of_users(self) -> bool {
        !matches!(self, Self::Node | Self::Server)
    }

    /// The role with this name, if there is one.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.to_string() == text)
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Reader => "reader",
            Self::Service => "service",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Node => "node",
            Self::Server => "server",
        })
    }
}

/// What an identity may do.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Rights {
    /// The role, which decides the commands that the identity may use.
    #[n(0)] pub role: AccessRole,
    /// The services that a node may run, or that a user of the role `reader` or `service` may use.
    #[n(1)] pub services: BTreeSet<ServiceName>,
}

/// What a caller may ask of a storage node. Each right includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemRight {
    /// Download, clone and fetch.
    Read,
    /// Upload, push and remove.
    Write,
    /// Send the requests by which storage nodes copy data among themselves.
    Replicate,
    /// Change what the disks count as the truth, and destroy what could undo a mistake.
    Operate,
}

/// One public key of an identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct KeyEntry {
    /// The fingerprint of the public key.
    #[n(0)] pub key: Fingerprint,
    /// The CA that signed its certificate.
    #[n(1)] pub ca: Fingerprint,
    /// When the leader accepted the key.
    #[n(2)] pub since: Timestamp,
}

impl KeyEntry {
    /// The key's age in whole days. A future date also gives an age, because the leader's clock was
    /// wrong then.
    #[must_use]
    pub fn days(&self, now: Timestamp) -> u64 {
        now.0.abs_diff(self.since.0).checked_div(DAY.0).unwrap_or(0)
    }

    /// Whether the owner should replace the key. Keys are due after 27 to 30 days, which spreads
    /// the renewals.
    #[must_use]
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.days(now).saturating_add((self.key.0[0] % 4).into()) >= 30
    }
}

/// A server, node or user that has joined.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Identity {
    /// The name in the identity's certificate.
    #[n(0)] pub principal: Principal,
    /// What the identity may do.
    #[n(1)] pub rights: Rights,
    /// The identity's current key.
    #[n(2)] pub key: KeyEntry,
    /// The key that will replace `key`. Both are valid until the owner has confirmed this one.
    #[n(3)] pub next: Option<KeyEntry>,
    /// When a user expires. None means never.
    #[n(4)] pub until: Option<Timestamp>,
    /// The record of a revoked identity stays, so that its owner learns why it is refused.
    #[n(5)] pub revoked: bool,
    /// The join token with which the identity joined. None for a server that had the CA's file.
    #[n(6)] pub invite: Option<Fingerprint>,
    /// The revision that last changed the identity.
    #[n(7)] pub modified: Revision,
    /// How long the user lasts. The leader counts this on its monotonic clock, in case `until`
    /// comes from a wrong clock.
    #[n(8)] pub lasts: Option<Millis>,
    /// The revision that last changed `key` or `next`, if that was before `modified`.
    #[n(9)] pub keys_modified: Option<Revision>,
    /// For an ephemeral node: the user with whose shared credentials it has joined. The node loses
    /// its rights with that user. None once an admin has revoked the node itself.
    #[n(10)] pub sponsor: Option<Principal>,
}

impl Identity {
    /// The revision since which the identity has had its present keys.
    #[must_use]
    pub fn keys_since(&self) -> Revision {
        self.keys_modified.unwrap_or(self.modified)
    }

    /// The value of `until` for a user who has expired whatever a wall clock says.
    pub const EXPIRED: Timestamp = Timestamp(1);

    /// Whether the old key should stay valid beside the next one. A user's file may be in use by
    /// programs that have read it only once, so they get a day. Only Tenure reads a node's file.
    #[must_use]
    pub fn keeps_old_key(&self, now: Timestamp) -> bool {
        self.rights.role.is_of_users() && self.next.is_some_and(|next| next.days(now) == 0)
    }

    /// Whether the given key is the identity's current key or its next key.
    #[must_use]
    pub fn has_key(&self, key: &Fingerprint) -> bool {
        self.key.key == *key || self.next.is_some_and(|next| next.key == *key)
    }
}

/// The permission to join.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct JoinTokenRecord {
    /// The hash of the join token's secret.
    #[n(0)] pub id: Fingerprint,
    /// The name of the user or node. None for servers, and for nodes that name themselves.
    #[n(1)] pub name: Option<UserName>,
    /// The rights of the new identity.
    #[n(2)] pub rights: Rights,
    /// How long a user lasts after it has joined. None means for ever.
    #[n(3)] pub lasts: Option<Millis>,
    /// How many more identities may join with this join token.
    #[n(4)] pub uses: u32,
    /// When the join token expires.
    #[n(5)] pub until: Timestamp,
    /// The author of the join token. The join token becomes invalid when its author loses the right
    /// to invite.
    #[n(6)] pub by: Principal,
    /// Whether the join token may take over a node that has a valid key. That key then stops
    /// working.
    #[cbor(n(7), default)] pub replaces: bool,
    /// How long the join token is valid. The leader counts this as it does [`Identity::lasts`].
    #[n(8)] pub valid: Option<Millis>,
}

/// A certificate authority of the cluster. Its private key is not in the state.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Ca {
    /// The fingerprint of the CA's public key.
    #[n(0)] pub key: Fingerprint,
    /// Its self-signed certificate, as DER.
    #[cbor(n(1), with = "minicbor::bytes")] pub certificate: Vec<u8>,
    /// A certificate of the same key, signed by the CA before it. So a machine that missed the
    /// rotation can verify the servers. The first CA signs its own.
    #[cbor(n(2), with = "minicbor::bytes")] pub endorsement: Vec<u8>,
    /// False once a rotation has retired this CA.
    #[n(3)] pub trusted: bool,
}

/// Names a record about access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessKey {
    /// All CAs.
    Cas,
    /// An identity.
    Identity(Principal),
    /// A join token, by the bytes of its id.
    Invite([u8; 32]),
}

impl fmt::Display for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cas => write!(f, "cas"),
            Self::Identity(principal) => write!(f, "identity {principal}"),
            Self::Invite(id) => write!(f, "invite {}", Fingerprint(*id)),
        }
    }
}

/// A record about access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessRecord {
    /// All CAs, oldest first.
    Cas(Arc<Vec<Ca>>),
    /// An identity.
    Identity(Arc<Identity>),
    /// A join token.
    Invite(Arc<JoinTokenRecord>),
}

impl AccessRecord {
    /// The key of the record.
    #[must_use]
    pub fn key(&self) -> AccessKey {
        match self {
            Self::Cas(_) => AccessKey::Cas,
            Self::Identity(identity) => AccessKey::Identity(identity.principal.clone()),
            Self::Invite(invite) => AccessKey::Invite(invite.id.0),
        }
    }
}
