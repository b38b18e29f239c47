//! The bytes of log payloads, rows and snapshots: the core's types as CBOR, after a version byte.
//!
//! Decoding uses the core's constructors, so every decoded name and text is valid. Each value has
//! exactly one encoding, because servers compare digests of it.
//!
//! An unknown version, kind or field is an error, and never ignored. Otherwise two versions of
//! Tenure could apply one entry in two ways.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tenure_core::state::Envelope;
use thiserror::Error;

mod key;
mod meta;
mod records;

pub use key::{decode_key, encode_key};
pub use meta::{Meta, Pending};
pub use records::{decode_record, encode_record};

/// The format version that this program writes and reads. Versions 1 to 3 were never published.
pub const VERSION: u8 = 4;

/// Bytes that cannot be understood. A retry does not help.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FormatError {
    /// There are no bytes.
    #[error("it is empty")]
    Empty,
    /// A version of Tenure that this program does not know wrote the bytes.
    #[error(
        "it has format version {found}, but this version of Tenure reads only {known}. Start this server with \
         the version of Tenure that the other servers run"
    )]
    UnknownVersion {
        /// The version found.
        found: u8,
        /// The version that this program reads.
        known: u8,
    },
    /// A command, or a value in it, of a kind that this program does not know.
    #[error(
        "it has a kind of command or value that this program does not know ({0}), and a log entry cannot be \
         skipped. Start this server with the version of Tenure that the other servers run"
    )]
    UnknownKind(String),
    /// A command that finalizes an upgrade to this feature level, which this program does not
    /// support.
    #[error(
        "it finalizes an upgrade to feature level {0}, for which this version of Tenure is too old. Install the newer \
         version again"
    )]
    UnknownLevel(u32),
    /// A record of a kind that this program does not know.
    #[error("it is a record of kind {0}, which this version of Tenure does not know")]
    UnknownRecord(u8),
    /// The bytes have fields that this program does not know, or Tenure did not write them.
    #[error(
        "it has fields that this program does not know, or Tenure did not write it. Start this server with \
         the version of Tenure that the other servers run"
    )]
    UnknownFields,
    /// The bytes are not the expected CBOR, or a name or text in them is invalid.
    #[error("it cannot be decoded ({0})")]
    Malformed(String),
    /// A required field is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A number matches no known value.
    #[error("unknown {what}: {number}")]
    UnknownValue {
        /// The kind of value that was expected.
        what: &'static str,
        /// The unknown number.
        number: i64,
    },
    /// A value breaks a rule of its type.
    #[error("{what} is not valid ({why})")]
    Invalid {
        /// The kind of value that is invalid.
        what: &'static str,
        /// The rule that the value breaks.
        why: String,
    },
}

impl FormatError {
    fn invalid(what: &'static str, why: impl ToString) -> Self {
        Self::Invalid {
            what,
            why: why.to_string(),
        }
    }
}

/// Encodes the payload of a log entry.
///
/// A batch inside a batch is stored without its content. `apply` rejects it whatever it holds, and
/// unbounded nesting could not be decoded.
#[must_use]
pub fn encode_command(envelope: &Envelope) -> Bytes {
    encode(envelope).into()
}

/// Reads the payload of a log entry.
///
/// # Errors
/// [`FormatError`] says what is wrong; the caller must stop rather than skip the entry.
pub fn decode_command(bytes: &[u8]) -> Result<Envelope, FormatError> {
    open(bytes)
}

/// Decodes a command that this program can apply with the same result as every other server.
///
/// An old program would reject the finalize of a newer one. After its next checkpoint, not even the
/// newer program would apply that entry, and the server would differ from the others for good.
pub(crate) fn decode_applicable(bytes: &[u8]) -> Result<Envelope, FormatError> {
    let envelope = decode_command(bytes)?;
    match envelope.command.raised_level() {
        Some(level) if level > tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED => {
            Err(FormatError::UnknownLevel(level))
        }
        Some(_) | None => Ok(envelope),
    }
}

/// Encodes a value after its version byte.
pub(crate) fn encode(value: &impl Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.push(VERSION);
    minicbor::encode(value, &mut bytes).expect("a vector grows as needed");
    bytes
}

/// Reads a value after its version byte.
pub(crate) fn open<'b, T: Encode<()> + Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, FormatError> {
    let (version, body) = bytes.split_first().ok_or(FormatError::Empty)?;
    if *version != VERSION {
        return Err(FormatError::UnknownVersion {
            found: *version,
            known: VERSION,
        });
    }
    let value = minicbor::decode(body).map_err(|error| {
        if error.is_unknown_variant() {
            FormatError::UnknownKind(error.to_string())
        } else {
            FormatError::Malformed(error.to_string())
        }
    })?;
    // minicbor skips unknown fields and accepts sets in any order. Encoding the value again reveals
    // both.
    if encode(&value) == bytes {
        Ok(value)
    } else {
        Err(FormatError::UnknownFields)
    }
}
