//! Ends a round: starts what was killed, waits for the service, and reads the acknowledged writes
//! back from each store.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tenure_client::ReseedOptions;
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::records::{Ground, NodeRef, Receipt};
use tenure_core::values::Epoch;
use testkit::deployment::{NODES, config::node_name, operator};
use testkit::failover::writer::Protocol;
use testkit::store::Store;
use testkit::wait::Wait;

use super::{Run, WAIT, stores::Target};

/// How long the leader may take to decide on the second fault, before the killed processes return.
const DECISION_WAIT: Wait = Wait::seconds(3).every_ms(50);
/// A failover counts as blocked for good once it has lacked its proof for this long, with all
/// stores running. The best survivor is chosen only once the restarted agents have answered too.
const BLOCKED_AFTER: Duration = Duration::from_secs(10);

/// A writer's index, and the number of one of its writes.
type Write = (usize, u64);

/// What the earlier rounds have established.
pub struct Oracle {
    /// The epoch at the end of the latest round.
    pub epoch: Epoch,
    /// How many acknowledgements of each writer were read back.
    checked: [usize; NODES],
    /// The nodes whose stores have crashed in this round.
    pub crashed: BTreeSet<usize>,
}

impl Oracle {
    pub fn after(epoch: Epoch) -> Self {
        Self {
            epoch,
            checked: [0; NODES],
            crashed: BTreeSet::new(),
        }
    }
}

impl<S: Target> Run<S> {
    /// Brings the service back, and checks the writes since the previous round. Returns the
    /// primary's node.
    pub async fn recover(&mut self) -> usize {
        let before = self.acknowledged();
        let is_decided = async || {
            let is_blocked = self
                .blocker()
                .await
                .is_some_and(|blocker| !blocker.is_steady());
            (is_blocked || self.acknowledged() > before + NODES as u64).then_some(())
        };
        DECISION_WAIT.find(is_decided).await;
        for node in 0..NODES {
            self.deployment
                .store(node)
                .start()
                .expect("the store starts");
            self.deployment.nodes[node]
                .agent
                .start()
                .expect("the agent starts");
        }
        let whole = self.in_sync_unless_blocked().await;
        self.count("rounds that needed an operator", u64::from(whole.is_none()));
        let (primary, epoch) = match whole {
            Some(whole) => whole,
            None => self.reseed().await,
        };
        let checked = self.oracle.checked;
        self.oracle.checked =
            std::array::from_fn(|writer| self.writers[writer].seen()[0].1.acks.len());
        self.check_on_every_store(&self.writes_since(checked)).await;
        for receipt in self.new_receipts().await {
            let ground = match receipt.account.completeness.ground() {
                Ground::Proof => "receipts without loss",
                Ground::BestSurvivor => "receipts of a best survivor",
                Ground::Permission => "receipts that admit a loss",
            };
            self.count(ground, 1);
        }
        self.oracle.epoch = epoch;
        self.oracle.crashed.clear();
        primary
    }

    pub async fn check_all_writes(&self) {
        self.check_on_every_store(&self.writes_since([0; NODES]))
            .await;
    }

    async fn blocker(&self) -> Option<Blocker> {
        let (_, explanation) = self
            .deployment
            .client
            .admin()
            .explain(&self.deployment.service())
            .await
            .ok()?;
        explanation.decision.err()
    }

    /// Waits until the primary serves with both replicas in sync. None if only an operator can end
    /// the outage.
    async fn in_sync_unless_blocked(&self) -> Option<(usize, Epoch)> {
        let (service, before) = (self.deployment.service(), self.acknowledged());
        let mut blocked_since = None;
        let settled = WAIT.until("the service to recover", async || {
            let mut are_up = true;
            for node in &self.deployment.nodes {
                are_up &= node.stores[0].is_up().await;
            }
            let blocker = self.blocker().await;
            // Promise 12: each acknowledged write is on two stores, so one crash is no excuse.
            if are_up
                && self.oracle.crashed.len() > 1
                && blocker
                    .as_ref()
                    .is_some_and(|blocker| blocker.kind() == BlockerKind::NotProven)
            {
                let since: &mut Instant = blocked_since.get_or_insert_with(Instant::now);
                return (since.elapsed() > BLOCKED_AFTER)
                    .then_some(None)
                    .ok_or(format!("{blocker:?}"));
            }
            if blocker != Some(Blocker::Serving) || self.acknowledged() <= before + NODES as u64 {
                blocked_since.take_if(|_| blocker == Some(Blocker::Serving));
                return Err(operator::diagnosis(&self.deployment.client, &service).await);
            }
            self.deployment.in_sync(&service).await.map(Some)
        });
        settled.await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Checks that the faults have destroyed nothing, and reseeds the service from a store that has
    /// every write.
    async fn reseed(&mut self) -> (usize, Epoch) {
        let writes = self.writes_since(self.oracle.checked);
        let complete = WAIT.until("a store with every acknowledged write", async || {
            let mut lacks = Vec::new();
            for node in 0..NODES {
                lacks.push(
                    self.missing(node, &writes)
                        .await
                        .map(|missing| missing.len()),
                );
            }
            let complete = lacks.iter().position(|count| *count == Ok(0));
            complete.ok_or(format!("the stores lack {lacks:?}"))
        });
        let complete = complete.await.unwrap_or_else(|error| panic!("{error}"));
        println!(
            "  blocked, so {complete} is chosen: {:?}",
            self.blocker().await
        );

        let (service, before) = (self.deployment.service(), self.acknowledged());
        let (admin, from) = (
            self.deployment.client.admin(),
            NodeRef::Name(node_name(complete + 1)),
        );
        let answer = admin
            .reseed(&service, &from, ReseedOptions::default())
            .await;
        let serves = WAIT.until("writes after the reseed", async || {
            match self.acknowledged() > before + NODES as u64 {
                true => self.deployment.in_sync(&service).await,
                false => Err(operator::diagnosis(&self.deployment.client, &service).await),
            }
        });
        serves
            .await
            .unwrap_or_else(|error| panic!("{answer:?}: {error}"))
    }

    /// The receipts of this round, the latest first.
    async fn new_receipts(&self) -> Vec<Receipt> {
        let receipts = self
            .deployment
            .client
            .admin()
            .receipts(Some(&self.deployment.service()), 32)
            .await;
        let (_, mut receipts) = receipts.expect("the receipts");
        receipts.retain(|receipt| receipt.epoch > self.oracle.epoch);
        receipts
    }

    /// The acknowledged writes, without the first `skipped` of each writer.
    fn writes_since(&self, skipped: [usize; NODES]) -> BTreeSet<Write> {
        let of_writer = |writer: usize| {
            let numbers = self.writers[writer].seen()[0].1.numbers();
            numbers
                .into_iter()
                .skip(skipped[writer])
                .map(move |number| (writer, number))
        };
        (0..NODES).flat_map(of_writer).collect()
    }

    async fn missing(
        &self,
        node: usize,
        writes: &BTreeSet<Write>,
    ) -> Result<BTreeSet<Write>, String> {
        let address = self.deployment.nodes[node].stores[0].store.address();
        let mut missing = BTreeSet::new();
        for writer in 0..NODES {
            let numbers: Vec<u64> = writes
                .iter()
                .filter(|write| write.0 == writer)
                .map(|write| write.1)
                .collect();
            let lacks = S::Protocol::missing(address, &format!("w{writer}"), &numbers).await;
            missing.extend(
                lacks
                    .map_err(|error| error.to_string())?
                    .into_iter()
                    .map(|number| (writer, number)),
            );
        }
        Ok(missing)
    }

    async fn check_on_every_store(&self, writes: &BTreeSet<Write>) {
        for node in 0..NODES {
            let has_all = Wait::seconds(60).until(
                format!("every acknowledged write on node {node}"),
                async || {
                    let missing = self.missing(node, writes).await?;
                    missing
                        .is_empty()
                        .then_some(())
                        .ok_or(format!("{} are missing", missing.len()))
                },
            );
            if let Err(error) = has_all.await {
                panic!("{error}\n{:#?}", self.new_receipts().await);
            }
        }
    }
}
