//! Rewinds a data directory, or replaces it with a copy of the primary's.
//!
//! Both bring the primary's configuration along, with its port and its certificate, if that lies in
//! its data directory. So the instance's own is put aside first, and put back afterwards.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenure_agent::driver::datadir::{Aside, NEW, remove};
use tenure_agent::driver::disk::on_disk;
use tenure_agent::driver::process::UserRights;
use tenure_client::store::{StoreError, WriteAccess};

use super::places::{self, near};
use super::{Lock, SHUTS_DOWN_WITHIN, make_standby, processes};
use crate::facts::Layout;
use crate::facts::snapshot::Values;

/// The ending of the directory with the instance's own configuration. It exists only from before
/// the data are changed until the configuration is back, also across an interruption.
const CONFIGURATION: &str = "tenure-conf";
/// How much of a program's error output an error repeats.
const COMPLAINT_BYTES_MAX: usize = 300;

pub(super) fn run(
    layout: &Layout,
    program: &str,
    arguments: &[&OsStr],
    lock: &Lock,
) -> Result<(), StoreError> {
    let failed = |why: String| StoreError::Local {
        what: format!("{program} failed"),
        why,
    };
    let mut command = Command::new(layout.bindir.join(program));
    // The agent's environment may have secrets, or settings for libpq.
    command.args(arguments).env_clear().current_dir("/");
    command.stdin(lock.file.try_clone()?).stdout(Stdio::null());
    let ended = command.output().map_err(|why| failed(why.to_string()))?;
    let end = &ended.stderr[ended.stderr.len().saturating_sub(COMPLAINT_BYTES_MAX)..];
    match ended.status.success() {
        true => Ok(()),
        false => Err(failed(
            String::from_utf8_lossy(end).trim().replace('\n', " "),
        )),
    }
}

/// The files of a data directory that belong to its machine, and not to the data.
fn configuration_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let endings = ["conf", "opts", "crt", "key", "pem", "crl", "d"];
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = PathBuf::from(entry?.file_name());
        if name
            .extension()
            .is_some_and(|ending| endings.iter().any(|known| ending == *known))
        {
            names.push(name);
        }
    }
    Ok(names)
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    let kind = from.symlink_metadata()?.file_type();
    if kind.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if kind.is_dir() {
        fs::DirBuilder::new().mode(0o700).create(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_durably(&from.join(&name), &to.join(&name))?;
        }
    } else {
        fs::copy(from, to)?;
    }
    File::open(to)?.sync_all()
}

/// Gives `to` the configuration of `from`, and no other.
fn copy_configuration(from: &Path, to: &Path) -> io::Result<()> {
    for other in configuration_in(to)?.into_iter().map(|name| to.join(name)) {
        match other.symlink_metadata()?.is_dir() {
            true => fs::remove_dir_all(other)?,
            false => fs::remove_file(other)?,
        }
    }
    for name in configuration_in(from)? {
        copy_durably(&from.join(&name), &to.join(&name))?;
    }
    File::open(to)?.sync_all()
}

/// Returns the directory with the instance's own configuration.
fn put_configuration_aside(datadir: &Path) -> Result<PathBuf, StoreError> {
    let (kept, new) = (
        near(datadir, CONFIGURATION),
        near(datadir, "tenure-conf-new"),
    );
    let keep = || {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&new)?;
        copy_configuration(datadir, &new)?;
        tenure_host::durable::rename(&File::open(&new)?, &new, &kept)
    };
    if !kept.exists() {
        keep().map_err(|why| StoreError::file("cannot copy the configuration to", &kept, why))?;
    }
    Ok(kept)
}

/// Makes `directory` that of this instance as a standby, with these settings beyond its own.
fn configure(directory: &Path, kept: &Path, settings: &Values) -> Result<(), StoreError> {
    let write = || {
        copy_configuration(kept, directory)?;
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(directory.join("postgresql.auto.conf"))?;
        for (setting, value) in settings {
            let value = value.replace('\\', "\\\\").replace('\'', "''");
            writeln!(file, "{} = '{value}'", setting.name())?;
        }
        file.sync_all()
    };
    write().map_err(|why| StoreError::file("cannot write the configuration in", directory, why))?;
    make_standby(directory)
}

/// Whether a server may start in a data directory.
#[derive(Clone, Copy)]
pub(super) enum Starts {
    Allowed,
    Barred,
}

/// PostgreSQL refuses a data directory that others may enter, although they can read none of its
/// files. Without this, an operator or a reboot could start a server whose files are being changed.
pub(super) fn set_starts(datadir: &Path, starts: Starts) -> Result<(), StoreError> {
    let change = || {
        let before = datadir.metadata()?.permissions().mode();
        let mode = match starts {
            Starts::Allowed => before & !0o001,
            Starts::Barred => before | 0o001,
        };
        if mode == before {
            return Ok(());
        }
        fs::set_permissions(datadir, fs::Permissions::from_mode(mode))?;
        File::open(datadir)?.sync_all()
    };
    change().map_err(|why| StoreError::file("cannot change the mode of", datadir, why))
}

pub(super) fn rewind(
    layout: &Layout,
    source: &str,
    settings: &Values,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let datadir = &layout.datadir;
    let lock = Lock::of_data(datadir)?;
    set_starts(datadir, Starts::Barred)?;
    processes::stop(datadir, Some(SHUTS_DOWN_WITHIN), access)?;
    let kept = put_configuration_aside(datadir)?;
    let arguments = [
        "--target-pgdata".as_ref(),
        datadir.as_os_str(),
        "--source-server".as_ref(),
        source.as_ref(),
        "--no-ensure-shutdown".as_ref(),
    ];
    run(layout, "pg_rewind", &arguments, &lock)?;
    // `pg_rewind` succeeds if it finds nothing to do, and writes this file only if it has done
    // more.
    if !datadir.join("backup_label").exists() {
        let what =
            "pg_rewind has found nothing to rewind, although the histories differ".to_owned();
        return Err(StoreError::Stalled { what });
    }
    configure(datadir, &kept, settings)?;
    set_starts(datadir, Starts::Allowed)?;
    remove(&kept, access)
}

pub(super) fn fetch(
    layout: &Layout,
    source: &str,
    mib_per_second: u16,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let copy = near(&layout.datadir, NEW);
    let lock = Lock::of_copy(&layout.datadir)?;
    remove(&copy, access)?;
    let rate = format!("--max-rate={mib_per_second}M");
    let mut arguments = vec![
        "--pgdata".as_ref(),
        copy.as_os_str(),
        "--dbname".as_ref(),
        source.as_ref(),
        "--wal-method=stream".as_ref(),
        "--checkpoint=fast".as_ref(),
        "--no-password".as_ref(),
        "--no-manifest".as_ref(),
    ];
    arguments.extend((mib_per_second > 0).then_some(OsStr::new(&rate)));
    // The program removes what it has written if it fails, so half a copy never fills the disk.
    run(layout, "pg_basebackup", &arguments, &lock)
}

/// A copy that lies ready in the place of the old data, while neither may be used.
struct Staged {
    /// The real data directory.
    datadir: PathBuf,
    aside: Aside,
    /// The instance's own configuration.
    kept: PathBuf,
    _locks: [Lock; 2],
}

impl Staged {
    fn new(
        datadir: PathBuf,
        aside: Aside,
        settings: &Values,
        access: &WriteAccess,
    ) -> Result<Self, StoreError> {
        let (copy, old) = (near(&datadir, NEW), near(&datadir, aside.ending()));
        let locks = [Lock::of_data(&datadir)?, Lock::of_copy(&datadir)?];
        set_starts(&datadir, Starts::Barred)?;
        processes::stop(&datadir, Some(SHUTS_DOWN_WITHIN), access)?;
        let kept = put_configuration_aside(&datadir)?;
        configure(&copy, &kept, settings)?;
        for aside in aside.emptied() {
            remove(&near(&datadir, aside.ending()), access)?;
        }
        fs::rename(&copy, &old).map_err(|why| StoreError::file("cannot rename", &copy, why))?;
        Ok(Self {
            datadir,
            aside,
            kept,
            _locks: locks,
        })
    }

    /// Call it after the exchange.
    fn finish(self, access: &WriteAccess) -> Result<(), StoreError> {
        set_starts(&near(&self.datadir, self.aside.ending()), Starts::Allowed)?;
        remove(&self.kept, access)
    }
}

pub(super) async fn swap(
    layout: &Layout,
    rights: &UserRights,
    aside: Aside,
    settings: Values,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let (datadir, users_access) = (layout.datadir.clone(), access.clone());
    let as_far_as_the_user_can = move || {
        let staged = Staged::new(places::real(&datadir)?, aside, &settings, &users_access)?;
        if places::has_annex(&staged.datadir) {
            return Ok(Some(staged));
        }
        places::exchange_beside(&staged.datadir, aside, &users_access)?;
        staged.finish(&users_access).map(|()| None)
    };
    let Some(staged) = rights.act(as_far_as_the_user_can).await? else {
        return Ok(());
    };
    let (user, roots_access) = (rights.user(), access.clone());
    let exchange = move || {
        places::exchange_with_annex(&staged.datadir, aside, user, &roots_access).map(|()| staged)
    };
    let (staged, access) = (on_disk(exchange).await?, access.clone());
    rights.act(move || staged.finish(&access)).await
}
