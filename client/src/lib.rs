#![doc = include_str!("../README.md")]
// Without `non_exhaustive`, each new field or variant would break the users of this crate.
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

/// Users cannot write a literal of a type that may grow. So each of its fields gets a method.
macro_rules! setters {
    ($of:ident { $($method:ident => $field:ident: $kind:ty),* $(,)? }) => {
        impl $of {$(
            #[doc = concat!("Sets [`", stringify!($field), "`](field@Self::", stringify!($field), ").")]
            #[must_use]
            pub fn $method(mut self, $field: $kind) -> Self {
                self.$field = $field;
                self
            }
        )*}
    };
}

pub mod access;
mod admin;
mod backoff;
mod balance;
mod call;
mod classify;
mod client;
#[doc(hidden)]
pub mod clock;
pub mod copies;
#[cfg(feature = "tls")]
mod credentials;

mod discovery;
mod error;
mod follow;
mod handles;
#[doc(hidden)]
#[expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "only for the agent"
)]
pub mod member;
mod names;
mod node;
pub mod ops;
mod options;
#[doc(hidden)]
pub mod pledge;
mod requests;
mod rpc;
#[doc(hidden)]
#[expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "only for the agent"
)]
pub mod runner;
mod servers;
mod session;
mod shared;
mod storage_node;
pub mod store;
mod watch;

pub use admin::{
    Admin, ClusterStatus, FailoverOptions, MovedPrimary, PrimaryStatus, RaftRole, RaftStatus,
    ReseedOptions, ServerDigest, ServerState, Target,
};
pub use balance::{Balance, BalanceOptions, Picked};
pub use client::Client;
pub use copies::Copies;
#[cfg(feature = "tls")]
pub use credentials::Credentials;
pub use discovery::{Consistency, Discovery, Header, Listed, Resolved};
pub use error::{Blocked, Error, Refusal, ServerAddress};
pub use follow::{Primacy, Primary, PrimaryWatcher};
pub use node::{Lease, Node, NodeBuilder, NodeError, Role};
pub use options::Options;
pub use storage_node::{Order, StorageNode, StorageNodeError, StorageNodeOptions};
pub use store::{Store, Validity};
pub use tenure_core::health::Severity;
pub use tenure_core::records::{Health, Rejoin};
pub use tenure_core::values::{
    Endpoint, Epoch, Member, NodeId, NodeName, Note, Revision, ServiceName, Zone,
};
pub use watch::{Mirror, Watch, WatchEvent};

// These and the hidden modules are for Tenure's agent. They may change in any version.
#[doc(hidden)]
pub use {
    session::{SessionState, SessionStates, Sessions},
    storage_node::OrderBook,
};

/// The cluster's records, and the commands that change them: for [`Client::watch`] and
/// [`Client::admin`].
pub mod records {
    pub use tenure_core::failover::decision::Blocker;
    pub use tenure_core::records::{
        Assignment, CopiesPolicy, Instance, Mode, NodeRecord, NodeRef, PeersPolicy, Policy,
        PrimaryPolicy, Receipt, Service,
    };
    pub use tenure_core::state::{
        Command, Done, Event, Filter, Key, Record, RecordKind, Reject, RejectCode,
    };
}
