//! The file of an identity. It is PEM, so curl and other programs take it as certificate and key.

use std::io;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use tenure_core::values::Endpoint;
use tenure_host::secret;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{Presented, PrivateKey, invalid};
use crate::pem::pem_block;

const FIRST_LINE: &str = "# Tenure credentials file, version 2. Keep this file secret.\n";
const SERVER: &str = "# server ";
const CA: &str = "# CA ";

/// Everything that a server, node or user needs to connect.
#[derive(Debug, Clone, PartialEq)]
pub struct CredentialsFile {
    /// The identity's private key.
    pub key: PrivateKey,
    /// The identity's certificate, then the endorsements of the CAs. All are DER.
    pub chain: Vec<Vec<u8>>,
    /// The certificates of the trusted CAs.
    pub cas: Vec<Vec<u8>>,
    /// The API addresses of the servers.
    pub servers: Vec<Endpoint>,
}

impl CredentialsFile {
    /// The claims of this file's certificate.
    ///
    /// # Errors
    /// The parts do not fit together.
    pub fn own(&self) -> io::Result<Presented> {
        let own = Presented::of(&self.chain, &self.cas);
        let own = own.filter(|own| own.key == self.key.public().fingerprint());
        let own = own.filter(|_| !self.cas.is_empty());
        own.ok_or_else(|| {
            invalid(
                "the credentials file has no CA certificate, or no certificate that matches its private key. Put back \
                 an intact copy, or if there is none, join again with a new join token",
            )
        })
    }

    /// Reads the text of a file.
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn parse(bytes: &[u8]) -> io::Result<Self> {
        let text = str::from_utf8(bytes)
            .ok()
            .filter(|text| text.starts_with(FIRST_LINE));
        let text = text.ok_or_else(|| {
            invalid("this is not a credentials file that this version of Tenure can read. `tenure join` creates one")
        })?;
        let after = |start: &'static str| {
            text.lines()
                .filter_map(move |line| line.strip_prefix(start))
        };
        let chain = CertificateDer::pem_slice_iter(bytes).map(|der| der.map(|der| der.to_vec()));
        let cas = after(CA).map(|ca| BASE64_STANDARD.decode(ca));
        let file = Self {
            key: PrivateKey::all_in(bytes)?.remove(0),
            chain: chain.collect::<Result<_, _>>().map_err(invalid)?,
            cas: cas.collect::<Result<_, _>>().map_err(invalid)?,
            servers: after(SERVER)
                .map(Endpoint::new)
                .collect::<Result<_, _>>()
                .map_err(invalid)?,
        };
        file.own()?;
        Ok(file)
    }

    /// The text of the file. It lists the CAs in comments, or other programs would send them in the
    /// chain.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = FIRST_LINE.to_owned();
        text.extend(
            self.servers
                .iter()
                .map(|server| format!("{SERVER}{server}\n")),
        );
        let cas = self.cas.iter().map(|ca| BASE64_STANDARD.encode(ca));
        text.extend(cas.map(|ca| format!("{CA}{ca}\n")));
        text + &pem(&self.chain) + &self.key.pem()
    }

    /// The trusted CAs as PEM, for other programs. They are no secret.
    #[must_use]
    pub fn cas_pem(&self) -> String {
        pem(&self.cas)
    }

    /// The same identity, but it trusts only the CAs in a text that [`Self::cas_pem`] has returned.
    ///
    /// # Errors
    /// The text is damaged.
    pub fn trusting(self, cas_pem: &str) -> io::Result<Self> {
        let cas = CertificateDer::pem_slice_iter(cas_pem.as_bytes());
        let cas = cas.map(|der| der.map(|der| der.to_vec()));
        Ok(Self {
            cas: cas.collect::<Result<_, _>>().map_err(invalid)?,
            ..self
        })
    }

    /// Reads a file.
    ///
    /// # Errors
    /// The file is missing, damaged, or open to other users. The error names it.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::parse(&secret::read(path)?).map_err(|error| secret::named(path, &error))
    }

    /// Replaces a file.
    ///
    /// # Errors
    /// The parts do not match, or the disk fails. Then the old file stays.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        self.own()?;
        secret::write(path, self.text().as_bytes())
    }
}

fn pem(certificates: &[Vec<u8>]) -> String {
    certificates
        .iter()
        .map(|der| pem_block("CERTIFICATE", der))
        .collect()
}
