//! Keys, certificates and join tokens. This crate does the cryptography; the core decides who may
//! do what.
//!
//! Nothing here reads a clock. Certificates are valid from 1970 to 9999, and are verified at a
//! fixed date.

mod certificate;
mod encrypted;
mod file;
mod founding;
mod key;
mod pem;
mod signer;
mod succession;
#[cfg(test)]
mod tests;
mod token;

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};

pub use certificate::{Presented, canonical_host, key_of, names_host};
pub use encrypted::{decrypt, encrypt};
pub use file::CredentialsFile;
pub use founding::FoundingKey;
pub use key::{PrivateKey, PublicKey, fingerprint};
pub use signer::Signer;
pub use succession::Succession;
pub use token::JoinToken;

fn fill_random(bytes: &mut [u8]) -> std::io::Result<()> {
    let filled = SystemRandom::new().fill(bytes);
    filled
        .map_err(|_| std::io::Error::other("the operating system's random number generator failed"))
}

fn invalid(why: impl ToString) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::InvalidData, why.to_string())
}
