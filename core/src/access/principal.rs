//! The names of callers and of keys.

use crate::values::{NodeId, ServerId, UserName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name in a certificate. As text it is `server/2`, `node/17` or `user/ann`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum Principal {
    /// A server, or root on its machine.
    #[n(0)] Server(#[n(0)] ServerId),
    /// The agent of a node.
    #[n(1)] Node(#[n(0)] NodeId),
    /// A person or a program.
    #[n(2)] User(#[n(0)] UserName),
}

impl Principal {
    /// The user as which the proxies of a node read their routes.
    ///
    /// # Panics
    /// Never, because every id makes a valid name.
    #[must_use]
    pub fn proxy_of(node: NodeId) -> Self {
        Self::User(
            format!("proxy-of-node-{node}")
                .parse()
                .expect("a valid name"),
        )
    }

    /// Reads the text that `to_string` makes. None for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let found = match text.split_once('/')? {
            ("server", id) => Self::Server(ServerId(id.parse().ok()?)),
            ("node", id) => Self::Node(NodeId(id.parse().ok()?)),
            ("user", name) => Self::User(name.parse().ok()?),
            (_, _) => return None,
        };
        (found.to_string() == text).then_some(found)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(id) => write!(f, "server/{id}"),
            Self::Node(id) => write!(f, "node/{id}"),
            Self::User(name) => write!(f, "user/{name}"),
        }
    }
}

/// The SHA-256 of a public key, or of the secret of a join token. People see its first six bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Fingerprint(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..6]
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
