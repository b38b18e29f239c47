//! A leader signs what agents remember for it, so that a later leader can tell their memory from a
//! lie.

use serde::{Deserialize, Serialize};

/// A leader's signature. Agents cannot check it, and only hand it back. The default is valid for
/// nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Signature(pub [u8; 16]);

pub(crate) fn encoded(value: impl minicbor::Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    minicbor::encode(value, &mut bytes).expect("a vector grows as needed");
    bytes
}
