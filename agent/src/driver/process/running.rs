//! Programs that work on a database's files as its user, and whose input or output is a stream.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;

use tenure_client::store::StoreError;
use tenure_host::pinned::Pinned;
use tenure_host::program::ProcessGroup;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::program::COMPLAINT_BYTES_MAX;

/// To whom a directory belongs.
#[derive(Debug, Clone, Copy)]
pub struct Owner {
    pub(crate) user: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
}

impl Owner {
    /// Reads the owner. Root follows no link that another user can have made.
    ///
    /// # Errors
    /// The system's error. A retry is safe.
    pub fn of(directory: &Path) -> Result<Self, StoreError> {
        let found = Pinned::resolve(directory).and_then(|pinned| pinned.path().symlink_metadata());
        let found = found
            .map_err(|error| StoreError::file("cannot read the owner of", directory, error))?;
        Ok(Self {
            user: found.uid(),
            group: found.gid(),
            mode: found.mode(),
        })
    }

    /// Whether this user owns a file. The server names its own files, and must not get root to
    /// touch those of another user.
    #[must_use]
    pub fn owns(self, path: &Path) -> bool {
        path.symlink_metadata()
            .is_ok_and(|metadata| metadata.uid() == self.user)
    }
}

/// A program of a copy. Dropping this kills it.
pub struct RunningProgram<'a> {
    argv: &'a [String],
    child: Child,
    complaint: JoinHandle<String>,
    group: ProcessGroup,
}

impl<'a> RunningProgram<'a> {
    /// Root runs the program as `user`, if that is given.
    ///
    /// # Errors
    /// The program cannot be started. A retry is safe.
    pub fn spawn(
        argv: &'a [String],
        stdin: Stdio,
        environment: &[(&str, &str)],
        user: Option<Owner>,
    ) -> Result<Self, StoreError> {
        let (program, arguments) = argv
            .split_first()
            .ok_or_else(|| failed(argv, "the command is empty"))?;
        let mut command = Command::new(program);
        command.args(arguments).envs(environment.iter().copied());
        command
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        if let Some(owner) = user.filter(|_| rustix::process::geteuid().is_root()) {
            command.uid(owner.user).gid(owner.group);
        }
        let (mut child, group) =
            ProcessGroup::spawn(&mut command).map_err(|error| failed(argv, &error.to_string()))?;
        // A program blocks on a full pipe if its output is not read.
        let complaint = complaint(&mut child);
        Ok(Self {
            argv,
            child,
            complaint,
            group,
        })
    }

    /// The program's input, if it was started with a pipe.
    ///
    /// # Errors
    /// It has none, or that was taken already.
    pub fn input(&mut self) -> Result<ChildStdin, StoreError> {
        let input = self.child.stdin.take();
        input.ok_or_else(|| failed(self.argv, "it has no input"))
    }

    /// The program's output.
    ///
    /// # Errors
    /// It was taken already.
    pub fn output(&mut self) -> Result<ChildStdout, StoreError> {
        self.child
            .stdout
            .take()
            .ok_or_else(|| failed(self.argv, "its output cannot be read"))
    }

    /// Waits for the program's exit, which must be a success.
    ///
    /// # Errors
    /// The end of what the program has written to its error output.
    pub async fn finish(mut self) -> Result<(), StoreError> {
        if let Some(mut unread) = self.child.stdout.take() {
            tokio::spawn(async move { tokio::io::copy(&mut unread, &mut tokio::io::sink()).await });
        }
        let status = self
            .child
            .wait()
            .await
            .map_err(|error| failed(self.argv, &error.to_string()))?;
        // A process that the program has left behind would keep its error output open.
        drop(self.group);
        if status.success() {
            return Ok(());
        }
        Err(failed(self.argv, &self.complaint.await.unwrap_or_default()))
    }
}

/// Reads a program's error output, and returns its end. The end says why the program failed.
fn complaint(of: &mut Child) -> JoinHandle<String> {
    let stderr = of.stderr.take();
    tokio::spawn(async move {
        let mut all = Vec::new();
        if let Some(mut stderr) = stderr {
            let _ = stderr.read_to_end(&mut all).await;
        }
        let begin = all.len().saturating_sub(COMPLAINT_BYTES_MAX);
        String::from_utf8_lossy(&all[begin..]).replace('\n', " ")
    })
}

/// The error of a program that has failed for this reason.
#[must_use]
pub fn failed(argv: &[String], why: &str) -> StoreError {
    StoreError::Local {
        what: format!("{} failed", argv.first().map_or("", String::as_str)),
        why: why.to_owned(),
    }
}
