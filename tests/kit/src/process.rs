//! A child process that a test can start, kill, freeze and restart.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::simulator::{self, Child};

/// The time from SIGTERM to SIGKILL.
const STOP_BOUND: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);
const LOG_TAIL_BYTES: usize = 2_000;

/// A failure of a child process. Starting the process again is safe.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The program could not be run.
    #[error("cannot start {program}: {source}; is it installed, and is its path right?", program = program.display())]
    Start {
        /// The program asked for.
        program: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file that takes the program's output could not be opened.
    #[error("cannot open the log file {path}: {source}", path = path.display())]
    Log {
        /// The log file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The system refused a signal or a wait.
    #[error("cannot {what} {name}: {source}")]
    Signal {
        /// The operation that the system refused.
        what: &'static str,
        /// The process's name.
        name: String,
        /// The system's error.
        source: io::Error,
    },
    /// The process exited unexpectedly.
    #[error("{name} exited by itself ({status}); the end of its output:\n{tail}")]
    Ended {
        /// The process's name.
        name: String,
        /// The exit status.
        status: ExitStatus,
        /// The last lines of its output.
        tail: String,
    },
}

/// A restartable child process. Dropping it kills the process and waits for the exit.
#[derive(Debug)]
pub struct Process {
    name: String,
    program: PathBuf,
    args: Vec<String>,
    drop_env_prefix: Option<&'static str>,
    variables: Vec<(&'static str, String)>,
    group: Option<i32>,
    log: PathBuf,
    child: Option<Box<dyn Child>>,
}

/// A frozen process. Dropping this resumes it.
#[derive(Debug)]
pub struct Frozen(Option<Pid>);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _may_be_gone = self.0.map(|pid| kill_process(pid, Signal::CONT));
    }
}

impl Process {
    /// Describes a process without starting it. Its standard output and error go to the file `log`,
    /// appended.
    #[must_use]
    pub fn new(name: impl Into<String>, program: &Path, args: Vec<String>, log: PathBuf) -> Self {
        Self {
            name: name.into(),
            program: program.to_path_buf(),
            args,
            drop_env_prefix: None,
            variables: Vec::new(),
            group: None,
            log,
            child: None,
        }
    }

    /// Hides the environment variables that start with `prefix`. They could override the
    /// configuration.
    #[must_use]
    pub fn without_env(mut self, prefix: &'static str) -> Self {
        self.drop_env_prefix = Some(prefix);
        self
    }

    /// Sets environment variables, also ones that [`without_env`](Self::without_env) would hide.
    #[must_use]
    pub fn with_env(mut self, variables: Vec<(&'static str, String)>) -> Self {
        self.variables = variables;
        self
    }

    /// Makes the process a member of the process group with this id, which must exist when it is
    /// started.
    #[must_use]
    pub fn in_group(mut self, group: i32) -> Self {
        self.group = Some(group);
        self
    }

    /// Starts the process; a no-op while it runs.
    ///
    /// # Errors
    /// The program or the log file cannot be opened. Retrying is safe.
    pub fn start(&mut self) -> Result<(), ProcessError> {
        if self.child.is_some() {
            return Ok(());
        }
        let log = self.open_log()?;
        let mut command = Command::new(&self.program);
        command.args(&self.args).stdin(Stdio::null());
        if let Some(prefix) = self.drop_env_prefix {
            for (key, _value) in std::env::vars_os() {
                if key.to_string_lossy().starts_with(prefix) {
                    command.env_remove(key);
                }
            }
        }
        command.envs(self.variables.iter().cloned());
        if let Some(simulator) = simulator::installed() {
            self.child = Some(simulator.start(&command, log));
            return Ok(());
        }
        let errors = log.try_clone().map_err(|source| self.log_error(source))?;
        command.stdout(log).stderr(errors);
        if let Some(group) = self.group {
            command.process_group(group);
        }
        let child = command.spawn().map_err(|source| ProcessError::Start {
            program: self.program.clone(),
            source,
        })?;
        self.child = Some(Box::new(child));
        Ok(())
    }

    /// Checks that a started process still runs.
    ///
    /// # Errors
    /// [`ProcessError::Ended`], with the end of the log.
    pub fn check(&mut self) -> Result<(), ProcessError> {
        let Some(child) = self.child.as_mut() else {
            return Ok(());
        };
        match child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => {
                self.child = None;
                Err(ProcessError::Ended {
                    name: self.name.clone(),
                    status,
                    tail: self.log_tail(),
                })
            }
            Err(source) => Err(self.signal_error("wait for", source)),
        }
    }

    /// Sends SIGKILL and returns once the process is gone; a no-op when it was not running.
    ///
    /// # Errors
    /// The system refused the signal, or the process had already exited by itself.
    pub fn kill(&mut self) -> Result<(), ProcessError> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        match child.kill() {
            Ok(status) if status.signal() == Some(Signal::KILL.as_raw()) => Ok(()),
            Ok(status) => Err(ProcessError::Ended {
                name: self.name.clone(),
                status,
                tail: self.log_tail(),
            }),
            Err(source) => Err(ProcessError::Signal {
                what: "kill",
                name: self.name.clone(),
                source,
            }),
        }
    }

    /// Sends SIGKILL without waiting for the exit.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn kill_without_waiting(&self) -> Result<(), ProcessError> {
        self.signal("kill", Signal::KILL)
    }

    /// Asks the process to exit (SIGTERM) without waiting; `finish` waits.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn terminate(&mut self) -> Result<(), ProcessError> {
        self.signal("stop", Signal::TERM)
    }

    /// Sends SIGHUP, as a terminal that closes and a rotation of logs do.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn hang_up(&self) -> Result<(), ProcessError> {
        self.signal("hang up", Signal::HUP)
    }

    /// Sends SIGSTOP, and returns once all threads have stopped. The sockets of the process stay
    /// open.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn freeze(&self) -> Result<(), ProcessError> {
        self.signal("freeze", Signal::STOP)
    }

    /// Freezes a real process until the result is dropped.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn freeze_for_now(&self) -> Result<Frozen, ProcessError> {
        self.freeze()?;
        let pid = self.pid().map(u32::cast_signed);
        Ok(Frozen(pid.and_then(Pid::from_raw)))
    }

    /// Resumes a frozen process (SIGCONT).
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn thaw(&self) -> Result<(), ProcessError> {
        self.signal("thaw", Signal::CONT)
    }

    /// Whether the process was started, and has not been seen to end.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Its process id while it runs. A simulated process has none.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref()?.pid()
    }

    fn signal(&self, what: &'static str, signal: Signal) -> Result<(), ProcessError> {
        let Some(child) = self.child.as_ref() else {
            return Ok(());
        };
        let sent = child.signal(signal);
        sent.map_err(|source| self.signal_error(what, source))
    }

    /// Waits for the exit after [`terminate`](Self::terminate). Sends SIGKILL after five seconds.
    ///
    /// # Errors
    /// The wait or the kill failed.
    pub async fn finish(&mut self) -> Result<(), ProcessError> {
        let deadline = Instant::now() + STOP_BOUND;
        while let Some(child) = self.child.as_mut() {
            match child.try_wait() {
                Ok(Some(_status)) => self.child = None,
                Ok(None) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
                Ok(None) => self.kill()?,
                Err(source) => return Err(self.signal_error("wait for", source)),
            }
        }
        Ok(())
    }

    /// The whole output of the process.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines that the process printed, for error messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        let from = bytes.len().saturating_sub(LOG_TAIL_BYTES);
        String::from_utf8_lossy(&bytes[from..]).into_owned()
    }

    fn open_log(&self) -> Result<File, ProcessError> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(|source| self.log_error(source))
    }

    fn log_error(&self, source: io::Error) -> ProcessError {
        ProcessError::Log {
            path: self.log.clone(),
            source,
        }
    }

    fn signal_error(&self, what: &'static str, source: io::Error) -> ProcessError {
        ProcessError::Signal {
            what,
            name: self.name.clone(),
            source,
        }
    }
}

impl Child for std::process::Child {
    fn pid(&self) -> Option<u32> {
        Some(self.id())
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = Pid::from_child(self);
        kill_process(pid, signal)?;
        if signal == Signal::STOP {
            // One thread receives the signal. Until that one gets a core, the others go on
            // answering requests.
            let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), stopped))?;
        }
        Ok(())
    }

    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        Self::try_wait(self)
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        Self::kill(self)?;
        self.wait()
    }
}

/// Runs a command of `tenure` to its end, and returns what it has printed.
///
/// # Panics
/// If the program cannot be started.
pub async fn output(command: Command) -> Output {
    let simulated = simulator::installed().map(|simulator| simulator.output(&command));
    match simulated {
        Some(running) => running.await,
        None => {
            let mut command = tokio::process::Command::from(command);
            let output = command.stdin(Stdio::null()).output().await;
            output.expect("the program can be started")
        }
    }
}

/// Sends SIGTERM to all processes, then waits for each exit.
///
/// # Errors
/// See [`Process::terminate`] and [`Process::finish`].
pub async fn stop_all(all: impl IntoIterator<Item = &mut Process>) -> Result<(), ProcessError> {
    let mut all: Vec<_> = all.into_iter().collect();
    all.iter_mut().try_for_each(|process| process.terminate())?;
    for process in all {
        process.finish().await?;
    }
    Ok(())
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that the process has exited already.
            let _already_gone = child.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(dir: &Path) -> Process {
        Process::new(
            "sleeper",
            Path::new("sleep"),
            vec!["60".into()],
            dir.join("log"),
        )
    }

    fn alive(pid: Pid) -> bool {
        rustix::process::test_kill_process(pid).is_ok()
    }

    #[test]
    fn a_dropped_process_is_gone() {
        let dir = tempfile::tempdir().expect("a temp directory");
        let mut process = sleeper(dir.path());
        process.start().expect("sleep starts");
        let pid = Pid::from_raw(process.pid().expect("started").cast_signed()).expect("an id");
        assert!(alive(pid));
        drop(process);
        assert!(!alive(pid));
    }

    #[test]
    fn a_killed_process_starts_again() {
        let dir = tempfile::tempdir().expect("a temp directory");
        let mut process = sleeper(dir.path());
        process.start().expect("sleep starts");
        process.kill().expect("killed");
        process.start().expect("sleep starts again");
        process.check().expect("it runs");
    }

    #[tokio::test]
    async fn an_unexpected_exit_is_reported_with_the_output() {
        let dir = tempfile::tempdir().expect("a temp directory");
        let args = vec!["-c".into(), "echo disk on fire; exit 3".into()];
        let mut process = Process::new("member", Path::new("sh"), args, dir.path().join("log"));
        process.start().expect("sh starts");
        let deadline = Instant::now() + Duration::from_secs(10);
        let message = loop {
            if let Err(error) = process.check() {
                break error.to_string();
            }
            assert!(
                Instant::now() < deadline,
                "the shell should end within 10 s"
            );
            tokio::time::sleep(POLL).await;
        };
        assert!(
            message.contains("disk on fire") && message.contains("exit status: 3"),
            "{message}"
        );
    }

    #[test]
    fn a_missing_program_is_named() {
        let dir = tempfile::tempdir().expect("a temp directory");
        let mut process = Process::new(
            "member",
            Path::new("/nonexistent/etcd"),
            vec![],
            dir.path().join("log"),
        );
        let message = process.start().expect_err("there is no such program");
        assert!(
            message.to_string().contains("/nonexistent/etcd"),
            "{message}"
        );
    }
}
