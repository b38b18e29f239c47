//! The small files of a data directory: bincode in a [`Frame`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_host::frame::{Frame, FrameError, HEAD, VERSION_AT};

use super::sync_directory;
use crate::error::{Damage, DiskError, OpenError};
use crate::files::wait_for_free_file;

/// The longest file of any kind, in bytes. Without this limit a damaged length could ask for any
/// amount of memory.
const MAX_BYTES: usize = 64 << 10;

/// One kind of file.
pub(crate) struct FileKind {
    pub(crate) name: &'static str,
    /// The file's name until it is complete.
    pub(crate) new: &'static str,
    pub(crate) frame: Frame,
}

impl FileKind {
    pub(crate) fn encode(&self, body: &impl Serialize) -> Result<Vec<u8>, io::Error> {
        let body = bincode::serde::encode_to_vec(body, bincode::config::standard())
            .map_err(io::Error::other)?;
        self.frame.wrap(&body)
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
        let body = self.frame.body_of(bytes).map_err(|error| match error {
            FrameError::Foreign(magic) => OpenError::Foreign {
                path: path.to_owned(),
                found: magic.escape_ascii().to_string(),
                expected: self.frame.magic.escape_ascii().to_string(),
            },
            FrameError::UnknownVersion(found) => OpenError::UnknownVersion {
                path: path.to_owned(),
                offset: VERSION_AT as u64,
                found,
                known: self.frame.version,
            },
            FrameError::Damaged { offset, what } => damaged(offset as u64, what),
        })?;
        let config = bincode::config::standard().with_limit::<MAX_BYTES>();
        let (decoded, read) = bincode::serde::decode_from_slice(body, config)
            .map_err(|e| damaged(HEAD as u64, format!("the body cannot be decoded ({e})")))?;
        if HEAD + read != bytes.len() {
            return Err(damaged(
                (HEAD + read) as u64,
                format!("{} bytes are left over", bytes.len() - HEAD - read),
            ));
        }
        Ok(decoded)
    }
}
