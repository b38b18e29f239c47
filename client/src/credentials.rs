//! The identity with which a client connects to a secure cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::access::Principal;
use tenure_core::values::Endpoint;
use tenure_identity::CredentialsFile;
use tenure_proto::net::TlsIdentity;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::Error;

/// How often a client reads its file again. Another process may have replaced the key.
pub(crate) const RELOAD_EVERY: Duration = Duration::from_millis(500);

/// The file that `tenure join` has written: a key, its certificate, the CAs and the servers. Clones
/// share the key. A client notices when the file changes.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// Whether `path` is neither read again nor written. For an ephemeral node, it has the
    /// sponsor's key.
    is_in_memory: bool,
    tls_identity: TlsIdentity,
    /// The bytes of the file when it was last read. Locked while the file is read or written.
    loaded: Mutex<Loaded>,
    reloader: Mutex<Option<JoinHandle<()>>>,
}

/// The hash of the file's bytes.
type Loaded = Option<tenure_core::access::Fingerprint>;

impl PartialEq for Credentials {
    fn eq(&self, other: &Self) -> bool {
        self.0.path == other.0.path && self.principal() == other.principal()
    }
}

impl Eq for Credentials {}

impl Credentials {
    /// Loads a credentials file from its file.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the file is missing, damaged, or open to other users.
    pub fn load(path: impl Into<PathBuf>) -> Result<Self, Error> {
        let path = path.into();
        let file = CredentialsFile::read(&path).map_err(local)?;
        Self::of_file(path, file)
    }

    /// The credentials that `path` has, without reading it.
    pub(crate) fn of_file(path: PathBuf, file: CredentialsFile) -> Result<Self, Error> {
        let tls_identity = TlsIdentity::new(file).map_err(local)?;
        Ok(Self(Arc::new(Inner {
            path,
            is_in_memory: false,
            tls_identity,
            loaded: Mutex::default(),
            reloader: Mutex::default(),
        })))
    }

    /// The same identity, but it trusts only these CAs and their successors, whatever its file says
    /// now or later. `cas_pem` is an earlier result of [`Self::cas_pem`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the text has no certificate.
    pub fn trusting(&self, cas_pem: &str) -> Result<Self, Error> {
        self.in_memory(
            self.tls_identity()
                .file()
                .trusting(cas_pem)
                .map_err(local)?,
        )
    }

    /// Credentials that follow no file, such as those of an ephemeral node that has joined with
    /// these.
    pub(crate) fn in_memory(&self, own: CredentialsFile) -> Result<Self, Error> {
        Ok(Self(Arc::new(Inner {
            path: self.0.path.clone(),
            is_in_memory: true,
            tls_identity: TlsIdentity::new(own).map_err(local)?,
            loaded: Mutex::default(),
            reloader: Mutex::default(),
        })))
    }

    /// The file that has the key. None if the key exists only in memory.
    pub(crate) fn own_file(&self) -> Option<PathBuf> {
        (!self.0.is_in_memory).then(|| self.0.path.clone())
    }

    /// Reads the file that the variable `TENURE_CREDENTIALS` names. None if the variable is not
    /// set.
    ///
    /// # Errors
    /// As for [`Credentials::load`].
    pub fn from_env() -> Result<Option<Self>, Error> {
        std::env::var_os("TENURE_CREDENTIALS")
            .map(Self::load)
            .transpose()
    }

    /// The path of the credentials file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// The name of the cluster.
    #[must_use]
    pub fn cluster(&self) -> String {
        self.tls_identity().own().cluster
    }

    /// The name in the certificate.
    #[must_use]
    pub fn principal(&self) -> Principal {
        self.tls_identity().own().principal
    }

    /// The API addresses of the servers.
    #[must_use]
    pub fn servers(&self) -> Vec<Endpoint> {
        self.tls_identity().file().servers
    }

    /// The certificates of the trusted CAs as PEM, for other programs. They are no secret.
    #[must_use]
    pub fn cas_pem(&self) -> String {
        self.tls_identity().file().cas_pem()
    }

    /// Opens a TLS connection to the server at `HOST:PORT`, for HTTP. It has no time limit.
    ///
    /// # Errors
    /// No server of this cluster answers there. A retry is safe.
    pub async fn open(
        &self,
        server: &str,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        self.follow_file();
        self.tls_identity().to_servers().open(server).await
    }

    /// The key and the CAs, for Tenure's own ports.
    #[doc(hidden)]
    #[must_use]
    pub fn tls_identity(&self) -> &TlsIdentity {
        &self.0.tls_identity
    }

    /// Starts a task that reloads the file regularly, unless one runs already. The task ends with
    /// the last clone.
    #[doc(hidden)]
    pub fn follow_file(&self) {
        let mut reloader = self.0.reloader.lock();
        if reloader.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let credentials = Arc::downgrade(&self.0);
        *reloader = Some(tokio::spawn(async move {
            loop {
                tokio::time::sleep(RELOAD_EVERY).await;
                let Some(credentials) = credentials.upgrade() else {
                    return;
                };
                // Promise 7: if the file is missing or damaged, the client keeps using the key in
                // memory.
                if let Err(why) = Self(credentials).reload().await {
                    tracing::debug!(%why, "cannot reload the credentials file");
                }
            }
        }));
    }

    pub(crate) async fn reload(&self) -> Result<(), Error> {
        let Some(path) = self.own_file() else {
            return Ok(());
        };
        let this = self.0.clone();
        on_disk(move || {
            let mut loaded = this.loaded.lock();
            let bytes = tenure_host::secret::read(&path)?;
            let now = Some(tenure_identity::fingerprint(&bytes));
            if *loaded != now {
                this.tls_identity.replace(CredentialsFile::parse(&bytes)?)?;
                *loaded = now;
            }
            Ok(())
        })
        .await
    }

    /// Writes the file. The client uses the new credentials file only after the write has
    /// succeeded.
    pub(crate) async fn save(&self, file: CredentialsFile) -> Result<(), Error> {
        let Some(path) = self.own_file() else {
            return self.tls_identity().replace(file).map_err(local);
        };
        on_disk(move || file.write(&path)).await?;
        self.reload().await
    }
}

/// Runs file IO on another thread. Otherwise a disk that hangs would stop the thread that sends
/// heartbeats.
pub(crate) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(local)?.map_err(local)
}

pub(crate) fn local(why: impl ToString) -> Error {
    Error::Invalid(why.to_string())
}
