//! The processes of the instances. Agents start them, and they become children of `dev`. This module reports
//! when they start and end, and stops them at the end.

use super::{Kind, NODES};
use crate::{
    dev::{
        child::wording,
        event::{Event, Who},
    },
    exit::Failure,
};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper, waitpid,
};
use std::{
    fs,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::{Duration, Instant},
};

/// The file with the process id of `dev`. It exists while instances may start.
pub const DEV: &str = "dev.pid";
/// The file of a node that marks a restart of its instance.
pub const STARTED: &str = "store.started";
/// The file of a node with the process id of its instance.
pub const PID: &str = "store.pid";

/// How long an instance may take to stop after SIGTERM. It may have to save its data.
const STOP_WITHIN: Duration = Duration::from_secs(8);
/// How long a killed instance may take to end.
const KILLED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The processes of all instances.
pub struct Processes {
    folder: PathBuf,
    nodes: Vec<Node>,
}

struct Node {
    kind: Kind,
    name: &'static str,
    file: PathBuf,
    /// The processes that have not been reaped. Only this process reaps them, so the system cannot reuse
    /// their ids.
    known: Vec<Pid>,
    started_before: bool,
}

impl Processes {
    /// Makes this process the parent of all orphans that agents leave behind.
    ///
    /// # Errors
    /// When the system does not permit it, or the folder is not writable.
    pub fn begin(folder: &Path, kind: Kind) -> Result<Self, Failure> {
        set_child_subreaper(Some(getpid()))
            .map_err(|why| Failure::local(format!("cannot become a subreaper: {why}")))?;
        let node = |name| Node {
            kind,
            name,
            file: folder.join(name).join(PID),
            known: Vec::new(),
            started_before: false,
        };
        let nodes: Vec<Node> = NODES.into_iter().map(node).collect();
        for node in &nodes {
            // The files do not exist on the first run.
            let _absent = fs::remove_file(&node.file);
            let _absent = fs::remove_file(node.file.with_file_name(STARTED));
        }
        let mark = folder.join(DEV);
        fs::write(&mark, getpid().to_string())
            .map_err(|why| Failure::local(format!("cannot write {}: {why}", mark.display())))?;
        Ok(Self {
            folder: folder.to_owned(),
            nodes,
        })
    }

    /// The starts and exits since the last call.
    pub fn look(&mut self) -> Vec<Event> {
        self.nodes.iter_mut().flat_map(Node::look).collect()
    }

    /// Stops all instances. The agents must have ended before. `in_order` lets the instances save their data.
    pub async fn stop(&mut self, in_order: bool) {
        // A starting instance writes its PID file and then checks this file. So it either stops itself, or is
        // found below.
        let _absent = fs::remove_file(self.folder.join(DEV));
        let kinds = [(Signal::TERM, STOP_WITHIN), (Signal::KILL, KILLED_WITHIN)];
        for (signal, within) in kinds.into_iter().skip(usize::from(!in_order)) {
            let until = Instant::now() + within;
            let mut told: Vec<Pid> = Vec::new();
            loop {
                self.look();
                let left: Vec<Pid> = self.nodes.iter().flat_map(|it| it.known.clone()).collect();
                if left.is_empty() {
                    return;
                }
                for pid in left {
                    if !told.contains(&pid) {
                        told.push(pid);
                        // An error means that the process has already ended.
                        let _ended = kill_process(pid, signal);
                    }
                }
                if Instant::now() >= until {
                    break;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }

    /// Kills all remaining children. A killed process may leave children of its own, and these may still
    /// write to the folder. All known processes must have ended before.
    pub async fn sweep(&self) {
        let until = Instant::now() + KILLED_WITHIN;
        loop {
            let left = children();
            if left.is_empty() || Instant::now() >= until {
                return;
            }
            for pid in left {
                // Both calls fail if the process has ended in the meantime.
                let _ended = kill_process(pid, Signal::KILL);
                let _reaped = waitpid(Some(pid), WaitOptions::NOHANG);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

impl Node {
    /// Returns the new events: first the exit of the old process, then the start of the new one.
    fn look(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        let (kind, name, file) = (self.kind, self.name, self.file.clone());
        self.known.retain(|pid| {
            let Some(how) = ended(*pid) else {
                return true;
            };
            events.push(Event::Died {
                who: Who::Store(kind, name),
                pid: number(*pid),
                how,
                restart_after: None,
            });
            if read(&file) == Some(*pid) {
                let _absent = fs::remove_file(&file);
            }
            false
        });
        events.extend(self.came());
        events
    }

    fn came(&mut self) -> Option<Event> {
        let pid = read(&self.file)?;
        if self.known.contains(&pid) || !is_ours(pid) {
            return None;
        }
        self.known.push(pid);
        let again = std::mem::replace(&mut self.started_before, true);
        Some(Event::Started {
            who: Who::Store(self.kind, self.name),
            pid: number(pid),
            again,
        })
    }
}

fn read(file: &Path) -> Option<Pid> {
    let text = fs::read_to_string(file).ok()?;
    text.parse().ok().and_then(Pid::from_raw)
}

fn number(pid: Pid) -> u32 {
    pid.as_raw_nonzero().get().unsigned_abs()
}

/// All children of this process.
fn children() -> Vec<Pid> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = processes.filter_map(|entry| entry.file_name().into_string().ok());
    let pids = names.filter_map(|name| name.parse().ok().and_then(Pid::from_raw));
    pids.filter(|pid| is_ours(*pid)).collect()
}

/// Whether the process is a child of this one. This excludes an unrelated process that has reused the id.
fn is_ours(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The process name may contain any character, so parse from its end. The state and the parent's id follow.
    let parent = stat
        .rsplit(") ")
        .next()
        .and_then(|rest| rest.split(' ').nth(1));
    parent
        .and_then(|parent| parent.parse().ok())
        .and_then(Pid::from_raw)
        == Some(getpid())
}

/// How the process ended; None while it runs.
fn ended(pid: Pid) -> Option<String> {
    match waitpid(Some(pid), WaitOptions::NOHANG) {
        Ok(None) => None,
        Ok(Some((_, status))) => Some(wording(Ok(exit_status(status)))),
        Err(why) => Some(why.to_string()),
    }
}

fn exit_status(status: WaitStatus) -> ExitStatus {
    ExitStatus::from_raw(status.as_raw())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::zombie_processes, reason = "the node under test waits for it")]
    fn child_processes_are_tracked_and_strangers_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let mut node = Node {
            kind: Kind::Redis,
            name: "db-1",
            file: folder.path().join(PID),
            known: Vec::new(),
            started_before: false,
        };
        assert_eq!(node.look(), []);
        fs::write(&node.file, "1").unwrap();
        assert_eq!(node.look(), [], "process 1 is nobody's child");

        let mut child = std::process::Command::new("sleep")
            .arg("100")
            .spawn()
            .unwrap();
        fs::write(&node.file, child.id().to_string()).unwrap();
        let (who, pid) = (Who::Store(Kind::Redis, "db-1"), child.id());
        let again = false;
        assert_eq!(node.look(), [Event::Started { who, pid, again }]);
        assert_eq!(node.look(), []);

        child.kill().unwrap();
        let until = Instant::now() + Duration::from_secs(60);
        let died = loop {
            let events = node.look();
            if !events.is_empty() {
                break events;
            }
            assert!(Instant::now() < until, "the exit was not detected");
            std::thread::sleep(Duration::from_millis(1));
        };
        let how = "killed (SIGKILL)".to_owned();
        let restart_after = None;
        assert_eq!(
            died,
            [Event::Died {
                who,
                pid,
                how,
                restart_after
            }]
        );
        assert!(!node.file.exists());
    }
}
