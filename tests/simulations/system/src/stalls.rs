//! Server disks that stall together, as on shared storage, and return one after another.
//!
//! A stalled disk holds back the writes of the Raft log ([`tenure_storage::work::stall`]). They are
//! lost if the server goes down meanwhile. Once the disk of one follower has returned, that
//! follower answers heartbeats again, so the leader has a quorum and grants leases. But no entry is
//! on two disks until the next one returns, and the entries that have waited then commit late.
//!
//! The entry that matters most is a promotion, because its evidence ages while it waits. A stall at
//! a random time would rarely catch one, so most stalls are aimed: they begin when the stores show
//! that the leader is about to propose a new primary.
//!
//! The stalls have their own random numbers, so that they do not shift the other faults of a seed.

use std::time::Duration;

use tenure_dice::Dice;

use crate::deployment::Move;
use crate::faults::{Fault, OtherFaults, Stall, What, millis};
use crate::links::State;
use crate::servers::SERVERS;

/// A long stall holds the commits back for at least this many milliseconds. By then, the leader and
/// the operator have both been told that the outcome of their request is unknown.
const LONG: u64 = 13_000;

/// Draws the stalls of a run that lasts `over`, and the faults that cause the failovers at which
/// they aim.
pub fn draw(dice: &mut Dice, over: Duration) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at = millis(dice, 200, 4_000);
    while at < over {
        let stall = stall(dice, over - at);
        let (aim, lasts) = (stall.aim, stall.returns.into_iter().max());
        let lasts = lasts.unwrap_or_default();
        if aim == Some(Move::Failover) {
            faults.push(Fault {
                at,
                lasts: millis(dice, 1_500, 5_000),
                what: match dice.below(3) {
                    0 => What::PrimaryLost,
                    1 => What::PrimaryCutOff(State::Held),
                    _ => What::PrimaryCutOff(State::Lost),
                },
            });
        }
        let what = What::Stall(stall);
        faults.push(Fault { at, lasts, what });
        at += lasts + millis(dice, 4_000, 12_000);
    }
    faults
}

fn stall(dice: &mut Dice, time_left: Duration) -> Stall {
    let aim = match dice.below(5) {
        0 => None,
        1 | 2 => Some(Move::Switchover),
        _ => Some(Move::Failover),
    };
    let is_long = time_left > Duration::from_millis(LONG) && dice.one_in(2);
    let (first, second) = if is_long {
        // With a quorum, the leader can try to void its proposal. Without one, it can only wait, or
        // wrongly give up. So the first disk mostly returns after the timeouts too.
        let first = if dice.one_in(4) {
            millis(dice, 100, LONG)
        } else {
            millis(dice, LONG - 1_000, LONG + 500)
        };
        let second = first.max(Duration::from_millis(LONG)) + millis(dice, 1_000, 3_000);
        (first, second)
    } else {
        let first = millis(dice, 100, 1_500);
        (first, first + millis(dice, 200, 2_500))
    };
    let mut returns = [second + millis(dice, 0, 1_500); SERVERS];
    // A leader whose own disk returns first has no quorum even for heartbeats.
    let first_back = [0, 1, 1, 1, 2, 2, 2][dice.up_to(6)];
    returns[first_back] = first;
    returns[(first_back + 1 + dice.up_to(SERVERS - 2)) % SERVERS] = second;
    let other_faults = if is_long && !dice.one_in(4) {
        OtherFaults::Skipped
    } else {
        OtherFaults::Inflicted
    };
    Stall {
        aim,
        returns,
        other_faults,
    }
}
