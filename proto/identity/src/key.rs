//! Keys on the curve P-256.

use std::io;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm};
use tenure_core::access::Fingerprint;
use tokio_rustls::rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};

use super::invalid;

/// The SHA-256 of some bytes.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> Fingerprint {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    Fingerprint(hash)
}

/// A private key. `Debug` does not show it.
#[derive(Clone)]
pub struct PrivateKey(pub(crate) Arc<KeyPair>);

impl PrivateKey {
    /// The key as PKCS #8 DER, for a TLS handshake. Keep the result secret.
    #[must_use]
    pub fn pkcs8(&self) -> PrivatePkcs8KeyDer<'static> {
        self.0.serialize_der().into()
    }

    /// Makes a new key.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
        Ok(Self(Arc::new(pair.map_err(io::Error::other)?)))
    }

    /// All keys in a PEM text. There is at least one.
    ///
    /// # Errors
    /// The text has no key, or one is damaged or of another kind.
    pub fn all_in(pem: &[u8]) -> io::Result<Vec<Self>> {
        let mut keys = Vec::new();
        for der in PrivatePkcs8KeyDer::pem_slice_iter(pem) {
            // The parser's own error may quote a part of the key.
            let der = der.map_err(|_| invalid("it is not valid PEM"))?;
            let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ECDSA_P256_SHA256);
            keys.push(Self(Arc::new(pair.map_err(|_| {
                invalid("the private key is damaged, or is not an ECDSA P-256 key. Put back an intact copy of its file")
            })?)));
        }
        if keys.is_empty() {
            return Err(invalid("it has no private key"));
        }
        Ok(keys)
    }

    /// The key as PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        crate::pem::pem_block("PRIVATE KEY", self.0.serialized_der())
    }

    /// The public key that belongs to this private key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key_raw().to_vec())
    }
}

impl PartialEq for PrivateKey {
    fn eq(&self, other: &Self) -> bool {
        self.public() == other.public()
    }
}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PrivateKey({})", self.public().fingerprint())
    }
}

/// A public key, as an uncompressed point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    /// None unless the bytes have the form of a point. A point that is not on the curve fails in
    /// every handshake.
    #[must_use]
    pub fn new(point: &[u8]) -> Option<Self> {
        (point.len() == 65 && point[0] == 4).then(|| Self(point.to_vec()))
    }

    /// The 65 bytes of the point.
    #[must_use]
    pub fn into_point(self) -> Vec<u8> {
        self.0
    }

    /// The SHA-256 of the key's `SubjectPublicKeyInfo`, which is its encoding in a certificate.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        fingerprint(&self.subject_public_key_info())
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}
