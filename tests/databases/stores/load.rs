//! The writers of a test.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_client::Client;
use tenure_core::values::ServiceName;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::trace::Trace;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::oracle::Oracle;

use super::deployment::{Kind, rounds};

const PACE: Duration = Duration::from_millis(1);

/// Running writers. Dropping this ends them.
pub struct Load<S>(Writers, PhantomData<S>, Option<Oracle>);

impl<S: Kind> Load<S> {
    /// Starts writers that follow the primary, and an oracle that compares the outcome with them.
    pub async fn start(client: &Client, service: &ServiceName) -> Self {
        Self::start_with(S::PROTOCOL, client, service).await
    }

    /// Does the same with writers that write in another way.
    pub async fn start_with(protocol: S::Protocol, client: &Client, service: &ServiceName) -> Self {
        let follower = Follower::of(client, service).await.expect("follows");
        let mut load = Self::of(protocol, follower);
        load.2 = Some(Oracle::start(client, service, load.0.counts()));
        load
    }

    /// Starts writers that never leave one server.
    pub fn at(address: SocketAddr) -> Self {
        Self::of(S::PROTOCOL, Follower::fixed(address))
    }

    fn of(protocol: S::Protocol, follower: Follower) -> Self {
        // With the name of an earlier writer, that writer's rows would hide a loss.
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let names = (0..S::WRITERS).map(|_| format!("w{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let writers = Writers::start(protocol, follower, names, PACE);
        // A run with many rounds has the processor to itself, so it keeps the full pace.
        let is_long = rounds(1) > 1;
        Self(
            if is_long { writers } else { writers.resting() },
            PhantomData,
            None,
        )
    }

    /// Waits for `more` acknowledged writes.
    pub async fn acknowledged(&self, more: u64) {
        let enough = self.0.acknowledged(more, S::WAIT.bound).await;
        enough.expect("writes go on");
    }

    /// Waits until writes have gone on for `time`.
    pub async fn goes_on_for(&self, time: Duration) {
        let lasted = self.0.outlast(time, S::WAIT.bound);
        lasted.await.expect("writes go on");
    }

    /// Whether the oracle has found something, with which it will panic when the writers end.
    pub fn has_complaint(&self) -> bool {
        self.2.as_ref().is_some_and(Oracle::has_complaint)
    }

    /// Keeps the full pace from now on.
    pub fn hurry(&self) {
        self.0.hurry();
    }

    /// How many writes were acknowledged so far.
    pub fn count(&self) -> u64 {
        self.0.count()
    }

    /// How many of the writes that were sent since a moment were acknowledged.
    pub fn accepted_since(&self, since: Moment) -> usize {
        let acks = self.seen().into_iter().flat_map(|trace| trace.acks);
        acks.filter(|ack| ack.sent >= since).count()
    }

    pub fn seen(&self) -> Vec<Trace> {
        self.0.seen().into_iter().map(|(_, trace)| trace).collect()
    }

    /// How often the outcome of a write was unknown since a moment.
    pub fn unknown_since(&self, since: Moment) -> usize {
        let seen = self.seen().into_iter();
        seen.map(|trace| trace.unknown_since(since)).sum()
    }

    /// How often a write was refused since a moment.
    pub fn refused_since(&self, since: Moment) -> usize {
        let seen = self.seen().into_iter();
        seen.map(|trace| trace.refused.iter().filter(|(at, _)| *at >= since).count())
            .sum()
    }

    /// Ends the writers after their present writes, which could otherwise commit during the test's
    /// next step.
    pub async fn rest(&mut self) {
        self.2 = None;
        self.0.drain().await;
    }

    /// Ends the writers. Returns the acknowledged writes that `primary` lacks.
    pub async fn lost_at(mut self, primary: SocketAddr) -> BTreeSet<(String, u64)> {
        self.2 = None;
        let mut lost = BTreeSet::new();
        for (name, trace) in self.0.stop().await {
            let numbers = trace.numbers();
            assert!(!numbers.is_empty(), "writer {name} has written nothing");
            let missing = S::Protocol::missing(primary, &name, &numbers).await;
            let missing = missing.expect("the primary answers");
            lost.extend(missing.into_iter().map(|number| (name.clone(), number)));
        }
        lost
    }
}
