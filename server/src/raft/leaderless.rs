//! Finds out since when no earlier leader can have had a quorum, so that a new leader need not add
//! its election to the leases that it inherits.
//!
//! Each quorum of an earlier leader shares a server with the voters of the new one. So each voter
//! says for how long it has heard no leader, and the shortest of these times counts.

use std::time::Duration;

use tokio::time::Instant;

/// What this server and its voters know about earlier leaders.
#[derive(Debug, Default)]
pub(crate) struct Leaderless {
    /// The latest term of a leader that this server has heard, and when it last heard any leader.
    heard: Option<(u64, Instant)>,
    /// The latest term in which this server has led. It was then part of its own quorums without
    /// hearing anything.
    led_in: u64,
    election: Option<Election>,
}

#[derive(Debug, Clone, Copy)]
struct Election {
    term: u64,
    /// When a voter last heard a leader. None if one of them cannot tell.
    since: Option<Instant>,
}

impl Leaderless {
    /// Notes a message of a leader. Call this before the message is acknowledged.
    pub(super) fn heard(&mut self, term: u64, now: Instant) {
        let latest = self.heard.map_or(term, |(known, _)| known.max(term));
        self.heard = Some((latest, now));
    }

    /// When this server last heard a leader, if it has not led since. Call this after the vote,
    /// which ends its acknowledgements.
    pub(super) fn own(&self) -> Option<Instant> {
        let (term, at) = self.heard?;
        (term > self.led_in).then_some(at)
    }

    /// Notes a vote for this server, from a voter that has heard no leader for `lasted`.
    pub(super) fn got_vote(&mut self, term: u64, lasted: Option<Duration>, now: Instant) {
        let so_far = match self.election {
            Some(election) if election.term > term => return,
            Some(election) if election.term == term => election.since,
            Some(_) | None => self.own(),
        };
        let theirs = lasted.and_then(|lasted| now.checked_sub(lasted));
        let since = so_far.zip(theirs).map(|(a, b)| a.max(b));
        self.election = Some(Election { term, since });
    }

    /// Notes that this server leads in a term. Returns when its voters last heard an earlier
    /// leader, if they could tell.
    pub(crate) fn leads(&mut self, term: u64) -> Option<Instant> {
        self.led_in = self.led_in.max(term);
        self.election
            .filter(|election| election.term == term)?
            .since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_voter_that_heard_a_leader_last_decides() {
        let (mut leaderless, start) = (Leaderless::default(), Instant::now());
        leaderless.heard(1, start);
        leaderless.got_vote(2, Some(150 * MS), start + 200 * MS);
        leaderless.got_vote(2, Some(900 * MS), start + 201 * MS);
        assert_eq!(leaderless.leads(2), Some(start + 50 * MS));
        assert_eq!(
            leaderless.leads(3),
            None,
            "these votes were for another term"
        );
    }

    #[test]
    fn one_voter_that_cannot_tell_leaves_it_unknown() {
        let (mut leaderless, start) = (Leaderless::default(), Instant::now());
        leaderless.heard(1, start);
        leaderless.got_vote(2, None, start + 200 * MS);
        leaderless.got_vote(2, Some(150 * MS), start + 200 * MS);
        assert_eq!(leaderless.leads(2), None);
    }

    #[test]
    fn a_former_leader_cannot_tell_until_it_has_heard_a_later_one() {
        let (mut leaderless, start) = (Leaderless::default(), Instant::now());
        assert_eq!(
            leaderless.own(),
            None,
            "it may have acknowledged a leader before it started"
        );
        leaderless.leads(2);
        leaderless.heard(1, start);
        assert_eq!(leaderless.own(), None);
        leaderless.heard(3, start + MS);
        assert_eq!(leaderless.own(), Some(start + MS));
    }
}
