//! The rounds in which a primary asks for pledges while no leader grants a lease.
//!
//! Without grants, a primary's lease would expire, and an outage of Tenure's servers would stop
//! every service. To prevent that, the primary asks the agents of all instances that could be
//! promoted in its place, and keeps taking writes as long as *every one* of them pledges to refuse
//! promotion for one lease. With the setting `control_loss = fence`, it asks for no pledges and
//! stops when its lease ends.
//!
//! Three rules keep pledges from causing a split brain:
//!
//! - A pledge that arrives after the primary's right to write has ended counts only from the
//!   incarnation that the leader has named (`instance/absence.rs`). A later one may have forgotten
//!   a survey.
//! - A node that has just booted may have forgotten a pledge, so it refuses promotion for as long
//!   as a pledge can last. That is the longest lease of any of its services.
//! - A new member was not asked for the earlier pledges. So it does not count as in sync until a
//!   granted lease lasts at least as long as they do (`has_uncovered_pledges`).
//!
//! An instance that has answered the survey of a failover gives no more pledges in that epoch, so
//! pledges cannot delay a failover for ever.

use crate::failover::lease;
use crate::values::{Millis, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many rounds may be open at once. The oldest ones are dropped. With a heartbeat of a tenth of
/// the lease, this covers six leases.
const ROUNDS_MAX: usize = 64;

/// The rounds of one service. They overlap, because an answer may take longer than a heartbeat. A
/// pledge counts from the time when its own request was sent.
#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
pub struct Pledges {
    /// Until when the pledges allow the primary to take writes.
    pub until: Moment,
    /// The end of the time that a member may not have pledged. 0 once a granted lease covers it.
    uncovered_until: Moment,
    rounds: VecDeque<Round>,
    /// Until when each node has pledged.
    given: BTreeMap<NodeId, Moment>,
    /// The nodes that must pledge. These are the nodes that the latest round asked.
    pledgers: BTreeSet<NodeId>,
    asked_at: Option<Moment>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Round {
    request: u64,
    until: Moment,
    missing: BTreeSet<NodeId>,
}

impl Pledges {
    /// The pledges of a restarted agent. Its saved time to write may have come from pledges, and it
    /// does not know whose.
    pub(super) fn after_restart(leased_until: Moment) -> Self {
        Self {
            uncovered_until: leased_until,
            ..Self::default()
        }
    }

    /// Begins another round. If there is no node to ask, the round counts at once: no other node
    /// could be promoted.
    pub fn ask(&mut self, request: u64, now: Moment, lasting: Millis, pledgers: BTreeSet<NodeId>) {
        self.asked_at = Some(now);
        self.rounds.retain(|round| round.until > now);
        if self.rounds.len() >= ROUNDS_MAX {
            self.rounds.pop_front();
        }
        let until = lease::leaseholder_until(now, lasting);
        if pledgers.is_empty() {
            self.until = self.until.max(until);
        }
        self.given.retain(|node, _| pledgers.contains(node));
        self.pledgers.clone_from(&pledgers);
        self.rounds.push_back(Round {
            request,
            until,
            missing: pledgers,
        });
    }

    /// Handles an answer. A refusal does not cancel an earlier pledge of the same node.
    pub fn answered(&mut self, request: u64, from: NodeId, pledged: bool) {
        let mut rounds = self.rounds.iter_mut();
        let Some(round) = rounds.find(|round| round.request == request) else {
            return;
        };
        if !round.missing.remove(&from) || !pledged || !self.pledgers.contains(&from) {
            return;
        }
        let given = self.given.entry(from).or_insert(round.until);
        *given = round.until.max(*given);
        self.count();
    }

    /// Whether this request is one of this service's open rounds.
    pub(super) fn has_asked(&self, request: u64) -> bool {
        self.rounds.iter().any(|round| round.request == request)
    }

    /// When the latest round began, whatever its result. The next round begins one heartbeat later.
    pub(super) fn asked_at(&self) -> Option<Moment> {
        self.asked_at
    }

    /// Begins anew if one of these members was not asked. Otherwise late answers would give the
    /// primary more time, during which that member could be promoted.
    ///
    /// The time that is pledged already stays, because a program may rely on it. It is *uncovered*
    /// until a granted lease lasts as long, and the leader counts no new member as in sync
    /// meanwhile.
    pub fn on_members(&mut self, mut members: impl Iterator<Item = NodeId>) {
        if members.any(|node| !self.pledgers.contains(&node)) {
            self.on_new_member();
        }
    }

    /// The same, for a member in a new incarnation. That may be another machine, which the pledges
    /// of the former one do not bind.
    pub fn on_new_member(&mut self) {
        *self = Self {
            until: self.until,
            uncovered_until: self.uncovered_until.max(self.until),
            ..Self::default()
        };
    }

    /// Notes a granted lease. The leader waits for its end before a failover, whoever has pledged.
    pub fn on_lease(&mut self, until: Moment) {
        if until >= self.uncovered_until {
            self.uncovered_until = Moment(0);
        }
    }

    /// Whether the primary has time that a member may not have pledged, and that no granted lease
    /// covers.
    pub fn are_uncovered(&self) -> bool {
        self.uncovered_until > Moment(0)
    }

    /// Lets no pledge that was asked for so far count beyond `end`.
    pub(super) fn cut(&mut self, end: Moment) {
        *self = Self {
            until: self.until.min(end),
            uncovered_until: self.uncovered_until.min(end),
            ..Self::default()
        };
    }

    /// Forgets all pledges. They no longer allow the primary to take writes.
    pub fn end(&mut self) {
        *self = Self::default();
    }

    /// Once every node has pledged, the primary may take writes until the first pledge ends.
    fn count(&mut self) {
        let all: Option<Vec<Moment>> = self
            .pledgers
            .iter()
            .map(|node| self.given.get(node).copied())
            .collect();
        if let Some(until) = all.and_then(|all| all.into_iter().min()) {
            self.until = self.until.max(until);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LASTING: Millis = Millis(1_000);

    fn both() -> BTreeSet<NodeId> {
        [NodeId(1), NodeId(2)].into()
    }

    #[test]
    fn all_members_must_pledge_and_time_counts_from_the_request() {
        let mut pledges = Pledges::default();
        pledges.ask(7, Moment(5_000), LASTING, both());
        pledges.answered(7, NodeId(1), true);
        assert_eq!(pledges.until, Moment(0));
        pledges.answered(6, NodeId(2), true);
        pledges.answered(7, NodeId(3), true);
        assert_eq!(pledges.until, Moment(0));
        pledges.answered(7, NodeId(2), true);
        assert_eq!(pledges.until, Moment(1_005_000));
        pledges.ask(8, Moment(100_000), LASTING, [NodeId(1)].into());
        pledges.answered(8, NodeId(1), false);
        pledges.answered(8, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_005_000));
    }

    #[test]
    fn a_slow_answer_counts_from_its_own_request() {
        let mut pledges = Pledges::default();
        for round in 0..4 {
            let sent = Moment(round * 100_000);
            pledges.ask(round, sent, LASTING, both());
        }
        // Node 1 answers late, node 2 at once.
        pledges.answered(3, NodeId(2), true);
        assert_eq!(pledges.until, Moment(0));
        pledges.answered(1, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_100_000), "the earlier of the two");
        pledges.answered(0, NodeId(1), true);
        assert_eq!(
            pledges.until,
            Moment(1_100_000),
            "the node has pledged for longer"
        );
        pledges.answered(2, NodeId(1), false);
        pledges.answered(3, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_300_000));
    }

    #[test]
    fn a_new_member_must_pledge_and_a_removed_one_need_not() {
        let mut pledges = Pledges::default();
        pledges.ask(1, Moment(0), LASTING, [NodeId(1)].into());
        pledges.answered(1, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_000_000));
        pledges.ask(2, Moment(100_000), LASTING, both());
        pledges.answered(2, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_000_000), "one pledge is not enough");
        pledges.ask(3, Moment(200_000), LASTING, [NodeId(2)].into());
        pledges.answered(2, NodeId(1), true);
        assert_eq!(pledges.until, Moment(1_000_000));
        pledges.answered(2, NodeId(2), true);
        assert_eq!(pledges.until, Moment(1_100_000));
    }

    #[test]
    fn a_cut_shortens_uncovered_time_but_does_not_cover_it() {
        let mut pledges = Pledges::after_restart(Moment(6_000_000));
        pledges.cut(Moment(1_000_000));
        pledges.on_lease(Moment(999_999));
        assert!(pledges.are_uncovered());
        pledges.on_lease(Moment(1_000_000));
        assert!(!pledges.are_uncovered());
    }

    #[test]
    fn rounds_that_cannot_succeed_are_dropped() {
        let mut pledges = Pledges::default();
        for round in 0..1_000 {
            pledges.ask(round, Moment(round), LASTING, both());
            assert!(pledges.rounds.len() <= ROUNDS_MAX);
        }
        pledges.ask(2_000, Moment(5_000_000), LASTING, both());
        assert_eq!(pledges.rounds.len(), 1);
        pledges.ask(2_001, Moment(5_000_001), LASTING, BTreeSet::new());
        assert_eq!(
            pledges.until,
            Moment(6_000_001),
            "no other node could be promoted"
        );
    }
}
