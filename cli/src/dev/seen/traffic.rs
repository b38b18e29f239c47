//! The results of the writer that writes to the real service.

use std::time::Duration;
use tenure_client::Primary;
use tenure_core::{Epoch, NodeId};

/// The interval over which the write rate is measured.
const RATE_OVER: Duration = Duration::from_secs(1);

/// How many moves are kept.
const MOVES_MAX: usize = 16;

/// A move of the primary, as the writer saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    /// The new node.
    pub node: NodeId,
    /// The new epoch.
    pub epoch: Epoch,
    /// The time from the last acknowledged write before the move to the first one after it.
    pub gap: Duration,
    /// The last write that was acknowledged before the move; None when it is lost.
    pub found: Option<u64>,
}

/// The results of the writer. Times count from the start of `dev`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// When the last write was acknowledged.
    pub last: Option<Duration>,
    /// Acknowledged writes per second.
    pub rate: u64,
    /// The longest time between two acknowledged writes.
    pub longest: Duration,
    /// The last moves.
    pub moves: Vec<Move>,
    /// Why the last write failed, if it did.
    pub trouble: Option<String>,
    /// Which acknowledged write is missing.
    pub lost: Option<String>,
    counted: (Duration, u64),
    by: Option<Epoch>,
}

impl Traffic {
    /// Records a write that this primary acknowledged. `found` is the acknowledged write before it.
    pub fn acknowledge(&mut self, at: Duration, primary: &Primary, found: u64) {
        let gap = at.saturating_sub(self.last.unwrap_or(at));
        self.acknowledged += 1;
        self.last = Some(at);
        self.longest = self.longest.max(gap);
        self.trouble = None;
        let (from, count) = self.counted;
        self.counted = (from, count + 1);
        if at.saturating_sub(from) >= RATE_OVER {
            self.rate = rate(count + 1, at.saturating_sub(from));
            self.counted = (at, 0);
        }
        let before = self.by.replace(primary.epoch);
        if before.is_none_or(|before| before == primary.epoch) {
            return;
        }
        if self.moves.len() == MOVES_MAX {
            self.moves.remove(0);
        }
        self.moves.push(Move {
            node: primary.member.node,
            epoch: primary.epoch,
            gap,
            found: Some(found).filter(|_| self.lost.is_none()),
        });
    }

    /// The time since the last acknowledged write. None while it is short.
    pub fn stalled_for(&self, now: Duration) -> Option<Duration> {
        let since = now.saturating_sub(self.last?);
        (since >= RATE_OVER).then_some(since)
    }
}

fn rate(count: u64, over: Duration) -> u64 {
    let over = u64::try_from(over.as_millis()).unwrap_or(u64::MAX).max(1);
    count.saturating_mul(1_000) / over
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Endpoint, Incarnation, Member};

    fn primary(node: u64, epoch: u64) -> Primary {
        Primary {
            endpoint: Endpoint::new("h:1").unwrap(),
            epoch: Epoch(epoch),
            member: Member {
                node: NodeId(node),
                incarnation: Incarnation(1),
            },
        }
    }

    #[test]
    fn a_move_is_reported_with_its_gap_and_pauses_are_not_moves() {
        let ms = Duration::from_millis;
        let mut traffic = Traffic::default();
        traffic.acknowledge(ms(5_000), &primary(1, 1), 0);
        traffic.acknowledge(ms(5_300), &primary(1, 1), 1);
        assert_eq!((traffic.longest, traffic.moves.len()), (ms(300), 0));
        traffic.acknowledge(ms(5_314), &primary(2, 2), 2);
        let moved = Move {
            node: NodeId(2),
            epoch: Epoch(2),
            gap: ms(14),
            found: Some(2),
        };
        assert_eq!(traffic.moves, [moved]);
        assert_eq!(traffic.stalled_for(ms(6_000)), None);
        assert_eq!(traffic.stalled_for(ms(7_314)), Some(ms(2_000)));
        assert_eq!(rate(400, ms(1_000)), 400);
    }
}
