//! The writer of a test: it waits for one replica, and records its acknowledged writes.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tenure_client::Client;
use testkit::failover::follower::Follower;
use testkit::failover::trace::Trace;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::writer::Set;
use testkit::wait::Wait;

use super::site::service;

const PACE: Duration = Duration::from_millis(1);

pub struct Writer(Writers);

impl Writer {
    /// Starts a writer that follows the primary.
    pub async fn start(client: &Client) -> Writer {
        let follower = Follower::of(client, &service()).await.expect("follows");
        Self::of(follower, "w")
    }

    /// Starts a writer that ignores Tenure and stays with one store.
    pub fn beside(port: u16) -> Writer {
        Self::of(Follower::fixed((Ipv4Addr::LOCALHOST, port).into()), "b")
    }

    fn of(follower: Follower, name: &str) -> Writer {
        Writer(Writers::start(Set::replicated(100), follower, [name], PACE).resting())
    }

    /// How many writes were acknowledged so far.
    pub fn count(&self) -> u64 {
        self.0.count()
    }

    /// Waits for `more` further acknowledged writes.
    pub async fn acknowledged(&self, more: u64) {
        let enough = self.0.acknowledged(more, Wait::DEFAULT.bound).await;
        enough.expect("writes go on");
    }

    /// Waits until writes have gone on for `seconds`.
    pub async fn outlasts(&self, seconds: u64) {
        let span = Duration::from_secs(seconds);
        self.0
            .outlast(span, Wait::DEFAULT.bound)
            .await
            .expect("writes go on");
    }

    /// Keeps the full pace from now on.
    pub fn hurry(&self) {
        self.0.hurry();
    }

    /// The outcomes of all writes so far.
    pub fn seen(&self) -> Trace {
        self.0.seen().remove(0).1
    }

    pub async fn stop(&mut self) {
        self.0.stop().await;
    }

    /// The acknowledged writes that the store at `port` lacks.
    pub async fn missing_at(&self, port: u16) -> Vec<u64> {
        let (name, trace) = self.0.seen().remove(0);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let missing = Set::missing(address, &name, &trace.numbers()).await;
        missing.expect("the store answers").into_iter().collect()
    }
}
