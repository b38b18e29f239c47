//! The frame of a small record on disk: `{magic, version, length, crc32c}`, and then the body.

use std::io;

/// The length of all that precedes the body.
pub const HEAD: usize = 18;
/// Where the version begins.
pub const VERSION_AT: usize = 8;
const LENGTH_AT: usize = 10;
const CHECKSUM_AT: usize = 14;

/// The kind of a record, and its format version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame {
    /// The first bytes.
    pub magic: [u8; 8],
    /// The only version that is written and read.
    pub version: u16,
}

/// Why some bytes are no record of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrameError {
    /// They begin with this magic.
    Foreign([u8; 8]),
    /// They have this version.
    UnknownVersion(u16),
    /// They are cut short or changed.
    Damaged {
        /// Where the damage shows.
        offset: usize,
        /// What was found there, and what was expected.
        what: String,
    },
}

impl Frame {
    /// The record with this body.
    ///
    /// # Errors
    /// The body has 4 GiB or more.
    pub fn wrap(self, body: &[u8]) -> io::Result<Vec<u8>> {
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(HEAD + body.len());
        bytes.extend_from_slice(&self.magic);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(body).to_le_bytes());
        bytes.extend_from_slice(body);
        Ok(bytes)
    }

    /// The body of the record at the beginning of the bytes. More bytes may follow it.
    ///
    /// # Errors
    /// [`FrameError`]. A retry cannot help.
    pub fn body_of(self, bytes: &[u8]) -> Result<&[u8], FrameError> {
        let damaged = |offset, what| FrameError::Damaged { offset, what };
        let Some((head, rest)) = bytes.split_first_chunk::<HEAD>() else {
            let length = bytes.len();
            let what = format!("it is truncated to {length} of the {HEAD} bytes of its header");
            return Err(damaged(length, what));
        };
        let magic = field(head, 0);
        if magic != self.magic {
            return Err(FrameError::Foreign(magic));
        }
        let version = u16::from_le_bytes(field(head, VERSION_AT));
        if version != self.version {
            return Err(FrameError::UnknownVersion(version));
        }
        let length = u32::from_le_bytes(field(head, LENGTH_AT));
        let Some(body) = usize::try_from(length).ok().and_then(|end| rest.get(..end)) else {
            let what = format!("its body is truncated to {} of {length} bytes", rest.len());
            return Err(damaged(LENGTH_AT, what));
        };
        let expected = u32::from_le_bytes(field(head, CHECKSUM_AT));
        let found = crc32c::crc32c(body);
        if found != expected {
            let what = format!("its checksum is {found:08x} instead of {expected:08x}");
            return Err(damaged(CHECKSUM_AT, what));
        }
        Ok(body)
    }
}

fn field<const LENGTH: usize>(head: &[u8; HEAD], at: usize) -> [u8; LENGTH] {
    std::array::from_fn(|index| head[at + index])
}
