//! One stage of a check: a command that is shown, timed, and can be repeated by hand.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Why a stage did not pass, and how to run just that again.
#[derive(Debug)]
pub struct Failure {
    /// What failed, as a sentence; may have several lines.
    pub what: String,
    /// The command that repeats it, to be pasted; empty when repeating makes no sense.
    pub repeat: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FAILED: {}", self.what)?;
        if self.repeat.is_empty() {
            return Ok(());
        }
        write!(f, "\nto repeat: {}", self.repeat)
    }
}

/// The root directory of the repository.
pub fn root() -> PathBuf {
    let manifest =
        std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let directory = PathBuf::from(manifest);
    directory
        .parent()
        .map(Path::to_path_buf)
        .unwrap_or(directory)
}

/// The directory into which cargo builds.
pub fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// A cargo command line: its arguments, and the variables set for it.
#[derive(Debug, Clone, Default)]
pub struct Cargo {
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    /// The text that selects the tests, if the command runs only some.
    filter: Option<String>,
}

impl Cargo {
    /// `cargo` with these arguments.
    pub fn new(arguments: &[&str]) -> Self {
        Self {
            arguments: arguments.iter().map(|a| (*a).to_owned()).collect(),
            ..Self::default()
        }
    }

    /// `cargo` with clippy as the compiler of our crates. A warning fails the build.
    ///
    /// Unlike a build, this is incremental unless the caller says otherwise, because lints must
    /// answer within seconds.
    pub fn linted(arguments: &[&str]) -> Self {
        let incremental = std::env::var("CARGO_INCREMENTAL").unwrap_or_else(|_| "1".to_owned());
        Self::new(arguments)
            .env("CARGO_INCREMENTAL", incremental)
            .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
            .env("CLIPPY_ARGS", "-Dwarnings")
    }

    /// Adds one argument to the command.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Limits a `cargo test` to the tests whose paths contain `filter`. Later arguments go to the
    /// tests.
    ///
    /// Cargo reports success when no test matches, for example after a rename. [`Self::stage`]
    /// fails then.
    #[must_use]
    pub fn only(mut self, filter: &str) -> Self {
        self.filter = Some(filter.to_owned());
        self.arg(filter).arg("--")
    }

    /// Sets an environment variable for the command.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// Prints `name`, then runs the command in the root of the repository. The output goes to this
    /// terminal.
    ///
    /// # Errors
    /// When cargo cannot be started or fails, or when no test matches the filter.
    pub fn stage(&self, name: &str) -> Result<(), Failure> {
        println!("==> {name}: {self}");
        self.run(name)
    }

    /// Like [`Self::stage`], for a command that is too long to be shown.
    ///
    /// # Errors
    /// See [`Self::stage`].
    pub fn run(&self, name: &str) -> Result<(), Failure> {
        match self.command().status() {
            Ok(status) if status.success() => self.check_filter(name),
            Ok(status) => Err(self.failure(format!("{name} ({status})"))),
            Err(error) => Err(self.failure(format!("{name}: cargo cannot be started: {error}"))),
        }
    }

    fn check_filter(&self, name: &str) -> Result<(), Failure> {
        let Some(filter) = &self.filter else {
            return Ok(());
        };
        let listed = self.command().arg("--list").output();
        if listed.is_ok_and(|listed| lists_a_test(&String::from_utf8_lossy(&listed.stdout))) {
            return Ok(());
        }
        Err(self.failure(format!(
            "{name}: no test has `{filter}` in its path, so nothing was checked; correct the name"
        )))
    }

    /// Runs the command, and returns its standard output.
    ///
    /// # Errors
    /// When cargo cannot be started or fails. The error has cargo's messages.
    pub fn output(&self) -> Result<String, Failure> {
        let output = self.command().output();
        let output =
            output.map_err(|why| self.failure(format!("cargo cannot be started: {why}")))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if !output.status.success() {
            return Err(self.failure(text(&output.stderr)));
        }
        Ok(text(&output.stdout))
    }

    /// Runs the command without output. Returns whether it succeeded.
    pub fn succeeds(&self) -> bool {
        self.command()
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }

    fn failure(&self, what: String) -> Failure {
        Failure {
            what,
            repeat: self.to_string(),
        }
    }

    fn command(&self) -> Command {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let mut command = Command::new(cargo);
        command
            .args(&self.arguments)
            .current_dir(root())
            .stdin(Stdio::null());
        // Cargo's variables describe the package xtask. They would be wrong for the packages built
        // now, so remove them.
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(is_about_this_package) {
                command.env_remove(&name);
            }
        }
        command.envs(self.variables.iter().map(|(n, v)| (n, v)));
        command
    }
}

impl fmt::Display for Cargo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.variables {
            write!(f, "{name}={} ", quoted(value))?;
        }
        write!(f, "cargo")?;
        for argument in &self.arguments {
            write!(f, " {}", quoted(argument))?;
        }
        Ok(())
    }
}

/// Runs a check that lives in this program, as a stage with its duration.
///
/// # Errors
/// The errors of the check.
pub fn timed(name: &str, check: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let start = Instant::now();
    let result = check();
    let seconds = start.elapsed().as_secs_f64();
    let word = if result.is_ok() { "passed" } else { "failed" };
    println!("<== {name} {word} in {seconds:.1} s\n");
    result
}

/// A seed that no earlier run had. The tests themselves know only fixed seeds.
#[must_use]
pub fn new_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

fn lists_a_test(list: &str) -> bool {
    list.lines().any(|line| line.ends_with(": test"))
}

fn is_about_this_package(name: &str) -> bool {
    [
        "CARGO_PKG_",
        "CARGO_MANIFEST_",
        "CARGO_BIN_",
        "CARGO_CRATE_",
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

fn quoted(argument: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:,+@%".contains(c);
    if !argument.is_empty() && argument.chars().all(plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_so_that_it_can_be_pasted() {
        let command = Cargo::new(&["test", "-E", "test(a b)"]).env("SEED", "it's");
        assert_eq!(
            command.to_string(),
            r"SEED='it'\''s' cargo test -E 'test(a b)'"
        );
    }

    #[test]
    fn a_list_of_tests_is_told_from_an_empty_one() {
        let listed = |filter| {
            let this = std::env::current_exe().unwrap();
            let output = Command::new(this).args([filter, "--list"]).output();
            lists_a_test(&String::from_utf8(output.unwrap().stdout).unwrap())
        };
        assert!(listed("stage::"));
        assert!(!listed("no test has this name"));
    }
}
