//! The descendants of this process. Orphans become its children, so none escapes by a fork or a new
//! session.

use procfs::process::{Process, Stat, all_processes};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper, wait,
};
use std::{io, time::Duration};

/// Returns the children that the process has already. A shell leaves its own to a program that it
/// runs by `exec`.
pub fn adopt_orphans() -> io::Result<Vec<Pid>> {
    set_child_subreaper(Some(getpid()))?;
    Ok(children())
}

/// Collects all children that have ended. Returns the status of `wanted` if it is among them.
pub fn reap(wanted: Pid) -> Option<WaitStatus> {
    let ended = std::iter::from_fn(|| wait(WaitOptions::NOHANG).ok().flatten());
    ended.fold(None, |found, (pid, status)| {
        found.or((pid == wanted).then_some(status))
    })
}

/// Kills all descendants but the `spared` children, and waits until they are gone.
pub async fn kill_all(spared: &[Pid]) {
    loop {
        reap(getpid());
        let left = Vec::from_iter(
            children()
                .into_iter()
                .filter(|child| !spared.contains(child)),
        );
        if left.is_empty() {
            return;
        }
        for child in left {
            // A child of another user stays. The wait for it keeps the lease from being handed over
            // early.
            let _not_ours = kill_process(child, Signal::KILL);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn children() -> Vec<Pid> {
    use rustix::process::{WaitId, WaitIdOptions as Is, waitid};
    // This spares a failover the walk through all processes.
    if matches!(
        waitid(WaitId::All, Is::EXITED | Is::NOHANG | Is::NOWAIT),
        Err(Errno::CHILD)
    ) {
        return Vec::new();
    }
    children_of(getpid())
}

/// Kills a process and all that descend from it, whatever their process groups. It does not wait
/// for them.
pub fn kill_from(root: Pid) {
    let mut left = vec![root];
    while let Some(process) = left.pop() {
        // Once it is dead, its children have another parent. While it runs, it could start more.
        let _has_ended = kill_process(process, Signal::STOP);
        left.extend(children_of(process));
        let _has_ended = kill_process(process, Signal::KILL);
    }
}

fn children_of(parent: Pid) -> Vec<Pid> {
    let all = all_processes().into_iter().flatten().flatten();
    all.filter_map(|process| process.stat().ok())
        .filter(|stat| stat.ppid == parent.as_raw_pid())
        .filter_map(|stat| Pid::from_raw(stat.pid))
        .collect()
}

/// Whether a signal has stopped the process, such as by Ctrl-Z.
pub fn is_stopped(process: Pid) -> bool {
    stat(process).is_some_and(|stat| stat.state == 'T')
}

/// Whether this process ignores a signal. The answer for a real-time signal is always no.
pub fn ignores(signal: Signal) -> bool {
    stat(getpid()).is_some_and(|stat| stat.sigignore >> (signal.as_raw() - 1) & 1 == 1)
}

/// `Process::status` would fail for a process whose name is not UTF-8.
fn stat(process: Pid) -> Option<Stat> {
    Process::new(process.as_raw_pid()).ok()?.stat().ok()
}

/// The code that a shell would report.
pub fn exit_code(status: WaitStatus) -> i32 {
    status
        .exit_status()
        .or(status.terminating_signal().map(|signal| 128 + signal))
        .unwrap_or(super::OWN_FAILURE)
}
