//! Identifies each run of a server, because MariaDB and MySQL have no run id. On this machine the
//! agent uses the process. On other machines it uses the start time.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tenure_agent::driver::process::pid::{self, LocalProcess};

/// A process on this machine.
#[derive(Debug, Clone)]
pub(crate) struct Process {
    pub(crate) local: LocalProcess,
    /// Identifies the process. Unlike a process id, this name is never reused.
    pub(crate) name: String,
}

impl Process {
    /// The process that wrote this file, if it also holds the socket that listens on the port. Must
    /// be called within a tokio runtime.
    pub(crate) fn find(pid_file: &str, port: u16) -> Option<Self> {
        let id = read_id(pid_file)?;
        let local = LocalProcess::find(id, port)?;
        let name = pid::name(id)?;
        Some(Self { local, name })
    }
}

/// The process that was found last. All clones share it.
///
/// [`Process::find`] makes Linux walk its whole table of sockets, which blocks the agent for 5 to
/// 10 ms. A change of primary opens up to three connections, so the agent searches only once for
/// each process.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownProcess(Arc<Mutex<Option<Process>>>);

impl KnownProcess {
    /// Like [`Process::find`], but caches the result. Always pass the same port.
    pub(crate) fn find(&self, pid_file: &str, port: u16) -> Option<Process> {
        let name = pid::name(read_id(pid_file)?)?;
        let mut known = self.0.lock();
        if known.as_ref().is_none_or(|process| process.name != name) {
            *known = Process::find(pid_file, port);
        }
        known.clone()
    }
}

fn read_id(pid_file: &str) -> Option<i32> {
    tenure_host::pinned::read_text(pid_file.as_ref(), 64)
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// The id of the process that wrote this file, if it is the server on this port. Unlike
/// [`Process::find`], this takes no rights over the process.
pub(crate) fn id(pid_file: &str, port: u16, uptime_s: u64) -> Option<i32> {
    let id = read_id(pid_file)?;
    pid::is_local(id, port, uptime_s).then_some(id)
}

const BEGAN: &str = "began ";
/// By how many seconds two calculated starts of one run may differ, because the server counts whole
/// seconds.
const BEGAN_APART: u64 = 2;

/// The name of a run whose process is not known: the time of its start, by the wall clock.
pub(crate) fn began(uptime_s: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |since| since.as_secs());
    format!("{BEGAN}{}", now.saturating_sub(uptime_s))
}

/// Whether two names belong to the same run. This misses a quick restart on another machine, but
/// the agent still sees that its connections broke.
///
/// The agent may find the process at one login and miss it at the next. Then it compares the times
/// of the start. Otherwise it would take a running server for a restarted one.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let calculated = |name: &str| name.strip_prefix(BEGAN)?.parse::<u64>().ok();
    let second = |name: &str| calculated(name).or_else(|| pid::began(name));
    if calculated(one).or(calculated(other)).is_none() {
        return one == other;
    }
    match (second(one), second(other)) {
        (Some(one), Some(other)) => one.abs_diff(other) <= BEGAN_APART,
        (Some(_), None) | (None, Some(_)) | (None, None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_distinguished() {
        assert!(is_same("began 100", "began 102") && !is_same("began 100", "began 103"));
        assert!(
            is_same("b 1 2", "b 1 2") && !is_same("b 1 2", "b 1 3") && !is_same("b 1 2", "began 5")
        );
    }

    #[test]
    fn a_run_is_the_same_whether_its_process_was_found_or_not() {
        let own = i32::try_from(std::process::id()).unwrap();
        let found = pid::name(own).unwrap();
        let missed = pid::began(&found).unwrap();
        assert!(is_same(&found, &format!("{BEGAN}{missed}")));
        assert!(is_same(&format!("{BEGAN}{missed}"), &found));
        assert!(!is_same(&found, &format!("{BEGAN}{}", missed - 10)));
    }
}
