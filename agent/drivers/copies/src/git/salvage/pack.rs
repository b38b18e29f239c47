//! Joins damaged copies of one pack. Git gives a whole pack up if its header or its end is damaged,
//! and dies of some damaged objects without trying another pack. See gitformat-pack(5) for the
//! layout.

use super::passes;
use crate::{
    Error, ErrorKind,
    error::{at, unreadable},
    git::{git, run_with},
};
use flate2::CrcReader;
use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

const SIGNATURE: &[u8] = b"PACK\0\0\0\x02";
/// A pack ends with its hash. Its index ends with that hash and its own.
const HASH_BYTES: u64 = 20;

/// What the index says about one object.
struct Entry {
    offset: u64,
    /// Of the bytes in the pack.
    crc32: u32,
}

impl Entry {
    /// Reads a line of `git show-index`, such as `12 ID (0a1b2c3d)`.
    fn parse(line: &str) -> Option<Self> {
        let (offset, rest) = line.split_once(' ')?;
        let (_id, crc32) = rest.strip_suffix(')')?.split_once('(')?;
        Some(Self {
            offset: offset.parse().ok()?,
            crc32: u32::from_str_radix(crc32, 16).ok()?,
        })
    }

    fn bytes_in(&self, pack: &Path, end: u64) -> io::Result<impl Read + use<>> {
        let mut file = File::open(pack)?;
        file.seek(SeekFrom::Start(self.offset))?;
        Ok(file.take(end.saturating_sub(self.offset)))
    }

    fn check(&self, pack: &Path, end: u64) -> Result<(), Error> {
        let crc32 = self.bytes_in(pack, end).and_then(|bytes| {
            let mut reader = CrcReader::new(bytes);
            io::copy(&mut reader, &mut io::sink())?;
            Ok(reader.crc().sum())
        });
        if crc32.map_err(|source| unreadable(pack, source))? == self.crc32 {
            return Ok(());
        }
        Err(ErrorKind::Damaged.error("an object does not match its checksum"))
    }

    /// The object's bytes from the first copy in which they are sound.
    fn sound_bytes(
        &self,
        copies: &[PathBuf],
        next: Option<&Self>,
    ) -> Result<Option<impl Read + use<>>, Error> {
        for pack in copies {
            let length = pack.metadata().map_err(at(pack))?.len();
            // The index does not say where the last object ends, and the hash after it may be cut
            // short.
            let ends = match next {
                Some(next) => next.offset..=next.offset,
                None => length.saturating_sub(HASH_BYTES)..=length,
            };
            for end in ends {
                if passes(self.check(pack, end))? {
                    return Ok(Some(self.bytes_in(pack, end)?));
                }
            }
        }
        Ok(None)
    }
}

/// Writes the pack that belongs to the sound `index` in the repository `pool`, with each object
/// that is sound in one of the `copies`. The other objects become zeros, which make git look for
/// them in other packs.
pub(super) fn join_copies(pool: &Path, index: &Path, copies: &[PathBuf]) -> Result<(), Error> {
    let entries = entries_of(pool, index)?;
    let mut pack = File::create_new(index.with_extension("pack"))?;
    let count = u32::try_from(entries.len()).map_err(io::Error::other)?;
    pack.write_all_at(&[SIGNATURE, &count.to_be_bytes()].concat(), 0)?;
    for (number, entry) in entries.iter().enumerate() {
        pack.seek(SeekFrom::Start(entry.offset))?;
        match entry.sound_bytes(copies, entries.get(number + 1))? {
            Some(mut bytes) => io::copy(&mut bytes, &mut pack)?,
            None => io::copy(&mut [0].as_slice(), &mut pack)?,
        };
    }
    let mut index = File::open(index)?;
    index.seek(SeekFrom::End(-2 * HASH_BYTES.cast_signed()))?;
    pack.seek(SeekFrom::End(0))?;
    io::copy(&mut index.take(HASH_BYTES), &mut pack)?;
    Ok(())
}

/// In the order of the pack.
fn entries_of(pool: &Path, index: &Path) -> Result<Vec<Entry>, Error> {
    let mut lines = Vec::new();
    let input = BufReader::new(File::open(index)?);
    run_with(
        git(pool, &["show-index"]),
        input,
        &mut lines,
        ErrorKind::Unavailable,
    )?;
    let mut entries = Vec::from_iter(
        String::from_utf8_lossy(&lines)
            .lines()
            .filter_map(Entry::parse),
    );
    entries.sort_unstable_by_key(|entry| entry.offset);
    Ok(entries)
}
