//! The file of a backup: a label, and the chunks of a snapshot.
//!
//! ```text
//! file   "TENUREBK", u16 version, frames
//! frame  u32 length, a chunk: first the label, then those of the snapshot
//! ```
//!
//! Each chunk has a number and a checksum, and the snapshot counts its rows. So the reader notices a file that is
//! damaged, cut or mixed with another.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use minicbor::{Decode, Encode};
use tenure_core::{LogIndex, Record, Settings, State, Timestamp};

use crate::format::Meta;
use crate::image::{Entries, part};
use crate::snapshot::chunk::{self, Kind};
use crate::{SnapshotData, SnapshotError, directory};

const MAGIC: [u8; 8] = *b"TENUREBK";
const VERSION: u16 = 1;
/// A wrong length must not take the machine's memory.
const FRAME_BYTES_MAX: u32 = 4 << 20;

/// What a backup says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Label {
    /// The cluster's name.
    #[n(0)] pub cluster: String,
    /// The server that made the backup.
    #[n(1)] pub server: u64,
    /// The backup has every change from before this time. None if the server never had a quorum since its start.
    #[n(2)] pub current_at: Option<Timestamp>,
    /// The keys of the CAs, encrypted. Empty if they were left out.
    #[cbor(with = "minicbor::bytes")]
    #[n(3)] pub keys: Vec<u8>,
}

impl Label {
    /// The bytes of the file of a backup with this label. Must be called inside a tokio runtime.
    pub fn file(
        &self,
        snapshot: SnapshotData,
    ) -> impl Stream<Item = Result<Bytes, SnapshotError>> + Send + Unpin + use<> {
        let frame = |chunk: &[u8]| [&(chunk.len() as u32).to_le_bytes(), chunk].concat();
        let label = chunk::encode(Kind::Meta, 0, &crate::format::encode(self));
        let head = [&MAGIC[..], &VERSION.to_le_bytes(), &frame(&label)].concat();
        let frames = snapshot
            .chunks()
            .map(move |chunk| Ok(frame(&chunk?).into()));
        stream::iter([Ok(head.into())]).chain(frames)
    }
}

/// A backup in memory.
#[derive(Debug)]
pub struct Backup {
    /// Where it is from.
    pub label: Label,
    /// All that it holds.
    pub state: State,
}

impl Backup {
    /// Reads a file, and checks every byte. Blocks the thread.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, is no backup, or is from a newer version. The error names the file.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut state = State::default();
        let (label, meta) = read(path, |record| state.put(record))?;
        state.resume_at(
            LogIndex(meta.applied.map_or(0, |it| it.index)),
            meta.revision,
        );
        Ok(Self { label, state })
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
            && (File::open(path)
                .and_then(|mut it| it.read_exact(&mut start))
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
        let partial = path.with_added_extension("partial");
        let _absent = fs::remove_file(&partial);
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

    /// Syncs the file, reads it back, and lets it replace an earlier backup. `take` gets each record.
    ///
    /// # Errors
    /// As for [`Backup::read`]. An earlier backup stays as it is.
    pub fn finish(self, take: impl FnMut(Record)) -> io::Result<Label> {
        self.file.sync_all().map_err(|why| named(&self.path, why))?;
        let (label, _) = read(&self.partial, take)?;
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

fn read(path: &Path, take: impl FnMut(Record)) -> io::Result<(Label, Meta)> {
    let read = File::open(path).and_then(|file| Frames(BufReader::new(file)).all(take));
    read.map_err(|why| match why.kind() == io::ErrorKind::UnexpectedEof {
        true => named(path, damaged("the file is truncated")),
        false => named(path, why),
    })
}

struct Frames<R>(R);

impl<R: Read> Frames<R> {
    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).map(|()| bytes)
    }

    fn chunk(&mut self, number: u32) -> io::Result<(Kind, Vec<u8>)> {
        let length = u32::from_le_bytes(self.bytes()?);
        if length > FRAME_BYTES_MAX {
            return Err(damaged(format!(
                "chunk {number} has the impossible length of {length} bytes"
            )));
        }
        let mut bytes = vec![0; length as usize];
        self.0.read_exact(&mut bytes)?;
        match chunk::decode(&bytes) {
            Ok(it) if it.number == number => Ok((it.kind, it.body.to_vec())),
            Ok(it) => Err(damaged(format!(
                "chunk {} is in the place of chunk {number}",
                it.number
            ))),
            Err(why) => Err(damaged(format!("in chunk {number}, {why}"))),
        }
    }

    fn all(mut self, mut take: impl FnMut(Record)) -> io::Result<(Label, Meta)> {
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
        let label = crate::format::open(&self.chunk(0)?.1).map_err(newer)?;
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
                    Some(Record::Settings(it))
                        if it.feature_level > Settings::FEATURE_LEVEL_SUPPORTED =>
                    {
                        return Err(newer(format!("it has feature level {}", it.feature_level)));
                    }
                    record => record.into_iter().for_each(&mut take),
                }
            }
        }
        if !joiner.is_done() || (tally.parts, tally.sum) != (meta.parts, meta.sum) {
            return Err(damaged("its contents do not match its header"));
        }
        match self.0.read(&mut [0])? {
            0 => Ok((label, meta)),
            _ => Err(damaged("there is extra data after its end")),
        }
    }
}
