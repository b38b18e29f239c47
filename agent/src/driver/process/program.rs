//! Runs an operator's program with limits on its time and its output. If the program takes too
//! long, or the caller drops the future, the whole process group is killed.

use std::io;
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use tenure_client::store::StoreError;

/// How many bytes of a program's standard error an error message repeats.
pub(super) const COMPLAINT_BYTES_MAX: usize = 300;
const CLIENT_WITHIN: Duration = Duration::from_secs(30);
const CLIENT_BYTES_MAX: usize = 4_096;

/// How to run a program.
#[derive(Debug, Clone)]
pub struct CommandSpec<'a> {
    /// The program and its arguments; not empty.
    pub argv: &'a [String],
    /// One more argument, which comes after `argv`.
    pub verb: Option<&'a str>,
    /// Additions to the environment.
    pub environment: &'a [(&'a str, String)],
    /// The program's timeout.
    pub within: Duration,
    /// How many bytes the program may write to standard output.
    pub output_max: usize,
}

/// The result of a program that has exited.
#[derive(Debug)]
pub struct CommandOutput {
    name: String,
    /// How the program ended.
    pub status: ExitStatus,
    /// The program's standard output.
    pub output: String,
    /// The beginning of the program's standard error, on one line.
    pub complaint: String,
}

impl CommandOutput {
    /// Says how the program has ended. It leaves out the arguments, which may hold a password.
    #[must_use]
    pub fn ending(&self) -> String {
        format!("`{}` ended with {}", self.name, self.status)
    }
}

/// Gives a script to a database's command-line client, and returns what that has printed. None if
/// the client fails.
pub async fn run_client(client: &mut Command, script: &str) -> Option<String> {
    let ended = ended(client.stdin(Stdio::piped()), script, CLIENT_BYTES_MAX);
    let ended = timeout(CLIENT_WITHIN, ended).await.ok()?.ok()?;
    let printed = String::from_utf8(ended.stdout).ok();
    printed.filter(|_| ended.status.success())
}

async fn ended(command: &mut Command, input: &str, bytes_max: usize) -> io::Result<Output> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    tenure_host::program::run(command, input.as_bytes(), bytes_max).await
}

/// Runs a program until it exits.
///
/// # Errors
/// [`StoreError`] if the program cannot be started, takes too long or writes too much.
pub async fn run(errand: CommandSpec<'_>) -> Result<CommandOutput, StoreError> {
    let program = errand.argv.first().map_or("", String::as_str);
    let name = errand
        .verb
        .map_or(program.to_owned(), |verb| format!("{program} {verb}"));
    let mut command = Command::new(program);
    command.args(errand.argv.iter().skip(1)).args(errand.verb);
    command.envs(errand.environment.iter().cloned());
    let bytes_max = errand.output_max.saturating_add(1).max(COMPLAINT_BYTES_MAX);
    let running = ended(command.stdin(Stdio::null()), "", bytes_max);
    let ended = timeout(errand.within, running).await;
    let ended = ended.map_err(|_| StoreError::timed_out(name.clone(), errand.within))?;
    let mut ended = ended.map_err(|error| StoreError::Local {
        what: format!("cannot start {name}"),
        why: error.to_string(),
    })?;
    if ended.stdout.len() > errand.output_max {
        return Err(StoreError::Unreadable {
            what: name,
            why: format!("it printed more than {} bytes", errand.output_max),
        });
    }
    ended.stderr.truncate(COMPLAINT_BYTES_MAX);
    let complaint = String::from_utf8_lossy(&ended.stderr);
    Ok(CommandOutput {
        name,
        status: ended.status,
        output: String::from_utf8_lossy(&ended.stdout).into_owned(),
        complaint: Vec::from_iter(complaint.split_whitespace()).join(" "),
    })
}

/// Runs a program whose output matters only if it fails.
///
/// # Errors
/// As for [`run`], or the program has failed.
pub async fn run_to_success(
    argv: &[String],
    environment: &[(&str, String)],
    within: Duration,
) -> Result<(), StoreError> {
    const OUTPUT_MAX: usize = 64 * 1024;
    let ran = run(CommandSpec {
        argv,
        verb: None,
        environment,
        within,
        output_max: OUTPUT_MAX,
    });
    let ran = ran.await?;
    match ran.status.success() {
        true => Ok(()),
        false => Err(StoreError::Local {
            what: ran.ending(),
            why: ran.complaint,
        }),
    }
}
