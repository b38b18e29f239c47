//! The join token that `tenure invite` prints and `tenure join` takes.

use std::io;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use tenure_core::access::{AccessRole, Fingerprint};
use tenure_core::values::{Endpoint, NodeName};

use super::{fingerprint, invalid};

const START: &str = "tenure1-";
/// The length of the checksum in bytes. The checksum detects a miscopied line before a server
/// refuses it.
const SUM: usize = 3;

/// The content of a join token. It is a secret, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The role of the new identity. It tells `tenure join` which files to write; the cluster does
    /// not ask for it.
    pub role: AccessRole,
    /// Whether the join token names its node or user.
    pub named: bool,
    /// The random bytes that the joining side presents to the cluster.
    pub secret: [u8; 16],
    /// The first half of the hash of the CA's key. Only a server of that CA gets the secret.
    pub pin: [u8; 16],
    /// The API addresses of some servers.
    pub servers: Vec<Endpoint>,
    /// The node whose place the machine of a new server takes. It only tells `tenure join` what to
    /// do, because a server is an admin anyway.
    pub successor_of: Option<NodeName>,
}

impl JoinToken {
    /// Creates a join token with a new secret.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(
        role: AccessRole,
        named: bool,
        ca: Fingerprint,
        servers: Vec<Endpoint>,
    ) -> io::Result<Self> {
        let (mut secret, mut pin) = ([0; 16], [0; 16]);
        super::fill_random(&mut secret)?;
        pin.copy_from_slice(&ca.0[..16]);
        Ok(Self {
            role,
            named,
            secret,
            pin,
            servers,
            successor_of: None,
        })
    }

    /// Whether this is a token of the CA with that certificate, which is given as DER.
    #[must_use]
    pub fn is_of_ca(&self, certificate: &[u8]) -> bool {
        super::key_of(certificate).is_some_and(|key| key.0.starts_with(&self.pin))
    }

    /// The join token as one line of text, for `tenure join`.
    #[must_use]
    pub fn text(&self) -> String {
        let mut servers = tenure_core::values::grammar::join(&self.servers, ",");
        servers.extend(self.successor_of.iter().map(|node| format!("/{node}")));
        let kind = [self.role as u8, self.named.into()];
        let mut bytes = [&kind[..], &self.secret, &self.pin, servers.as_bytes()].concat();
        let sum = fingerprint(&bytes);
        bytes.extend(&sum.0[..SUM]);
        START.to_owned() + &BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Parses a join token.
    ///
    /// # Errors
    /// The text is not a join token, or was miscopied. The error does not quote the text.
    pub fn parse(text: &str) -> io::Result<Self> {
        let Some(rest) = text.trim().strip_prefix(START) else {
            return Err(invalid(format!(
                "this is not a join token, because a join token begins with {START}. Run `tenure invite` to \
                 get one"
            )));
        };
        Self::decode(rest).ok_or_else(|| {
            invalid("the join token was truncated or miscopied. Copy the whole token again")
        })
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (body, sum) = bytes.split_last_chunk::<SUM>()?;
        let ([role, named], rest) = body.split_first_chunk()?;
        let (secret, rest) = rest.split_first_chunk()?;
        let (pin, servers) = rest.split_first_chunk()?;
        let mut parts = str::from_utf8(servers).ok()?.splitn(2, '/');
        let servers = parts.next()?.split(',').map(Endpoint::new);
        let token = Self {
            role: AccessRole::ALL
                .into_iter()
                .find(|candidate| *candidate as u8 == *role)?,
            named: *named != 0,
            secret: *secret,
            pin: *pin,
            servers: servers.collect::<Result<_, _>>().ok()?,
            successor_of: parts.next().map(NodeName::new).transpose().ok()?,
        };
        fingerprint(body).0.starts_with(sum).then_some(token)
    }
}
