//! The janitor cleans up after the demo. It is a process of its own, because a demo that gets
//! SIGKILL can do nothing.
//!
//! Each process of the deployment is in the janitor's process group, or descends from one that is.
//! Only PostgreSQL leaves both its group and its parent, and is known by its working directory.
//! The janitor's stdin is a pipe from the demo, and the system closes that pipe when the demo ends
//! for any reason.

use crate::{Error, handle, say};
use procfs::process::{Process, Stat, all_processes};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::{
    collections::BTreeSet,
    fs::Permissions,
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    signal::unix::SignalKind,
};

/// How long killed processes may take to end.
const ENDED_WITHIN: Duration = Duration::from_secs(10);
/// How long PostgreSQL may take for an immediate shutdown. A frozen server never ends by itself.
const QUITS_WITHIN: Duration = Duration::from_secs(2);

/// The demo's handle of its janitor.
pub struct Janitor {
    child: Child,
    /// The process group that every process of the deployment must join.
    pub group: i32,
    /// The directory for all files of the deployment.
    pub directory: PathBuf,
}

impl Janitor {
    /// Starts the janitor, and waits until it has made the directory.
    pub async fn start(tenure: &Path) -> io::Result<Self> {
        let mut child = Command::new(tenure)
            .args(["dev-part", "janitor"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let group = child.id().and_then(|id| i32::try_from(id).ok());
        let directory = match child.stdout.take() {
            Some(said) => BufReader::new(said).lines().next_line().await?,
            None => None,
        };
        let (group, directory) = group
            .zip(directory)
            .ok_or_else(|| io::Error::other("it exited immediately"))?;
        Ok(Self {
            child,
            group,
            directory: directory.into(),
        })
    }

    /// Waits until the janitor has cleaned up.
    pub async fn finish(mut self) -> io::Result<()> {
        // `wait` closes the janitor's stdin first.
        let status = self.child.wait().await?;
        match status.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "the cleanup process failed ({status})"
            ))),
        }
    }
}

/// The work of the janitor's process.
pub fn work() -> Result<(), Error> {
    // The janitor must outlive the demo. The system sends SIGHUP to the group if the demo dies
    // while a process is frozen, and a person may send SIGTERM to every `tenure`.
    let _ignored = [
        handle(SignalKind::hangup())?,
        handle(SignalKind::terminate())?,
        handle(SignalKind::interrupt())?,
    ];
    let made = tempfile::Builder::new()
        .prefix("tenure-dev-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory = made.map_err(Error::system("make a temporary directory"))?;
    say(&directory.path().to_string_lossy());
    // An error, too, means that the demo is gone.
    let _gone = io::copy(&mut io::stdin().lock(), &mut io::sink());
    // A process that still runs could make new files while the directory is removed.
    let own = getpid().as_raw_pid();
    let mut killed = kill_with_descendants(|process| process.pgrp == own && process.pid != own);
    // After SIGKILL, PostgreSQL would leave a segment of shared memory behind.
    let is_postgres = |process: &Stat| is_postgres_in(directory.path(), process);
    running()
        .filter(is_postgres)
        .for_each(|process| send(process.pid, Signal::QUIT));
    wait_for_end(is_postgres, QUITS_WITHIN);
    killed.extend(kill_with_descendants(is_postgres));
    wait_for_end(|process| killed.contains(&process.pid), ENDED_WITHIN);
    directory.close().map_err(Error::system("remove the data"))
}

fn wait_for_end(is_chosen: impl Fn(&Stat) -> bool, within: Duration) {
    let until = Instant::now() + within;
    while running().any(|process| is_chosen(&process)) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Whether this is a process of a PostgreSQL server whose data are below a directory.
pub fn is_postgres_in(directory: &Path, process: &Stat) -> bool {
    let works_there = || {
        let cwd = Process::new(process.pid).ok()?.cwd().ok()?;
        Some(cwd.starts_with(directory.canonicalize().ok()?))
    };
    process.comm == "postgres" && works_there() == Some(true)
}

fn send(pid: i32, signal: Signal) {
    let _has_ended = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
}

/// Kills the chosen processes and all their descendants, and returns their ids. They are frozen
/// first, so that none sees another die and reacts, or starts a child that escapes.
pub fn kill_with_descendants(is_chosen: impl Fn(&Stat) -> bool) -> BTreeSet<i32> {
    let mut frozen = BTreeSet::new();
    loop {
        let before = frozen.len();
        for process in running() {
            if (is_chosen(&process) || frozen.contains(&process.ppid)) && frozen.insert(process.pid)
            {
                send(process.pid, Signal::STOP);
            }
        }
        if frozen.len() == before {
            frozen.iter().for_each(|pid| send(*pid, Signal::KILL));
            return frozen;
        }
    }
}

fn running() -> impl Iterator<Item = Stat> {
    let all = all_processes().into_iter().flatten().flatten();
    all.filter_map(|process| process.stat().ok())
        .filter(|stat| stat.state != 'Z')
}
