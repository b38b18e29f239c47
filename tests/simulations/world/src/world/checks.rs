//! The promises, checked where something changed.

use super::World;
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::failover::agent::LATE_PLEDGES_WITHIN;
use tenure_core::failover::agent::{AgentInput, WriteRight};
use tenure_core::records::{Assignment, Completeness, Considered, FenceProof};
use tenure_core::values::{Epoch, Millis, Moment, Position};

/// The pause before an agent repeats a fence that has failed.
const FENCE_AGAIN: Millis = Millis(50);

/// An agent that runs this much later than it was due has been absent.
pub(super) const ABSENT_AFTER: Millis = Millis(200);

/// The latest fence of a store.
#[derive(Clone, Copy, PartialEq)]
pub enum Fence {
    Running(u64),
    /// By the clock of its node.
    Ended(Moment),
}

/// A write that was acknowledged to a client.
#[derive(Debug, Clone, Copy)]
pub struct Ack {
    pub number: u64,
    /// The write's position in the store's log, from 1.
    pub at: usize,
    pub node: u64,
    /// The epoch in which the store was promoted.
    pub epoch: Epoch,
    pub when: Moment,
    /// For how many replicas the store has waited.
    pub waited_for: usize,
}

#[derive(Clone, Default)]
pub struct Checks {
    /// The acknowledged writes, by the index of the service.
    pub acked: BTreeMap<usize, Vec<Ack>>,
    /// The place of the latest acknowledged write of each service.
    latest: BTreeMap<usize, Ack>,
    /// The time of the first service's latest acknowledged write, and the longest gap.
    pub last_ack: Moment,
    pub longest_gap: Millis,
    /// For each service, the latest node that believed it was primary.
    pub believed: BTreeMap<usize, (u64, Epoch)>,
    /// By node and service.
    pub fences: BTreeMap<(u64, usize), Fence>,
    /// When each node's agent last started or came back from an absence, by the node's clock.
    pub(super) returns: BTreeMap<u64, Moment>,
    /// When each node last got a pledge, by its clock.
    pub(super) pledged: BTreeMap<u64, Moment>,
    /// How many leases began.
    pub primary_epochs: u64,
    /// How many leaders were elected. The term does not show that, because a restore makes it jump.
    pub elections: u64,
    /// By service and node: when the node was promoted, within the last [`PROMOTIONS_WINDOW`].
    promotions: BTreeMap<(usize, u64), Vec<Moment>>,
    /// The services for which a restore may have erased a receipt that admits a loss.
    pub(super) receipts_erased: BTreeSet<usize>,
    /// A clock has jumped. That turns off the three checks that rest on clocks: that leases do not
    /// overlap, that a lease has ended when the leader says so, and a receipt's bound in time.
    pub clocks_broken: bool,
}

/// No sequence of faults or requests needs this many promotions of one node within the window.
const PROMOTIONS_MAX: usize = 10;
const PROMOTIONS_WINDOW: Millis = Millis(100);

impl World {
    /// Checks that the leader does not repeat a promotion that changes nothing. Each takes an
    /// epoch, and pushes an earlier receipt out of the state.
    pub(super) fn check_promotion_rate(&mut self, service: usize, node: u64) {
        let now = self.now;
        let recent = self.checks.promotions.entry((service, node)).or_default();
        recent.retain(|at| now.since(*at) < PROMOTIONS_WINDOW);
        recent.push(now);
        assert!(
            recent.len() < PROMOTIONS_MAX,
            "n{node} was promoted {PROMOTIONS_MAX} times within {PROMOTIONS_WINDOW}"
        );
    }

    /// Promise 2, checked when a promotion is committed: its fence proof is still true. An
    /// operator's word may be wrong, and so may the end of a lease once a clock has jumped.
    pub(super) fn check_still_fenced(
        &self,
        service: usize,
        replaced: &Assignment,
        fence: FenceProof,
    ) {
        let can_be_wrong = match fence {
            FenceProof::Operator => true,
            FenceProof::LeaseOver { .. } => self.checks.clocks_broken,
            FenceProof::Nobody
            | FenceProof::Confirmed
            | FenceProof::Exited
            | FenceProof::LeaseRanOut => false,
        };
        let Some(primary) = replaced.primary.filter(|_| !can_be_wrong) else {
            return;
        };
        if self.believes(primary.node.0, service) == Some(replaced.epoch) {
            let (node, epoch) = (primary.node.0, replaced.epoch);
            self.broken(&format!(
                "the successor of n{node} is committed, but n{node} serves in epoch {epoch}"
            ));
        }
    }

    /// Fails the test at once. A list of broken promises would be lost with every copy of the
    /// world, and in every test that forgot to read it.
    pub fn broken(&self, what: &str) -> ! {
        panic!("at {}: {what}\n{}", self.now.0 / 1_000, self.describe());
    }

    /// Promise 1, checked after each input to an agent: no two members believe that they may take
    /// writes.
    pub(super) fn check_believers(&mut self, node: u64) {
        self.tell_permitted();
        if self.checks.clocks_broken {
            return;
        }
        for service in 0..self.services.len() {
            let Some(epoch) = self.believes(node, service) else {
                continue;
            };
            if self.now.since(self.quorum_at) > self.longest_lease.plus(Millis(500)) {
                self.count("lived on pledges");
            }
            for other in self.node_ids().filter(|other| *other != node) {
                if let Some(theirs) = self.believes(other, service) {
                    let what = format!(
                        "n{node} in epoch {epoch} and n{other} in epoch {theirs} are both primary"
                    );
                    self.broken(&what);
                }
            }
            let last = self.checks.believed.insert(service, (node, epoch));
            if last != Some((node, epoch)) {
                self.checks.primary_epochs += 1;
                if let Some((before, then)) = last.filter(|(_, then)| *then >= epoch) {
                    let what = format!(
                        "n{node} is primary in epoch {epoch} after n{before} in epoch {then}"
                    );
                    self.broken(&what);
                }
            }
        }
    }

    /// Notes the end of a fence, before the agent hears of it.
    pub(super) fn note_result(&mut self, node: u64, input: &AgentInput) {
        if let AgentInput::Reported {
            service,
            conclusion: Some(conclusion),
            ..
        } = input
        {
            let (key, now) = ((node, self.index(service)), self.clock(node));
            if self.checks.fences.get(&key) == Some(&Fence::Running(conclusion.id)) {
                self.checks.fences.insert(key, Fence::Ended(now));
            }
        }
    }

    /// Promise 2, checked after each input to an agent: nothing but a failed fence delays a fence,
    /// except that an agent may wait for a grant during the first lease after its own absence, and
    /// for a late pledge if it has lived on pledges.
    pub(super) fn check_fences(&mut self, node: u64) {
        let now = self.clock(node);
        for service in 0..self.services.len() {
            let agent = self.node(node).agent.as_ref();
            let standing = agent.map(|agent| agent.standing(&self.services[service], now));
            if !matches!(standing, Some(WriteRight::Expired | WriteRight::Deposed)) {
                continue;
            }
            let returned = self.checks.returns.get(&node);
            let may_ask = returned.is_some_and(|at| now < at.after(self.longest_lease));
            let pledged = self.checks.pledged.get(&node);
            let longest_wait = self.longest_lease.plus(LATE_PLEDGES_WITHIN);
            let may_await = pledged.is_some_and(|at| now < at.after(longest_wait));
            if (may_ask || may_await) && standing == Some(WriteRight::Expired) {
                continue;
            }
            match self.checks.fences.get(&(node, service)) {
                Some(Fence::Running(_)) => {}
                Some(Fence::Ended(at)) if now < at.after(FENCE_AGAIN) => {}
                Some(Fence::Ended(_)) | None => {
                    self.broken(&format!("n{node} has no lease, and begins no fence"))
                }
            }
        }
    }

    /// The epoch in which a member believes that it may take writes now.
    pub fn believes(&self, node: u64, service: usize) -> Option<Epoch> {
        let machine = self.node(node);
        machine.stores[service].as_ref()?;
        let agent = machine.agent.as_ref()?;
        agent.primary_of(&self.services[service], self.clock(node))
    }

    /// Promise 1 for the data: a deposed primary acknowledges no write that it took after its
    /// successor began. This holds only if clients wait for replicas and the failover was proven
    /// lossless. Otherwise a replica may still follow the old primary.
    pub(super) fn check_acked(&mut self, service: usize, ack: Ack) {
        if let Some(latest) = self.checks.latest.get(&service)
            && ack.epoch < latest.epoch
            && ack.number > latest.number
            && ack.waited_for > 0
            && self.was_proven(service, ack.epoch, latest.epoch)
        {
            let what = format!("{ack:?} was acknowledged after {latest:?}");
            self.broken(&what);
        }
        self.checks.latest.insert(service, ack);
        self.checks.acked.entry(service).or_default().push(ack);
    }

    /// Promise 3: a store that begins to take writes has every acknowledged write.
    pub(super) fn check_promoted(&mut self, node: u64, service: usize) {
        self.check_survivor(node, service);
        if !self.claims_no_loss(node, service) {
            self.checks.latest.remove(&service);
            return;
        }
        let store = self.store_of(node, service).expect("it was promoted");
        if let Some(latest) = self.checks.latest.get(&service)
            && store.log.get(latest.at - 1) != Some(&latest.number)
        {
            let (epoch, has) = (store.epoch, store.log.len());
            let what = format!("n{node} begins epoch {epoch} with {has}, and lacks {latest:?}");
            self.broken(&what);
        }
    }

    /// Promise 4: if the receipt of a best survivor says so, it has every acknowledged write of its
    /// predecessor that any instance in the survey still has.
    fn check_survivor(&self, node: u64, service: usize) {
        let store = self.store_of(node, service).expect("it was promoted");
        let receipt = self.state.receipt(&self.services[service], store.epoch);
        let claim = Completeness::BestSurvivor {
            has_all_that_survived: true,
        };
        let Some(receipt) = receipt.filter(|receipt| receipt.account.completeness == claim) else {
            return;
        };
        let acked = self.checks.acked.get(&service).into_iter().flatten().rev();
        let lacked = acked
            .take_while(|ack| ack.epoch.next() >= store.epoch)
            .filter(|ack| {
                ack.epoch < store.epoch && store.log.get(ack.at - 1) != Some(&ack.number)
            });
        for ack in lacked {
            let has = |row: &&Considered| {
                let other = self.store_of(row.node.0, service).expect("it was surveyed");
                row.position != Position::Unknown && other.log.get(ack.at - 1) == Some(&ack.number)
            };
            if let Some(row) = receipt.account.considered.iter().find(has) {
                self.broken(&format!(
                    "the best survivor n{node} lacks {ack:?}, which n{} has",
                    row.node
                ));
            }
        }
    }

    /// Promise 4, where loss is allowed: whether no receipt since the latest acknowledged write
    /// admits a loss.
    fn claims_no_loss(&self, node: u64, service: usize) -> bool {
        let latest = self.checks.latest.get(&service);
        let (Some(store), Some(latest)) = (self.store_of(node, service), latest) else {
            return true;
        };
        self.was_proven(service, latest.epoch, store.epoch)
    }

    /// Whether every change of primary from one epoch to another was proven to lose nothing.
    fn was_proven(&self, service: usize, from: Epoch, to: Epoch) -> bool {
        let name = &self.services[service];
        let is_of_this_era = |epoch: Epoch| {
            epoch.0 >= self.state.era().floor() && self.state.receipt(name, epoch).is_some()
        };
        let has_all_receipts = !self.checks.receipts_erased.contains(&service)
            || (is_of_this_era(from) && is_of_this_era(to));
        let since = self.state.receipts(name);
        let mut since = since.filter(|receipt| receipt.epoch > from && receipt.epoch <= to);
        has_all_receipts && since.all(|receipt| receipt.account.completeness.is_lossless())
    }

    /// Promise 3: the acknowledged writes that the first service's primary lacks.
    pub fn lost(&self) -> Vec<u64> {
        let log: BTreeSet<u64> = self.store(self.primary()).log.iter().copied().collect();
        let acked = self.acked().iter().map(|ack| ack.number);
        acked.filter(|number| !log.contains(number)).collect()
    }

    /// The acknowledged writes of the first service.
    pub fn acked(&self) -> &[Ack] {
        self.checks.acked.get(&0).map_or(&[], Vec::as_slice)
    }
}
