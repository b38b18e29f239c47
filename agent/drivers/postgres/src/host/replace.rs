//! Rewinds the server's data, or replaces them with a copy of the primary's.
//!
//! Both bring the primary's configuration along, and `pg_rewind` removes every file that the
//! primary lacks. So both work on shelves (`disks.rs`), from which only the data come back.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::datadir::{Aside, NEW};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::grammar;

use super::disks::{self, Shelves, TABLESPACES, WAL};
use super::{Lock, SHUTS_DOWN_WITHIN, limits, make_standby, processes, signal};
use crate::facts::Layout;
use crate::facts::snapshot::Values;

/// The ending of the shelves on which `pg_rewind` works.
const REWOUND: &str = "tenure-rewind";
/// How much of a program's error output an error repeats.
const COMPLAINT_BYTES_MAX: usize = 300;

/// A tablespace of the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tablespace {
    id: u32,
    /// None for those in the data directory.
    location: Option<PathBuf>,
    bytes: u64,
}

/// Runs one of the server's programs, and returns its output.
pub(super) fn run(
    layout: &Layout,
    program: &str,
    arguments: &[&OsStr],
    lock: &Lock,
) -> Result<String, StoreError> {
    let failed = |why: String| StoreError::Local {
        what: format!("{program} failed"),
        why,
    };
    let mut command = Command::new(layout.bindir.join(program));
    // The agent's environment may have secrets, or settings for libpq.
    command.args(arguments).env_clear().current_dir("/");
    // The session of `pg_rewind` is idle while that reads the instance's own WAL. The primary
    // would take longer to compile the query that lists its files than to run it.
    command.env("PGOPTIONS", "-c idle_session_timeout=0 -c jit=off");
    command.stdin(lock.file.try_clone()?);
    let ended = command.output().map_err(|why| failed(why.to_string()))?;
    let end = &ended.stderr[ended.stderr.len().saturating_sub(COMPLAINT_BYTES_MAX)..];
    match ended.status.success() {
        true => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        false => Err(failed(
            String::from_utf8_lossy(end).trim().replace('\n', " "),
        )),
    }
}

/// Adds lines to `postgresql.auto.conf`, whose last line may lack its end.
pub(super) fn append_settings(datadir: &Path, lines: &str) -> Result<(), StoreError> {
    if lines.is_empty() {
        return Ok(());
    }
    let path = datadir.join("postgresql.auto.conf");
    let write = || {
        let mut file = File::options().append(true).create(true).open(&path)?;
        write!(file, "\n{lines}")?;
        file.sync_all()
    };
    write().map_err(|why| StoreError::file("cannot write", &path, why))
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

fn not_moved(datadir: &Path) -> impl Fn(io::Error) -> StoreError {
    move |why| StoreError::file("cannot move the data of", datadir, why)
}

/// Stops the server, and brings its data together after an interrupted rewind or swap.
fn begin(datadir: &Path, access: &WriteAccess) -> Result<(), StoreError> {
    set_starts(datadir, Starts::Barred)?;
    processes::stop(datadir, Some(SHUTS_DOWN_WITHIN), access)?;
    let [rewound, old] = [REWOUND, Aside::Old.ending()].map(|ending| Shelves { datadir, ending });
    rewound.put_back().map_err(not_moved(datadir))?;
    // Promise 11: the rest of the old data would otherwise count as a copy that has failed.
    match old.is_half_filled() {
        true => old.fill().map_err(not_moved(datadir)),
        false => Ok(()),
    }
}

/// Lets the server start as a standby, with these settings beyond its own.
fn finish(
    layout: &Layout,
    settings: &Values,
    lock: &Lock,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let mut lines = String::new();
    for (setting, value) in settings {
        let value = value.replace('\\', "\\\\").replace('\'', "''");
        let _cannot_fail = writeln!(lines, "{} = '{value}'", setting.name());
    }
    append_settings(&layout.datadir, &lines)?;
    make_standby(&layout.datadir)?;
    // The start that fails without it tries again, and names an error in the configuration.
    let _tried_again = limits::hold(layout, lock, access);
    set_starts(&layout.datadir, Starts::Allowed)
}

pub(super) fn rewind(
    layout: &Layout,
    source: &str,
    settings: &Values,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let datadir = &layout.datadir;
    let (lock, ending) = (Lock::of_data(datadir)?, REWOUND);
    let had_socket = signal::has_socket(datadir);
    begin(datadir, access)?;
    let shelves = Shelves { datadir, ending };
    shelves.fill().map_err(not_moved(datadir))?;
    let target = shelves.main();
    let arguments = [
        "--target-pgdata".as_ref(),
        target.as_os_str(),
        "--source-server".as_ref(),
        source.as_ref(),
        "--no-ensure-shutdown".as_ref(),
    ];
    let rewound = run(layout, "pg_rewind", &arguments, &lock);
    shelves.put_back().map_err(not_moved(datadir))?;
    rewound?;
    // `pg_rewind` succeeds if it finds nothing to do, and writes this file only if it has done
    // more.
    if !datadir.join("backup_label").exists() {
        let what =
            "pg_rewind has found nothing to rewind, although the histories differ".to_owned();
        return Err(StoreError::Stalled { what });
    }
    if had_socket {
        signal::renew_socket(datadir, access)?;
    }
    finish(layout, settings, &lock, access)
}

/// Where this machine is to have one of the primary's tablespaces: where it has it now, or else at
/// the primary's path.
fn place_of(copy: Shelves<'_>, id: u32, theirs: &Path) -> io::Result<PathBuf> {
    let link = Path::new(TABLESPACES).join(id.to_string());
    let own = disks::disks_of(copy.datadir)?;
    let place = own.get(&link).map_or(theirs, PathBuf::as_path);
    let (major, is_own) = (
        copy.major().unwrap_or_default(),
        own.values().any(|known| known == place),
    );
    if !is_own && disks::has_entry(place, |name| disks::is_of_version(name, &major))? {
        let why = "it has data of another cluster. Remove them if nothing uses them";
        return Err(io::Error::other(why));
    }
    disks::make_directory(&copy.on(place))?;
    Ok(place.to_owned())
}

/// Fails unless each disk has room for its part. A full disk would stop the running standby too.
fn check_room(parts: &[(PathBuf, u64)]) -> Result<(), StoreError> {
    let mut needs = BTreeMap::new();
    for (shelf, bytes) in parts {
        let need: &mut u64 = needs.entry(shelf.metadata()?.dev()).or_default();
        *need = need.saturating_add(*bytes);
        let disk = rustix::fs::statvfs(shelf).map_err(io::Error::from)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free < *need {
            let why = format!(
                "it needs {}, and {} are free. Make room there",
                grammar::size(*need),
                grammar::size(free)
            );
            return Err(StoreError::file("cannot put a copy in", shelf, why));
        }
    }
    Ok(())
}

/// Makes the shelves for a copy. Returns the arguments with which `pg_basebackup` fills them.
fn prepare_copy(
    copy: Shelves<'_>,
    tablespaces: &[Tablespace],
) -> Result<Vec<OsString>, StoreError> {
    let (main, mut parts) = (copy.main(), Vec::new());
    disks::make_directory(&main).map_err(|why| StoreError::file("cannot create", &main, why))?;
    let mut arguments = vec!["--pgdata".into(), main.clone().into()];
    for tablespace in tablespaces {
        let Some(theirs) = &tablespace.location else {
            parts.push((main.clone(), tablespace.bytes));
            continue;
        };
        let place = place_of(copy, tablespace.id, theirs)
            .map_err(|why| StoreError::file("cannot take over the tablespace in", theirs, why))?;
        let escaped = |path: &Path| path.to_string_lossy().replace('=', "\\=");
        let shelf = copy.on(&place);
        arguments.push(
            format!(
                "--tablespace-mapping={}={}",
                escaped(theirs),
                escaped(&shelf)
            )
            .into(),
        );
        parts.push((shelf, tablespace.bytes));
    }
    if let Some(place) = disks::disks_of(copy.datadir)?.get(Path::new(WAL)) {
        arguments.extend(["--waldir".into(), copy.on(place).into()]);
    }
    check_room(&parts).map(|()| arguments)
}

pub(super) fn fetch(
    layout: &Layout,
    source: &str,
    mib_per_second: u16,
    tablespaces: &[Tablespace],
    _: &WriteAccess,
) -> Result<(), StoreError> {
    let (datadir, ending) = (&layout.datadir, NEW);
    let (lock, copy) = (Lock::of_copy(datadir)?, Shelves { datadir, ending });
    let remove = || {
        // A tablespace that is new to this machine gets its link only at the end of the copy.
        let mut theirs = tablespaces.iter().filter_map(|one| one.location.as_deref());
        let removed = theirs.try_for_each(|place| copy.remove_from(place));
        removed
            .and_then(|()| copy.remove())
            .map_err(|why| StoreError::file("cannot remove", &copy.main(), why))
    };
    remove()?;
    let fetched = prepare_copy(copy, tablespaces).and_then(|places| {
        let rate = format!("--max-rate={mib_per_second}M");
        let mut arguments = Vec::from_iter(places.iter().map(OsString::as_os_str));
        let fixed = [
            "--wal-method=stream",
            "--checkpoint=fast",
            "--no-password",
            "--no-manifest",
        ];
        arguments.extend(
            ["--dbname", source]
                .into_iter()
                .chain(fixed)
                .map(OsStr::new),
        );
        arguments.extend((mib_per_second > 0).then_some(OsStr::new(&rate)));
        run(layout, "pg_basebackup", &arguments, &lock)
    });
    // Half a copy must not fill the disk.
    fetched.map(drop).or_else(|why| remove().and(Err(why)))
}

pub(super) fn swap(
    layout: &Layout,
    aside: Aside,
    settings: &Values,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let datadir = &layout.datadir;
    let (lock, _of_copy) = (Lock::of_data(datadir)?, Lock::of_copy(datadir)?);
    let shelves = |ending| Shelves { datadir, ending };
    // An operator who needs room may have removed it.
    if !shelves(NEW).main().join("backup_label").exists() {
        return Err(StoreError::file(
            "there is no whole copy in",
            &shelves(NEW).main(),
            "the agent makes another",
        ));
    }
    let had_socket = signal::has_socket(datadir);
    begin(datadir, access)?;
    let exchange = || {
        for emptied in aside.emptied() {
            shelves(emptied.ending()).remove()?;
        }
        shelves(aside.ending()).fill()?;
        shelves(NEW).put_back()
    };
    exchange().map_err(not_moved(datadir))?;
    if had_socket {
        signal::renew_socket(datadir, access)?;
    }
    finish(layout, settings, &lock, access)
}
