//! The janitor cleans up after the demo. It is a process of its own, because a demo that gets
//! SIGKILL can do nothing.
//!
//! Each process of the deployment is in the janitor's process group, or descends from one that is.
//! The janitor's stdin is a pipe from the demo, and the system closes that pipe when the demo ends
//! for any reason.

use crate::{Error, handle, say};
use procfs::process::{Stat, all_processes};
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
    let (own, until) = (getpid().as_raw_pid(), Instant::now() + ENDED_WITHIN);
    let killed = kill_with_descendants(|process| process.pgrp == own && process.pid != own);
    while running().any(|process| killed.contains(&process.pid)) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
    directory.close().map_err(Error::system("remove the data"))
}

/// Kills the chosen processes and all their descendants, and returns their ids. They are frozen
/// first, so that none sees another die and reacts, or starts a child that escapes.
pub fn kill_with_descendants(is_chosen: impl Fn(&Stat) -> bool) -> BTreeSet<i32> {
    let send = |pid, signal| {
        let _has_ended = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
    };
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
