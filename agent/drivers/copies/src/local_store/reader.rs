//! Reads one version from the disk, and checks it against its checksum.

use crate::{
    Error, ErrorKind,
    error::unreadable,
    item::{VersionId, sum},
    stream::CHUNK,
};
use std::{fs::File, io::Read, os::unix::fs::FileExt, path::PathBuf};

/// An open version of a file, or of a list of refs.
pub(crate) struct VersionReader {
    pub(crate) id: VersionId,
    pub(crate) size: u64,
    path: PathBuf,
    file: File,
    /// Has seen all bytes that were read so far.
    hasher: blake3::Hasher,
}

impl VersionReader {
    pub(super) fn open(path: PathBuf, id: VersionId) -> Result<Self, Error> {
        let file = File::open(&path).map_err(|source| unreadable(&path, source))?;
        let size = file.metadata()?.len();
        Ok(Self {
            id,
            size,
            path,
            file,
            hasher: blake3::Hasher::new(),
        })
    }

    /// The next chunk, which is empty at the end. Fails in place of the last chunk if the checksum
    /// differs.
    pub(crate) fn next_chunk(&mut self) -> Result<Vec<u8>, Error> {
        let length = self
            .size
            .saturating_sub(self.hasher.count())
            .min(CHUNK as u64);
        let mut chunk = vec![0; usize::try_from(length).unwrap_or(CHUNK)];
        self.file
            .read_exact(&mut chunk)
            .map_err(|source| unreadable(&self.path, source))?;
        self.hasher.update(&chunk);
        let is_at_end = self.hasher.count() >= self.size;
        if is_at_end && sum(self.hasher.finalize()) != self.id.sum {
            return Err(self.mismatch());
        }
        Ok(chunk)
    }

    fn mismatch(&self) -> Error {
        ErrorKind::Damaged.error(format!(
            "the file {} does not match its checksum",
            self.path.display()
        ))
    }

    /// Checks the whole file, and returns the hash of each chunk.
    pub(super) fn hash_chunks(&mut self) -> Result<Vec<blake3::Hash>, Error> {
        let mut hashes = Vec::new();
        loop {
            match self.next_chunk()? {
                chunk if chunk.is_empty() => return Ok(hashes),
                chunk => hashes.push(blake3::hash(&chunk)),
            }
        }
    }

    /// One chunk, if it has the hash that [`Self::hash_chunks`] has found.
    pub(super) fn chunk_at(
        &self,
        index: u64,
        expected: Option<blake3::Hash>,
    ) -> Result<Vec<u8>, Error> {
        let offset = index * CHUNK as u64;
        let mut chunk = vec![0; self.size.saturating_sub(offset).min(CHUNK as u64) as usize];
        self.file
            .read_exact_at(&mut chunk, offset)
            .map_err(|source| unreadable(&self.path, source))?;
        if Some(blake3::hash(&chunk)) != expected {
            return Err(self.mismatch());
        }
        Ok(chunk)
    }

    pub(super) fn read_to_end(mut self) -> Result<Vec<u8>, Error> {
        let mut all = Vec::new();
        loop {
            let chunk = self.next_chunk()?;
            if chunk.is_empty() {
                return Ok(all);
            }
            all.extend_from_slice(&chunk);
        }
    }

    /// Reads all chunks, and discards them.
    pub(super) fn check_to_end(mut self) -> Result<(), Error> {
        while !self.next_chunk()?.is_empty() {}
        Ok(())
    }
}
