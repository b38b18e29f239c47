//! Watches the replication stream over time: how fast it flows, and whether a link that is up still
//! delivers.

use std::time::Duration;

use tenure_agent::driver::health::Every;
use tenure_core::wording;
use tokio::time::{Instant, timeout};

use crate::commands;
use crate::connection::connections::Connections;
use crate::facts::Facts;
use crate::facts::info::HistoryPosition;
use crate::facts::status::Status;

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The agent warns once the backlog has been too small in this many samples in a row.
const OVERRUNS_MAX: u32 = 3;
/// The primary's test writes come several times a second. A link that is silent for this many
/// seconds is suspect.
const SILENT_SECONDS: u64 = 3;
/// The primary may be lost, and a failover then waits for this observation.
const ANSWER_WITHIN: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct StreamWatch {
    sample: Option<(HistoryPosition, Instant)>,
    bytes_per_second: u64,
    overruns: u32,
    question: Every,
    /// The offset at which the replica was silent and behind its primary, at the previous question.
    behind_at: Option<u64>,
}

impl StreamWatch {
    /// Returns how many bytes a second the instance has written or received lately.
    pub(super) fn measure(&mut self, own: &Status) -> u64 {
        let track = &own.replication.track;
        // A resync moves the offset without any new write.
        let is_flowing = own.is_linked() || own.replication.upstream.is_none();
        self.sample
            .take_if(|(before, _)| !is_flowing || before.history != track.history);
        if let Some((before, at)) = self.sample.take_if(|(_, at)| at.elapsed() >= SAMPLE_EVERY) {
            self.bytes_per_second =
                track.offset.saturating_sub(before.offset) / at.elapsed().as_secs();
            let is_overrun = own
                .backlog_size()
                .is_some_and(|size| size < self.bytes_per_second);
            self.overruns = if is_overrun {
                self.overruns.saturating_add(1)
            } else {
                0
            };
        }
        if is_flowing {
            self.sample
                .get_or_insert_with(|| (track.clone(), Instant::now()));
        } else {
            (self.bytes_per_second, self.overruns) = (0, 0);
        }
        self.bytes_per_second
    }

    pub(super) fn warning(&self, own: &Status) -> Option<String> {
        let size = own
            .backlog_size()
            .filter(|_| self.overruns >= OVERRUNS_MAX)?;
        Some(format!(
            "repl-backlog-size is {}, which holds less than a second of writes. After a failover, writes may have to \
             wait until a replica has copied all data. Raise it on every instance",
            wording::size(size)
        ))
    }

    /// Whether the link delivers nothing, although the primary answers and has more. Redis would
    /// wait for `repl-timeout`.
    pub(super) async fn is_link_dead(
        &mut self,
        facts: &Facts,
        connections: &mut Connections,
    ) -> bool {
        let own = &facts.own.replication.track;
        let is_silent = facts.own.is_linked() && facts.own.link_silent_s >= SILENT_SECONDS;
        let Some(followed) = facts.notes.followed.as_ref().filter(|_| is_silent) else {
            self.behind_at = None;
            return false;
        };
        if !self.question.is_due(SAMPLE_EVERY) {
            return false;
        }
        let query = commands::info("replication");
        let answers = timeout(
            ANSWER_WITHIN,
            connections.query_primary(&followed.primary, &query),
        )
        .await;
        let theirs = answers
            .ok()
            .and_then(|answers| answers.ok()?.replication(0).ok());
        let is_behind = theirs.is_some_and(|theirs| {
            theirs.track.history == own.history && theirs.track.offset > own.offset
        });
        // At the first question, the primary's latest write may still be on its way.
        let before = std::mem::replace(&mut self.behind_at, is_behind.then_some(own.offset));
        is_behind && before == self.behind_at
    }
}
