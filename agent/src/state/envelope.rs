//! The format of every record on disk: JSON in a [`Frame`].

use std::path::Path;

use serde::{Serialize, de::DeserializeOwned};
use tenure_host::frame::{Frame, FrameError};

use super::StateError;

/// A complete record, or an empty slot.
#[derive(Debug)]
pub(super) enum Decoded<T> {
    Complete(T),
    /// Nothing was ever written there.
    Blank,
}

/// The bytes of a record.
pub(super) fn encode(frame: Frame, body: &impl Serialize) -> std::io::Result<Vec<u8>> {
    frame.wrap(&serde_json::to_vec(body)?)
}

/// Reads the record at the beginning of the bytes. Ignores the bytes after it.
pub(super) fn decode<T: DeserializeOwned>(
    path: &Path,
    frame: Frame,
    bytes: &[u8],
) -> Result<Decoded<T>, StateError> {
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(Decoded::Blank);
    }
    let damaged = |why: String| StateError::Damaged {
        path: path.to_owned(),
        why,
    };
    let body = frame.body_of(bytes).map_err(|error| match error {
        FrameError::Foreign(magic) => {
            let (found, expected) = (magic.escape_ascii(), frame.magic.escape_ascii());
            damaged(format!(
                "it begins with \"{found}\" instead of \"{expected}\""
            ))
        }
        FrameError::UnknownVersion(0) => {
            damaged("it has format version 0, which does not exist".to_owned())
        }
        FrameError::UnknownVersion(found) => StateError::UnknownVersion {
            path: path.to_owned(),
            found,
            known: frame.version,
        },
        FrameError::Damaged { what, .. } => damaged(what),
    })?;
    let read = serde_json::from_slice(body);
    let read = read.map_err(|why| damaged(format!("its body cannot be read ({why})")))?;
    Ok(Decoded::Complete(read))
}
