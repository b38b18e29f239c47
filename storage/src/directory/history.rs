//! The history of a data directory: each start of its server, and where the log ended then.
//!
//! A server on an older copy of its directory has forgotten votes and entries that others rely on.
//! Together with one other server it could elect a leader that lacks acknowledged changes. Two
//! checks find such a directory:
//!
//! - The file `past` records its own place on the disk: its inode, and when that was created. A
//!   copy has another place. This check needs no other server.
//! - Other servers remember the log position that they have seen of this server ([`Reached`]). A
//!   directory that does not contain that position is older. This check also finds a machine that
//!   was restored from a snapshot.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_host::frame::Frame;

use super::{DataDirectory, file::FileKind, random_id};
use crate::error::{DiskError, OpenError};

pub(super) const FILE: FileKind = FileKind {
    name: "past",
    new: "past.new",
    frame: Frame {
        magic: *b"TENUREPA",
        version: 1,
    },
};

/// Number of starts that are kept, so that the file stays small.
const STARTS_MAX: usize = 1_000;

/// A position in the history of a server's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The random id of the server's start.
    pub start: u64,
    /// The last durable batch of its log.
    pub batch: u64,
}

/// The last log position that this server has seen of another server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The id of the other server's data directory.
    pub directory_id: u128,
    /// The other server's log position.
    pub reached: Reached,
}

/// Where a file lies on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Place {
    inode: u64,
    /// When the inode was created, in nanoseconds since 1970. Some file systems do not record that.
    made: Option<u64>,
}

impl Place {
    fn of(file: &Metadata) -> Place {
        let made = file.created().ok();
        let made = made.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        Place {
            inode: file.ino(),
            made: made.and_then(|at| u64::try_from(at.as_nanos()).ok()),
        }
    }

    /// Whether both are the same place. True when neither has a creation time.
    ///
    /// Some file systems renumber their inodes at each mount. If their numbers counted there, no
    /// server would start after a reboot. Only the other servers can find a copy on such a file
    /// system.
    fn is(self, other: Place) -> bool {
        match (self.made, other.made) {
            (Some(made), Some(other)) => made == other,
            (Some(_), None) | (None, Some(_)) => self.inode == other.inode,
            (None, None) => true,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    id: u64,
    /// The last batch of the log before this start.
    after: u64,
}

/// The body of the file, format version 1.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Stored {
    place: Place,
    /// Oldest first.
    starts: Vec<Start>,
    /// Whether there were earlier starts, which are not kept any more.
    had_more: bool,
    /// Why the directory must not be used: another server has seen a later position of this one.
    outdated: Option<String>,
    /// The log positions that were seen of other servers.
    others: BTreeMap<u64, Seen>,
}

/// The history of an open data directory.
#[derive(Debug)]
pub struct DirectoryHistory {
    directory: PathBuf,
    starts: Vec<Start>,
    had_more: bool,
    /// The content of the file. Locked while it is written, so code that must be fast does not use
    /// it.
    file: Mutex<Stored>,
}

impl DirectoryHistory {
    /// Reads the history of a directory.
    ///
    /// # Errors
    /// [`OpenError::Copied`] and [`OpenError::Outdated`] for a directory that must not be used.
    pub fn open(directory: &DataDirectory) -> Result<DirectoryHistory, OpenError> {
        let path = directory.path();
        let stored: Stored = FILE.read(path)?.unwrap_or_default();
        let server = directory.identity().server;
        if let Some(why) = stored.outdated {
            let path = path.to_owned();
            return Err(OpenError::Outdated { path, server, why });
        }
        if !stored.starts.is_empty() && !stored.place.is(place(path)?) {
            let path = path.to_owned();
            return Err(OpenError::Copied { path, server });
        }
        Ok(DirectoryHistory {
            directory: path.to_owned(),
            starts: stored.starts.clone(),
            had_more: stored.had_more,
            file: Mutex::new(stored),
        })
    }

    /// Records that the server starts. `batch` is the last batch of its log. Durable when this
    /// returns.
    ///
    /// # Errors
    /// An error of the disk; a retry is safe.
    pub fn begin(&mut self, batch: u64) -> Result<(), OpenError> {
        let id = random_id(&self.directory)? as u64;
        self.starts.push(Start { id, after: batch });
        if self.starts.len() > STARTS_MAX {
            self.starts.remove(0);
            self.had_more = true;
        }
        let (starts, had_more) = (self.starts.clone(), self.had_more);
        self.change(|stored| {
            stored.starts = starts;
            stored.had_more = had_more;
        })
    }

    /// The server's log position when the last durable batch is `batch`.
    pub fn reached(&self, batch: u64) -> Reached {
        let start = self.starts.last().map_or(0, |start| start.id);
        Reached { start, batch }
    }

    /// Whether this log, up to `batch`, contains the position `moment`. An older directory does not
    /// contain it.
    pub fn contains(&self, moment: Reached, batch: u64) -> bool {
        let starts = &self.starts;
        match starts.iter().position(|start| start.id == moment.start) {
            Some(at) => {
                let end = starts.get(at + 1).map_or(batch, |next| next.after);
                moment.batch <= end
            }
            None => {
                let first = starts.first().map_or(0, |start| start.after);
                self.had_more && moment.batch <= first
            }
        }
    }

    /// Marks the directory as older than what another server has seen. No server starts with it
    /// again.
    ///
    /// # Errors
    /// An error of the disk. The directory is not marked then.
    pub fn outdate(&self, why: &str) -> Result<(), OpenError> {
        self.change(|stored| stored.outdated = Some(why.to_owned()))
    }

    /// The log positions of other servers, as last written. May wait for the disk.
    pub fn others(&self) -> BTreeMap<u64, Seen> {
        self.file.lock().others.clone()
    }

    /// Writes the log positions of other servers. Durable when this returns.
    ///
    /// # Errors
    /// An error of the disk; a retry is safe.
    pub fn keep_others(&self, others: BTreeMap<u64, Seen>) -> Result<(), OpenError> {
        if self.file.lock().others == others {
            return Ok(());
        }
        self.change(|stored| stored.others = others)
    }

    fn change(&self, change: impl FnOnce(&mut Stored)) -> Result<(), OpenError> {
        let mut stored = self.file.lock();
        let mut next = stored.clone();
        change(&mut next);
        save(&self.directory, &mut next)?;
        *stored = next;
        Ok(())
    }
}

/// Every save creates a new file. So the check also finds an old `past` that was copied over the
/// current one.
fn save(directory: &Path, stored: &mut Stored) -> Result<(), OpenError> {
    let body = |file: &fs::File| {
        stored.place = Place::of(&file.metadata()?);
        Ok::<_, io::Error>(stored.clone())
    };
    FILE.write(directory, body)?;
    Ok(())
}

fn place(directory: &Path) -> Result<Place, OpenError> {
    let path = directory.join(FILE.name);
    let file = fs::metadata(&path).map_err(|e| DiskError::new("read", &path, e))?;
    Ok(Place::of(&file))
}

/// Accepts a directory that was moved after its last stop. The server must not run.
///
/// # Errors
/// An error of the disk, or a damaged file; a retry is safe.
pub fn accept_directory(directory: &Path) -> Result<(), OpenError> {
    let Some(mut stored) = FILE.read::<Stored>(directory)? else {
        return Ok(());
    };
    stored.outdated = None;
    save(directory, &mut stored)
}

#[cfg(test)]
mod tests;
