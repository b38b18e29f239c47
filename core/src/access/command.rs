//! Commands on identities, invites and CAs. A retry is harmless, so these commands have no request
//! id.

use super::{Ca, Fingerprint, JoinTokenRecord, KeyEntry, Principal, Rights};
use crate::values::{
    Endpoint, Incarnation, NodeId, NodeName, Revision, ServerId, ServiceName, Timestamp,
};
use minicbor::{Decode, Encode};
use std::collections::BTreeSet;

/// A command about access.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum AccessCommand {
    /// Adds the CA that signs from now on. `succeeds` must be the key of the newest CA so far.
    #[n(0)] AddCa { #[n(0)] succeeds: Option<Fingerprint>, #[n(1)] ca: Ca },
    /// Retires all CAs but the newest, `keep`. Without `force`, every node must have renewed.
    #[n(1)] RetireCas { #[n(0)] keep: Fingerprint, #[n(1)] force: bool },
    /// Records the key of a server that started from the CA's file.
    #[n(2)] BindServer { #[n(0)] id: ServerId, #[n(1)] key: KeyEntry },
    /// Adds a join token.
    #[n(3)] Invite(#[n(0)] JoinTokenRecord),
    /// Removes a join token.
    #[n(4)] Withdraw(#[n(0)] Fingerprint),
    /// Creates an identity from a join token. A node may supply its name. A server supplies its
    /// Raft and API addresses.
    #[n(5)] Redeem {
        #[n(0)] invite: Fingerprint,
        #[n(1)] key: KeyEntry,
        #[n(2)] name: Option<NodeName>,
        #[n(3)] addresses: Option<(Endpoint, Endpoint)>,
        /// The id that the node has from an earlier era.
        #[n(4)] was: Option<NodeId>,
        /// The incarnation with which that node has joined in the caller's present boot. It shows
        /// that only the key is new, and not the machine.
        #[n(5)] running: Option<Incarnation>,
    },
    /// Adds the next key of an identity that is still at the revision `expected`.
    #[n(6)] Renew { #[n(0)] of: Principal, #[n(1)] expected: Revision, #[n(2)] key: KeyEntry },
    /// Replaces the old key by the next key, because the owner has used the next key.
    #[n(7)] Confirm { #[n(0)] of: Principal, #[n(1)] key: Fingerprint },
    /// Revokes an identity. A node that runs a primary is revoked only if `now` is true.
    #[n(8)] Revoke { #[n(0)] of: Principal, #[n(1)] now: bool },
    /// Changes the rights of an identity that is still at the revision `expected`.
    #[n(9)] SetRights { #[n(0)] of: Principal, #[n(1)] expected: Revision, #[n(2)] rights: Rights },
    /// Replaces the key `predecessor` by one that it has signed, at a renewal which the log has
    /// lost.
    #[n(10)] Readmit { #[n(0)] of: Principal, #[n(1)] predecessor: Fingerprint, #[n(2)] key: KeyEntry },
    /// Ends a user whose time is over although the wall clock has not reached `until`.
    #[n(11)] Expire { #[n(0)] of: Principal, #[n(1)] until: Timestamp },
    /// Adds an ephemeral node for a process that has the shared credentials of the user `by`. If
    /// that user has added the node before, `key` becomes its next key.
    #[n(12)] Sponsor {
        #[n(0)] by: Principal,
        #[n(1)] name: NodeName,
        #[n(2)] services: BTreeSet<ServiceName>,
        #[n(3)] key: KeyEntry,
    },
    /// Gives the proxies of a node a key of their own, in place of any earlier one.
    #[n(13)] KeyProxy {
        /// The node.
        #[n(0)] of: crate::values::NodeId,
        /// The key.
        #[n(1)] key: KeyEntry,
    },
}

impl AccessCommand {
    /// Whether the command has the field that needs feature level 2.
    pub(crate) fn names_running_agent(&self) -> bool {
        matches!(self, Self::Redeem { running, .. } if running.is_some())
    }
}
