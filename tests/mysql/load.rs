//! The writers of a test.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_client::Client;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::trace::Trace;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::mariadb::writer::Insert;

use super::site::{WAIT, rounds, service};

const PACE: Duration = Duration::from_millis(1);

/// Two writers, so that one blocked commit does not stop all traffic.
const NAMES: [&str; 2] = ["one", "two"];

/// Running writers. Dropping this ends them.
pub struct Load(Writers);

impl Load {
    /// Starts writers that follow the primary.
    pub async fn start(client: &Client) -> Load {
        let follower = Follower::of(client, &service()).await.expect("follows");
        Self::of(follower)
    }

    /// Starts writers that never leave one server.
    pub fn at(address: SocketAddr) -> Load {
        Self::of(Follower::fixed(address))
    }

    fn of(follower: Follower) -> Load {
        let writers = Writers::start(Insert, follower, NAMES, PACE);
        // A run with many rounds reports the writers' gaps, so it keeps the full pace.
        Load(if rounds(1) > 1 {
            writers
        } else {
            writers.resting()
        })
    }

    /// Waits for `more` acknowledged commits.
    pub async fn acknowledged(&self, more: u64) {
        let enough = self.0.acknowledged(more, WAIT.bound).await;
        enough.expect("commits go on");
    }

    pub fn seen(&self) -> Vec<Trace> {
        self.0.seen().into_iter().map(|(_, trace)| trace).collect()
    }

    /// The longest time between two commits of one writer since a moment, in milliseconds.
    pub fn longest_gap_ms(&self, since: Moment) -> f64 {
        let now = Moment::now();
        let gaps = self.seen().into_iter();
        gaps.map(|trace| trace.longest_gap_ms(since, now))
            .fold(0.0, f64::max)
    }

    /// How often the outcome of a commit was unknown since a moment.
    pub fn unknown_since(&self, since: Moment) -> usize {
        let seen = self.seen().into_iter();
        seen.map(|trace| trace.unknown_since(since)).sum()
    }

    /// How often a commit was refused since a moment.
    pub fn refused_since(&self, since: Moment) -> usize {
        let seen = self.seen().into_iter();
        seen.map(|trace| trace.refused.iter().filter(|(at, _)| *at >= since).count())
            .sum()
    }

    /// Ends the writers.
    pub async fn rest(&mut self) {
        self.0.stop().await;
    }

    /// Ends the writers. Returns the acknowledged commits that `primary` lacks.
    pub async fn lost_at(mut self, primary: SocketAddr) -> BTreeSet<(String, u64)> {
        let mut lost = BTreeSet::new();
        for (name, trace) in self.0.stop().await {
            let numbers = trace.numbers();
            assert!(!numbers.is_empty(), "writer {name} has written nothing");
            let missing = Insert::missing(primary, &name, &numbers).await;
            let missing = missing.expect("the primary answers");
            lost.extend(missing.into_iter().map(|number| (name.clone(), number)));
        }
        lost
    }
}
