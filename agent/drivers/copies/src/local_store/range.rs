//! Reads a part of a file, and still sends no byte unchecked.
//!
//! The catalog has only the hash of the whole file. So the first such read checks the whole file,
//! and remembers the hash of each chunk for the later ones.

use super::VersionReader;
use crate::{Error, item::VersionId, stream::CHUNK};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, ops::Range, sync::Arc};

/// For how many versions the hashes are remembered. They take 64 KiB for each GiB.
const VERSIONS_MAX: usize = 256;

/// One range of a `Range` header (RFC 9110, 14.1.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ByteRange {
    /// The offsets of the first and the last byte.
    Between(u64, u64),
    /// This many bytes at the end.
    Last(u64),
}

impl ByteRange {
    /// None for several ranges, and for anything malformed. The whole file is a valid answer to
    /// those.
    pub(crate) fn parse(header: &str) -> Option<Self> {
        let number = |text: &str| {
            let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            is_number.then(|| text.parse().unwrap_or(u64::MAX))
        };
        match header.strip_prefix("bytes=")?.trim().split_once('-')? {
            ("", count) => number(count).map(Self::Last),
            (first, "") => Some(Self::Between(number(first)?, u64::MAX)),
            (first, last) => {
                let (first, last) = (number(first)?, number(last)?);
                (first <= last).then_some(Self::Between(first, last))
            }
        }
    }

    /// The offsets in a file of this size. Empty if the range lies outside it.
    pub(crate) fn within(self, size: u64) -> Range<u64> {
        match self {
            Self::Between(first, last) => first.min(size)..last.saturating_add(1).min(size),
            Self::Last(count) => size.saturating_sub(count)..size,
        }
    }
}

/// The hashes of one version's chunks. Empty until the whole version has been checked.
type Hashes = Arc<Mutex<Vec<blake3::Hash>>>;

/// A version with the size of its file. The chunks of a file that was cut short would all pass.
type SizedVersion = (VersionId, u64);

/// The versions that were read in parts, the latest last.
#[derive(Default)]
pub(crate) struct ChunkHashes(Mutex<VecDeque<(SizedVersion, Hashes)>>);

impl ChunkHashes {
    fn of(&self, id: SizedVersion) -> Hashes {
        let mut all = self.0.lock();
        let known = all
            .iter()
            .position(|(other, _)| *other == id)
            .and_then(|at| all.remove(at));
        let hashes = known.map(|(_, hashes)| hashes).unwrap_or_default();
        all.push_back((id, hashes.clone()));
        if all.len() > VERSIONS_MAX {
            all.pop_front();
        }
        hashes
    }

    /// A function that returns the next bytes of the range, and none at its end.
    pub(crate) fn read(
        &self,
        mut reader: VersionReader,
        mut rest: Range<u64>,
    ) -> impl FnMut() -> Result<Vec<u8>, Error> + use<> {
        let hashes = self.of((reader.id, reader.size));
        move || {
            let index = rest.start / CHUNK as u64;
            let expected = {
                let mut hashes = hashes.lock();
                if hashes.is_empty() {
                    *hashes = reader.hash_chunks()?;
                }
                hashes.get(index as usize).copied()
            };
            if rest.is_empty() {
                return Ok(Vec::new());
            }
            let mut chunk = reader.chunk_at(index, expected)?;
            let offset = index * CHUNK as u64;
            chunk.truncate((rest.end - offset).min(CHUNK as u64) as usize);
            chunk.drain(..(rest.start - offset) as usize);
            rest.start += chunk.len() as u64;
            Ok(chunk)
        }
    }
}
