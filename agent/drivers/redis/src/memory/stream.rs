//! Watches the replication stream over time: how fast it flows, and whether a link that is up still
//! delivers.

use tenure_core::values::{Millis, Moment, grammar};

use super::is_due;
use crate::facts::answers::Reply;
use crate::facts::info::{HistoryPosition, Replication};
use crate::facts::status::Status;

const SAMPLE_EVERY: Millis = Millis(1_000);
/// The agent warns once the backlog has been too small in this many samples in a row.
const OVERRUNS_MAX: u32 = 3;
/// The primary's test writes come several times a second. A link that is silent for this many
/// seconds is suspect.
const SILENT_SECONDS: u64 = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct StreamWatch {
    sample: Option<(HistoryPosition, Moment)>,
    bytes_per_second: u64,
    overruns: u32,
    asked_at: Option<Moment>,
    /// The offset at which the replica was silent and behind its primary, at the previous question.
    behind_at: Option<u64>,
}

impl StreamWatch {
    /// Returns how many bytes a second the instance has written or received lately.
    pub(super) fn measure(&mut self, own: &Status, now: Moment) -> u64 {
        let track = &own.replication.track;
        // A resync moves the offset without any new write.
        let is_flowing = own.is_linked() || own.replication.upstream.is_none();
        self.sample
            .take_if(|(before, _)| !is_flowing || before.history != track.history);
        if let Some((before, at)) = self
            .sample
            .take_if(|(_, at)| now.since(*at) >= SAMPLE_EVERY)
        {
            self.bytes_per_second =
                track.offset.saturating_sub(before.offset) / (now.since(at).0 / 1_000);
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
            self.sample.get_or_insert_with(|| (track.clone(), now));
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
            grammar::size(size)
        ))
    }

    /// Whether an observation must ask the primary for its position.
    pub(super) fn is_question_due(&self, own: &Status, now: Moment) -> bool {
        is_silent(own) && is_due(self.asked_at, SAMPLE_EVERY, now)
    }

    /// Whether the link delivers nothing, although the primary answers and has more. Redis would
    /// wait for `repl-timeout`.
    pub(super) fn is_link_dead(
        &mut self,
        own: &Status,
        theirs: Reply<Replication>,
        now: Moment,
    ) -> bool {
        if !is_silent(own) {
            self.behind_at = None;
        }
        if !theirs.is_asked() {
            return false;
        }
        self.asked_at = Some(now);
        let own = &own.replication.track;
        let is_behind = theirs.given().is_some_and(|theirs| {
            theirs.track.history == own.history && theirs.track.offset > own.offset
        });
        // At the first question, the primary's latest write may still be on its way.
        let before = std::mem::replace(&mut self.behind_at, is_behind.then_some(own.offset));
        is_behind && before == self.behind_at
    }
}

fn is_silent(own: &Status) -> bool {
    own.is_linked() && own.link_silent_s >= SILENT_SECONDS
}
