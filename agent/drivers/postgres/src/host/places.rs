//! Where the agent's own files lie.
//!
//! They lie beside the data directory. If that is a link, only the password file lies beside the
//! link, and all else beside the real directory, on the same disk.
//!
//! The database's user often cannot write there, as with `/srv/pgdata` or `/usr/local/pgsql/data`.
//! `tenure adopt` then gives that user an *annex*, the directory `DATADIR.tenure`, for these files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use tenure_agent::driver::datadir::beside;
use tenure_agent::driver::machine::PreparedFiles;
use tenure_agent::driver::process::UserRights;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::pinned::Pinned;

use crate::facts::Layout;

const ANNEX: &str = "tenure";

fn in_annex(datadir: &Path, ending: &str) -> PathBuf {
    let name = datadir.file_name().unwrap_or_default();
    beside(&beside(datadir, ANNEX).join(name), ending)
}

fn has_annex(datadir: &Path) -> bool {
    beside(datadir, ANNEX).is_dir()
}

/// The agent's file or directory with this ending.
pub(super) fn near(datadir: &Path, ending: &str) -> PathBuf {
    match has_annex(datadir) {
        true => in_annex(datadir, ending),
        false => beside(datadir, ending),
    }
}

/// Whether this thread may create files in a directory. Unlike its mode, this knows of a sandbox.
pub(super) fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(access(directory, Access::WRITE_OK | Access::EXEC_OK)?)
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// The path without any link. Call it as the database's user.
pub(super) fn real(path: &Path) -> Result<PathBuf, StoreError> {
    path.canonicalize()
        .map_err(|why| StoreError::file("the database's user cannot reach", path, why))
}

/// A name of the data directory, in a parent whose path has no link.
struct Name {
    path: PathBuf,
    needs_annex: bool,
}

impl Name {
    /// Call it as the database's user.
    fn of(path: &Path) -> Result<Self, StoreError> {
        let directory = real(parent(path))?;
        let path = directory.join(path.file_name().unwrap_or_default());
        let is_denied = check_writable(&directory)
            .is_err_and(|why| why.kind() == io::ErrorKind::PermissionDenied);
        Ok(Self {
            needs_annex: is_denied && !has_annex(&path),
            path,
        })
    }

    /// The user cannot write in the parent, and so cannot swap anything in meanwhile.
    fn make_annex(&self, rights: &UserRights) -> io::Result<()> {
        let annex = Pinned::entry(&beside(&self.path, ANNEX))?;
        fs::DirBuilder::new().mode(0o700).create(annex.path())?;
        lchown(annex.path(), Some(rights.user()), Some(rights.group()))
    }

    /// The server and its unit look for the password file beside the name that they know.
    fn link_passfile(&self) -> io::Result<()> {
        let usual = Pinned::entry(&beside(&self.path, Layout::PASSFILE))?;
        let inside = in_annex(&self.path, Layout::PASSFILE);
        if usual.path().symlink_metadata().is_ok() {
            fs::rename(usual.path(), Pinned::entry(&inside)?.path())?;
        }
        symlink(inside, usual.path())?;
        File::open(usual.directory())?.sync_all()
    }
}

/// Makes an annex wherever the database's user needs one, as root.
pub(crate) async fn prepare(
    layout: &Layout,
    user: u32,
    _: &WriteAccess,
) -> Result<PreparedFiles, StoreError> {
    let (rights, datadir) = (
        UserRights::of_data(&layout.datadir, user)?,
        layout.datadir.clone(),
    );
    let look = move || Ok((Name::of(&datadir)?, Name::of(&real(&datadir)?)?));
    let (known, real) = rights.act(look).await?;
    let mut prepared = PreparedFiles::default();
    let other = Some(&real).filter(|real| real.path != known.path);
    for name in [&known].into_iter().chain(other) {
        prepared.writes_in.push(parent(&name.path).to_owned());
        if !name.needs_annex {
            continue;
        }
        let annex = beside(&name.path, ANNEX);
        let mut made = name.make_annex(&rights);
        if name.path == known.path {
            made = made.and_then(|()| name.link_passfile());
        }
        made.map_err(|why| StoreError::file("cannot create", &annex, why))?;
        prepared.changes.push(format!(
            "Created {}, because the database's user cannot write beside its data directory.",
            annex.display()
        ));
    }
    Ok(prepared)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const NOBODY: u32 = 65_534;

    /// A data directory of the user in a directory of root, with an annex.
    async fn adopted() -> (tempfile::TempDir, Layout) {
        let top = tempfile::tempdir().unwrap();
        fs::set_permissions(top.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let layout = Layout {
            datadir: top.path().join("data"),
            bindir: PathBuf::new(),
        };
        make_users(&layout.datadir);
        for changes in [1, 0] {
            let prepared = prepare(&layout, NOBODY, &WriteAccess::for_operator()).await;
            assert_eq!(prepared.unwrap().changes.len(), changes);
        }
        (top, layout)
    }

    fn make_users(directory: &Path) {
        fs::create_dir(directory).unwrap();
        lchown(directory, Some(NOBODY), Some(NOBODY)).unwrap();
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn an_annex_has_the_password_file() {
        let (_top, layout) = adopted().await;
        let datadir = &layout.datadir;
        // The unit takes this file for the sign that Tenure manages the server.
        assert!(!layout.passfile().exists());
        let (rights, file) = (
            UserRights::of_data(datadir, NOBODY),
            near(datadir, Layout::PASSFILE),
        );
        let write = move || Ok(tenure_host::durable::write(&file, b"word")?);
        rights.unwrap().act(write).await.unwrap();
        assert_eq!(fs::read(layout.passfile()).unwrap(), b"word");
    }
}
