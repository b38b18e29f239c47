//! The initial data directory of a server, with the accounts of the tests. Making it takes a second
//! or two, so tests copy one template.

use std::fs::{self, File};
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::config::{
    AGENT, Files, Login, OPERATOR, PROXY, Version, WRITER, create_owners_directory, owners_command,
};
use crate::Error;

/// Small segments make the files small, and let a test cross many of them.
const SEGMENT_MIB: u32 = 1;
const INITDB: [&str; 4] = [
    "--data-checksums",
    "--no-sync",
    "--locale=C",
    "--encoding=UTF8",
];

/// A data directory that is only copied.
#[derive(Clone, Debug)]
pub struct Template {
    data: PathBuf,
    /// The version whose data these are.
    pub version: Version,
}

/// Runs a program to its end, and returns its output.
///
/// # Errors
/// It cannot be started, or it fails.
pub fn run(command: &mut Command) -> Result<String, Error> {
    let what = format!("{command:?}");
    let output = command.output().map_err(Error::failed(&what))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Error::failed(what)(String::from_utf8_lossy(&output.stderr))),
    }
}

fn accounts() -> String {
    let create = |login: Login, rights: &str| {
        let password = login.password.replace('\'', "''");
        format!(
            "CREATE ROLE {} LOGIN {rights} PASSWORD '{password}';\n",
            login.name
        )
    };
    create(AGENT, "SUPERUSER REPLICATION") + &create(PROXY, "") + &create(WRITER, "")
}

/// Makes a new cluster with the accounts in `data`. Its system identifier is its own.
///
/// # Errors
/// A program has failed. A retry is safe in an empty directory.
pub fn initialize(version: Version, data: &Path) -> Result<(), Error> {
    initialize_with(version, data, SEGMENT_MIB)
}

fn initialize_with(version: Version, data: &Path, segment_mib: u32) -> Result<(), Error> {
    let mut initdb = owners_command(&version.tool("initdb"));
    initdb.arg(format!("--wal-segsize={segment_mib}"));
    initdb.args(INITDB).args(["--username", OPERATOR.name]);
    run(initdb.arg(data))?;
    let script = || {
        let mut script = tempfile::tempfile()?;
        script.write_all(accounts().as_bytes())?;
        script.rewind().map(|()| script)
    };
    let script = script().map_err(Error::failed("writing the accounts"))?;
    let mut single = owners_command(&version.tool("postgres"));
    single.args(["--single", "-F", "-c", "exit_on_error=on", "-D"]);
    run(single.arg(data).arg("postgres").stdin(script)).map(drop)
}

fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let mut copy = Command::new("cp");
    run(copy.args(["--archive", "--sparse=never"]).arg(from).arg(to)).map(drop)
}

impl Template {
    /// The template of a version in `local_store`. The first caller makes it, while others wait.
    ///
    /// # Errors
    /// It cannot be made. A half-made template is never used.
    pub fn of(version: Version, local_store: &Path) -> Result<Self, Error> {
        Self::with_segments(version, local_store, SEGMENT_MIB)
    }

    /// As [`Self::of`], with WAL segments of this size.
    ///
    /// # Errors
    /// See [`Self::of`].
    pub fn with_segments(version: Version, local_store: &Path, mib: u32) -> Result<Self, Error> {
        fs::create_dir_all(local_store).map_err(Error::file("create", local_store))?;
        let mut digest = tenure_core::values::Digest::new();
        let user = rustix::process::geteuid();
        let program = version.tool("initdb");
        digest.update(format!("{INITDB:?} {mib} {user:?} {}", accounts()).as_bytes());
        digest.update(program.as_os_str().as_encoded_bytes());
        let data = local_store.join(format!("postgres-{version:?}-{digest}"));
        let lock = data.with_extension("lock");
        let held = File::create(&lock).map_err(Error::file("create", &lock))?;
        #[expect(
            clippy::disallowed_methods,
            reason = "the others wait, so a late release does no harm"
        )]
        held.lock().map_err(Error::file("lock", &lock))?;
        if !data.exists() {
            // The servers' user may have no way to `local_store`.
            let place = tempfile::tempdir().map_err(Error::failed("making a directory"))?;
            let owned = place.path().join("owned");
            create_owners_directory(&owned).map_err(Error::file("create", &owned))?;
            initialize_with(version, &owned.join("data"), mib)?;
            let begun = data.with_extension("new");
            let _may_be_missing = fs::remove_dir_all(&begun);
            copy(&owned.join("data"), &begun)?;
            fs::rename(&begun, &data).map_err(Error::file("create", &data))?;
        }
        Ok(Self { data, version })
    }

    /// Gives a server its data. It starts as a standby of nobody, so that all copies stay alike.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn copy_to(&self, files: &Files) -> Result<(), Error> {
        let directory = &files.directory;
        create_owners_directory(directory).map_err(Error::file("create", directory))?;
        copy(&self.data, &files.data())?;
        let mut touch = owners_command(Path::new("touch"));
        run(touch.arg(files.data().join("standby.signal"))).map(drop)
    }
}
