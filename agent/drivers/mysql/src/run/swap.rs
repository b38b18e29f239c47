//! The agent's own files for a copy of the data: the options of the copy tool, and the logs that
//! are kept.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tenure_agent::driver::disk::create_private_directory;
use tenure_agent::driver::helper::{self, Helper};
use tenure_agent::driver::net::host_and_port;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tenure_host::pinned::Pinned;

use crate::connection::tls;
use crate::read::room::COPIED_BYTES_MAX;
use crate::settings::Settings;

const KEPT_DIRECTORIES: usize = 3;

/// A file of options with a password. Dropping this removes the file.
pub(crate) struct Options {
    pub(crate) path: PathBuf,
}

impl Drop for Options {
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = fs::remove_file(&self.path);
    }
}

impl Options {
    pub(crate) fn write(
        settings: &Settings,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<Self, StoreError> {
        let (host, port) = host_and_port(primary);
        let secret = settings.login.secret().unwrap_or_default();
        let secret = secret.replace('\\', "\\\\").replace('"', "\\\"");
        let mut text = format!(
            "[mariadb-backup]\nhost={host}\nport={port}\nprotocol=tcp\nuser={}\npassword=\"{secret}\"\n",
            settings.login.username
        );
        text.extend(settings.tls.as_ref().map(tls::backup_options));
        let path = settings.save_dir.join("backup.cnf");
        let write = || -> io::Result<()> {
            create_private_directory(&settings.save_dir, access)?;
            let mut options = fs::File::options();
            let mut file = options
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path)?;
            file.write_all(text.as_bytes())
        };
        write().map_err(|error| StoreError::file("cannot write", &path, error))?;
        Ok(Self { path })
    }
}

/// Promise 11: keeps log files that the server is about to delete, in a new directory
/// `PREFIX-SECONDS`. Deletes all but the latest [`KEPT_DIRECTORIES`] of these directories.
///
/// A hard link costs nothing. Where none is possible, this copies the newest files up to
/// [`COPIED_BYTES_MAX`].
pub(crate) fn keep_logs(
    logs: &[PathBuf],
    helper: Option<&Helper>,
    save_dir: &Path,
    prefix: &str,
    access: &WriteAccess,
) -> io::Result<PathBuf> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let directory = save_dir.join(format!("{prefix}-{}", now.as_secs()));
    create_private_directory(&directory, access)?;
    let mut copied = 0;
    for log in logs.iter().rev() {
        let to = directory.join(log.file_name().unwrap_or_default());
        // A copy onto a link of the same file would empty it.
        let _missing = fs::remove_file(&to);
        let linked = Pinned::resolve(log).and_then(|pinned| fs::hard_link(pinned.path(), &to));
        if linked.is_err() && copied < COPIED_BYTES_MAX {
            copied += io::copy(&mut helper::open(helper, log)?, &mut fs::File::create(&to)?)?;
        }
    }
    let all = fs::read_dir(save_dir)?
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut all: Vec<PathBuf> = all.map(|entry| entry.path()).collect();
    all.sort();
    all.iter()
        .rev()
        .skip(KEPT_DIRECTORIES)
        .try_for_each(fs::remove_dir_all)?;
    Ok(directory)
}
