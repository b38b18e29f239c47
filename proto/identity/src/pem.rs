//! Writes the blocks of a PEM text.

use base64::prelude::{BASE64_STANDARD, Engine};

/// One block of a PEM text.
pub(crate) fn pem_block(label: &str, der: &[u8]) -> String {
    let lines = der
        .chunks(48)
        .map(|line| BASE64_STANDARD.encode(line) + "\n");
    let lines: String = lines.collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
