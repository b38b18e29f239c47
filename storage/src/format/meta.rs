//! The log position and the number of stored rows.

use minicbor::{Decode, Encode};
use tenure_core::values::Revision;

use super::{FormatError, encode, open};
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// The description of an image or a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Meta {
    /// The last entry that the rows include.
    #[cbor(with = "log_id")]
    #[n(0)] pub applied: Option<LogId>,
    /// The state's revision.
    #[n(1)] pub revision: Revision,
    /// The last membership applied.
    #[cbor(with = "membership")]
    #[n(2)] pub membership: StoredMembership,
    /// Counts the checkpoints of an image.
    #[n(3)] pub checkpoint: u64,
    /// Which tree of the image holds the rows.
    #[n(4)] pub tree: u64,
    /// How many stored parts of rows there are.
    #[n(5)] pub parts: u64,
    /// Wrapping sum of the parts' checksums.
    #[n(6)] pub sum: u64,
}

impl Meta {
    /// The description that openraft gets.
    #[must_use]
    pub fn snapshot(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }

    /// Encodes the meta, with a version byte.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a stored meta.
    ///
    /// # Errors
    /// [`FormatError`] when the bytes are not those of a meta.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        open(bytes)
    }
}

/// A checkpoint whose changes are all in the journal.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Pending {
    /// The image's meta after this checkpoint.
    #[n(0)] pub meta: Meta,
    /// How many pieces the journal has.
    #[n(1)] pub pieces: u64,
}

impl Pending {
    /// Encodes the pending checkpoint, with a version byte.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a stored pending checkpoint.
    ///
    /// # Errors
    /// [`FormatError`] when the bytes are not those of a pending checkpoint.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        open(bytes)
    }
}

/// openraft's log id, stored as term and index.
mod log_id {
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder};

    use crate::types::{LogId, log_id};

    pub(super) fn encode<C, W: encode::Write>(
        id: &Option<LogId>,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder
            .encode(id.map(|id| (id.leader_id.term, id.index)))?
            .ok()
    }

    pub(super) fn decode<C>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Result<Option<LogId>, decode::Error> {
        let id: Option<(u64, u64)> = decoder.decode()?;
        Ok(id.map(|(term, index)| log_id(term, index)))
    }
}

/// openraft's membership, stored as its log id, the sets of voters, and the addresses of all
/// servers.
mod membership {
    use std::collections::{BTreeMap, BTreeSet};

    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder};

    use crate::types::{Membership, ServerAddr, StoredMembership};

    pub(super) fn encode<C, W: encode::Write>(
        stored: &StoredMembership,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let voters = stored.membership().get_joint_config();
        let servers: BTreeMap<_, _> = stored.nodes().collect();
        super::log_id::encode(stored.log_id(), encoder.array(3)?, context)?;
        encoder.encode(voters)?.encode(servers)?.ok()
    }

    pub(super) fn decode<C>(
        decoder: &mut Decoder<'_>,
        context: &mut C,
    ) -> Result<StoredMembership, decode::Error> {
        decoder.array()?;
        let log_id = super::log_id::decode(decoder, context)?;
        let voters: Vec<BTreeSet<u64>> = decoder.decode()?;
        let servers: BTreeMap<u64, ServerAddr> = decoder.decode()?;
        let membership = if voters.is_empty() && servers.is_empty() {
            Membership::default()
        } else {
            Membership::new(voters, servers).map_err(decode::Error::message)?
        };
        Ok(StoredMembership::new(log_id, membership))
    }
}
