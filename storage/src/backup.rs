//! The file of a backup: a label, and the chunks of a snapshot.
//!
//! ```text
//! file   "TENUREBK", u16 version, frames
//! frame  u32 length, a chunk: first the label, then those of the snapshot
//! ```
//!
//! Each chunk has a number and a checksum, and the snapshot counts its rows. So the reader notices
//! a file that is damaged, cut or mixed with another. Against a deliberate change, the label has
//! proofs of a digest of the whole content.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tenure_core::records::Settings;
use tenure_core::state::{Record, State};
use tenure_core::values::{LogIndex, Timestamp};

use crate::format::Meta;
use crate::image::{Entries, part, push};
use crate::snapshot::chunk::{self, Kind};
use crate::{directory, snapshot::CHUNK_BYTES, types::log_id};

const MAGIC: [u8; 8] = *b"TENUREBK";
const VERSION: u16 = 2;
/// A wrong length must not take the machine's memory.
const FRAME_BYTES_MAX: u32 = 4 << 20;

/// What a backup says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Label {
    /// The cluster's name.
    #[n(0)] pub cluster: String,
    /// The server that made the backup.
    #[n(1)] pub server: u64,
    /// The backup has every change from before this time. None if the server never had a quorum
    /// since its start.
    #[n(2)] pub current_at: Option<Timestamp>,
    /// The cluster's tables of `server.toml`, encrypted, because they may contain secrets. Empty if
    /// there are none.
    #[cbor(with = "minicbor::bytes")]
    #[n(3)] pub tables: Vec<u8>,
    /// The backup's digest and the keys of the CAs, encrypted with a passphrase. Empty if none was
    /// given.
    #[cbor(with = "minicbor::bytes")]
    #[n(4)] pub keys: Vec<u8>,
    /// A signature of the backup's digest for the key of each CA.
    #[n(5)] pub signatures: Vec<[u8; 16]>,
    /// Whether the server had no quorum, so that the backup may lack the latest changes.
    #[n(6)] pub may_be_stale: bool,
}

/// The BLAKE3 hash of everything in a backup but [`Label::keys`] and [`Label::signatures`], which
/// prove it.
pub type BackupDigest = [u8; 32];

impl Label {
    /// `chunks` is the hash of the frames that follow the label.
    fn digest(&self, chunks: blake3::Hash) -> BackupDigest {
        let proven = Self {
            keys: Vec::new(),
            signatures: Vec::new(),
            ..self.clone()
        };
        blake3::hash(&[&chunks.as_bytes()[..], &crate::format::encode(&proven)].concat()).into()
    }

    /// Encodes a backup of `state` in memory, and returns the bytes of its file in pieces. `prove`
    /// adds the proofs of the digest to the label. This touches no disk, but blocks the thread for
    /// about a second per million records.
    ///
    /// # Errors
    /// The error of `prove`.
    pub fn encode_backup(
        mut self,
        state: State,
        prove: impl FnOnce(&mut Self, BackupDigest) -> io::Result<()>,
    ) -> io::Result<Vec<Bytes>> {
        let mut frames = frames_of(state);
        let mut hasher = blake3::Hasher::new();
        for frame in &frames {
            hasher.update(frame);
        }
        let digest = self.digest(hasher.finalize());
        prove(&mut self, digest)?;
        let label = frame(Kind::Meta, 0, &crate::format::encode(&self));
        frames.insert(
            0,
            [&MAGIC[..], &VERSION.to_le_bytes(), &label].concat().into(),
        );
        Ok(frames)
    }
}

fn frames_of(state: State) -> Vec<Bytes> {
    // The first frame counts the rows, so it is filled in last.
    let mut frames = vec![Bytes::new()];
    let (mut rows, mut tally) = (Vec::new(), part::Tally::default());
    for part in state
        .records()
        .flat_map(|record| part::split(&record.key(), &record))
    {
        if rows.len() >= CHUNK_BYTES {
            frames.push(frame(Kind::Rows, frames.len(), &rows));
            rows.clear();
        }
        tally.add(
            part::open(&part.key, &part.value)
                .expect("the part was just encoded")
                .crc,
        );
        push(&mut rows, &part.key, Some(&part.value));
    }
    frames.push(frame(Kind::Rows, frames.len(), &rows));
    frames.push(frame(Kind::End, frames.len(), &[]));
    let meta = Meta {
        applied: Some(log_id(0, state.applied().0)),
        revision: state.revision(),
        parts: tally.parts,
        sum: tally.sum,
        ..Meta::default()
    };
    frames[0] = frame(Kind::Meta, 0, &meta.encode());
    frames
}

fn frame(kind: Kind, number: usize, body: &[u8]) -> Bytes {
    let chunk = chunk::encode(kind, number as u32, body);
    [&(chunk.len() as u32).to_le_bytes(), &chunk[..]]
        .concat()
        .into()
}

/// A backup in memory.
#[derive(Debug)]
pub struct Backup {
    /// Where it is from.
    pub label: Label,
    /// All that it holds.
    pub state: State,
    /// What the proofs in the label must match. None if the state does not come from a backup file.
    pub digest: Option<BackupDigest>,
}

impl Backup {
    /// Reads a file, and checks every byte for damage, but does not authenticate it. Blocks the
    /// thread.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, is no backup, or is from a newer version. The error
    /// names the file.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut state = State::default();
        let (label, meta, digest) = read(path, |record| state.put(record))?;
        state.resume_at(
            LogIndex(meta.applied.map_or(0, |applied| applied.index)),
            meta.revision,
        );
        Ok(Self {
            label,
            state,
            digest: Some(digest),
        })
    }
}

/// A backup that is being written. It gets its name only once it is durable and was read back.
#[derive(Debug)]
pub struct NewBackup {
    file: File,
    partial: PathBuf,
    path: PathBuf,
}

impl NewBackup {
    /// Begins a file that only its owner can read.
    ///
    /// # Errors
    /// The system's error, with the file's name. Also if `path` exists and is no backup.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut start = [0; MAGIC.len()];
        if path.exists()
            // Opening a pipe would wait for ever.
            && (!path.is_file() || File::open(path)
                .and_then(|mut file| file.read_exact(&mut start))
                .is_err()
                || start != MAGIC)
        {
            return Err(named(
                path,
                invalid(
                    "this file exists and is not a backup, so Tenure will not overwrite it. Choose \
                 another file name",
                ),
            ));
        }
        remove_partial_files(path);
        // With one name for all attempts, this one could publish the unfinished file of another.
        let attempt = getrandom::u64().map_err(|why| io::Error::other(why.to_string()))?;
        let partial = path.with_added_extension(format!("{attempt:016x}.partial"));
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial);
        let (file, path) = (file.map_err(|why| named(path, why))?, path.to_owned());
        Ok(Self {
            file,
            partial,
            path,
        })
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// The system's error, with the file's name.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file
            .write_all(bytes)
            .map_err(|why| named(&self.path, why))
    }

    /// Syncs the file, reads it back, and lets it replace an earlier backup. `take` gets each
    /// record.
    ///
    /// # Errors
    /// As for [`Backup::read`], or if a server without a quorum would replace a newer backup. An
    /// earlier backup stays as it is.
    pub fn finish(self, take: impl FnMut(Record)) -> io::Result<Label> {
        self.file.sync_all().map_err(|why| named(&self.path, why))?;
        let (label, meta, _) = read(&self.partial, take)?;
        // A daily job must not replace the last good backup on the day when only a lagging server
        // answers.
        if label.may_be_stale
            && read(&self.path, drop).is_ok_and(|(_, earlier, _)| earlier.revision > meta.revision)
        {
            let why = "this file is newer than the state of the server that answered, which has no quorum. The file was \
                       kept. To save that server's state too, choose another file name";
            return Err(named(&self.path, invalid(why)));
        }
        fs::rename(&self.partial, &self.path).map_err(|why| named(&self.path, why))?;
        directory::sync_directory(directory::parent(&self.path)).map_err(io::Error::other)?;
        Ok(label)
    }
}

impl Drop for NewBackup {
    fn drop(&mut self) {
        let _renamed = fs::remove_file(&self.partial);
    }
}

/// Removes what earlier attempts to write `path` have left. One that is still running then fails,
/// and replaces nothing.
fn remove_partial_files(path: &Path) {
    for entry in fs::read_dir(directory::parent(path))
        .into_iter()
        .flatten()
        .flatten()
    {
        let found = entry.path();
        let attempt = found.with_extension("");
        if found
            .extension()
            .is_some_and(|extension| extension == "partial")
            && attempt
                .extension()
                .is_some_and(|extension| extension.len() == 16)
            && attempt.file_stem() == path.file_name()
        {
            let _not_ours = fs::remove_file(found);
        }
    }
}

fn named(path: &Path, why: io::Error) -> io::Error {
    io::Error::new(why.kind(), format!("{}: {why}", path.display()))
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

fn damaged(why: impl std::fmt::Display) -> io::Error {
    invalid(format!("the backup is damaged ({why}). Use another backup"))
}

fn newer(what: impl std::fmt::Display) -> io::Error {
    invalid(format!(
        "this version of Tenure cannot read the backup ({what}); use the version that wrote it"
    ))
}

fn read(path: &Path, take: impl FnMut(Record)) -> io::Result<(Label, Meta, BackupDigest)> {
    let read = File::open(path).and_then(|file| {
        let (file, hasher) = (BufReader::new(file), blake3::Hasher::new());
        Frames { file, hasher }.all(take)
    });
    read.map_err(|why| match why.kind() == io::ErrorKind::UnexpectedEof {
        true => named(path, damaged("the file is truncated")),
        false => named(path, why),
    })
}

struct Frames<R> {
    file: R,
    /// Takes each frame that is read.
    hasher: blake3::Hasher,
}

impl<R: Read> Frames<R> {
    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes).map(|()| bytes)
    }

    fn chunk(&mut self, number: u32) -> io::Result<(Kind, Vec<u8>)> {
        let length = u32::from_le_bytes(self.bytes()?);
        if length > FRAME_BYTES_MAX {
            return Err(damaged(format!(
                "chunk {number} has the impossible length of {length} bytes"
            )));
        }
        let mut bytes = vec![0; length as usize];
        self.file.read_exact(&mut bytes)?;
        self.hasher.update(&length.to_le_bytes()).update(&bytes);
        match chunk::decode(&bytes) {
            Ok(chunk) if chunk.number == number => Ok((chunk.kind, chunk.body.to_vec())),
            Ok(chunk) => Err(damaged(format!(
                "chunk {} is in the place of chunk {number}",
                chunk.number
            ))),
            Err(why) => Err(damaged(format!("in chunk {number}, {why}"))),
        }
    }

    fn all(mut self, mut take: impl FnMut(Record)) -> io::Result<(Label, Meta, BackupDigest)> {
        if self.bytes()? != MAGIC {
            return Err(invalid(
                "this file is not a Tenure backup. Use a file that `tenure backup` wrote",
            ));
        }
        match u16::from_le_bytes(self.bytes()?) {
            VERSION => {}
            other => {
                return Err(newer(format!(
                    "it has format version {other} instead of {VERSION}"
                )));
            }
        }
        let label: Label = crate::format::open(&self.chunk(0)?.1).map_err(newer)?;
        self.hasher.reset();
        let meta = Meta::decode(&self.chunk(0)?.1).map_err(newer)?;
        let (mut joiner, mut tally) = (part::Joiner::default(), part::Tally::default());
        for number in 1..u32::MAX {
            let (Kind::Rows, body) = self.chunk(number)? else {
                break;
            };
            for entry in Entries(&body) {
                let (key, value) = entry.map_err(damaged)?;
                let opened = part::open(key, value.unwrap_or_default()).map_err(damaged)?;
                tally.add(opened.crc);
                match joiner.take(key, &opened).map_err(newer)? {
                    Some(Record::Settings(settings))
                        if settings.feature_level > Settings::FEATURE_LEVEL_SUPPORTED =>
                    {
                        return Err(newer(format!(
                            "it has feature level {}",
                            settings.feature_level
                        )));
                    }
                    record => record.into_iter().for_each(&mut take),
                }
            }
        }
        if !joiner.is_done() || (tally.parts, tally.sum) != (meta.parts, meta.sum) {
            return Err(damaged("its contents do not match its header"));
        }
        let digest = label.digest(self.hasher.finalize());
        match self.file.read(&mut [0])? {
            0 => Ok((label, meta, digest)),
            _ => Err(damaged("there is extra data after its end")),
        }
    }
}
