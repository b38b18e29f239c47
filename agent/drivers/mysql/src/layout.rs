//! Where a server has its files, and what the agent or its helper does with them.
//!
//! This may run as root in directories of the database's user, so every path there is [`Pinned`].

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenure_agent::driver::FenceStage;
use tenure_agent::driver::datadir::{Aside, DataLayout, remove};
use tenure_agent::driver::helper::{BackupTasks, HelperCall, HelperTasks};
use tenure_agent::driver::process::Owner;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::pinned::Pinned;

use crate::facts::row::Row;
use crate::restart;

/// The files in which copy tools record the position of a copy.
pub(crate) const COPY_SAYS: [&str; 2] = ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"];

/// Where a server has its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) datadir: PathBuf,
    /// `log_bin_basename`.
    pub(crate) logs: PathBuf,
    pub(crate) log_index: PathBuf,
}

impl Layout {
    /// `places` is the answer to [`crate::sql::file_places`].
    pub(crate) fn new(datadir: &Path, places: &Row) -> Self {
        Self {
            datadir: datadir.to_owned(),
            logs: datadir.join(places.text("logs")),
            log_index: datadir.join(places.text("log_index")),
        }
    }
}

impl DataLayout for Layout {
    fn datadir(&self) -> &Path {
        &self.datadir
    }

    fn unpack_program(copy: &Path) -> Vec<String> {
        Vec::from(["mbstream", "-x", "-C", &copy.display().to_string()].map(str::to_owned))
    }

    fn prepare_program(copy: &Path) -> Vec<String> {
        let target = format!("--target-dir={}", copy.display());
        Vec::from(["mariadb-backup", "--prepare", &target].map(str::to_owned))
    }

    fn finish_swap(
        &self,
        owner: Owner,
        aside: Aside,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if !self.logs.starts_with(&self.datadir) {
            set_logs_aside(&self.logs, owner, aside, access)?;
        }
        remove_log_index(&self.log_index, owner, access)
    }
}

/// What the helper does only for this driver.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// Deletes the record of a copy's position.
    ForgetCopy,
    /// Makes the server start read-only from now on.
    ArmFence,
    /// Checks that it would. This changes nothing.
    TryFence(FenceStage),
}

impl BackupTasks for Layout {
    const PASSWORD_VARIABLE: &str = "MYSQL_PWD";

    fn may_read(&self, path: &Path) -> bool {
        path.with_extension("") == self.logs
            || COPY_SAYS.iter().any(|name| self.datadir.join(name) == path)
    }

    fn backup_program(socket: &Path, user: &str) -> Vec<String> {
        let argv = [
            "mariadb-backup",
            "--backup",
            "--stream=xbstream",
            "--target-dir=/tmp",
            &format!("--user={user}"),
            &format!("--socket={}", socket.display()),
        ];
        Vec::from(argv.map(str::to_owned))
    }
}

impl HelperTasks for Layout {
    type Task = Task;
    type Answer = ();

    async fn carry_out(
        &self,
        task: Task,
        call: &HelperCall,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match task {
            Task::ForgetCopy => {
                call.owner_of(&self.datadir)?;
                forget_copy(&self.datadir, access);
                Ok(())
            }
            Task::ArmFence => restart::arm(call.config(), access).await,
            Task::TryFence(stage) => restart::try_in_unit(call.config(), stage).await,
        }
    }
}

/// Moves binary logs that lie outside the data directory into a directory such as
/// `BASE-tenure-old`. The copy would otherwise start with the GTIDs of the old data. `base` is
/// `log_bin_basename`.
fn set_logs_aside(
    base: &Path,
    owner: Owner,
    aside: Aside,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let name = base.file_name().unwrap_or_default().to_string_lossy();
    let old = base.with_file_name(format!("{name}-{}", aside.ending()));
    let prefix = format!("{name}.");
    remove(&old, access)?;
    let set_aside = || -> io::Result<()> {
        let pinned = Pinned::entry(&old)?;
        fs::create_dir(pinned.path())?;
        for entry in fs::read_dir(pinned.directory())? {
            let file = entry?.file_name();
            let log = pinned.directory().join(&file);
            let ending = file.to_str().and_then(|name| name.strip_prefix(&prefix));
            if ending.is_some_and(|ending| ending == "state" || ending.parse::<u32>().is_ok())
                && owner.owns(&log)
            {
                fs::rename(log, Pinned::entry(&old.join(&file))?.path())?;
            }
        }
        Ok(())
    };
    set_aside().map_err(|error| StoreError::file("cannot move the old binary logs to", &old, error))
}

/// Deletes the list of the old binary logs. The server does not start while it names a file that is
/// gone.
fn remove_log_index(index: &Path, owner: Owner, _: &WriteAccess) -> Result<(), StoreError> {
    let remove = |pinned: Pinned| {
        if owner.owns(&pinned.path()) {
            fs::remove_file(pinned.path())
        } else {
            Ok(())
        }
    };
    match Pinned::entry(index).and_then(remove) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::file("cannot remove", index, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Deletes the copy tool's record of the position. If the log is deleted later, it would give an
/// outdated position.
pub(crate) fn forget_copy(datadir: &Path, _: &WriteAccess) {
    for name in COPY_SAYS {
        let _missing =
            Pinned::entry(&datadir.join(name)).and_then(|pinned| fs::remove_file(pinned.path()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_helper_reads_only_binary_logs_and_the_position_of_a_copy() {
        let layout = Layout::new("/data".as_ref(), &Row::of(&[("logs", "binlog")]));
        for (path, is_allowed) in [
            ("/data/binlog.000001", true),
            ("/data/xtrabackup_binlog_info", true),
            ("/data/server-key.pem", false),
            ("/data/binlog.d/../server-key.pem", false),
            ("/other/binlog.000001", false),
        ] {
            assert_eq!(layout.may_read(path.as_ref()), is_allowed, "{path}");
        }
    }
}
