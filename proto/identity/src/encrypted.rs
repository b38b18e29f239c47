//! Encrypts secrets with a passphrase: PBKDF2 with SHA-256 (RFC 8018) makes a key for AES-256-GCM.

use std::io;
use std::num::NonZeroU32;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;

use super::{fill_random, invalid};

const SALT_BYTES: usize = 16;
/// The number that OWASP recommends.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();

/// Each salt gives a new key, and each key encrypts once. So a fixed nonce is safe.
fn key(passphrase: &str, salt: &[u8]) -> io::Result<(LessSafeKey, Nonce)> {
    let key = derive(passphrase, salt)?;
    Ok((key, Nonce::assume_unique_for_key([0; 12])))
}

pub(super) fn derive(passphrase: &str, salt: &[u8]) -> io::Result<LessSafeKey> {
    let mut key = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ROUNDS,
        salt,
        passphrase.as_bytes(),
        &mut key,
    );
    let key = UnboundKey::new(&AES_256_GCM, &key)
        .map_err(|_| io::Error::other("cannot derive an AES key from the passphrase"))?;
    Ok(LessSafeKey::new(key))
}

/// Encrypts `secret`. This blocks the thread for about a tenth of a second.
///
/// # Errors
/// The system has no random numbers.
pub fn encrypt(secret: &[u8], passphrase: &str) -> io::Result<Vec<u8>> {
    let (mut salt, mut bytes) = ([0; SALT_BYTES], secret.to_vec());
    fill_random(&mut salt)?;
    let (key, nonce) = key(passphrase, &salt)?;
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
        .map_err(|_| io::Error::other("the secret is too long to encrypt"))?;
    Ok([&salt[..], &bytes].concat())
}

/// Decrypts what [`encrypt`] has returned.
///
/// # Errors
/// The passphrase is wrong, or the bytes are damaged.
pub fn decrypt(encrypted: &[u8], passphrase: &str) -> io::Result<Vec<u8>> {
    let wrong = || invalid("the passphrase is wrong");
    let (salt, bytes) = encrypted.split_at_checked(SALT_BYTES).ok_or_else(wrong)?;
    let ((key, nonce), mut bytes) = (key(passphrase, salt)?, bytes.to_vec());
    let secret = key.open_in_place(nonce, Aad::empty(), &mut bytes);
    Ok(secret.map_err(|_| wrong())?.to_vec())
}
