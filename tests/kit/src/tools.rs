//! Runs the outside programs that the full tier installs. `xtask/src/tools.rs` lists them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::Process;

/// The path of a file of the repository, such as `docs/examples/agent.toml`.
#[must_use]
pub fn in_repository(path: &str) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests).join(path)
}

/// Looks for a program in `PATH`, in `/usr/sbin` and in `target/tools`.
#[must_use]
pub fn find(program: &str) -> Option<PathBuf> {
    let own = ["python/bin", "node/node_modules/.bin", "conda/bin"].map(installed);
    let others = std::env::join_paths([PathBuf::from("/usr/sbin")].into_iter().chain(own));
    let found = which::which(program).or_else(|_| which::which_in(program, others.ok(), "/"));
    found.ok()
}

/// A command for `program` that sees the installed packages of Python and Node.
#[must_use]
pub fn command(program: &str) -> Command {
    let mut command = Command::new("env");
    command.args(environment_and(program));
    command
}

/// Like `command`, but returns a [`Process`] that is not started yet. The program's output goes to
/// `log`.
#[must_use]
pub fn process(program: &str, arguments: &[&str], log: PathBuf) -> Process {
    let mut all = environment_and(program);
    all.extend(arguments.iter().map(|&argument| argument.to_owned()));
    Process::new(program, Path::new("env"), all, log)
}

fn environment_and(program: &str) -> Vec<String> {
    let program = find(program).unwrap_or_else(|| program.into());
    vec![
        format!("PYTHONPATH={}", installed("python").display()),
        format!("NODE_PATH={}", installed("node/node_modules").display()),
        program.display().to_string(),
    ]
}

fn installed(path: &str) -> PathBuf {
    in_repository("target/tools").join(path)
}
