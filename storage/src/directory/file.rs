//! The small files of a data directory: `{magic, version, length, crc32c}` and a bincode body.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::sync_directory;
use crate::error::{Damage, DiskError, OpenError};
use crate::files::wait_for_free_file;

/// Magic, version, length and checksum of the body.
const HEAD: usize = 18;
/// The longest file of any kind, in bytes. Without this limit a damaged length could ask for any
/// amount of memory.
const MAX_BYTES: usize = 64 << 10;

/// One kind of file.
pub(crate) struct FileKind {
    pub(crate) name: &'static str,
    /// The file's name until it is complete.
    pub(crate) new: &'static str,
    pub(crate) magic: [u8; 8],
    pub(crate) version: u16,
}

impl FileKind {
    pub(crate) fn encode(&self, body: &impl Serialize) -> Result<Vec<u8>, io::Error> {
        let body = bincode::serde::encode_to_vec(body, bincode::config::standard())
            .map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(HEAD + body.len());
        bytes.extend_from_slice(&self.magic);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        Ok(bytes)
    }

    /// Writes the file into `directory`. The file is complete and durable when this returns. `body`
    /// gets the new file before anything is written to it.
    pub(crate) fn write<T: Serialize>(
        &self,
        directory: &Path,
        body: impl FnOnce(&File) -> Result<T, io::Error>,
    ) -> Result<T, DiskError> {
        let new = directory.join(self.new);
        let write = || {
            // An interrupted write may have left a file that belongs to another user.
            match fs::remove_file(&new) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                Ok(()) | Err(_) => {}
            }
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(0o600);
            let mut file = wait_for_free_file(|| options.open(&new))?;
            let body = body(&file)?;
            file.write_all(&self.encode(&body)?)?;
            file.sync_all()?;
            fs::rename(&new, directory.join(self.name))?;
            Ok(body)
        };
        let body = write().map_err(|e| DiskError::new("write", &new, e))?;
        sync_directory(directory)?;
        Ok(body)
    }

    /// Reads the file; `None` when there is none.
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        directory: &Path,
    ) -> Result<Option<T>, OpenError> {
        let path = directory.join(self.name);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(DiskError::new("open", &path, e).into()),
        };
        let mut bytes = Vec::new();
        file.take(MAX_BYTES as u64)
            .read_to_end(&mut bytes)
            .map_err(|e| DiskError::new("read", &path, e))?;
        self.decode(&path, &bytes).map(Some)
    }

    fn decode<T: DeserializeOwned>(&self, path: &Path, bytes: &[u8]) -> Result<T, OpenError> {
        let damaged = |offset, what: String| OpenError::Damaged(Damage::new(path, offset, what));
        let Some((head, body)) = bytes.split_at_checked(HEAD) else {
            let length = bytes.len();
            return Err(damaged(
                length as u64,
                format!("the file ends after {length} bytes, but its header needs {HEAD}"),
            ));
        };
        if head[..8] != self.magic {
            return Err(OpenError::Foreign {
                path: path.to_owned(),
                found: head[..8].escape_ascii().to_string(),
                expected: self.magic.escape_ascii().to_string(),
            });
        }
        let version = u16::from_le_bytes([head[8], head[9]]);
        if version != self.version {
            return Err(OpenError::UnknownVersion {
                path: path.to_owned(),
                offset: 8,
                found: version,
                known: self.version,
            });
        }
        let length = u32::from_le_bytes([head[10], head[11], head[12], head[13]]);
        if length as usize != body.len() {
            return Err(damaged(
                10,
                format!("the body should have {length} bytes and has {}", body.len()),
            ));
        }
        let expected = u32::from_le_bytes([head[14], head[15], head[16], head[17]]);
        let found = crc32c::crc32c(body);
        if found != expected {
            return Err(damaged(
                14,
                format!("the checksum is {found:08x} instead of {expected:08x}"),
            ));
        }
        let config = bincode::config::standard().with_limit::<MAX_BYTES>();
        let (decoded, read) = bincode::serde::decode_from_slice(body, config)
            .map_err(|e| damaged(HEAD as u64, format!("the body cannot be decoded ({e})")))?;
        if read != body.len() {
            return Err(damaged(
                (HEAD + read) as u64,
                format!("{} bytes are left over", body.len() - read),
            ));
        }
        Ok(decoded)
    }
}
