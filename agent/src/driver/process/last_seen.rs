//! Remembers what the agent last saw of an instance, for the time in which the agent cannot observe
//! it.
//!
//! A refused login, a full table of connections or one long command blocks the agent's
//! observations. Clients may still be served, so the instance keeps its role. It keeps the role
//! only while its process is known to be the same. A restarted instance may have lost its data.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, Goal, Observation, Observed, StoreRequest};
use tenure_core::values::{Note, Position, ServiceName};
use tokio::time::Instant;

use super::pid::{self, Work};
use crate::driver::net::ConnectionError;
use crate::driver::state_file::StateFile;

/// The agent reports a long command only if it took at least this long.
const WORTH_A_WORD: Duration = Duration::from_secs(1);

/// The process that was seen last. The agent still needs it after its own restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KnownProcess {
    /// The unique name of the process, from [`pid::name`].
    process: String,
    /// The core's number for this process ([`Observation::run`]).
    run: u64,
}

/// The latest observation of an instance, and the state of its process.
#[derive(Debug)]
pub struct LastSeen {
    /// The latest observation. None before the first one, and after the process has exited.
    last: Option<Observation>,
    /// How many exits the agent had counted at the latest observation.
    exits: u64,
    known: StateFile<KnownProcess>,
    /// The present process, if it runs on this machine.
    process: Option<String>,
    work: Option<Work>,
    /// Since when a long command has kept the instance from answering.
    busy_since: Option<Instant>,
    /// How long a busy instance may stay silent before the agent reports that it does not answer.
    time_limit: Duration,
}

impl LastSeen {
    /// `time_limit`: how long an instance may be silent while its process is busy.
    pub fn new(directory: &Path, service: &ServiceName, time_limit: Duration) -> Self {
        Self {
            last: None,
            exits: 0,
            known: StateFile::new(directory, service, "process"),
            process: None,
            work: None,
            busy_since: None,
            time_limit,
        }
    }

    /// Records an observation. `process` is the process's id, if it runs on this machine. `exits`
    /// counts the exits so far.
    ///
    /// If a long command has just ended, this returns how long it kept the instance from answering.
    /// Must be called within a tokio runtime.
    pub fn saw(
        &mut self,
        seen: &Observation,
        process: Option<i32>,
        exits: u64,
    ) -> Option<Duration> {
        if seen.presence == Presence::Exited {
            self.last = None;
            self.process = None;
        }
        if seen.presence != Presence::Running || seen.role == Observed::Nothing {
            return None;
        }
        let other = self.last.as_ref().is_none_or(|last| last.run != seen.run);
        if other || self.exits != exits {
            self.process = process.and_then(pid::name);
            if let Some(process) = self.process.clone() {
                let run = seen.run;
                self.known.keep(KnownProcess { process, run });
            }
        }
        self.work = self.process.as_deref().and_then(pid::work);
        (self.last, self.exits) = (Some(seen.clone()), exits);
        let busy = self.busy_since.take().map(|since| since.elapsed());
        busy.filter(|busy| *busy >= WORTH_A_WORD)
    }

    /// Records a request that was fulfilled, which may change the role before the next observation.
    pub fn fulfilled(&mut self, request: &StoreRequest) {
        let Some(last) = &mut self.last else {
            return;
        };
        last.role = match request {
            StoreRequest::Fence(_) => Observed::Fenced,
            StoreRequest::Reach {
                goal,
                aspect: Aspect::Role,
            } => match goal {
                Goal::Primary(_) => Observed::Writable,
                Goal::Replica { .. } | Goal::Idle => Observed::Following { linked: false },
            },
            StoreRequest::Reach { .. }
            | StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => last.role,
        };
    }

    /// The role after the latest observation or request. None before the first observation, and
    /// after an exit.
    pub fn role(&self) -> Option<Observed> {
        self.last.as_ref().map(|last| last.role)
    }

    /// The observation to report while observations fail. None if the instance does not answer, or
    /// if its process may be another one than before.
    pub fn instead(&mut self, error: &ConnectionError, exits: u64) -> Option<Observation> {
        let why = match error {
            ConnectionError::Denied(denial) => denial.to_string(),
            ConnectionError::Timeout(_) => self.busy()?,
            ConnectionError::Refused
            | ConnectionError::Unreachable(_)
            | ConnectionError::Server { .. } => {
                return None;
            }
        };
        if let Some(last) = self.last.as_ref().filter(|_| self.exits == exits) {
            let (role, position) = (last.role, last.position.clone());
            return Some(Observation::unseen(
                last.run,
                role,
                position,
                Note::truncated(&why),
            ));
        }
        // After an agent restart the role is unknown here. The core remembers it for this process.
        let known = self.known.latest().filter(|_| exits == 0)?;
        let lives = pid::work(&known.process).is_some();
        lives.then(|| {
            Observation::unseen(
                known.run,
                Observed::Nothing,
                Position::Unknown,
                Note::truncated(&why),
            )
        })
    }

    /// Whether the instance does not answer because its process is busy, for example with one long
    /// command. A process that hangs, is stopped or waits for its disk is not busy.
    fn busy(&mut self) -> Option<String> {
        // Without the earlier agent's record, a restart of the agent would make a long command look
        // like a hang.
        let known = self.known.latest().filter(|_| self.last.is_none());
        let process = self
            .process
            .as_ref()
            .or(known.map(|known| &known.process))?;
        let now = pid::work(process)?;
        let before = self.work.replace(now);
        if !now.is_busy_since(before) {
            return None;
        }
        let busy = self.busy_since.get_or_insert_with(Instant::now).elapsed();
        (busy < self.time_limit).then(|| {
            format!(
                "the store has not responded for {}, but its process is busy, probably with a long command that blocks \
                 all others. The agent waits a limited time for it to finish. If this recurs, check the slow log",
                tenure_core::values::Millis(busy.as_secs() * 1_000)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::net::Denial;
    use tenure_core::records::Health;
    use tenure_core::values::Note;

    fn seen(role: Observed) -> Observation {
        Observation {
            presence: Presence::Running,
            run: 7,
            health: Health::Healthy,
            role,
            ..Observation::nothing()
        }
    }

    fn last_seen(directory: &Path) -> LastSeen {
        let service = ServiceName::new("s").unwrap();
        LastSeen::new(directory, &service, Duration::from_secs(60))
    }

    #[tokio::test]
    async fn the_role_is_kept_for_the_same_process_only() {
        let directory = tempfile::tempdir().unwrap();
        let denied = ConnectionError::Denied(Denial::Login("no".to_owned()));
        let mut last_seen = last_seen(directory.path());
        assert_eq!(last_seen.instead(&denied, 0), None);
        last_seen.saw(&seen(Observed::Writable), None, 0);
        let unseen = last_seen.instead(&denied, 0).unwrap();
        assert_eq!((unseen.role, unseen.run), (Observed::Writable, 7));
        assert!(unseen.is_unseen() && unseen.note != Note::default());
        assert_eq!(
            last_seen.instead(&ConnectionError::Unreachable("x".to_owned()), 0),
            None
        );
        assert_eq!(
            last_seen.instead(&denied, 1),
            None,
            "the process exited meanwhile"
        );
    }

    #[tokio::test]
    async fn a_restarted_agent_knows_the_process_while_it_lives() {
        let directory = tempfile::tempdir().unwrap();
        let denied = ConnectionError::Denied(Denial::Full("no".to_owned()));
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let id = i32::try_from(child.id()).unwrap();
        let mut first = last_seen(directory.path());
        first.saw(&seen(Observed::Writable), Some(id), 0);
        let written = directory.path().join("s.process");
        while !written.exists() {
            tokio::task::yield_now().await;
        }
        let unseen = last_seen(directory.path()).instead(&denied, 0).unwrap();
        assert_eq!((unseen.role, unseen.run), (Observed::Nothing, 7));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(last_seen(directory.path()).instead(&denied, 0), None);
    }

    #[tokio::test]
    async fn a_process_that_works_is_busy_and_one_that_sleeps_is_not() {
        let silent = ConnectionError::Timeout(Duration::from_millis(250));
        for (program, busy) in [("while :; do :; done", true), ("read nothing", false)] {
            let mut shell = std::process::Command::new("sh");
            let shell = shell
                .args(["-c", program])
                .stdin(std::process::Stdio::piped());
            let mut child = shell.spawn().unwrap();
            let directory = tempfile::tempdir().unwrap();
            let mut first = last_seen(directory.path());
            let id = i32::try_from(child.id()).unwrap();
            let until = Instant::now() + Duration::from_secs(20);
            // A shell that starts runs and waits for the disk in turn, whatever its program is.
            while !pid::has_started(id) {
                assert!(Instant::now() < until, "{program}");
                tokio::task::yield_now().await;
            }
            first.saw(&seen(Observed::Writable), Some(id), 0);
            assert_eq!(first.instead(&silent, 0).is_some(), busy, "{program}");
            first.known.flush().await.unwrap();
            let mut restarted = last_seen(directory.path());
            assert_eq!(restarted.instead(&silent, 0).is_some(), busy, "{program}");
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}
