//! Replaces the client's key. The file holds a valid key after each step, so a crash locks nobody
//! out.
//!
//! 1. The cluster accepts the next key beside the old one.
//! 2. The client writes the next key to its file.
//! 3. The client connects with the next key and confirms it. Only then does the cluster remove the
//!    old one.
//!
//! A user takes the last step at its first check after a day, or before its next renewal. Until
//! then, a running program that has read the old key can go on using it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenure_core::access::Principal;
use tenure_host::file_lock::FileLock;
use tenure_host::pinned::{self, Guarded};
use tenure_identity::{CredentialsFile, PrivateKey, Succession, names_host};
use tenure_proto::v1;
use tokio::time::sleep;

use super::Access;
use crate::call::Repeat;
use crate::credentials::{RELOAD_EVERY, local, on_disk};
use crate::shared::Shared;
use crate::{Credentials, Error};

/// The shortest pause between two checks of [`Access::keep_credentials`]. The leader may ask for a
/// longer pause.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The pause after a file error. Each attempt may add an entry to the log.
const AFTER_ERROR: Duration = Duration::from_secs(60);

impl Access {
    /// Keeps the credentials file current until the future is dropped: see [`Access::renew`]. A
    /// failure is logged, and changes nothing. Returns at once without a credentials file.
    ///
    /// Do not use this with a file that was copied to other machines: their key would become
    /// invalid.
    pub fn keep_credentials(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut pause = ASK_EVERY;
            let mut listed = None;
            while let Some(credentials) = &self.shared.options.credentials {
                // After a restore with a new CA, only `tenure join --again` tells of the new
                // server.
                let now = credentials.servers();
                if let Some(before) = listed.replace(now.clone()) {
                    let new = now.iter().filter(|api| !before.contains(api));
                    new.for_each(|api| self.shared.introduce(api));
                }
                match self.renew_and_pace(false, &mut pause).await {
                    Ok(true) => tracing::info!("renewed the key in the credentials file"),
                    Ok(false) => {}
                    Err(Error::Invalid(why)) => {
                        tracing::warn!(
                            why,
                            "the credentials file was not renewed; its old key is still valid, and Tenure will try \
                             again later"
                        );
                        sleep(AFTER_ERROR).await;
                    }
                    Err(why) => tracing::debug!(%why, "the credentials file was not checked"),
                }
                sleep(pause).await;
            }
        })
    }

    /// Updates the CAs and servers in the credentials file. Replaces the key if that is due, or if
    /// `now` is set. Returns whether the key was replaced.
    ///
    /// A node's old key ends two seconds later. A user's old key stays valid until the first call
    /// after a day, until the next replacement, or until [`Access::finish_renewal`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file is read-only or cannot be written. A retry is safe.
    pub fn renew(&self, now: bool) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move { self.renew_and_pace(now, &mut Duration::default()).await })
    }

    /// Ends the old key that a renewal has left valid. Takes two seconds. Returns whether there was
    /// such a key.
    ///
    /// # Errors
    /// [`Error::Invalid`] without the credentials file of a node or a user. A retry is safe.
    pub fn finish_renewal(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let credentials = self.renewable()?;
            let standing = self
                .ask(Repeat::Harmless, v1::StandingRequest::default())
                .await?;
            let has_old_key = is_waiting(credentials, &standing);
            if has_old_key {
                self.confirm().await?;
            }
            Ok(has_old_key)
        })
    }

    /// Gets a new key for the proxies of this client's node, and returns the text of their
    /// credentials file. That key may only read the topology, and their earlier one ends.
    ///
    /// # Errors
    /// A refusal unless the client is a node. A retry is safe.
    pub fn key_for_proxies(&self) -> BoxFuture<'_, Result<String, Error>> {
        Box::pin(async move {
            let key = PrivateKey::generate().map_err(local)?;
            let request = v1::KeyProxyRequest {
                public_key: key.public().into_point().into(),
            };
            let issued = self.ask(Repeat::Harmless, request).await?;
            Ok(issued.into_file(key).text())
        })
    }

    fn renewable(&self) -> Result<&Credentials, Error> {
        let credentials = self.shared.options.credentials.as_ref();
        credentials
            .filter(|credentials| !matches!(credentials.principal(), Principal::Server(_)))
            .ok_or_else(|| local("only the credentials file of a node or a user can be renewed"))
    }

    /// Renews, and sets `pause` to the time that the leader asks the client to wait before the next
    /// check.
    async fn renew_and_pace(&self, now: bool, pause: &mut Duration) -> Result<bool, Error> {
        let credentials = self.renewable()?;
        let standing = self
            .ask(Repeat::Harmless, v1::StandingRequest::default())
            .await?;
        *pause = ASK_EVERY.max(Duration::from_millis(standing.ask_again_ms));
        let trusting = with_new_trust(credentials, &standing);
        let has_work = now
            || standing.due
            || lacks_hosts(credentials, &standing)
            || must_confirm(credentials, &standing)
            || trusting.is_some();
        if !has_work {
            return Ok(false);
        }
        let path = credentials.own_file();
        match on_disk(move || path.as_deref().map(lock_file).transpose()).await {
            Ok(_lock) => self.renew_locked(credentials, now).await,
            Err(error) => {
                // This process must stop trusting a retired CA, even if the file cannot change.
                trusting
                    .map(|trusting| credentials.tls_identity().replace(trusting))
                    .transpose()
                    .map_err(local)?;
                Err(error)
            }
        }
    }

    async fn renew_locked(&self, credentials: &Credentials, now: bool) -> Result<bool, Error> {
        // Another process may have renewed before this one got the lock.
        credentials.reload().await?;
        let mut standing = self
            .ask(Repeat::Harmless, v1::StandingRequest::default())
            .await?;
        if let Some(file) = with_new_trust(credentials, &standing) {
            credentials.save(file).await?;
        }
        let is_node = matches!(credentials.principal(), Principal::Node(_));
        let wants_key = now || standing.due;
        // The cluster has room for only two keys.
        if is_waiting(credentials, &standing) && (wants_key || !standing.keeps_old_key) {
            self.confirm().await?;
            if !wants_key {
                // For a node, this is the end of a replacement that was cut off.
                return Ok(is_node);
            }
            standing = self
                .ask(Repeat::Harmless, v1::StandingRequest::default())
                .await?;
        }
        if !wants_key {
            if lacks_hosts(credentials, &standing) {
                self.reissue(credentials).await?;
            }
            return Ok(false);
        }
        let key = PrivateKey::generate().map_err(local)?;
        let (old, next) = (
            credentials.tls_identity().file().key,
            key.public().fingerprint(),
        );
        let succession = Succession::sign(&old, &credentials.principal(), next).map_err(local)?;
        let request = v1::RenewRequest {
            succession: succession.0.into(),
            public_key: key.public().into_point().into(),
            expected: standing.modified,
        };
        let issued = self.ask(Repeat::Harmless, request).await?;
        credentials.save(issued.into_file(key)).await?;
        if is_node {
            self.confirm().await?;
        }
        Ok(true)
    }

    /// Gets a certificate with the node's present names, for the same key.
    async fn reissue(&self, credentials: &Credentials) -> Result<(), Error> {
        let key = credentials.tls_identity().file().key;
        let request = v1::RenewRequest {
            public_key: key.public().into_point().into(),
            ..v1::RenewRequest::default()
        };
        let issued = self.ask(Repeat::Harmless, request).await?;
        credentials.save(issued.into_file(key)).await?;
        tracing::info!("the certificate in the credentials file now has this node's host names");
        Ok(())
    }

    /// Makes the key in the file the only one.
    async fn confirm(&self) -> Result<(), Error> {
        // Other processes with this file would be locked out. Give them time to read the new key.
        sleep(4 * RELOAD_EVERY).await;
        // The open connections use the old key, so the confirmation needs new ones.
        let servers: Vec<_> = self
            .shared
            .servers
            .all()
            .iter()
            .map(|server| server.endpoint().clone())
            .collect();
        let shared = Arc::new(Shared::new(&servers, self.shared.options.clone())?);
        Access { shared }
            .ask(Repeat::Harmless, v1::ConfirmRequest {})
            .await?;
        Ok(())
    }
}

/// Whether the certificate lacks a name at which clients reach this node.
fn lacks_hosts(credentials: &Credentials, standing: &v1::StandingResponse) -> bool {
    let chain = credentials.tls_identity().file().chain;
    let is_named = |host: &String| chain.first().is_some_and(|own| names_host(own, host));
    !standing.hosts.iter().all(is_named)
}

/// Whether it is time to end the old key.
fn must_confirm(credentials: &Credentials, standing: &v1::StandingResponse) -> bool {
    is_waiting(credentials, standing) && !standing.keeps_old_key
}

/// Whether the file has the next key already.
fn is_waiting(credentials: &Credentials, standing: &v1::StandingResponse) -> bool {
    standing.next_key[..] == credentials.tls_identity().own().key.0
}

/// The file with the cluster's CAs and servers. None if it has them already.
fn with_new_trust(
    credentials: &Credentials,
    standing: &v1::StandingResponse,
) -> Option<CredentialsFile> {
    let old = credentials.tls_identity().file();
    let new = standing.trust.clone()?.applied_to(old.clone());
    (new != old).then_some(new)
}

/// Locks the credentials file. Two concurrent renewals could leave it with a key that the cluster
/// has replaced.
fn lock_file(file: &Path) -> io::Result<FileLock> {
    let error = |why: &str| io::Error::other(format!("{} {why}", file.display()));
    let guarded = Guarded::new(file)?;
    let found = fs::symlink_metadata(guarded.path())?;
    if found.permissions().readonly() || found.is_symlink() {
        return Err(error(
            "is read-only or a symbolic link, so its key cannot be renewed. Use a regular, writable file, or replace \
             it by joining again with a new join token",
        ));
    }
    // The file is replaced during the renewal, so a lock on it would not last.
    let lock = tenure_host::secret::beside(guarded.path(), "lock");
    // If root creates the lock file, the credentials file's owner must still be able to open it.
    let create = |_| {
        File::create_new(&lock).and_then(|new| fchown(&new, Some(found.uid()), None).map(|()| new))
    };
    let lock = pinned::open_guarded(&lock).or_else(create)?;
    FileLock::acquire(lock).map_err(|_| error("is being renewed by another process"))
}
