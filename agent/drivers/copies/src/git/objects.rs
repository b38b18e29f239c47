//! Decides whether a repository is damaged. Every function here blocks.
//!
//! Damage is a file that differs from its hash, or an object that is missing. What `git fsck` may
//! say about the content of an object is the same on every copy, so replacing a copy would not
//! help.

use super::program::{loose_objects, walk};
use super::{PACKS, Refs};
use crate::{
    Error, ErrorKind,
    disk::{absent_ok, names},
    error::unreadable,
    stream::CHUNK,
};
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// How `git rev-list` says that an object is not there.
const MISSING: [&str; 6] = [
    "missing ",
    "bad object",
    "bad tree object",
    "Could not read",
    "unable to read",
    "Failed to traverse",
];

/// Fails with [`ErrorKind::Damaged`] only on evidence of damage.
///
/// Git has computed the id of each object when it wrote the pack's index. So the hashes of the two
/// files cover them all.
pub(crate) fn check_objects(repository: &Path, refs: &Refs) -> Result<(), Error> {
    let packs = repository.join(PACKS);
    std::fs::read_dir(&packs).map_err(|source| unreadable(&packs, source))?;
    for name in names(&packs)? {
        let has_trailer = [".pack", ".idx", ".rev", ".bitmap"]
            .iter()
            .any(|extension| name.ends_with(extension));
        if name.starts_with("pack-") && has_trailer {
            check_trailer(&packs.join(name))?;
        }
    }
    for (id, path) in loose_objects(repository)? {
        check_loose(&id, &path)?;
    }
    // Git has no exit code for a missing object, so only its words tell. Any other complaint would
    // come from every copy.
    walk(repository, refs.all.values()).map_err(|error| {
        let is_missing = MISSING
            .iter()
            .any(|phrase| error.to_string().contains(phrase));
        if is_missing {
            error
        } else {
            error.with_kind(ErrorKind::Unavailable)
        }
    })
}

/// Checks a file that ends with the SHA-1 of its other bytes. See gitformat-pack(5).
pub(super) fn check_trailer(path: &Path) -> Result<(), Error> {
    check_file(path, |mut file| {
        let covered = file
            .metadata()?
            .len()
            .saturating_sub(SHA1_OUTPUT_LEN as u64);
        let hash = sha1(file.by_ref().take(covered))?;
        let mut trailer = [0; SHA1_OUTPUT_LEN];
        file.read_exact(&mut trailer)?;
        Ok(hash == trailer)
    })
}

pub(super) fn check_loose(id: &str, path: &Path) -> Result<(), Error> {
    check_file(path, |file| {
        match sha1(flate2::read::ZlibDecoder::new(file)) {
            Ok(hash) => Ok(hash
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
                == id),
            Err(of_zlib) if of_zlib.raw_os_error().is_none() => Ok(false),
            Err(error) => Err(error),
        }
    })
}

fn check_file(path: &Path, matches: impl FnOnce(File) -> io::Result<bool>) -> Result<(), Error> {
    // A repack may have replaced the file since it was listed.
    match absent_ok(File::open(path).and_then(matches))
        .map_err(|source| unreadable(path, source))?
    {
        Some(true) | None => Ok(()),
        Some(false) => Err(ErrorKind::Damaged.error(format!(
            "the file {} does not match its checksum",
            path.display()
        ))),
    }
}

fn sha1(input: impl Read) -> io::Result<Vec<u8>> {
    let mut input = BufReader::with_capacity(CHUNK / 8, input);
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    loop {
        let chunk = input.fill_buf()?;
        if chunk.is_empty() {
            return Ok(hash.finish().as_ref().to_vec());
        }
        hash.update(chunk);
        let count = chunk.len();
        input.consume(count);
    }
}
