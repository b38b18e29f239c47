//! Builds the program under test from the current sources.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::ClusterError;

/// Names a program to be tested in place of the one built here, such as the binary of a release.
pub const PROGRAM: &str = "TENURE_PROGRAM";
/// CI sets this variable after it has built the programs.
const BUILT_BY_CI: &str = "TENURE_BUILT";

/// The program `tenure` of the profile that this test was built with, or the one that [`PROGRAM`]
/// names. Cargo is asked once per process, so that no test runs an older build than its own.
///
/// # Errors
/// When the build fails. The message has the compiler's output.
pub fn tenure() -> Result<PathBuf, ClusterError> {
    if crate::simulator::installed().is_some() {
        // Such a test must not start the real program, so this path leads nowhere.
        return Ok("/simulated/tenure".into());
    }
    if let Some(named) = std::env::var_os(PROGRAM) {
        return Ok(named.into());
    }
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    BUILT
        .get_or_init(|| build("tenure", "--bin=tenure"))
        .clone()
        .map_err(ClusterError::Program)
}

/// An example of the client library, as for [`tenure`]. Cargo is asked at each call.
///
/// # Errors
/// When the build fails. The message has the compiler's output.
pub fn example(name: &str) -> Result<PathBuf, ClusterError> {
    build(&format!("examples/{name}"), &format!("--example={name}")).map_err(ClusterError::Program)
}

/// The library that records a program's writes, as for [`tenure`].
///
/// # Errors
/// When the build fails. The message has the compiler's output.
pub fn recorder() -> std::io::Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built = BUILT.get_or_init(|| library("recorder"));
    built.clone().map_err(std::io::Error::other)
}

/// PostgreSQL's commit guard, as for [`tenure`].
///
/// # Errors
/// When the build fails. The message has the compiler's output.
pub fn guard() -> std::io::Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built = BUILT.get_or_init(|| library("guard"));
    built.clone().map_err(std::io::Error::other)
}

/// The library that brings that guard into the workers of subscriptions, as for [`tenure`].
///
/// # Errors
/// When the build fails. The message has the compiler's output.
pub fn guard_for_workers() -> std::io::Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built = BUILT.get_or_init(|| library("guard-workers"));
    built.clone().map_err(std::io::Error::other)
}

fn library(name: &str) -> Result<PathBuf, String> {
    // `cargo test` has built all other libraries in the usual profile, and `--package` would
    // compile libc again.
    let is_usual = profile_directory().is_ok_and(|directory| directory.ends_with("debug"));
    let target = if is_usual {
        "--lib".to_owned()
    } else {
        format!("--package=tenure-{name}")
    };
    build(&format!("libtenure_{}.so", name.replace('-', "_")), &target)
}

fn build(name: &str, target: &str) -> Result<PathBuf, String> {
    let directory = profile_directory()?;
    if std::env::var_os(BUILT_BY_CI).is_some() {
        return Ok(directory.join(name));
    }
    let profile = match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(other) => other,
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--locked", "--quiet", target, "--profile", profile]);
    // In the root, cargo selects features for the default members, as `cargo test` does. In a
    // package's directory it would select others, and compile the dependencies again.
    command.current_dir(crate::tools::in_repository(""));
    // Cargo's variables for this test's package are wrong for the packages built now. The build
    // script of ring even watches them, so cargo would compile ring again, and everything that
    // depends on it.
    for (name, _value) in std::env::vars_os() {
        if name.to_str().is_some_and(is_about_a_package) {
            command.env_remove(&name);
        }
    }
    let output = command
        .output()
        .map_err(|error| format!("cannot run cargo to build the program {name}: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "the program {name} does not build ({}):\n{said}",
            output.status
        ));
    }
    let program = directory.join(name);
    if program.is_file() {
        Ok(program)
    } else {
        Err(format!(
            "cargo built {name}, but not at {}; set CARGO_TARGET_DIR as it was when this test was built",
            program.display()
        ))
    }
}

fn is_about_a_package(name: &str) -> bool {
    [
        "CARGO_PKG_",
        "CARGO_MANIFEST_",
        "CARGO_BIN_",
        "CARGO_CRATE_",
        "OUT_DIR",
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

/// The build's profile directory, such as `target/debug`. A test binary lies below that, in
/// `build/PACKAGE/HASH/out`.
fn profile_directory() -> Result<PathBuf, String> {
    let own =
        std::env::current_exe().map_err(|error| format!("this program's own path: {error}"))?;
    let directory = own.parent().unwrap_or(Path::new("."));
    let directory = match directory.file_name() {
        Some(name) if name == "out" => directory.ancestors().nth(4).unwrap_or(directory),
        Some(_) | None => directory,
    };
    Ok(directory.to_path_buf())
}
