//! TLS connections to an instance: which certificates the agent trusts, and which one it shows.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use tenure_proto::net::crypto_provider;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::SettingsError;
use crate::driver::net::{ConnectionError, Denial};
use crate::driver::settings::{read, read_private};

/// How often the agent checks the certificates.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The agent warns this many days before a certificate expires.
const WARNED_DAYS: i64 = 14;

/// The table `tls` as the operator writes it. Files are PEM.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// The certificates of the CAs that the agent trusts.
    ca_file: PathBuf,
    /// The agent's own certificate, where the instance asks for one.
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    /// The name that an instance's certificate must have. By default the host of the endpoint.
    server_name: Option<String>,
}

/// The TLS settings, and the connector built from their files.
#[derive(Clone)]
pub struct Tls {
    /// The table as the operator wrote it.
    pub settings: TlsSettings,
    /// All clones share this. When one of them reads changed files, all use the new ones.
    loaded: Arc<Mutex<(Pem, TlsConnector)>>,
    /// The name that an instance's certificate must have. None for the host of its endpoint.
    pub server_name: Option<ServerName<'static>>,
}

/// The contents of the files.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The certificates that the agent trusts.
    pub cas: Vec<u8>,
    /// The agent's certificate and its key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tls({:?})", self.server_name)
    }
}

impl Tls {
    /// Reads the files.
    pub fn load(settings: TlsSettings) -> Result<Self, SettingsError> {
        let name = settings.server_name.clone().map(|name| {
            ServerName::try_from(name.clone()).map_err(|_| {
                SettingsError(format!(
                    "tls.server_name = {name:?} is neither a host name nor an IP address"
                ))
            })
        });
        let pem = settings.read()?;
        let connector = settings.connector(&pem)?;
        // mysql_async uses the default provider, and panics if a program has two and names none.
        let _named_before = crypto_provider().install_default();
        Ok(Self {
            settings,
            loaded: Arc::new(Mutex::new((pem, connector))),
            server_name: name.transpose()?,
        })
    }

    /// The files as they were read last.
    pub fn pem(&self) -> Pem {
        self.loaded.lock().0.clone()
    }

    /// The connector for these files.
    pub fn connector(&self) -> TlsConnector {
        self.loaded.lock().1.clone()
    }

    /// Reads the files again after a refused certificate. True if they have changed, so that a
    /// retry can help.
    pub fn has_changed(&self) -> bool {
        self.read_again().unwrap_or_else(|why| {
            tracing::warn!(%why, "cannot reload the TLS files, so the agent keeps the previous certificates for its \
                connections to the store. Fix the file that the error names; no restart is needed");
            false
        })
    }

    /// True if the files have changed. After an error, the agent goes on with their former
    /// contents.
    fn read_again(&self) -> Result<bool, SettingsError> {
        let pem = self.settings.read()?;
        if pem == self.pem() {
            return Ok(false);
        }
        let connector = self.settings.connector(&pem)?;
        *self.loaded.lock() = (pem, connector);
        Ok(true)
    }
}

impl TlsSettings {
    fn read(&self) -> Result<Pem, SettingsError> {
        let cas = read("tls.ca_file", &self.ca_file)?;
        let identity = match (&self.cert_file, &self.key_file) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some((
                read("tls.cert_file", cert)?,
                read_private("tls.key_file", key)?,
            )),
            (Some(_), None) => return Err(lonely("cert_file", "key_file")),
            (None, Some(_)) => return Err(lonely("key_file", "cert_file")),
        };
        Ok(Pem { cas, identity })
    }

    /// The files that are set, by their kind: `ca`, `cert` and `key`.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            ("ca", Some(&self.ca_file)),
            ("cert", self.cert_file.as_ref()),
            ("key", self.key_file.as_ref()),
        ];
        // A store would look for a relative path in its own directory.
        all.into_iter().filter_map(|(kind, path)| {
            Some((kind, std::path::absolute(path?).ok()?.display().to_string()))
        })
    }

    fn refused(&self, kind: &str, why: impl std::fmt::Display) -> SettingsError {
        let (_, path) = self.files().find(|file| file.0 == kind).unwrap_or_default();
        SettingsError(format!("tls.{kind}_file = {path:?} cannot be used ({why})"))
    }

    fn connector(&self, pem: &Pem) -> Result<TlsConnector, SettingsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&pem.cas).map_err(|why| self.refused("ca", why))? {
            roots
                .add(certificate)
                .map_err(|why| self.refused("ca", why))?;
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|why| self.refused("ca", why))?
            .with_root_certificates(roots);
        let config = match &pem.identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let key =
                    PrivateKeyDer::from_pem_slice(key).map_err(|why| self.refused("key", why))?;
                let chain = certificates(cert).map_err(|why| self.refused("cert", why))?;
                builder
                    .with_client_auth_cert(chain, key)
                    .map_err(|why| self.refused("cert", why))?
            }
        };
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

fn lonely(assigned: &str, missing: &str) -> SettingsError {
    SettingsError(format!(
        "tls.{assigned} is set without tls.{missing}. Set both or neither"
    ))
}

/// Why a file yields no certificates.
#[derive(Debug, thiserror::Error)]
enum CertificatesError {
    #[error("it contains no certificate in PEM format")]
    Empty,
    #[error(transparent)]
    Pem(#[from] tokio_rustls::rustls::pki_types::pem::Error),
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificatesError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?;
    if found.is_empty() {
        return Err(CertificatesError::Empty);
    }
    Ok(found)
}

/// The whole days until a certificate expires; negative afterwards. None if it cannot be read.
pub fn days_left(certificate: &CertificateDer<'_>) -> Option<i64> {
    // webpki reveals the expiry date only in an error. So verify the certificate at a date far in
    // the future.
    let never = UnixTime::since_unix_epoch(Duration::MAX);
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let usage = webpki::KeyUsage::server_auth();
    let verified = parsed.verify_for_usage(&[], &[], &[], never, usage, None, None);
    let Err(webpki::Error::CertExpired { not_after, .. }) = verified else {
        return None;
    };
    let seconds = not_after
        .as_secs()
        .checked_signed_diff(UnixTime::now().as_secs())?;
    Some(seconds.div_euclid(86_400))
}

/// The regular check of certificates. Open connections outlive a certificate, so without this check
/// its expiry would show only at the next failover.
#[derive(Debug, Default)]
pub struct TlsCheck {
    at: Option<Instant>,
    /// The warnings of the latest check. A driver may add its own.
    pub remarks: Vec<String>,
}

impl TlsCheck {
    /// If a check is due, reads and checks the agent's files and returns true. The driver then
    /// checks its instance.
    pub fn begin(&mut self, tls: Option<&Tls>) -> bool {
        let Some(tls) = tls.filter(|_| self.at.is_none_or(|at| at.elapsed() >= CHECK_EVERY)) else {
            return false;
        };
        self.at = Some(Instant::now());
        self.remarks = Vec::from_iter(tls.read_again().err().map(|why| why.to_string()));
        let pem = tls.pem();
        // During a rotation the file has the old CA too. Its expiry must not cause a warning.
        let cas = certificates(&pem.cas).unwrap_or_default();
        self.expiry("tls.ca_file", cas.iter().filter_map(days_left).max());
        let chain = pem
            .identity
            .and_then(|(chain, _)| certificates(&chain).ok());
        self.expiry(
            "tls.cert_file",
            chain.iter().flatten().filter_map(days_left).min(),
        );
        true
    }

    /// Records the result of a new connection: the days until the instance's certificate expires.
    pub fn connected(&mut self, days: Result<Option<i64>, ConnectionError>) {
        if let Err(ConnectionError::Denied(Denial::Login(why))) = &days {
            self.remarks.push(format!("new connections fail ({why})"));
        }
        self.expiry("the store's certificate", days.ok().flatten());
    }

    fn expiry(&mut self, what: &str, days: Option<i64>) {
        let when = match days {
            Some(..0) => "has expired".to_owned(),
            Some(days @ 0..WARNED_DAYS) => format!(
                "expires within {}",
                tenure_core::values::grammar::counted(days + 1, "day")
            ),
            Some(_) | None => return,
        };
        self.remarks.push(format!("{what} {when}. Renew it"));
    }

    /// The warnings of the latest check.
    pub fn said(&self) -> Option<String> {
        (!self.remarks.is_empty()).then(|| self.remarks.join("; "))
    }
}
