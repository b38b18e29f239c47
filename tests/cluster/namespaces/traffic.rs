//! The clients of a trial: a writer that follows the primary, and one that stays beside the old
//! one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_core::values::ServiceName;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::trace::Trace;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::oracle::Oracle;
use testkit::redis::writer::Set;

use super::trial::{SERVERS, Trial, WAIT};

/// A shorter gap between two acknowledgements is not an outage.
pub const NO_GAP_MS: f64 = 500.0;
const WRITE: Set = Set::replicated(100);
const PACE: Duration = Duration::from_millis(2);

/// A writer on the hub that follows the primary, and the oracle that compares the health with it.
pub struct Traffic(Writers, Option<Oracle>);

impl Traffic {
    /// Starts the writer and waits for its first writes.
    pub async fn start(trial: &Trial, service: &ServiceName) -> Self {
        let follower = Follower::of(&trial.client, service).await.expect("follows");
        let name = format!("far-{service}");
        let writers = Writers::start(WRITE, follower, [name], PACE).resting();
        let oracle = Oracle::start(&trial.client, service, writers.counts());
        let traffic = Self(writers, Some(oracle));
        traffic.acknowledged(100).await;
        traffic
    }

    /// Waits for `more` acknowledged writes.
    pub async fn acknowledged(&self, more: u64) {
        let enough = self.0.acknowledged(more, WAIT.bound).await;
        enough.expect("writes go on");
    }

    /// Waits for the first acknowledgement after `since` that does not come from `old`. Returns its
    /// time and source.
    pub async fn moved(&self, old: SocketAddr, since: Moment) -> (Moment, SocketAddr) {
        let first = self.0.moved(old, since, WAIT.bound).await;
        first.map(|ack| (ack.at, ack.by)).expect("a new primary")
    }

    /// The trace so far.
    pub fn seen(&self) -> Trace {
        self.0.seen().remove(0).1
    }

    /// Ends the writer, and checks that the primary has every acknowledged write.
    pub async fn stop(mut self, trial: &Trial, service: &ServiceName) -> Trace {
        self.1 = None;
        let (name, trace) = self.0.stop().await.remove(0);
        let (primary, _) = trial.settled(service).await;
        let missing = Set::missing(trial.address(primary, service), &name, &trace.numbers()).await;
        let missing = missing.expect("the primary answers");
        let first = trace.acks.first().map_or_else(Moment::now, |ack| ack.at);
        let account = trace.account_of(&missing, first);
        assert_eq!(missing, BTreeSet::new(), "{account:?}");
        println!("{name}: {} acknowledged, none lost", trace.acks.len());
        trace
    }
}

/// A writer in a node's namespace that never learns of a failover.
pub struct Beside(Traffic);

impl Beside {
    /// Starts the writer and waits for its first writes.
    pub async fn start(trial: &Trial, node: usize, service: &ServiceName) -> Self {
        let host = &trial.network.hosts[SERVERS + node];
        let (address, name) = (trial.address(node, service), format!("near-{service}"));
        let traffic = Traffic(
            Writers::pinned(WRITE, host, address, name, PACE).resting(),
            None,
        );
        traffic.acknowledged(51).await;
        Self(traffic)
    }

    /// The time of the latest acknowledgement.
    pub fn last(&self) -> Moment {
        self.0.seen().acks.last().expect("an acknowledgement").at
    }

    /// Like [`Traffic::stop`]. Also checks that the old primary acknowledged nothing from `deposed`
    /// on.
    pub async fn stop(self, trial: &Trial, service: &ServiceName, deposed: Option<Moment>) {
        let acks = self.0.stop(trial, service).await.acks;
        let late = acks
            .iter()
            .filter(|ack| deposed.is_some_and(|at| ack.at >= at));
        assert_eq!(
            late.count(),
            0,
            "the old primary acknowledged while another served"
        );
    }
}
