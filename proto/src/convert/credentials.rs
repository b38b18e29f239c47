//! Credentials files from the certificates that a server sends.

use tenure_core::values::Endpoint;
use tenure_identity::{CredentialsFile, PrivateKey};

use crate::v1;

impl v1::Issued {
    /// Builds the credentials file from this certificate and the key that a server has issued it
    /// for.
    #[must_use]
    pub fn into_file(self, key: PrivateKey) -> CredentialsFile {
        let file = CredentialsFile {
            key,
            chain: self.chain.into_iter().map(Into::into).collect(),
            cas: Vec::new(),
            servers: Vec::new(),
        };
        self.trust.unwrap_or_default().applied_to(file)
    }
}

impl v1::Trust {
    /// The identity of `file` with these CAs and servers.
    #[must_use]
    pub fn applied_to(self, file: CredentialsFile) -> CredentialsFile {
        let servers = self
            .servers
            .iter()
            .filter_map(|server| Endpoint::new(server).ok());
        CredentialsFile {
            servers: servers.collect(),
            cas: self.cas.into_iter().map(Into::into).collect(),
            ..file
        }
    }
}
