//! Makes Redis write the fence into its own configuration file when the agent cannot.
//!
//! The agent may run as another user, or on another machine. `CONFIG REWRITE` saves the settings that Redis
//! has at that moment. So the agent sets the fence, makes Redis write the file, and restores the old setting.
//! All this is one transaction, so Redis refuses no client's write in between.

use std::time::Duration;

use redis::{Pipeline, Value};
use tokio::time::Instant;

use super::answer::{refusal, text};
use super::config_file::Restart;
use super::settings::OnRestart;
use super::{FENCED, Redis};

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
pub(super) struct Rewritten {
    /// When Redis wrote the file, or was refused.
    written: Instant,
    /// When the agent last asked whether the file was written again.
    at: Instant,
    /// How often Redis had written the file by then. None if Redis does not say.
    count: Option<u64>,
    result: Result<(), String>,
}

impl Redis {
    /// How the instance will start without its agent. If the agent could not write the fence into the file,
    /// this makes Redis write it.
    pub(super) async fn fence_restart(&mut self, known: Restart, file: &str) -> Restart {
        let Restart::Unfenced(why) = &known else {
            return known;
        };
        if file.is_empty() || self.settings.on_restart == OnRestart::Leave {
            return known;
        }
        if self.is_rewrite_due().await {
            let result = self.rewrite().await;
            let count = self.times_written().await;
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
            }) => Restart::Unfenced(format!("{why}; CONFIG REWRITE failed: {refused}")),
            // The agent read the file after Redis wrote it, and the fence is missing. So an operator has
            // replaced the file.
            Some(last) if self.disk.was_read_since(last.written) => known,
            Some(_) | None => Restart::Fenced,
        }
    }

    /// Whether Redis has to write its file. It has to do so at first, after an error, and when the fence may
    /// be gone from the file.
    async fn is_rewrite_due(&mut self) -> bool {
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
        self.times_written().await != count
    }

    async fn rewrite(&mut self) -> Result<(), String> {
        // Read this setting again: the observation may have repaired it since.
        let mut pipe = Pipeline::new();
        pipe.cmd("CONFIG").arg("GET").arg("min-replicas-to-write");
        let answers = self
            .send(&["CONFIG GET min-replicas-to-write"], &pipe)
            .await;
        let acks = answers.and_then(|answers| answers.parameter(0));
        let acks = acks.map_err(|error| error.to_string())?;
        let mut pipe = Pipeline::new();
        pipe.cmd("MULTI");
        let set = ["SET", "min-replicas-to-write"];
        pipe.cmd("CONFIG").arg(&set).arg(FENCED);
        pipe.cmd("CONFIG").arg("REWRITE");
        pipe.cmd("CONFIG").arg(&set).arg(acks);
        pipe.cmd("EXEC");
        let answers = self.send(&["CONFIG REWRITE"], &pipe).await;
        let answers = answers.map_err(|error| error.to_string())?;
        let done = answers.get(4).map_err(|error| error.to_string())?;
        let written = done.as_sequence().and_then(|all| all.get(1));
        match written {
            Some(Value::ServerError(error)) => Err(refusal(error)),
            Some(answer) if text(answer).as_deref() == Some("OK") => Ok(()),
            other => Err(format!("it answered {other:?}")),
        }
    }

    async fn times_written(&mut self) -> Option<u64> {
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("commandstats");
        let answers = self.send(&["INFO commandstats"], &pipe).await.ok()?;
        let stats = answers.text(0).ok()?;
        let calls = stats.lines().find_map(|line| line.strip_prefix(WRITTEN))?;
        calls.split(',').next()?.parse().ok()
    }
}
