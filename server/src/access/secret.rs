//! The secret with which servers sign grants and backups.
//!
//! It is derived from a CA's key, so it reaches new servers and survives a restore as that key
//! does, and a rotation of the CA replaces it. Only servers check the signatures, so these are
//! keyed BLAKE3 hashes, which cost a leader almost nothing.

use std::sync::Arc;

use tenure_core::records::Signature;
use tenure_core::recovery::LeaderKey;
use tenure_core::state::State;
use tenure_identity::PrivateKey;

use super::Access;

#[derive(Clone, Copy)]
pub(crate) struct ClusterSecret([u8; 32]);

impl ClusterSecret {
    pub(crate) fn of_ca(key: &PrivateKey) -> Self {
        Self(blake3::derive_key(
            "Tenure 2026 secret of a CA",
            key.pkcs8().secret_pkcs8_der(),
        ))
    }

    /// Anybody can compute this, as anybody is an admin of an open cluster. It protects only
    /// against accidents.
    pub(crate) fn of_open_cluster(name: &str) -> Self {
        Self(blake3::derive_key(
            "Tenure 2026 secret of an open cluster",
            name.as_bytes(),
        ))
    }

    pub(crate) fn sign(&self, statement: &[u8]) -> Signature {
        let mut signature = Signature::default();
        let length = signature.0.len();
        signature
            .0
            .copy_from_slice(&blake3::keyed_hash(&self.0, statement).as_bytes()[..length]);
        signature
    }

    pub(crate) fn verify(&self, statement: &[u8], signature: Signature) -> bool {
        // Hashes are compared in constant time, and arrays are not.
        blake3::hash(&self.sign(statement).0) == blake3::hash(&signature.0)
    }

    /// A passphrase for the secrets in a backup.
    pub(crate) fn passphrase(&self) -> String {
        blake3::Hash::from(blake3::derive_key("Tenure 2026 passphrase", &self.0)).to_string()
    }
}

/// Where a server finds its secrets.
pub(crate) enum GrantKey {
    Open(ClusterSecret),
    Secure(Arc<Access>),
}

impl LeaderKey for GrantKey {
    /// During a rotation the oldest CA signs, because the backups from before the rotation have
    /// only that one.
    fn sign(&self, state: &State, statement: &[u8]) -> Signature {
        let secret = match self {
            Self::Open(secret) => Some(*secret),
            Self::Secure(access) => access.keyring.secrets(&state.access().cas).next(),
        };
        secret
            .map(|secret| secret.sign(statement))
            .unwrap_or_default()
    }

    fn verify(&self, state: &State, statement: &[u8], signature: Signature) -> bool {
        let is_signer = |secret: ClusterSecret| secret.verify(statement, signature);
        match self {
            Self::Open(secret) => is_signer(*secret),
            Self::Secure(access) => access.keyring.secrets(&state.access().cas).any(is_signer),
        }
    }
}

impl std::fmt::Debug for GrantKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GrantKey")
    }
}
