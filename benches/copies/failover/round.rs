//! One failover: kills the primary's redis-server under a writer, optionally while a holder of
//! copies is lost. Then reads the acknowledged writes back.

use std::time::Duration;

use tenure_client::core::{Automation, Phase, lease};
use tenure_proto::v1;
use testkit::failover::moment::Moment;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::Redis;
use testkit::redis::writer::Set;
use testkit::site::processes::Site;
use testkit::store::Store as _;

use super::stores::Stores;
use crate::cluster::{Cluster, status};
use crate::error::BenchError;

/// The write and the pause after it are the defaults of the failover bench.
const WRITE: Set = Set::replicated(100);
const PACE: Duration = Duration::from_millis(1);
/// The number of acknowledged writes before the fault.
const WARM_UP_ACKS: u64 = 200;
const WARM_UP_BOUND: Duration = Duration::from_secs(20);
/// The writer starts this long before the leader should detect the loss.
const WRITES_BEFORE: Duration = Duration::from_secs(3);
const FAILOVER_BOUND: Duration = Duration::from_secs(60);
/// The time limit for the leader to detect a loss and send `ORDERS_BEFORE` orders.
const FOUND_BOUND: Duration = Duration::from_secs(5);
/// The time limit for the whole repair.
const REPAIR_BOUND: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(20);
const POLL_ORDERS: Duration = Duration::from_millis(1);
/// During a repair, the bench kills the primary after this many fetch orders have reached nodes.
const ORDERS_BEFORE: usize = 500;

/// When the primary is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// While no node is lost.
    Quiet,
    /// When a lost node's lease expires, so the leader may detect the loss during the failover.
    Due,
    /// During the repair after a loss.
    Amid,
}

/// The results of one failover.
#[derive(Debug)]
pub struct Sample {
    /// From the signal to the first write that the new primary acknowledged, in milliseconds.
    pub served_ms: f64,
    /// The number of items that lacked copies after the new primary's first write, as the leader reports it.
    pub lacking_after: u64,
    /// The fetch orders that reached nodes between the signal and the new primary's first write.
    pub orders_within: usize,
    /// When the first of these orders arrived, in milliseconds after the signal.
    pub first_order_ms: Option<f64>,
    /// Whether the same server led all the time.
    pub led: bool,
    /// The timeline in the receipt.
    pub timeline: Vec<(Phase, u64)>,
    pub acknowledged: usize,
    /// The number of acknowledged writes that the last primary lacks.
    pub lost: usize,
}

impl Sample {
    /// Whether this failover really met the condition.
    pub fn counts(&self, when: When) -> bool {
        self.led
            && match when {
                When::Quiet => self.lacking_after == 0,
                // Count failovers that end before the loss is detected. Otherwise only slow ones
                // would count.
                When::Due => true,
                When::Amid => self.lacking_after > 0,
            }
    }

    /// The milliseconds between two phases. None unless the failover reached both.
    pub fn between(&self, from: Phase, to: Phase) -> Option<f64> {
        let at = |phase| {
            let mut phases = self.timeline.iter();
            phases.find(|(it, _)| *it == phase).map(|(_, at)| *at)
        };
        let (from, to) = (at(from)?, at(to)?);
        Some(Duration::from_millis(to.saturating_sub(from)).as_secs_f64() * 1e3)
    }
}

/// The running servers, Redis site and fake holders that all rounds use.
pub struct Scene {
    pub cluster: Cluster,
    pub site: Site<Redis>,
    pub stores: Stores,
    pub items: u64,
}

impl Scene {
    /// Runs one failover. `label` is unique in the run. `node` is the holder to lose, if the
    /// condition has a loss. Returns None if the loss is not detected in time, for example after a
    /// change of leader.
    pub async fn fail_over(
        &mut self,
        when: When,
        node: u64,
        label: &str,
    ) -> Result<Option<Sample>, BenchError> {
        self.cluster.check()?;
        let leader = self.whole().await?;
        let old = self.site.replicating().await?;
        self.stores.fetches();
        let due = match when {
            When::Quiet => None,
            When::Due | When::Amid => Some(self.lose(node).await?),
        };
        let follower = self.site.follow().await?;
        let mut writing = Writers::start(WRITE, follower, [label], PACE);
        writing.acknowledged(WARM_UP_ACKS, WARM_UP_BOUND).await?;
        if !self.wait(when, due).await {
            self.stores.speak(node).await?;
            return Ok(None);
        }
        let address = self.site.store(old).address();
        let signal = Moment::now();
        self.site.store(old).kill()?;
        let first = writing.moved(address, signal, FAILOVER_BOUND).await?;
        let after = self.status(leader).await?;
        let orders = self.stores.fetches();
        let led = self.cluster.leader().await? == leader;
        self.stores.speak(node).await?;
        self.site.store(old).start()?;
        let last = self.site.replicating().await?;
        let numbers = writing.stop().await[0].1.numbers();
        let lost = Set::missing(self.site.store(last).address(), label, &numbers).await?;
        let timeline = self.site.latest_receipt().await?.account.timeline;
        let within = |at: &&Moment| **at > signal && **at <= first.at;
        let first_order = orders.iter().find(within);
        Ok(Some(Sample {
            served_ms: first.at.ms_since(signal),
            lacking_after: after.under_replicated,
            orders_within: orders.iter().filter(within).count(),
            first_order_ms: first_order.map(|at| at.ms_since(signal)),
            led,
            timeline: timeline.iter().map(|(phase, at)| (*phase, at.0)).collect(),
            acknowledged: numbers.len(),
            lost: lost.len(),
        }))
    }

    /// Silences a node, and waits until shortly before the leader must detect that. Returns the
    /// expected time of detection.
    async fn lose(&self, node: u64) -> Result<Moment, BenchError> {
        let automation = Automation::default();
        let patience = lease::cautious(automation.slow_lease, automation.drift_permille);
        let last = self.stores.silence(node).await?;
        let due = last.plus(Duration::from_millis(patience.0));
        sleep_until(due.minus(WRITES_BEFORE)).await;
        Ok(due)
    }

    /// Waits for the moment to kill the primary. Returns false on a timeout.
    async fn wait(&self, when: When, due: Option<Moment>) -> bool {
        let Some(due) = due else {
            return true;
        };
        if when == When::Due {
            sleep_until(due).await;
            return true;
        }
        sleep_until(due.minus(POLL)).await;
        let latest = due.plus(FOUND_BOUND);
        while Moment::now() < latest {
            if self.stores.fetched() >= ORDERS_BEFORE {
                return true;
            }
            tokio::time::sleep(POLL_ORDERS).await;
        }
        false
    }

    /// Stops all processes.
    pub async fn stop(self) -> Result<(), BenchError> {
        self.site.stop().await?;
        drop(self.stores);
        self.cluster.stop().await
    }

    async fn status(&self, server: usize) -> Result<v1::CopiesStatusResponse, BenchError> {
        status(&mut self.cluster.copies(server)?).await
    }

    /// Waits until the leader hears all nodes and every item has exactly its copies. Returns the leader.
    pub async fn whole(&self) -> Result<usize, BenchError> {
        let deadline = Moment::now().plus(REPAIR_BOUND);
        loop {
            let leader = self.cluster.leader().await?;
            let told = self.status(leader).await?;
            let heard = |it: &v1::StoreStatus| !it.lost && it.free_bytes.is_some();
            let repair = told.repair.unwrap_or_default();
            let is_whole = told.stores.iter().all(heard)
                && told.items == self.items
                && told.under_replicated + told.spare == 0
                && repair.running == 0;
            if is_whole {
                return Ok(leader);
            }
            if Moment::now() >= deadline {
                let (lacking, spare) = (told.under_replicated, told.spare);
                return Err(BenchError::TooLate {
                    what: format!("repair ({lacking} items lack copies, {spare} have too many)"),
                    bound: REPAIR_BOUND,
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

async fn sleep_until(at: Moment) {
    let left = at.ms_since(Moment::now()).max(0.0);
    tokio::time::sleep(Duration::from_secs_f64(left / 1e3)).await;
}
