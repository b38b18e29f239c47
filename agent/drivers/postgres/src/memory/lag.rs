//! Measures how long a standby takes to replay what it has received, by the agent's own clock.

use std::collections::VecDeque;

use tenure_core::values::{Millis, Moment};

use crate::facts::snapshot::Snapshot;
use crate::facts::wal::Lsn;

const SAMPLE_EVERY: Millis = Millis(500);
/// Beyond this, a sample stands for all later WAL too, so that the lag is overstated.
const SAMPLES_MAX: usize = 1_000;

/// The received positions that are not replayed yet, each with the moment when it was seen.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplayLag(VecDeque<(Lsn, Moment)>);

impl ReplayLag {
    pub(super) fn see(&mut self, own: &Snapshot, now: Moment) {
        // Without a link, the beginning of a record may stay unreplayed for good.
        if !own.status.is_streaming() {
            return self.0.clear();
        }
        let (received, replayed) = (own.wal.end(), own.wal.replayed);
        self.0.retain(|(end, _)| *end > replayed);
        let is_full = self.0.len() >= SAMPLES_MAX;
        match self.0.back_mut() {
            _ if received == replayed => {}
            Some((end, _)) if is_full => *end = received,
            Some((_, at)) if now.since(*at) < SAMPLE_EVERY => {}
            Some(_) | None => self.0.push_back((received, now)),
        }
    }

    pub(super) fn at(&self, now: Moment) -> Millis {
        self.0.front().map_or(Millis(0), |(_, at)| now.since(*at))
    }
}
