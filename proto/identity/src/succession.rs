//! A key signs the key that replaces it. So a cluster that has lost a renewal need not take the
//! CA's word for the new key.

use std::io;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rcgen::SigningKey;
use tenure_core::access::{Fingerprint, Principal};

use super::{PrivateKey, PublicKey, invalid};

/// The renewals that a certificate proves. Keys are renewed monthly, so this covers a backup that
/// is half a year old.
pub(crate) const SUCCESSIONS_MAX: usize = 6;
const POINT_BYTES: usize = 65;
const URI_START: &str = "tenure:succeeds:";

/// A public key, followed by its signature of the key that has replaced it. The bytes may be
/// anything until they are checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Succession(pub Vec<u8>);

impl Succession {
    /// Declares that `next` replaces `key` as the key of `owner`.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn sign(key: &PrivateKey, owner: &Principal, next: Fingerprint) -> io::Result<Self> {
        let signature = key.0.sign(&statement(owner, next)).map_err(invalid)?;
        Ok(Self([key.public().into_point(), signature].concat()))
    }

    /// The key that has declared `next` its successor. None if the signature is invalid.
    #[must_use]
    pub fn predecessor(&self, owner: &Principal, next: Fingerprint) -> Option<Fingerprint> {
        let (point, signature) = self.0.split_at_checked(POINT_BYTES)?;
        let verifier = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point);
        verifier.verify(&statement(owner, next), signature).ok()?;
        Some(PublicKey::new(point)?.fingerprint())
    }

    pub(crate) fn to_uri(&self) -> String {
        format!("{URI_START}{}", BASE64_URL_SAFE_NO_PAD.encode(&self.0))
    }

    pub(crate) fn from_uri(uri: &str) -> Option<Self> {
        BASE64_URL_SAFE_NO_PAD
            .decode(uri.strip_prefix(URI_START)?)
            .ok()
            .map(Self)
    }
}

fn statement(owner: &Principal, next: Fingerprint) -> Vec<u8> {
    [format!("Tenure's next key of {owner}:").as_bytes(), &next.0].concat()
}
