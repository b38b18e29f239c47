//! Finds out whether the fence outlasts a restart, and whether Redis has to write it into its own configuration file.
//!
//! The agent may run as another user, or on another machine. It cannot edit the file then, and relies on
//! `CONFIG REWRITE`.

use std::time::Duration;

use tenure_agent::driver::process::pid::LocalProcess;
use tenure_client::store::StoreError;
use tokio::time::Instant;

use super::config_file::FileWatch;
use crate::commands;
use crate::connection::answer::{AnswerError, Refusal};
use crate::connection::connections::Connections;
use crate::facts::{ConfigFile, FENCED, Restart};
use crate::settings::OnRestart;

/// How often the agent checks whether anyone else has run `CONFIG REWRITE`.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the agent waits before it tries again after Redis could not write the file.
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How long the agent waits before Redis writes a file again that an operator has replaced.
const REPLACED_AFTER: Duration = Duration::from_secs(10);
/// The field of `INFO commandstats` that counts `CONFIG REWRITE`.
const WRITTEN: &str = "cmdstat_config|rewrite:calls=";

/// Why Redis has not written its file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RewriteError {
    #[error(transparent)]
    Unanswered(#[from] StoreError),
    #[error(transparent)]
    Transaction(#[from] AnswerError),
    #[error("{0}")]
    Refused(Refusal),
    #[error("Redis replied with {0}")]
    Unexpected(String),
}

/// The result of the latest `CONFIG REWRITE`.
#[derive(Debug)]
struct Rewritten {
    /// When Redis wrote the file, or was refused.
    written: Instant,
    /// When the agent last asked whether the file was written again.
    at: Instant,
    /// How often Redis had written the file by then. None if Redis does not say.
    count: Option<u64>,
    /// Whether somebody else has had Redis write the file since, without the fence.
    is_overwritten: bool,
    result: Result<(), RewriteError>,
}

/// What the agent knows about the fence in the configuration file.
#[derive(Debug)]
pub(crate) struct RestartFence {
    on_restart: OnRestart,
    pub(crate) disk: FileWatch,
    rewritten: Option<Rewritten>,
}

impl RestartFence {
    pub(crate) fn new(on_restart: OnRestart) -> Self {
        Self {
            on_restart,
            disk: FileWatch::new(on_restart),
            rewritten: None,
        }
    }

    /// Forgets all results, because the instance was restarted.
    pub(crate) fn forget(&mut self) {
        *self = Self::new(self.on_restart);
    }

    /// The warning about an instance that takes writes as soon as it is started without its agent.
    pub(crate) fn warning(&self, restart: &Restart, file: &str) -> Option<String> {
        let (Restart::Unfenced(why) | Restart::Fragile(why)) = restart else {
            return None;
        };
        let file = match file {
            "" => "its configuration file",
            file => file,
        };
        let asked = self.on_restart == OnRestart::Fence;
        asked.then(|| {
            format!(
                "if Redis is restarted without its agent, it takes writes at once, because {file} {why}. Make the \
                 file writable for the agent or Redis, or add \"min-replicas-to-write {FENCED}\" to it"
            )
        })
    }

    /// How the instance will start without its agent, and what can make it start fenced.
    pub(crate) async fn look(
        &mut self,
        connections: &mut Connections,
        process: Option<LocalProcess>,
        file: &str,
    ) -> ConfigFile {
        let mut found = self.disk.look(process.as_ref(), file).await;
        if let Restart::Unfenced(why) = &found.restart
            && !file.is_empty()
            && self.on_restart == OnRestart::Fence
        {
            found.restart = self.after_rewrite(why);
            found.is_rewrite_due = self.is_rewrite_due(connections).await;
        }
        found
    }

    /// Notes the result of a `CONFIG REWRITE` that the agent has just sent.
    pub(crate) async fn note_rewrite(
        &mut self,
        connections: &mut Connections,
        result: Result<(), RewriteError>,
    ) {
        let count = times_written(connections).await;
        let now = Instant::now();
        self.rewritten = Some(Rewritten {
            written: now,
            at: now,
            count,
            is_overwritten: false,
            result,
        });
    }

    /// How the instance will start with a file that the agent cannot edit, for the reason `why`.
    fn after_rewrite(&self, why: &str) -> Restart {
        match &self.rewritten {
            Some(Rewritten {
                result: Err(refused),
                ..
            }) => Restart::Unfenced(format!("{why}, and CONFIG REWRITE failed ({refused})")),
            // The agent read the file after Redis wrote it, and the fence is missing. So an operator has
            // replaced the file.
            Some(last) if self.disk.was_read_since(last.written) => {
                Restart::Unfenced(why.to_owned())
            }
            Some(_) => Restart::Fenced,
            None => Restart::Unknown,
        }
    }

    /// Whether Redis has to write its file. It has to do so at first, after an error, and when the fence may
    /// be gone from the file.
    async fn is_rewrite_due(&mut self, connections: &mut Connections) -> bool {
        let Some(before) = &mut self.rewritten else {
            return true;
        };
        if before.result.is_err() {
            return before.at.elapsed() >= AGAIN_AFTER;
        }
        if before.is_overwritten || before.at.elapsed() < LOOK_EVERY {
            return before.is_overwritten;
        }
        if self.disk.was_read_since(before.written) {
            return before.written.elapsed() >= REPLACED_AFTER;
        }
        before.at = Instant::now();
        before.is_overwritten = times_written(connections).await != before.count;
        before.is_overwritten
    }
}

async fn times_written(connections: &mut Connections) -> Option<u64> {
    let stats = connections
        .query(&commands::info("commandstats"))
        .await
        .ok()?
        .text(0)
        .ok()?;
    let calls = stats.lines().find_map(|line| line.strip_prefix(WRITTEN))?;
    calls.split(',').next()?.parse().ok()
}
