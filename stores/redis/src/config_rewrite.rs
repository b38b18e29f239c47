//! Makes Redis write the fence into its own configuration file when the agent cannot.
//!
//! The agent may run as another user, or on another machine. `CONFIG REWRITE` saves the settings that Redis
//! has at that moment. So the agent sets the fence, makes Redis write the file, and restores the old setting.
//! All this is one transaction, so Redis refuses no client's write in between.

use std::time::Duration;

use redis::Value;
use tokio::time::Instant;

use tenure_agent::driver::pid::LocalProcess;

use super::FENCED;
use super::answer::{commands, refusal, text};
use super::config_file::{ConfigFile, Restart};
use super::connections::Connections;
use super::settings::OnRestart;

/// How often the agent checks whether anyone else has run `CONFIG REWRITE`.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the agent waits before it tries again after Redis could not write the file.
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How long the agent waits before Redis writes a file again that an operator has replaced.
const REPLACED_AFTER: Duration = Duration::from_secs(10);
/// The field of `INFO commandstats` that counts `CONFIG REWRITE`.
const WRITTEN: &str = "cmdstat_config|rewrite:calls=";

/// The result of the latest `CONFIG REWRITE`.
#[derive(Debug)]
struct Rewritten {
    /// When Redis wrote the file, or was refused.
    written: Instant,
    /// When the agent last asked whether the file was written again.
    at: Instant,
    /// How often Redis had written the file by then. None if Redis does not say.
    count: Option<u64>,
    result: Result<(), String>,
}

/// Keeps the fence in the configuration file.
#[derive(Debug)]
pub(crate) struct RestartFence {
    on_restart: OnRestart,
    disk: ConfigFile,
    rewritten: Option<Rewritten>,
}

impl RestartFence {
    pub(crate) fn new(on_restart: OnRestart) -> Self {
        Self {
            on_restart,
            disk: ConfigFile::new(on_restart == OnRestart::Fence),
            rewritten: None,
        }
    }

    /// Forgets all results, because the instance was restarted.
    pub(crate) fn forget(&mut self) {
        *self = Self::new(self.on_restart);
    }

    /// The warning about an instance that takes writes as soon as it is started without its agent.
    pub(crate) fn warning(&self, restart: Restart, file: &str) -> Option<String> {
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

    /// How the instance will start without its agent. If the agent cannot write the fence into the file,
    /// this makes Redis write it.
    pub(crate) async fn keep(
        &mut self,
        connections: &mut Connections,
        process: Option<LocalProcess>,
        file: &str,
        counts_replicas: bool,
    ) -> Restart {
        let known = self.disk.look(process.as_ref(), file).await;
        let Restart::Unfenced(why) = &known else {
            return known;
        };
        if file.is_empty() || self.on_restart == OnRestart::Leave {
            return known;
        }
        // A file from the time of an orderly fence would have no fence.
        if counts_replicas && self.is_rewrite_due(connections).await {
            let result = rewrite(connections).await;
            let count = times_written(connections).await;
            let now = Instant::now();
            self.rewritten = Some(Rewritten {
                written: now,
                at: now,
                count,
                result,
            });
        }
        match &self.rewritten {
            Some(Rewritten {
                result: Err(refused),
                ..
            }) => Restart::Unfenced(format!("{why}, and CONFIG REWRITE failed ({refused})")),
            // The agent read the file after Redis wrote it, and the fence is missing. So an operator has
            // replaced the file.
            Some(last) if self.disk.was_read_since(last.written) => known,
            Some(_) | None => Restart::Fenced,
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
        if before.at.elapsed() < LOOK_EVERY {
            return false;
        }
        if self.disk.was_read_since(before.written) {
            return before.written.elapsed() >= REPLACED_AFTER;
        }
        before.at = Instant::now();
        let count = before.count;
        times_written(connections).await != count
    }
}

async fn rewrite(connections: &mut Connections) -> Result<(), String> {
    // Read this setting again: the observation may have repaired it since.
    let answers = connections
        .send(&commands(&["CONFIG GET min-replicas-to-write"]))
        .await;
    let acks = answers.and_then(|answers| answers.parameter(0));
    let acks = acks.map_err(|error| error.to_string())?;
    let fence = format!("CONFIG SET min-replicas-to-write {FENCED}");
    let mut pipe = commands(&["MULTI", &fence, "CONFIG REWRITE"]);
    pipe.cmd("CONFIG")
        .arg("SET")
        .arg("min-replicas-to-write")
        .arg(acks);
    pipe.cmd("EXEC");
    let answers = connections
        .send(&pipe)
        .await
        .map_err(|error| error.to_string())?;
    let done = answers.get(4).map_err(|error| error.to_string())?;
    match done.as_sequence().and_then(|all| all.get(1)) {
        Some(Value::ServerError(error)) => Err(refusal(error)),
        Some(answer) if text(answer).as_deref() == Some("OK") => Ok(()),
        other => Err(format!(
            "Redis replied with {}",
            super::answer::shown(other)
        )),
    }
}

async fn times_written(connections: &mut Connections) -> Option<u64> {
    let stats = connections
        .ask(&commands(&["INFO commandstats"]))
        .await
        .ok()?
        .text(0)
        .ok()?;
    let calls = stats.lines().find_map(|line| line.strip_prefix(WRITTEN))?;
    calls.split(',').next()?.parse().ok()
}
