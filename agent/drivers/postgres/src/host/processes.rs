//! Ends the processes of a server. This needs no connection, no password and no free disk space.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use procfs::process::{Process, all_processes};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tenure_client::store::{StoreError, WriteAccess};

use super::{Control, PROGRAMS};
use crate::memory::Stopped;

/// How long processes may take to exit after SIGKILL.
pub(crate) const GONE_WITHIN: Duration = Duration::from_secs(2);
/// How long they get after SIGQUIT. A process that is stopped does not act on that signal.
const QUITS_WITHIN: Duration = Duration::from_millis(200);
/// How long the senders get after the last record of a fast shutdown. They wait for every standby,
/// also for one that is frozen, and so does the archiver for its command.
const SENDS_WITHIN: Duration = Duration::from_millis(300);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// The processes of one server, each with the id of its parent.
struct Family(BTreeMap<i32, i32>);

/// The parent of a process of PostgreSQL. None for any other process, and for one that has exited.
fn parent_of(process: &Process) -> Option<i32> {
    let stat = process.stat().ok()?;
    (PROGRAMS.contains(&stat.comm.as_str()) && stat.state != 'Z').then_some(stat.ppid)
}

/// As [`parent_of`], but only for a process in this data directory, whose path has no link.
fn works_in(process: &Process, datadir: &Path) -> Option<i32> {
    process.cwd().ok().filter(|cwd| cwd == datadir)?;
    parent_of(process)
}

impl Family {
    /// Every process of a server works in its data directory. The children have sessions of their
    /// own, and another parent once the postmaster is gone.
    fn of(datadir: &Path) -> Self {
        let datadir = datadir.canonicalize().unwrap_or(datadir.to_owned());
        let member = |process: Process| Some((process.pid, works_in(&process, &datadir)?));
        let all = all_processes().into_iter().flatten().flatten();
        Self(all.filter_map(member).collect())
    }

    fn signal(&self, signal: Signal, is_meant: impl Fn(i32) -> bool) {
        let meant = self.0.iter().filter(|(_, parent)| is_meant(**parent));
        for pid in meant.filter_map(|(pid, _)| Pid::from_raw(*pid)) {
            let _may_be_gone = kill_process(pid, signal);
        }
    }

    /// Signals the postmaster, or the processes that it has left behind.
    fn signal_first(&self, signal: Signal) {
        self.signal(signal, |parent| !self.0.contains_key(&parent));
    }

    /// Waits until all are gone, or `has_waited_enough`. A new look finds those that were started
    /// since the last one.
    fn wait(&mut self, datadir: &Path, mut has_waited_enough: impl FnMut() -> bool) {
        while !self.0.is_empty() && !has_waited_enough() {
            sleep(LOOK_EVERY);
            let runs =
                |pid: i32| Process::new(pid).is_ok_and(|process| parent_of(&process).is_some());
            while self.0.first_key_value().is_some_and(|(pid, _)| !runs(*pid)) {
                self.0.pop_first();
            }
            if self.0.is_empty() {
                *self = Self::of(datadir);
            }
        }
    }

    fn wait_for(&mut self, datadir: &Path, limit: Duration) {
        let began = Instant::now();
        self.wait(datadir, || began.elapsed() >= limit);
    }
}

/// The process that replays the WAL.
pub(super) fn replay(datadir: &Path) -> Option<Process> {
    let is_replay = |process: &Process| {
        let title = process.cmdline().unwrap_or_default().join(" ");
        title.contains(": startup")
    };
    let family = Family::of(datadir).0.into_keys();
    family
        .filter_map(|pid| Process::new(pid).ok())
        .find(is_replay)
}

/// Whether [`stop`] would find this process, and could signal it.
pub(super) fn could_stop(datadir: &Path, pid: i32) -> bool {
    let is_found = Process::new(pid).is_ok_and(|process| works_in(&process, datadir).is_some());
    is_found && Pid::from_raw(pid).is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Returns once all processes are gone. With `orderly`, a fast shutdown gets that long first.
pub(super) fn stop(
    datadir: &Path,
    orderly: Option<Duration>,
    _: &WriteAccess,
) -> Result<Stopped, StoreError> {
    let mut family = Family::of(datadir);
    let shut_down = || Control::read(datadir).filter(|control| control.state == Control::SHUT_DOWN);
    let limit = orderly.filter(|_| !family.0.is_empty());
    if let Some(limit) = limit {
        family.signal_first(Signal::INT);
        let began = Instant::now();
        family.wait(datadir, || {
            began.elapsed() >= limit || shut_down().is_some()
        });
        family.wait_for(datadir, SENDS_WITHIN);
    }
    if !family.0.is_empty() {
        family.signal_first(Signal::QUIT);
        family.wait_for(datadir, QUITS_WITHIN);
    }
    let began = Instant::now();
    while !family.0.is_empty() && began.elapsed() < GONE_WITHIN {
        family = Family::of(datadir);
        family.signal(Signal::KILL, |_| true);
        family.wait_for(datadir, QUITS_WITHIN);
    }
    match family.0.first_key_value() {
        None => Ok(Stopped {
            checkpoint: limit
                .and_then(|_| shut_down())
                .map(|control| control.checkpoint),
        }),
        Some((pid, _)) => Err(StoreError::Stalled {
            what: format!(
                "process {pid} of the server was sent SIGKILL, but has not exited. Check its disk"
            ),
        }),
    }
}
