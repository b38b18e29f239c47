//! The agent's identity: its node's id and incarnation, and the boot of the machine in which that
//! incarnation began.

use serde::{Deserialize, Serialize};
use tenure_core::values::{Incarnation, Member, Millis, NodeId};
use tenure_host::frame::Frame;

use super::envelope::{self, Decoded};
use super::{Directory, StateError};

const FILE: &str = "identity";
const KIND: Frame = Frame {
    magic: *b"TENUREAI",
    version: 1,
};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The agent's identity, in format version 1. Never change its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: String,
    /// The node's name.
    pub(crate) node: String,
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The boot id of the machine when the node joined.
    pub(crate) boot: String,
    /// The longest lease that was granted when the node joined.
    pub(crate) lease: Millis,
}

impl Identity {
    pub(crate) fn member(&self) -> Member {
        Member {
            node: self.id,
            incarnation: self.incarnation,
        }
    }

    /// Reads the identity. None if the node has never joined from this directory.
    ///
    /// # Errors
    /// [`StateError`] if the file is damaged, or belongs to another cluster or node.
    pub(crate) fn read(
        directory: &Directory,
        cluster: &str,
        node: &str,
    ) -> Result<Option<Self>, StateError> {
        let path = directory.file(FILE);
        let Some(bytes) = directory.read(FILE)? else {
            return Ok(None);
        };
        let identity: Self = match envelope::decode(&path, KIND, &bytes)? {
            Decoded::Complete(identity) => identity,
            Decoded::Blank => {
                let why = "it is empty".to_owned();
                return Err(StateError::Damaged { path, why });
            }
        };
        if identity.cluster != cluster {
            return Err(StateError::OtherCluster {
                path,
                found: identity.cluster,
                expected: cluster.to_owned(),
            });
        }
        if identity.node != node {
            return Err(StateError::OtherNode {
                path,
                found: identity.node,
                expected: node.to_owned(),
            });
        }
        Ok(Some(identity))
    }

    /// The identity in the directory `state_dir`, also while an agent runs. None if none can be
    /// read there.
    pub(crate) fn found_in(state_dir: &std::path::Path) -> Option<Self> {
        let path = state_dir.join(FILE);
        match envelope::decode::<Self>(&path, KIND, &tenure_host::secret::read(&path).ok()?) {
            Ok(Decoded::Complete(identity)) => Some(identity),
            Ok(Decoded::Blank) | Err(_) => None,
        }
    }

    /// Writes the identity. It is durable when this returns.
    ///
    /// # Errors
    /// [`StateError::Disk`]. A retry is safe.
    pub(crate) fn write(&self, directory: &Directory) -> Result<(), StateError> {
        let encoded = envelope::encode(KIND, self);
        let bytes = encoded.map_err(|why| StateError::disk("write", &directory.file(FILE), why))?;
        directory.replace(FILE, &bytes)
    }
}

/// The id of the machine's present boot. Each boot has another one.
///
/// # Errors
/// [`StateError::Disk`] if the system does not provide it.
pub(crate) fn boot_id() -> Result<String, StateError> {
    let read = procfs::sys::kernel::random::boot_id().map_err(std::io::Error::other);
    let text = read.map_err(|why| StateError::disk("read", BOOT_ID.as_ref(), why))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn identity() -> Identity {
        Identity {
            cluster: "site-1".to_owned(),
            node: "db-1".to_owned(),
            id: NodeId(3),
            incarnation: Incarnation(2),
            boot: "b".to_owned(),
            lease: Millis(1_000),
        }
    }

    #[test]
    fn golden_identity_of_format_version_1() {
        let bytes = envelope::encode(KIND, &identity()).unwrap();
        let expected = b"TENUREAI\x01\x00Q\x00\x00\x00p\"\x9b\xf0\
            {\"cluster\":\"site-1\",\"node\":\"db-1\",\"id\":3,\"incarnation\":2,\
            \"boot\":\"b\",\"lease\":1000}";
        assert_eq!(
            bytes.escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
    }

    #[test]
    fn only_an_intact_and_matching_identity_is_accepted() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let read = || Identity::read(&directory, "site-1", "db-1");
        assert_eq!(read(), Ok(None));
        identity().write(&directory).unwrap();
        assert_eq!(read(), Ok(Some(identity())));
        let path = directory.file(FILE);
        let other = Identity::read(&directory, "prod-2", "db-1").unwrap_err();
        assert!(
            matches!(&other, StateError::OtherCluster { found, .. } if found == "site-1"),
            "{other}"
        );
        let other = Identity::read(&directory, "site-1", "db-2").unwrap_err();
        assert!(
            matches!(&other, StateError::OtherNode { found, .. } if found == "db-1"),
            "{other}"
        );
        let whole = fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            fs::write(&path, &damaged).unwrap();
            let error = read().unwrap_err();
            let message = matches!(
                error,
                StateError::Damaged { .. } | StateError::UnknownVersion { .. }
            );
            assert!(message, "byte {at}: {error}");
        }
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            let error = read().unwrap_err();
            assert!(
                matches!(error, StateError::Damaged { .. }),
                "{length} bytes: {error}"
            );
        }
    }

    #[test]
    fn the_boot_id_is_stable() {
        let boot = boot_id().unwrap();
        assert_eq!(boot.len(), 36, "{boot}");
        assert_eq!(boot_id().unwrap(), boot);
    }
}
