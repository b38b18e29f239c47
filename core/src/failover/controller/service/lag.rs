//! Measures replication lag by watching the primary's writes arrive at each replica.
//!
//! The primary's test writes move its position even without clients. The leader picks the latest
//! one, waits until a replica reports it, and then picks the next, much as PostgreSQL measures
//! `replay_lag`. Only the leader's clock is used, and it counts only while the primary moves on, so
//! neither clock skew nor an outage looks like lag.
//!
//! A write counts as received when the replica reports the primary's position, and as applied when
//! it reports the primary's test write. When the apply lag crosses `max_lag`, the leader says so in
//! the grant, and the agent repeats it in its report (`InstanceFacts::lags`). Only that change is
//! logged, and every route to replicas follows it. The proof of completeness does not use the lag,
//! and rests on the recorded membership alone.

use super::View;
use crate::failover::InstanceStatus;
use crate::failover::controller::times::MEASURE_LAG_EVERY;
use crate::failover::decision::Lag;
use crate::records::TestWrite;
use crate::values::{Epoch, Millis, Moment, NodeId, Position};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(crate) struct Lags {
    due: Moment,
    epoch: Epoch,
    replicas: BTreeMap<NodeId, Arrivals>,
}

#[derive(Debug, Clone, Default)]
struct Arrivals {
    /// By the offsets of positions.
    received: Stopwatch<u64>,
    /// By the test write that the replica's agent reads back. None if one of the two agents reports
    /// none.
    applied: Option<Stopwatch<TestWrite>>,
}

/// Times one write after the other.
#[derive(Debug, Clone)]
struct Stopwatch<T> {
    /// The write that is on its way, and when the primary had it.
    awaited: Option<(T, Moment)>,
    /// For how long the replica was seen to lack that write.
    waited: Millis,
    /// The same for the previous write.
    previous: Option<Millis>,
}

impl<T> Default for Stopwatch<T> {
    fn default() -> Self {
        Self {
            awaited: None,
            waited: Millis(0),
            previous: None,
        }
    }
}

impl<T: Ord + Copy> Stopwatch<T> {
    /// The primary has had `latest` since `at`, and the replica has all up to `arrived`.
    fn look(&mut self, latest: T, at: Moment, arrived: Option<T>) {
        if arrived >= Some(latest) {
            (self.awaited, self.waited, self.previous) = (None, Millis(0), Some(Millis(0)));
            return;
        }
        match self.awaited {
            Some((awaited, _)) if arrived >= Some(awaited) => {
                self.previous = Some(std::mem::take(&mut self.waited));
                self.awaited = Some((latest, at));
            }
            Some((awaited, since)) if awaited <= latest => {
                self.waited = self.waited.max(at.since(since))
            }
            // The primary counts from the start again, as after the repair of its table.
            Some(_) | None => self.awaited = Some((latest, at)),
        }
    }

    /// None while no write has arrived, unless the wait has reached `limit` already.
    fn lag(&self, limit: Millis) -> Option<Millis> {
        let is_late = self.waited >= limit;
        let known = self.previous.or(is_late.then_some(self.waited));
        known.map(|known| known.max(self.waited))
    }
}

impl Lags {
    pub fn measure(&mut self, view: &View<'_>) {
        if view.now < self.due || view.policy.stateless || !view.is_confirmed() {
            return;
        }
        self.due = view.now.after(MEASURE_LAG_EVERY);
        self.replicas
            .retain(|node, _| view.others().any(|other| other == *node));
        if std::mem::replace(&mut self.epoch, view.assignment.epoch) != self.epoch {
            // The time without a primary is no lag, and the awaited writes may be gone with the old
            // one.
            for arrivals in self.replicas.values_mut() {
                arrivals.received.awaited = None;
                arrivals
                    .applied
                    .iter_mut()
                    .for_each(|watch| watch.awaited = None);
            }
        }
        let moved_at = view
            .primary()
            .and_then(|primary| primary.moved_at(view.name));
        let Some((primary, moved_at)) = view.primary_status().zip(moved_at) else {
            return;
        };
        for node in view.others() {
            let known = view.cluster.members.get(node);
            if let Some((known, own)) = known.zip(known.and_then(|known| known.status(view.name))) {
                let arrivals = self.replicas.entry(node).or_default();
                arrivals.look(primary, own, moved_at.min(known.heard_at));
            }
        }
    }

    pub fn of(&self, view: &View<'_>, node: NodeId) -> Lag {
        let limit = view.policy.max_lag();
        let arrivals = self.replicas.get(&node);
        let received = arrivals.and_then(|arrivals| arrivals.received.lag(limit));
        let estimate = || view.facts(node)?.apply_lag;
        let applied = match arrivals.and_then(|arrivals| arrivals.applied.as_ref()) {
            Some(watch) if watch.previous.is_some() => watch.lag(limit),
            // A new leader has timed only a part of a long lag.
            Some(watch) => watch.lag(limit).max(estimate().filter(|lag| *lag >= limit)),
            None => received.max(estimate()),
        };
        Lag { received, applied }
    }

    /// Whether a replica's data are too old for reads. Until this leader can tell, the previous
    /// answer stands.
    pub fn is_over_limit(&self, view: &View<'_>, node: NodeId) -> bool {
        let logged = view.instance(node).map(|instance| &instance.report.facts);
        let was_over = logged.is_some_and(|facts| facts.lags && facts.difference().is_none());
        let limit = view.policy.max_lag();
        match self.of(view, node).applied {
            // A lag near the limit would otherwise reset the replica's clients again and again.
            Some(lag) if was_over => lag.0 >= limit.0 / 2,
            Some(lag) => lag >= limit,
            None => was_over,
        }
    }
}

impl Arrivals {
    fn look(&mut self, primary: &InstanceStatus, replica: &InstanceStatus, at: Moment) {
        let (theirs, own) = (&primary.report.position, &replica.report.position);
        // Some drivers never tell a replica's position. Then only a broken link is evidence.
        let can_tell = *own != Position::Unknown || !replica.linked;
        match theirs.offset() {
            Some(latest) if can_tell => {
                let arrived = own.seen_from(theirs).shared_with(theirs);
                self.received.look(latest, at, arrived);
            }
            Some(_) | None => self.received = Stopwatch::default(),
        }
        let applies_later = replica.report.facts.apply_lag.is_some();
        let read_back = replica.report.facts.test_write;
        match primary.report.facts.test_write {
            Some(latest) if read_back.is_some() || !replica.linked || applies_later => {
                self.applied
                    .get_or_insert_default()
                    .look(latest, at, read_back);
            }
            // A failed reading must not end a lag.
            Some(_) | None if applies_later => {}
            Some(_) | None => self.applied = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Millis = Millis(5_000);

    /// The primary makes one write a second, whose number is that second.
    fn lag_after(seconds: u64, arrived: impl Fn(u64) -> Option<u64>) -> Option<Millis> {
        let mut watch = Stopwatch::default();
        for second in 100..=seconds.saturating_add(100) {
            watch.look(
                second,
                Moment(0).after(Millis(second.saturating_mul(1_000))),
                arrived(second),
            );
        }
        watch.lag(LIMIT)
    }

    #[test]
    fn the_lag_is_the_time_for_which_a_write_was_missing() {
        assert_eq!(lag_after(60, Some), Some(Millis(0)));
        assert_eq!(lag_after(60, |now| Some(now - 8)), Some(Millis(7_000)));
        assert_eq!(
            lag_after(60, |now| Some(now.min(129))),
            Some(Millis(30_000))
        );
        assert_eq!(
            lag_after(60, |now| (now > 150).then_some(now)),
            Some(Millis(0))
        );
    }

    #[test]
    fn a_short_wait_for_the_first_write_is_no_good_news() {
        assert_eq!(lag_after(4, |_| Some(1)), None);
        assert_eq!(lag_after(5, |_| Some(1)), Some(LIMIT));
    }
}
