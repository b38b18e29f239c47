//! A server or an agent as a child process.

use crate::exit::Failure;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    fs::{File, OpenOptions},
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::process::{Child, ChildStdin, Command};

/// How long a process may take to stop after SIGTERM before it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(8);

/// When a process does not start, the error shows this many bytes from the end of its log.
const TOLD_BYTES: u64 = 600;

/// How to start a process.
#[derive(Debug, Clone)]
pub struct Start {
    /// The path of the `tenure` binary.
    pub program: PathBuf,
    /// The command-line arguments of the process.
    pub arguments: Vec<OsString>,
    /// The file that the process logs to.
    pub log: PathBuf,
}

/// A running process. It is killed when this value is dropped. It also ends by itself when `dev` dies,
/// because its stdin closes then.
pub struct Running {
    child: Child,
    /// The id of the child process.
    pub pid: u32,
    /// The pipe to the child's stdin. The child exits when this pipe closes.
    _lifeline: Option<ChildStdin>,
}

impl Start {
    /// Starts the process in its own process group. Otherwise Ctrl-C in the terminal would stop it directly,
    /// and `dev` could not stop the processes in order.
    ///
    /// # Errors
    /// When the system cannot start it.
    pub fn spawn(&self) -> Result<Running, Failure> {
        let failed =
            |what: &str, why: std::io::Error| Failure::local(format!("cannot {what}: {why}"));
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log = log.map_err(|why| failed(&format!("write {}", self.log.display()), why))?;
        let errors = log
            .try_clone()
            .map_err(|why| failed("share the log", why))?;
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(errors)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|why| failed(&format!("start {}", self.program.display()), why))?;
        let pid = child
            .id()
            .ok_or_else(|| Failure::local("a process ended before it had an id"))?;
        // `Child::wait` closes the stdin that is left in `child`, which would end the process. So it is taken
        // out.
        let lifeline = child.stdin.take();
        Ok(Running {
            child,
            pid,
            _lifeline: lifeline,
        })
    }
}

impl Running {
    /// Waits until the process has ended for any reason.
    pub async fn ended(&mut self) -> std::io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Stops the process with SIGTERM. Kills it if that takes too long, or if `in_order` is false.
    pub async fn stop(mut self, in_order: bool) {
        if in_order && self.terminate() {
            let ended = tokio::time::timeout(STOP_WITHIN, self.ended()).await;
            if matches!(ended, Ok(Ok(_))) {
                return;
            }
        }
        // An error means that the process has already ended.
        let _ended = self.child.kill().await;
    }

    fn terminate(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok())
    }
}

/// The end of a log; empty when the log is unreadable.
pub fn tail(log: &Path) -> String {
    read_tail(log).unwrap_or_default()
}

fn read_tail(log: &Path) -> std::io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TOLD_BYTES)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

/// Describes how a process ended.
pub fn wording(status: std::io::Result<ExitStatus>) -> String {
    use std::os::unix::process::ExitStatusExt;
    match status {
        Ok(status) => match (status.signal(), status.code()) {
            (Some(9), _) => "killed (SIGKILL)".to_owned(),
            (Some(15), _) => "ended by SIGTERM".to_owned(),
            (Some(signal), _) => format!("ended by signal {signal}"),
            (None, Some(0)) => "stopped normally".to_owned(),
            (None, code) => format!("exit code {}", code.unwrap_or(-1)),
        },
        Err(why) => why.to_string(),
    }
}
