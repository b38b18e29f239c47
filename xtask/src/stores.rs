//! MySQL for the tests, on a distribution whose release has no package of it.
//!
//! Only Debian's unstable release has MySQL. `apt-get` downloads and verifies it, with all its libraries, in a
//! separate folder, and installs nothing. The packages are unpacked into
//! `target/stores/mysql`, which stays until it is deleted.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::stage::root;

/// The variable that points the tests to another MySQL folder.
const FOLDER_KEY: &str = "TENURE_MYSQL";
const FOLDER: &str = "target/stores/mysql";
const PACKAGES: [&str; 2] = ["mysql-server-core", "mysql-client-core"];
const RELEASE: &str = "unstable";
/// The MySQL programs that the tests run.
const PROGRAMS: [&str; 3] = ["mysqld", "mysql", "mysqlbinlog"];

/// What the tests' MySQL says of its version.
///
/// # Errors
/// Why MySQL is unavailable, in one line.
pub fn version() -> Result<String, String> {
    let named = std::env::var_os(FOLDER_KEY).map(PathBuf::from);
    let folder = named.unwrap_or_else(|| root().join(FOLDER));
    run(Command::new(folder.join("bin/mysqld")).arg("--version"))
}

/// Downloads and unpacks MySQL, unless the tests have one. A retry is safe.
///
/// # Errors
/// Why that failed, in one line.
pub fn install() -> Result<(), String> {
    if version().is_ok() || std::env::var_os(FOLDER_KEY).is_some() {
        return Ok(());
    }
    println!(
        "==> downloading {} of Debian {RELEASE}",
        PACKAGES.join(", ")
    );
    unpack(&root().join(FOLDER))
}

/// Runs a program, and returns its output.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().last().unwrap_or_default();
    Err(format!("{program}: {said} ({})", output.status))
}

fn unpack(to: &Path) -> Result<(), String> {
    let parent = to.parent().unwrap_or(to);
    let failed = |error: io::Error| format!("{}: {error}", parent.display());
    fs::create_dir_all(parent).map_err(failed)?;
    let begun = tempfile::tempdir_in(parent).map_err(failed)?;
    let archives = download(&begun.path().join("apt"))?;
    let fresh = begun.path().join("mysql");
    let (packages, bin) = (fresh.join("root"), fresh.join("bin"));
    fs::create_dir_all(&bin).map_err(failed)?;
    for archive in archives {
        run(Command::new("dpkg-deb")
            .arg("--extract")
            .arg(archive)
            .arg(&packages))?;
    }
    for program in PROGRAMS {
        let path = bin.join(program);
        fs::write(&path, wrapper(&packages, program)?).map_err(failed)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).map_err(failed)?;
    }
    fs::rename(&fresh, to).map_err(failed)
}

/// An `apt-get` for the unstable release, with its files in the folder `apt`.
pub(crate) fn unstable(apt: &Path) -> Result<Command, String> {
    let failed = |error: io::Error| format!("{}: {error}", apt.display());
    for folder in ["parts", "state/lists/partial", "cache/archives/partial"] {
        fs::create_dir_all(apt.join(folder)).map_err(failed)?;
    }
    let source = format!("deb {} {RELEASE} main\n", mirror()?);
    fs::write(apt.join("sources.list"), source).map_err(failed)?;
    // With an empty status file, apt downloads every library.
    fs::write(apt.join("status"), "").map_err(failed)?;
    let get = || {
        let mut get = Command::new("apt-get");
        let at = |key: &str, path: &str| format!("Dir::{key}={}", apt.join(path).display());
        let options = [
            at("Etc::SourceList", "sources.list"),
            at("Etc::SourceParts", "parts"),
            at("Etc::Preferences", "preferences"),
            at("Etc::PreferencesParts", "parts"),
            at("State", "state"),
            at("State::status", "status"),
            at("Cache", "cache"),
            "APT::Install-Recommends=false".to_owned(),
            // apt's sandbox user may not write here.
            "APT::Sandbox::User=".to_owned(),
        ];
        for option in options {
            get.arg("-o").arg(option);
        }
        get
    };
    run(get().args(["--quiet", "update"]))?;
    Ok(get())
}

/// Downloads the packages and their dependencies, and returns the files.
fn download(apt: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |error: io::Error| format!("{}: {error}", apt.display());
    let mut install = vec!["--quiet", "--yes", "--download-only", "install"];
    install.extend(PACKAGES);
    run(unstable(apt)?.args(install))?;
    let entries = fs::read_dir(apt.join("cache/archives")).map_err(failed)?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths
        .filter(|path| path.extension().is_some_and(|it| it == "deb"))
        .collect())
}

/// This machine's Debian mirror.
fn mirror() -> Result<String, String> {
    let format = "$(REPO_URI) $(ORIGIN) $(LABEL)";
    let targets = run(Command::new("apt-get").args([
        "indextargets",
        "--format",
        format,
        "Created-By: Packages",
    ]))?;
    let mirror = targets
        .lines()
        .find_map(|line| line.strip_suffix(" Debian Debian"));
    let none = "apt-get knows no source of Debian's packages (run apt-get update)";
    mirror.map(str::to_owned).ok_or_else(|| none.to_owned())
}

/// A script that runs a program with the C library of its own release. It works wherever the folder is.
fn wrapper(packages: &Path, program: &str) -> Result<String, String> {
    let at = ["usr/sbin", "usr/bin"]
        .into_iter()
        .find(|it| packages.join(it).join(program).is_file());
    let at = at.ok_or_else(|| format!("the packages do not contain {program}"))?;
    let libraries = libraries(packages)?;
    Ok(format!(
        "#!/bin/sh\nroot=$(dirname \"$(readlink -f \"$0\")\")/../root\n\
         exec \"$root/{libraries}\"/ld-linux-*.so.* --library-path \"$root/{libraries}\" --argv0 \"$0\" \
         \"$root/{at}/{program}\" \"$@\"\n"
    ))
}

/// The architecture's library folder, which also holds the loader.
fn libraries(packages: &Path) -> Result<String, String> {
    let usual = packages.join("usr/lib");
    let folders = fs::read_dir(&usual).map_err(|error| format!("{}: {error}", usual.display()))?;
    let mut names = folders
        .flatten()
        .map(|folder| folder.file_name().to_string_lossy().into_owned());
    let found = names.find(|name| name.ends_with("-linux-gnu"));
    let found = found.ok_or_else(|| "the packages do not contain a C library".to_owned())?;
    Ok(format!("usr/lib/{found}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_fails_says_why() {
        let failed = run(Command::new("sh").args(["-c", "echo no >&2; exit 3"]));
        let why = failed.expect_err("it fails");
        assert!(why.starts_with("sh: no (") && why.contains('3'), "{why}");
    }

    #[test]
    fn a_program_runs_with_the_libraries_that_came_with_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let packages = folder.path();
        wrapper(packages, "mysqld").expect_err("it is not there");
        for made in ["usr/sbin", "usr/lib/some-linux-gnu"] {
            fs::create_dir_all(packages.join(made)).expect("made");
        }
        fs::write(packages.join("usr/sbin/mysqld"), "").expect("written");
        let text = wrapper(packages, "mysqld").expect("a wrapper");
        assert!(
            text.contains("usr/lib/some-linux-gnu\"/ld-linux-"),
            "{text}"
        );
        assert!(!text.contains(&packages.display().to_string()), "{text}");
    }
}
