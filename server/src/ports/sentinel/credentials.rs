//! The password and the certificates of the port. Changed files apply to new connections, without a
//! restart.

use std::fmt::Display;
use std::path::Path;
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

use crate::config::ports::{Sentinel, SentinelTls};

const READ_EVERY: Duration = Duration::from_secs(1);

pub(super) struct SentinelLogin {
    username: String,
    /// The hash of each password. Comparing the passwords themselves would allow a timing attack.
    passwords: Option<Vec<Vec<u8>>>,
    pub(super) tls: Option<TlsAcceptor>,
}

impl SentinelLogin {
    fn read(config: &Sentinel) -> Result<Arc<Self>, String> {
        Ok(Arc::new(Self {
            username: config.username.as_deref().unwrap_or("default").to_owned(),
            passwords: config.password_file.as_deref().map(passwords).transpose()?,
            tls: config.tls.as_ref().map(acceptor).transpose()?,
        }))
    }

    pub(super) fn has_password(&self) -> bool {
        self.passwords.is_some()
    }

    pub(super) fn admit(&self, username: &[u8], password: &[u8]) -> bool {
        let passwords = self.passwords.as_ref();
        passwords.is_none_or(|all| all.contains(&hash(password)))
            && username == self.username.as_bytes()
    }
}

pub(super) struct CredentialFiles {
    config: Sentinel,
    current: Arc<SentinelLogin>,
    read_at: Instant,
}

impl CredentialFiles {
    pub(super) fn read(config: Sentinel) -> Result<Self, String> {
        Ok(Self {
            current: SentinelLogin::read(&config)?,
            config,
            read_at: Instant::now(),
        })
    }

    pub(super) fn current(&mut self) -> Arc<SentinelLogin> {
        if self.read_at.elapsed() >= READ_EVERY {
            self.read_at = Instant::now();
            match SentinelLogin::read(&self.config) {
                Ok(read) => self.current = read,
                Err(why) => tracing::warn!(
                    "{why}; the Sentinel port keeps using the credentials that it read before. Fix the file, and the \
                     server will read it again by itself"
                ),
            }
        }
        self.current.clone()
    }
}

fn hash(password: &[u8]) -> Vec<u8> {
    digest(&SHA256, password).as_ref().to_vec()
}

fn unusable(key: &str, path: &Path, why: &dyn Display) -> String {
    format!("sentinel.{key} = {path:?} cannot be used: {why}")
}

/// Each line is a password. So an old and a new one can both work while the clients change.
fn passwords(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let text = secret::read(path).map_err(|why| unusable("password_file", path, &why))?;
    let text = String::from_utf8_lossy(&text);
    if text.trim().is_empty() {
        return Err(unusable("password_file", path, &"the file is empty"));
    }
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    Ok(lines.map(|line| hash(line.as_bytes())).collect())
}

fn certificates(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    all.map_err(|why| unusable(key, path, &why))
}

fn acceptor(files: &SentinelTls) -> Result<TlsAcceptor, String> {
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
