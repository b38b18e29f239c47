//! Work that root does with only the rights of a database's user.
//!
//! Such work may follow any link and open any path that the database names, because it can do
//! nothing that the database could not do itself.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use procfs::process::Status;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tenure_client::store::StoreError;
use tenure_host::pinned::Pinned;

use super::UserEntry;

/// A user and its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRights {
    user: u32,
    group: u32,
    other_groups: Vec<u32>,
}

impl UserRights {
    /// The rights of a running process.
    #[must_use]
    pub fn of_process(status: &Status) -> Self {
        Self {
            user: status.euid,
            group: status.egid,
            other_groups: status.groups.clone(),
        }
    }

    /// The rights of the server that runs as `user` in this data directory. It blocks.
    ///
    /// # Errors
    /// The directory does not exist, or belongs to another user. A retry is safe.
    pub fn of_data(datadir: &Path, user: u32) -> Result<Self, StoreError> {
        let direct = Pinned::resolve(datadir).and_then(|pinned| pinned.path().symlink_metadata());
        let is_direct = direct.is_ok();
        let found = direct.or_else(|_| datadir.metadata());
        let found =
            found.map_err(|why| StoreError::file("cannot read the owner of", datadir, why))?;
        if found.uid() != user {
            let why = "it does not belong to the database's user";
            return Err(StoreError::file("cannot work in", datadir, why));
        }
        // The user could point a link at a directory with any group, and would gain that group.
        let group = match !geteuid().is_root() || (is_direct && found.gid() != 0) {
            true => found.gid(),
            false => UserEntry::find(user)?.group,
        };
        Ok(Self {
            user,
            group,
            other_groups: Vec::new(),
        })
    }

    /// The id of the user.
    #[must_use]
    pub fn user(&self) -> u32 {
        self.user
    }

    /// The id of the primary group.
    #[must_use]
    pub fn group(&self) -> u32 {
        self.group
    }

    /// Does blocking work on a thread of its own, which root first gives to this user for good. So
    /// neither a link nor a path from the database lets the work, or a program that it starts, do
    /// more than that user can. The work goes on if the future is dropped.
    ///
    /// # Errors
    /// That of `work`, or this process is neither root nor the user.
    pub async fn act<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (rights, (tell, outcome)) = (self.clone(), tokio::sync::oneshot::channel());
        let body = move || {
            let became = rights.take_over_thread().map_err(|why| StoreError::Local {
                what: format!("cannot act as the database's user ({})", rights.user),
                why: why.to_string(),
            });
            let _forgotten = tell.send(became.and_then(|()| work()));
        };
        let thread = std::thread::Builder::new().name("tenure-owner".to_owned());
        thread.spawn(body)?;
        outcome.await.map_err(io::Error::other)?
    }

    fn take_over_thread(&self) -> rustix::io::Result<()> {
        let (user, group) = (Uid::from_raw(self.user), Gid::from_raw(self.group));
        if geteuid() == user {
            return Ok(());
        }
        let others = self.other_groups.iter().copied().map(Gid::from_raw);
        set_thread_groups(&Vec::from_iter(others))?;
        set_thread_res_gid(group, group, group)?;
        set_thread_res_uid(user, user, user)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};

    use super::*;

    const NOBODY: u32 = 65_534;
    const OTHER_GROUP: u32 = 42;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_link_of_the_databases_user_is_followed_and_gains_it_nothing() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        fs::create_dir(at("data")).unwrap();
        fs::create_dir(at("roots")).unwrap();
        fs::set_permissions(at("roots"), fs::Permissions::from_mode(0o755)).unwrap();
        symlink("data", at("link")).unwrap();
        lchown(at("data"), Some(NOBODY), Some(OTHER_GROUP)).unwrap();
        for own in [top.path(), &at("link")] {
            lchown(own, Some(NOBODY), None).unwrap();
        }
        let rights = UserRights::of_data(&at("link"), NOBODY).unwrap();
        assert_eq!(rights.group(), UserEntry::find(NOBODY).unwrap().group);
        let write = || {
            let file = at("link/file");
            rights.act(move || Ok(fs::write(file, "")?))
        };
        write().await.unwrap();

        fs::remove_file(at("link")).unwrap();
        symlink("roots", at("link")).unwrap();
        assert!(write().await.is_err() && !at("roots/file").exists());
        assert!(UserRights::of_data(&at("link"), NOBODY).is_err());
    }
}
