//! TLS connections to an instance: which certificates the agent trusts, and which one it shows.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use serde::Deserialize;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::super::ConfigError;
use crate::driver::settings::read;
use crate::lock;

/// The table `tls` as the operator writes it. Files are PEM.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsSettings {
    /// The certificates of the authorities that the agent trusts.
    ca_file: PathBuf,
    /// The agent's own certificate, where the instance asks for one.
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    /// The name that an instance's certificate must have. By default the host of the endpoint.
    server_name: Option<String>,
}

/// The settings of TLS, and the connector made from them.
#[derive(Clone)]
pub(super) struct Tls {
    settings: TlsSettings,
    /// All clones share this. When one of them reads changed files, all use the new ones.
    loaded: Arc<Mutex<Loaded>>,
    pub(super) server_name: Option<ServerName<'static>>,
}

struct Loaded {
    connector: TlsConnector,
    /// A digest of the files.
    files: u64,
}

/// A digest of the files. A file that cannot be read counts as empty.
fn digest(settings: &TlsSettings) -> u64 {
    let mut digest = tenure_core::Digest::new();
    let files = [&settings.cert_file, &settings.key_file]
        .into_iter()
        .flatten();
    for path in files.chain([&settings.ca_file]) {
        digest.update(&std::fs::read(path).unwrap_or_default());
    }
    digest.value()
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tls({:?})", self.server_name)
    }
}

fn refused(key: &str, value: &Path, why: impl std::fmt::Display) -> ConfigError {
    let value = value.display().to_string();
    ConfigError(format!("tls.{key} = {value:?} cannot be used: {why}"))
}

impl Tls {
    /// Reads the files.
    pub(super) fn load(settings: TlsSettings) -> Result<Self, ConfigError> {
        let name = settings.server_name.clone().map(|name| {
            ServerName::try_from(name.clone()).map_err(|_| {
                ConfigError(format!(
                    "tls.server_name = {name:?} is neither a host name nor an IP address"
                ))
            })
        });
        let files = digest(&settings);
        let connector = Self::connector_of(&settings)?;
        Ok(Self {
            settings,
            loaded: Arc::new(Mutex::new(Loaded { connector, files })),
            server_name: name.transpose()?,
        })
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        lock(&self.loaded)
    }

    pub(super) fn connector(&self) -> TlsConnector {
        self.loaded().connector.clone()
    }

    /// Reads the files again after a refused certificate. True if they have changed, so that a retry can
    /// help.
    pub(super) fn has_changed(&self) -> bool {
        let files = digest(&self.settings);
        if files == self.loaded().files {
            return false;
        }
        match Self::connector_of(&self.settings) {
            Ok(connector) => {
                *self.loaded() = Loaded { connector, files };
                true
            }
            Err(why) => {
                tracing::warn!(%why, "changed certificates cannot be used");
                false
            }
        }
    }

    fn connector_of(settings: &TlsSettings) -> Result<TlsConnector, ConfigError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates("ca_file", &settings.ca_file)? {
            roots
                .add(certificate)
                .map_err(|error| refused("ca_file", &settings.ca_file, error))?;
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| refused("ca_file", &settings.ca_file, error))?
            .with_root_certificates(roots);
        let config = match (&settings.cert_file, &settings.key_file) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => {
                let text = read("tls.key_file", key)?;
                let secret = PrivateKeyDer::from_pem_slice(&text)
                    .map_err(|error| refused("key_file", key, error))?;
                builder
                    .with_client_auth_cert(certificates("cert_file", cert)?, secret)
                    .map_err(|error| refused("cert_file", cert, error))?
            }
            (Some(_), None) => return Err(lonely("cert_file", "key_file")),
            (None, Some(_)) => return Err(lonely("key_file", "cert_file")),
        };
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

fn lonely(assigned: &str, missing: &str) -> ConfigError {
    ConfigError(format!(
        "tls.{assigned} is set without tls.{missing}: set both or neither"
    ))
}

fn certificates(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let text = read(&format!("tls.{key}"), path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.map_err(|error| refused(key, path, error))?;
    if found.is_empty() {
        return Err(refused(key, path, "it holds no certificate in PEM"));
    }
    Ok(found)
}
