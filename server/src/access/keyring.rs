//! A server's secrets, in `access` in its data directory: its own credentials file, and the keys of
//! the CAs.
//!
//! They never enter log, image or snapshot. Functions that change them wait for the disk.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tenure_core::access::{Ca, Fingerprint, Principal};
use tenure_core::records::ServerStatus;
use tenure_core::state::State;
use tenure_core::values::{Endpoint, Revision, ServerId};
use tenure_host::secret;
use tenure_identity::{CredentialsFile, PrivateKey, Signer};
use tenure_proto::net::TlsIdentity;
use tenure_proto::v1;

use super::ClusterSecret;
use crate::config::ServerConfig;

/// Writes the key of a new CA to a file that does not exist yet.
///
/// # Errors
/// The file exists, or cannot be written.
pub fn new_ca(path: &Path) -> io::Result<()> {
    if path.exists() {
        let why = format!("{} already exists", path.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
    }
    secret::write(path, PrivateKey::generate()?.pem().as_bytes())
}

/// The certificates of the trusted CAs, and the API addresses of the admitted servers.
pub(crate) fn trust(state: &State) -> v1::Trust {
    let trusted = state.access().cas.iter().filter(|ca| ca.trusted);
    let admitted = state
        .servers()
        .values()
        .filter(|server| server.status == ServerStatus::Admitted);
    v1::Trust {
        cas: trusted.map(|ca| ca.certificate.clone().into()).collect(),
        servers: admitted.map(|server| server.api.to_string()).collect(),
    }
}

pub(crate) struct Keyring {
    pub(crate) id: ServerId,
    pub(crate) tls_identity: TlsIdentity,
    cluster: String,
    /// The names in the server's certificate.
    hosts: Vec<String>,
    credentials_file: PathBuf,
    keys_file: PathBuf,
    /// The keys of CAs that are on disk.
    keys: Mutex<Vec<CaKey>>,
    /// Locked during a write to disk. `keys` stays unlocked meanwhile, so that a slow disk delays
    /// no request.
    writing: Mutex<()>,
}

/// A CA's key, with what is derived from it. Each grant needs these, so they are computed once.
#[derive(Clone)]
struct CaKey {
    key: PrivateKey,
    fingerprint: Fingerprint,
    secret: ClusterSecret,
}

impl CaKey {
    fn new(key: PrivateKey) -> Self {
        let (fingerprint, secret) = (key.public().fingerprint(), ClusterSecret::of_ca(&key));
        Self {
            key,
            fingerprint,
            secret,
        }
    }
}

impl Keyring {
    /// Reads the secrets. A server that has only the CA's key makes its own credentials file. `api`
    /// is its address.
    pub(crate) fn open(config: &ServerConfig, api: &str) -> io::Result<Keyring> {
        let (credentials_file, keys_file) = (config.credentials_file(), config.ca_keys_file());
        let is_new = !credentials_file.exists();
        // The keys that a restore has written may replace a stolen one in `access.ca_file`.
        let given = config
            .access
            .ca_file
            .as_ref()
            .filter(|_| is_new && !keys_file.exists());
        let source = given.or(keys_file.exists().then_some(&keys_file));
        let keys = source
            .map(|path| read_keys(path))
            .transpose()?
            .unwrap_or_default();
        let host = api
            .rsplit_once(':')
            .map_or(api, |(host, _)| host)
            .trim_matches(['[', ']']);
        let hosts = vec![format!("{}.tenure", config.cluster), host.to_owned()];
        let (cluster, own) = (config.cluster.clone(), Principal::Server(config.server));
        if let Some(key) = keys.last().filter(|_| is_new) {
            // During a rotation, the agents' proofs are signed with the earlier key.
            let all: String = keys.iter().map(PrivateKey::pem).collect();
            secret::write(&keys_file, all.as_bytes())?;
            let signer = Signer {
                cluster: cluster.clone(),
                key: key.clone(),
            };
            let (ca, key) = (signer.ca(None)?, PrivateKey::generate()?);
            let certificate = signer.issue(&own, &key.public(), Revision(0), &hosts)?;
            let file = CredentialsFile {
                key,
                chain: vec![certificate, ca.endorsement],
                cas: vec![ca.certificate],
                servers: Endpoint::new(api).into_iter().collect(),
            };
            file.write(&credentials_file)?;
        }
        let tls_identity = TlsIdentity::new(CredentialsFile::read(&credentials_file)?)?;
        let found = tls_identity.own();
        if (&found.cluster, &found.principal) != (&cluster, &own) {
            return Err(io::Error::other(format!(
                "{} belongs to {} of cluster {}, but this server is configured as {own} of cluster {cluster}. If the \
                 file comes from another machine, put this server's own credentials file back. Otherwise correct the \
                 configuration",
                credentials_file.display(),
                found.principal,
                found.cluster
            )));
        }
        Ok(Keyring {
            id: config.server,
            tls_identity,
            cluster,
            hosts,
            credentials_file,
            keys_file,
            keys: Mutex::new(keys.into_iter().map(CaKey::new).collect()),
            writing: Mutex::new(()),
        })
    }

    /// The CAs whose keys this server has, oldest first.
    pub(crate) fn signers(&self) -> Vec<Signer> {
        let signer = |ca_key: &CaKey| Signer {
            cluster: self.cluster.clone(),
            key: ca_key.key.clone(),
        };
        self.keys.lock().iter().map(signer).collect()
    }

    /// The secrets of the trusted CAs whose keys this server has, oldest first.
    pub(super) fn secrets(&self, cas: &[Ca]) -> impl Iterator<Item = ClusterSecret> {
        let secret = |ca: &Ca| {
            Some(
                self.keys
                    .lock()
                    .iter()
                    .find(|held| held.fingerprint == ca.key)?
                    .secret,
            )
        };
        cas.iter().filter(|ca| ca.trusted).filter_map(secret)
    }

    pub(crate) fn holds(&self, ca: Fingerprint) -> Option<Signer> {
        self.signers()
            .into_iter()
            .find(|signer| signer.fingerprint() == ca)
    }

    /// The newest trusted CA whose key this server has.
    pub(crate) fn signer(&self, cas: &[Ca]) -> Option<Signer> {
        let mut trusted = cas.iter().rev().filter(|ca| ca.trusted);
        trusted.find_map(|ca| self.holds(ca.key))
    }

    /// Adds the key of a CA. It is on disk when this returns.
    pub(crate) fn add(&self, key: PrivateKey) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut keys = self.keys.lock().clone();
        keys.push(CaKey::new(key));
        let text: String = keys.iter().map(|ca_key| ca_key.key.pem()).collect();
        secret::write(&self.keys_file, text.as_bytes())?;
        *self.keys.lock() = keys;
        Ok(())
    }

    /// Updates the server's credentials file for these CAs. New connections use the new certificate
    /// even if the disk fails.
    pub(crate) fn follow(&self, cas: &[Ca], trust: v1::Trust) -> io::Result<()> {
        let mut file = trust.applied_to(self.tls_identity.file());
        if let Some(signer) = self.signer(cas) {
            let own = Principal::Server(self.id);
            file.chain = vec![signer.issue(&own, &file.key.public(), Revision(0), &self.hosts)?];
            file.chain
                .extend(cas.iter().rev().map(|ca| ca.endorsement.clone()));
        }
        self.tls_identity.replace(file.clone())?;
        file.write(&self.credentials_file)
    }
}

fn read_keys(path: &Path) -> io::Result<Vec<PrivateKey>> {
    let keys = PrivateKey::all_in(&secret::read(path)?);
    keys.map_err(|why| io::Error::other(format!("{}: {why}", path.display())))
}
