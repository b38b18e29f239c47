//! The identity file: whose directory this is.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tenure_host::frame::Frame;

use super::DirectoryOwner;
use super::file::FileKind;
use crate::error::OpenError;

/// The identity file. Its version applies to the whole directory. Versions 1 and 2 had other
/// commands and rows, and were never published.
pub(super) const FILE: FileKind = FileKind {
    name: "identity",
    new: "identity.new",
    frame: Frame {
        magic: *b"TENUREID",
        version: 3,
    },
};

/// The body of the identity file, format version 3. Frozen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) cluster: String,
    pub(super) server: u64,
    pub(super) directory_id: u128,
}

/// Refuses the identity of another cluster or server.
pub(super) fn check(
    path: &Path,
    found: &Stored,
    expected: &DirectoryOwner,
) -> Result<(), OpenError> {
    if found.cluster != expected.cluster {
        return Err(OpenError::WrongCluster {
            path: path.to_owned(),
            found: found.cluster.clone(),
            expected: expected.cluster.clone(),
        });
    }
    if found.server != expected.server {
        return Err(OpenError::WrongServer {
            path: path.to_owned(),
            found: found.server,
            expected: expected.server,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_identity_of_format_version_3() {
        let body = Stored {
            cluster: "c".into(),
            server: 7,
            directory_id: 1,
        };
        let bytes = FILE.encode(&body).expect("encode");
        let expected = b"TENUREID\x03\x00\x04\x00\x00\x00\x87\x10+\xd1\x01c\x07\x01";
        assert_eq!(
            bytes.escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
    }
}
