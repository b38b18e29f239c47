//! Registrations of clients, by which a retried request is recognised and applied once.
//!
//! The scheme is that of section 6.3 of Ongaro's dissertation, "Consensus: Bridging Theory and
//! Practice" (2014), with a window instead of a single outstanding request, as in RIFL (Lee et al.,
//! SOSP 2015).

use crate::access::Principal;
use crate::state::Outcome;
use crate::values::{ClientId, LogIndex};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Names one request of one client, the same in every retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct RequestId {
    /// The id of the client's registration.
    #[n(0)] pub client: ClientId,
    /// The number of the request. The client counts from 1.
    #[n(1)] pub sequence: u64,
    /// Every request below this one has been answered: its answer need not be kept.
    #[n(2)] pub first_incomplete: u64,
}

/// A client's registration and its recent answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct ClientRecord {
    /// The client's id: the index of the entry that registered the client.
    #[n(0)] pub id: ClientId,
    /// The last entry in which the client was active. Over the limit, the least recently active
    /// client is dropped.
    #[n(1)] pub last_active: LogIndex,
    /// The client has received the answers to all requests below this number. They are not answered
    /// again.
    #[n(2)] pub first_incomplete: u64,
    /// The kept answers, by the number of their request.
    #[n(3)] pub answers: BTreeMap<u64, Outcome>,
    /// The only caller that may use this registration. None in an open cluster.
    #[n(4)] pub owner: Option<Principal>,
}

impl ClientRecord {
    /// How much text the answers from `first` on hold, in bytes.
    pub(crate) fn text_bytes(&self, first: u64) -> usize {
        let kept = self.answers.range(first..).map(|(_, answer)| answer);
        kept.map(Outcome::text_bytes).sum()
    }
}
