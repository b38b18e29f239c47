//! A writer's record of acknowledged and failed writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::moment::Moment;

/// The result of a write, as the client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store acknowledged the write.
    Acknowledged,
    /// The primary has the write, but no replica confirmed it in time.
    Unreplicated,
    /// The store answered with this error code and did not execute the write.
    Refused(String),
    /// The connection broke or timed out. The store may have executed the write.
    Unknown,
}

/// One acknowledged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The number of the write.
    pub number: u64,
    /// When the writer sent the write.
    pub sent: Moment,
    /// When the acknowledgement arrived.
    pub at: Moment,
    /// The instance that acknowledged the write.
    pub by: SocketAddr,
}

/// All that one writer saw.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The acknowledgements, oldest first.
    pub acks: Vec<Ack>,
    /// When a write was refused, and with which error.
    pub refused: Vec<(Moment, String)>,
    /// The time of each [`Outcome::Unknown`].
    pub unknown: Vec<Moment>,
    /// The time of each [`Outcome::Unreplicated`].
    pub unreplicated: Vec<Moment>,
}

impl Trace {
    /// The numbers of the acknowledged writes.
    #[must_use]
    pub fn numbers(&self) -> Vec<u64> {
        self.acks.iter().map(|ack| ack.number).collect()
    }

    /// Counts the writes with an unknown outcome, from `since` on.
    #[must_use]
    pub fn unknown_since(&self, since: Moment) -> usize {
        self.unknown.iter().filter(|at| **at >= since).count()
    }

    /// The longest gap between two acknowledgements that overlaps `from..until`.
    /// The gap from the last acknowledgement to `until` counts too.
    #[must_use]
    pub fn longest_gap_ms(&self, from: Moment, until: Moment) -> f64 {
        let mut longest: f64 = 0.0;
        let mut last = None;
        for ack in &self.acks {
            let begun = last.replace(ack.at);
            let counts = ack.at > from && begun.is_some_and(|begun| begun < until);
            if let (Some(begun), true) = (begun, counts) {
                longest = longest.max(ack.at.ms_since(begun));
            }
        }
        match last {
            Some(last) if last < until => longest.max(until.ms_since(last)),
            _later => longest,
        }
    }

    /// Counts the changes of primary from `since` on. Ignores late answers to writes that were
    /// retried elsewhere.
    #[must_use]
    pub fn changes_since(&self, since: Moment) -> usize {
        let mut changes = 0;
        let mut last: Option<&Ack> = None;
        for ack in &self.acks {
            if last.is_some_and(|last| ack.number <= last.number) {
                continue;
            }
            let moved = last.is_some_and(|last| last.by != ack.by);
            changes += usize::from(moved && ack.at >= since);
            last = Some(ack);
        }
        changes
    }

    /// Describes the lost writes: their number, the first, the last, and the sequence of primaries.
    /// Returns `None` if no write was lost.
    #[must_use]
    pub fn account_of(&self, lost: &BTreeSet<u64>, signal: Moment) -> Option<String> {
        let mut gone = self.acks.iter().filter(|ack| lost.contains(&ack.number));
        let first = gone.next()?;
        let last = gone.next_back().unwrap_or(first);
        let message = |ack: &Ack| format!("{:.0} ms by {}", ack.at.ms_since(signal), ack.by);
        let mut epochs: Vec<&Ack> = Vec::new();
        for ack in &self.acks {
            if epochs.last().is_none_or(|epoch| epoch.by != ack.by) {
                epochs.push(ack);
            }
        }
        let epochs: Vec<String> = epochs.into_iter().map(message).collect();
        Some(format!(
            "{} acknowledged writes were lost: the first was acknowledged {} after the signal, the last {}; new primaries \
             acknowledged from {}",
            lost.len(),
            message(first),
            message(last),
            epochs.join(", ")
        ))
    }

    /// Counts the refusals by error code, from `from` on.
    #[must_use]
    pub fn refusals_since(&self, from: Moment) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for (at, code) in &self.refused {
            if *at >= from {
                *counts.entry(code.clone()).or_default() += 1;
            }
        }
        counts
    }
}

/// The trace of a running writer.
#[derive(Clone, Debug)]
pub struct Shared {
    trace: Arc<Mutex<Trace>>,
    /// Counts the acknowledgements of all writers in a group.
    news: Arc<watch::Sender<u64>>,
}

impl Shared {
    /// An empty trace; `news` changes with every acknowledgement.
    #[must_use]
    pub fn new(news: Arc<watch::Sender<u64>>) -> Self {
        Self {
            trace: Arc::default(),
            news,
        }
    }

    /// Notes how a write ended.
    pub fn note(&self, outcome: &Outcome, number: u64, by: SocketAddr, sent: Moment) {
        let at = Moment::now();
        let ack = Ack {
            number,
            sent,
            at,
            by,
        };
        let mut trace = self.lock();
        match outcome {
            Outcome::Acknowledged => trace.acks.push(ack),
            Outcome::Unreplicated => trace.unreplicated.push(ack.at),
            Outcome::Refused(code) => trace.refused.push((ack.at, code.clone())),
            Outcome::Unknown => trace.unknown.push(ack.at),
        }
        drop(trace);
        if *outcome == Outcome::Acknowledged {
            self.news.send_modify(|count| *count += 1);
        }
    }

    /// The first acknowledgement after `since` that does not come from `old`.
    #[must_use]
    pub fn first_elsewhere(&self, since: Moment, old: SocketAddr) -> Option<Ack> {
        let trace = self.lock();
        let latest = trace.acks.iter().rev().take_while(|ack| ack.at > since);
        latest.filter(|ack| ack.by != old).last().copied()
    }

    /// A copy of the trace so far.
    #[must_use]
    pub fn seen(&self) -> Trace {
        self.lock().clone()
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Trace> {
        self.trace.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn trace(millis: &[u64]) -> (Moment, Trace) {
        let begin = Moment::now();
        let by = SocketAddr::from(([127, 0, 0, 1], 1));
        let ack = |(number, ms): (usize, &u64)| Ack {
            number: u64::try_from(number).unwrap_or(0),
            sent: begin,
            at: begin.plus(Duration::from_millis(*ms)),
            by,
        };
        let acks = millis.iter().enumerate().map(ack).collect();
        let trace = Trace {
            acks,
            ..Trace::default()
        };
        (begin, trace)
    }

    #[test]
    fn gaps_count_when_they_touch_the_span() {
        let (begin, trace) = trace(&[0, 100, 110, 400, 410, 1_000]);
        let at = |ms| begin.plus(Duration::from_millis(ms));
        let gap = |from, until| trace.longest_gap_ms(at(from), at(until));
        assert!((gap(105, 405) - 290.0).abs() < 1e-6);
        assert!((gap(0, 105) - 100.0).abs() < 1e-6);
        assert!((gap(405, 500) - 590.0).abs() < 1e-6);
        assert!((gap(1_000, 4_000) - 3_000.0).abs() < 1e-6);
    }

    #[test]
    fn lost_writes_are_reported_with_their_time() {
        let (begin, trace) = trace(&[0, 100, 200]);
        assert_eq!(trace.account_of(&BTreeSet::new(), begin), None);
        let message = trace
            .account_of(&[1, 2].into(), begin)
            .expect("two are lost");
        assert!(
            message.starts_with("2 acknowledged writes were lost"),
            "{message}"
        );
        assert!(
            message.contains("the last 200 ms by 127.0.0.1:1"),
            "{message}"
        );
    }

    #[test]
    fn the_first_acknowledgement_elsewhere() {
        let shared = Shared::new(Arc::new(watch::Sender::new(0)));
        let [old, new] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        shared.note(&Outcome::Acknowledged, 0, old, Moment::now());
        let since = Moment::now();
        while Moment::now() == since {}
        shared.note(&Outcome::Acknowledged, 1, old, Moment::now());
        assert_eq!(shared.first_elsewhere(since, old), None);
        shared.note(&Outcome::Acknowledged, 2, new, Moment::now());
        shared.note(&Outcome::Acknowledged, 3, new, Moment::now());
        let first = shared.seen().acks.get(2).copied();
        assert_eq!(shared.first_elsewhere(since, old), first);
        shared.note(&Outcome::Acknowledged, 2, old, Moment::now());
        shared.note(
            &Outcome::Refused("READONLY".to_owned()),
            4,
            old,
            Moment::now(),
        );
        let seen = shared.seen();
        assert_eq!(seen.refusals_since(since).len(), 1);
        assert_eq!(seen.changes_since(since), 1);
    }
}
