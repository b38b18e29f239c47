//! Lets a failover go first: work on copies waits while a primary is being replaced.
//!
//! Some services cannot fail over, and the leader retries them forever. If copies waited for every
//! retry, lost copies would never be repaired. So copies wait for 1 s in every 5 s at most.

use crate::failover::controller::times::{DEFER_AGAIN_AFTER, DEFER_COPIES_FOR};
use crate::values::Moment;

/// When copies last began to wait.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deferred(Option<Moment>);

impl Deferred {
    /// Whether copies wait now.
    pub(super) fn waits(&mut self, now: Moment, replacing: bool) -> bool {
        let recent = self.0.map(|began| now.since(began));
        match recent.filter(|since| *since < DEFER_AGAIN_AFTER) {
            Some(since) => replacing && since < DEFER_COPIES_FOR,
            None if replacing => {
                self.0 = Some(now);
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Millis;

    /// The moments, 100 ms apart, at which copies do not wait.
    fn looked_at(upto: u64, replacing: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut deferred = Deferred::default();
        let moments = (0..upto).step_by(100);
        let looks = moments.filter(|at| {
            let now = Moment(50_000).after(Millis(*at));
            !deferred.waits(now, replacing(*at))
        });
        looks.collect()
    }

    #[test]
    fn a_failover_goes_first() {
        assert_eq!(
            looked_at(600, |at| (200..400).contains(&at)),
            [0, 100, 400, 500]
        );
    }

    #[test]
    fn repeated_failovers_defer_copies_at_most_a_fifth_of_the_time() {
        let for_ever = looked_at(50_000, |_| true).len();
        assert_eq!(for_ever, 400);
        // The leader retries the failovers of several services in turn, with gaps between them.
        let in_turns = looked_at(50_000, |at| at % 1_000 != 0).len();
        assert!(in_turns >= for_ever, "{in_turns}");
    }
}
