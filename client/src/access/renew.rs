//! Replaces the client's key. The file holds a valid key after each step, so a crash locks nobody out.
//!
//! 1. The cluster accepts the next key beside the old one.
//! 2. The client writes the next key to its file.
//! 3. The client connects with the next key and confirms it. Only then does the cluster remove the old one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::access::Principal;
use tenure_proto::file_lock::FileLock;
use tenure_proto::identity::{LoginFile, PrivateKey};
use tenure_proto::v1;
use tokio::time::sleep;

use super::Access;
use crate::call::Repeat;
use crate::login::{RELOAD_EVERY, local, on_disk};
use crate::shared::Shared;
use crate::{Error, Login};

/// The shortest pause between two checks of [`Access::keep_login`]. The leader may ask for a longer pause.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The pause after a file error. Each attempt may add an entry to the log.
const AFTER_TROUBLE: Duration = Duration::from_secs(60);

impl Access {
    /// Keeps the login current until the future is dropped: see [`Access::renew`]. A failure is logged, and
    /// changes nothing. Returns at once without a login.
    ///
    /// Do not use this with a file that was copied to other machines: their key would become invalid.
    pub fn keep_login(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut pause = ASK_EVERY;
            while self.shared.options.login.is_some() {
                match self.renew_and_pace(false, &mut pause).await {
                    Ok(true) => tracing::info!("replaced the key of the login"),
                    Ok(false) => {}
                    Err(Error::Invalid(why)) => {
                        tracing::warn!(
                            why,
                            "the login was not renewed; its old key is still valid"
                        );
                        sleep(AFTER_TROUBLE).await;
                    }
                    Err(why) => tracing::debug!(%why, "the login was not checked"),
                }
                sleep(pause).await;
            }
        })
    }

    /// Updates the authorities and servers in the login's file. Replaces the key if that is due, or if `now` is set. A
    /// replacement takes two seconds. Returns whether the key was replaced.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file is read-only or cannot be written. A retry is safe.
    pub fn renew(&self, now: bool) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move { self.renew_and_pace(now, &mut Duration::default()).await })
    }

    /// Renews, and sets `pause` to the time that the leader asks the client to wait before the next check.
    async fn renew_and_pace(&self, now: bool, pause: &mut Duration) -> Result<bool, Error> {
        let login = self.shared.options.login.as_ref();
        let login = login.filter(|it| !matches!(it.principal(), Principal::Server(_)));
        let login = login.ok_or_else(|| local("only nodes and logins have a key to renew"))?;
        let standing = self.ask(Repeat::Harmless, v1::StandingRequest {}).await?;
        *pause = ASK_EVERY.max(Duration::from_millis(standing.ask_again_ms));
        let trusting = with_new_trust(login, &standing);
        if !(now || standing.due || is_waiting(login, &standing) || trusting.is_some()) {
            return Ok(false);
        }
        let path = login.path().to_owned();
        match on_disk(move || lock_file(&path)).await {
            Ok(_lock) => self.renew_locked(login, now).await,
            Err(error) => {
                // This process must stop trusting a retired authority, even if the file cannot change.
                trusting
                    .map(|it| login.credentials().replace(it))
                    .transpose()
                    .map_err(local)?;
                Err(error)
            }
        }
    }

    async fn renew_locked(&self, login: &Login, now: bool) -> Result<bool, Error> {
        // Another process may have renewed before this one got the lock.
        login.reload().await?;
        let standing = self.ask(Repeat::Harmless, v1::StandingRequest {}).await?;
        if let Some(file) = with_new_trust(login, &standing) {
            login.save(file).await?;
        }
        if !is_waiting(login, &standing) {
            if !(now || standing.due) {
                return Ok(false);
            }
            let key = PrivateKey::generate().map_err(local)?;
            let request = v1::RenewRequest {
                public_key: key.public().into_point().into(),
                expected: standing.modified,
            };
            let issued = self.ask(Repeat::Harmless, request).await?;
            login.save(LoginFile::issued(key, issued)).await?;
        }
        // Other processes with this file would be locked out. Give them time to read the new key.
        sleep(4 * RELOAD_EVERY).await;
        // The open connections use the old key, so the confirmation needs new ones.
        let servers: Vec<_> = self
            .shared
            .servers
            .all()
            .iter()
            .map(|it| it.endpoint().clone())
            .collect();
        let shared = Arc::new(Shared::new(&servers, self.shared.options.clone())?);
        Access { shared }
            .ask(Repeat::Harmless, v1::ConfirmRequest {})
            .await?;
        Ok(true)
    }
}

/// Whether the file has the next key already.
fn is_waiting(login: &Login, standing: &v1::StandingResponse) -> bool {
    standing.next_key[..] == login.credentials().own().key.0
}

/// The file with the cluster's authorities and servers. None if it has them already.
fn with_new_trust(login: &Login, standing: &v1::StandingResponse) -> Option<LoginFile> {
    let old = login.credentials().file();
    let new = old.clone().trusting(standing.trust.clone()?);
    (new != old).then_some(new)
}

/// Locks the login file. Two concurrent renewals could leave it with a key that the cluster has replaced.
fn lock_file(file: &Path) -> io::Result<FileLock> {
    let trouble = |why: &str| io::Error::other(format!("{} {why}", file.display()));
    let found = fs::symlink_metadata(file)?;
    if found.permissions().readonly() || found.is_symlink() {
        return Err(trouble("is read-only or a link, so its key is not renewed"));
    }
    // The file is replaced during the renewal, so a lock on it would not last.
    let lock = tenure_proto::secret::beside(file, "lock");
    // If root creates the lock file, the login's owner must still be able to open it.
    let create = |_| {
        File::create_new(&lock).and_then(|new| fchown(&new, Some(found.uid()), None).map(|()| new))
    };
    let lock = File::open(&lock).or_else(create)?;
    FileLock::acquire(lock).map_err(|_| trouble("is being renewed by another process"))
}
