//! Runs an operator's program with limits on its time and its output. If the program takes too long, or the
//! caller drops the future, the whole process group is killed.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout, timeout_at};

use super::DriverError;

/// How long output is still read after the program has exited. A child process that it leaves behind may keep
/// the output open forever.
const DRAIN: Duration = Duration::from_millis(50);
/// How many bytes of a program's standard error an error message repeats.
const COMPLAINT_BYTES_MAX: usize = 300;

/// How to run a program.
#[derive(Debug, Clone)]
pub(super) struct CommandSpec<'a> {
    /// The program and its arguments; not empty.
    pub(super) argv: &'a [String],
    /// One more argument, which comes after `argv`.
    pub(super) verb: Option<&'a str>,
    /// Additions to the environment.
    pub(super) environment: &'a [(&'a str, String)],
    /// The program's timeout.
    pub(super) within: Duration,
    /// How many bytes the program may write to standard output.
    pub(super) output_max: usize,
}

/// The result of a program that has exited.
#[derive(Debug)]
pub(super) struct CommandOutput {
    pub(super) status: ExitStatus,
    pub(super) output: String,
    /// The beginning of the program's standard error, on one line.
    pub(super) complaint: String,
}

/// Kills the process group when dropped, unless the program has exited.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // An error means that the group has exited already.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a program until it exits.
///
/// # Errors
/// [`DriverError`] if the program cannot be started, takes too long or writes too much.
pub(super) async fn run(errand: CommandSpec<'_>) -> Result<CommandOutput, DriverError> {
    let name = name(&errand);
    let ends = Instant::now() + errand.within;
    let mut child = start(&errand).map_err(|error| DriverError::Local {
        what: format!("cannot start {name}"),
        why: error.to_string(),
    })?;
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    let mut group = Group(id.and_then(Pid::from_raw));
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let mut output = Vec::new();
    let mut complaint = Vec::new();
    let status = {
        let read = async {
            tokio::join!(
                keep(out, &mut output, errand.output_max.saturating_add(1)),
                keep(err, &mut complaint, COMPLAINT_BYTES_MAX),
            );
        };
        tokio::pin!(read);
        let ended = async {
            tokio::select! {
                () = &mut read => child.wait().await,
                status = child.wait() => {
                    let _ = timeout(DRAIN, &mut read).await;
                    status
                }
            }
        };
        timeout_at(ends, ended).await
    };
    let status = status.map_err(|_| DriverError::timed_out(name.clone(), errand.within))?;
    let status = status.map_err(|error| DriverError::Local {
        what: format!("cannot wait for {name}"),
        why: error.to_string(),
    })?;
    group.0 = None;
    if output.len() > errand.output_max {
        return Err(DriverError::Unreadable {
            what: name,
            why: format!("it printed more than {} bytes", errand.output_max),
        });
    }
    Ok(CommandOutput {
        status,
        output: String::from_utf8_lossy(&output).into_owned(),
        complaint: one_line(&complaint),
    })
}

/// The program with its verb, for messages.
fn name(errand: &CommandSpec<'_>) -> String {
    let program = errand.argv.first().map_or("", String::as_str);
    match errand.verb {
        Some(verb) => format!("{program} {verb}"),
        None => program.to_owned(),
    }
}

fn start(errand: &CommandSpec<'_>) -> std::io::Result<Child> {
    let (program, arguments) = errand.argv.split_first().ok_or_else(|| {
        std::io::Error::new(std::io::ErrorKind::InvalidInput, "no program is named")
    })?;
    let environment = errand.environment.iter();
    Command::new(program)
        .args(arguments)
        .args(errand.verb)
        .envs(environment.map(|(key, value)| (*key, value.as_str())))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Keeps the first bytes of a stream. Reads the rest too, because a full pipe would block the program.
async fn keep<R: AsyncRead + Unpin>(from: Option<R>, kept: &mut Vec<u8>, most: usize) {
    let Some(mut from) = from else {
        return;
    };
    let mut chunk = [0; 4096];
    while let Ok(count) = from.read(&mut chunk).await {
        if count == 0 {
            return;
        }
        let room = most.saturating_sub(kept.len());
        kept.extend_from_slice(&chunk[..count.min(room)]);
    }
}

fn one_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ")
}
