//! What a command takes from its process: the standard output, the standard error and `TENURE_DIR`.
//!
//! Tests in virtual time run commands within their own process, and give each one its own.

use std::cell::RefCell;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

/// What a command has printed within a test.
#[derive(Debug, Default)]
pub struct Printed {
    /// The standard output.
    pub stdout: Vec<u8>,
    /// The standard error.
    pub stderr: Vec<u8>,
}

struct Replaced {
    directory: PathBuf,
    printed: RefCell<Printed>,
}

tokio::task_local! {
    static REPLACED: Replaced;
}

/// Runs a command with `directory` in place of `TENURE_DIR`, and collects what it prints.
pub async fn replaced<T>(directory: PathBuf, command: impl Future<Output = T>) -> (T, Printed) {
    let printed = RefCell::default();
    let collect = async {
        let result = command.await;
        (result, REPLACED.with(|replaced| replaced.printed.take()))
    };
    REPLACED
        .scope(Replaced { directory, printed }, collect)
        .await
}

/// The value of `TENURE_DIR`.
pub fn tenure_dir() -> Option<OsString> {
    let replaced = REPLACED.try_with(|replaced| replaced.directory.clone().into());
    replaced.ok().or_else(|| std::env::var_os("TENURE_DIR"))
}

/// Whether this command runs within a test.
pub fn are_replaced() -> bool {
    REPLACED.try_with(|_| ()).is_ok()
}

/// Whether the standard output is a terminal.
pub fn stdout_is_terminal() -> bool {
    !are_replaced() && io::stdout().is_terminal()
}

/// Writes one line to the standard output.
pub fn print(line: &str) -> io::Result<()> {
    let collect = |replaced: &Replaced| writeln!(replaced.printed.borrow_mut().stdout, "{line}");
    REPLACED.try_with(collect).unwrap_or_else(|_| {
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "{line}").and_then(|()| stdout.flush())
    })
}

/// Writes one line to the standard error.
pub fn print_to_stderr(line: &str) -> io::Result<()> {
    let collect = |replaced: &Replaced| writeln!(replaced.printed.borrow_mut().stderr, "{line}");
    REPLACED
        .try_with(collect)
        .unwrap_or_else(|_| writeln!(io::stderr().lock(), "{line}"))
}
