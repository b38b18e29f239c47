//! The key with which machines talk to each other before their cluster exists.

use std::io;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::{encrypted, fill_random};

/// Encrypts and authenticates the messages of one founding.
pub struct FoundingKey(LessSafeKey);

impl FoundingKey {
    /// Only machines with the same secret and the same `terms` get the same key. This blocks the
    /// thread for about a tenth of a second.
    ///
    /// # Errors
    /// The cryptographic library has failed.
    pub fn derive(secret: &str, terms: &str) -> io::Result<Self> {
        let salt = format!("tenure founding 1\n{terms}");
        encrypted::derive(secret, salt.as_bytes()).map(Self)
    }

    /// The message as a text that fits into a header of HTTP.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn seal(&self, mut message: Vec<u8>) -> io::Result<String> {
        let mut nonce = [0; NONCE_LEN];
        fill_random(&mut nonce)?;
        self.0
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut message,
            )
            .map_err(|_| io::Error::other("the message is too long to encrypt"))?;
        Ok(URL_SAFE_NO_PAD.encode([&nonce[..], &message].concat()))
    }

    /// None unless this key has sealed the text.
    #[must_use]
    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        Some(
            self.0
                .open_in_place(nonce, Aad::empty(), rest)
                .ok()?
                .to_vec(),
        )
    }
}
