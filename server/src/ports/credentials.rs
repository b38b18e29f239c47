//! The secrets and the certificates of a port. Changed files apply to new connections, without a
//! restart.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use tenure_host::secret;
use tenure_proto::net::crypto_provider;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::config::ports::PortTls;

const READ_EVERY: Duration = Duration::from_secs(1);

/// The files that a port's table names.
pub(super) struct Sources {
    /// The name of the table, such as `sentinel`.
    pub(super) table: &'static str,
    /// The key of `secrets_file` in that table.
    pub(super) key: &'static str,
    pub(super) secrets_file: Option<PathBuf>,
    /// The secret in one line of that file.
    pub(super) secret_in: fn(&str) -> &str,
    pub(super) tls: Option<PortTls>,
}

/// The contents of those files.
pub(super) struct PortLogin {
    /// The hash of each secret. Comparing the secrets themselves would allow a timing attack.
    secrets: Option<Vec<Vec<u8>>>,
    pub(super) tls: Option<TlsAcceptor>,
}

impl PortLogin {
    fn read(sources: &Sources) -> Result<Arc<Self>, String> {
        let in_table = |why: String| format!("{}.{why}", sources.table);
        let secrets = sources
            .secrets_file
            .as_deref()
            .map(|path| secrets(sources, path));
        Ok(Arc::new(Self {
            secrets: secrets.transpose().map_err(in_table)?,
            tls: sources
                .tls
                .as_ref()
                .map(acceptor)
                .transpose()
                .map_err(in_table)?,
        }))
    }

    pub(super) fn has_secret(&self) -> bool {
        self.secrets.is_some()
    }

    pub(super) fn admits(&self, secret: &[u8]) -> bool {
        let all = self.secrets.as_ref();
        all.is_none_or(|all| all.contains(&hash(secret)))
    }
}

pub(super) struct CredentialFiles {
    sources: Sources,
    current: Arc<PortLogin>,
    read_at: Instant,
}

impl CredentialFiles {
    pub(super) fn read(sources: Sources) -> Result<Self, String> {
        Ok(Self {
            current: PortLogin::read(&sources)?,
            sources,
            read_at: Instant::now(),
        })
    }

    pub(super) fn current(&mut self) -> Arc<PortLogin> {
        if self.read_at.elapsed() >= READ_EVERY {
            self.read_at = Instant::now();
            match PortLogin::read(&self.sources) {
                Ok(read) => self.current = read,
                Err(why) => tracing::warn!(
                    "{why}; the port keeps using the credentials that it read before. Fix the file, and the \
                     server will read it again by itself"
                ),
            }
        }
        self.current.clone()
    }
}

fn hash(secret: &[u8]) -> Vec<u8> {
    digest(&SHA256, secret).as_ref().to_vec()
}

fn unusable(key: &str, path: &Path, why: &dyn Display) -> String {
    format!("{key} = {path:?} cannot be used: {why}")
}

/// Each line is a secret. So an old and a new one can both work while the clients change.
fn secrets(sources: &Sources, path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let text = secret::read(path).map_err(|why| unusable(sources.key, path, &why))?;
    let text = String::from_utf8_lossy(&text);
    if text.trim().is_empty() {
        return Err(unusable(sources.key, path, &"the file is empty"));
    }
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .filter(|line| !line.trim().is_empty());
    Ok(lines
        .map(|line| hash((sources.secret_in)(line).as_bytes()))
        .collect())
}

fn certificates(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    all.map_err(|why| unusable(key, path, &why))
}

fn acceptor(files: &PortTls) -> Result<TlsAcceptor, String> {
    let provider = Arc::new(crypto_provider());
    let clients = match &files.ca_file {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates("tls.ca_file", path)?);
            let verifier =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
            verifier
                .build()
                .map_err(|why| unusable("tls.ca_file", path, &why))?
        }
    };
    let chain = certificates("tls.cert_file", &files.cert_file)?;
    let key = secret::read(&files.key_file)
        .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem).map_err(std::io::Error::other))
        .map_err(|why| unusable("tls.key_file", &files.key_file, &why))?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder
                .with_client_cert_verifier(clients)
                .with_single_cert(chain, key)
        })
        .map_err(|why| unusable("tls.cert_file", &files.cert_file, &why))?;
    Ok(Arc::new(config).into())
}
