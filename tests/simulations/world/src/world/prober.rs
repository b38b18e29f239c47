//! The oracle of promise 10. A prober looks at the stores themselves, and shares no code with the
//! health. Every world runs it, so no test has to ask for it.

use super::{Place, Weather, World, outages::Sight};
use crate::store::Process;
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::health::{Finding, Problem, Severity, stopping};
use tenure_core::records::{Evidence, FenceProof, Lifecycle, Mode, PinKind, Policy};
use tenure_core::values::{Epoch, Millis, Moment, NodeId};

/// How often the prober compares the health with the stores.
const EVERY: Millis = Millis(100);

/// A write that a primary has taken. A client that waits for no replica counts it as done.
#[derive(Clone, Copy)]
pub(super) struct Taken {
    pub number: u64,
    pub epoch: Epoch,
    pub when: Moment,
    /// Whether an agent ran that could have stopped the primary.
    pub has_agent: bool,
    /// A frozen machine that wakes up takes writes without a lease until its agent has fenced it.
    /// No bound covers those.
    pub has_lease: bool,
}

#[derive(Clone, Default)]
pub struct Prober {
    next: Moment,
    /// Since when the health of a service has disagreed with the prober.
    disagrees: BTreeMap<usize, Moment>,
    /// The writes of each service since its latest promotion.
    pub(super) taken: BTreeMap<usize, Vec<Taken>>,
    /// The epochs of each service whose bound was checked.
    checked: BTreeSet<(usize, Epoch)>,
    /// By node and service: the epochs in which a fence did not take effect when it was sent.
    pub(super) unfenced: BTreeSet<(u64, usize, Epoch)>,
}

impl World {
    /// How long news may take to reach the health. A silent node is noticed only when its lease has
    /// ended.
    fn settles_within(&self) -> Millis {
        Millis((2 * self.longest_lease.0).max(2_000) + 2_000)
    }

    fn policy_of(&self, service: usize) -> Policy {
        self.state.services()[&self.services[service]].policy
    }

    /// Compares each health with the prober, if that is due.
    pub(super) fn probe(&mut self) {
        if self.now < self.prober.next {
            return;
        }
        self.prober.next = self.now.after(EVERY);
        for service in 0..self.services.len() {
            let Some(wrong) = self.disagreement(service) else {
                self.prober.disagrees.remove(&service);
                continue;
            };
            let since = *self.prober.disagrees.entry(service).or_insert(self.now);
            if self.now.since(since) > self.settles_within() {
                let found = self.findings_of(service).unwrap_or_default();
                self.broken(&format!("{}: {wrong}: {found:?}", self.services[service]));
            }
        }
    }

    fn disagreement(&mut self, service: usize) -> Option<&'static str> {
        self.state.services().get(&self.services[service])?;
        let found = self.findings_of(service)?;
        let works = self.works(service)?;
        self.count(if works {
            "prober served"
        } else {
            "prober failed"
        });
        match (works, Severity::worst(&found)) {
            (false, Severity::Ok | Severity::Warning) => Some("it fails, but is said to serve"),
            (true, Severity::Critical) => Some("it serves, but is said to fail"),
            _ => None,
        }
    }

    /// Whether a service serves its clients. None if that depends on where the client is.
    pub fn works(&self, service: usize) -> Option<bool> {
        let runs = |node: &u64| {
            let store = self.store_of(*node, service);
            self.runs(*node)
                && store
                    .is_some_and(|store| store.process == Process::Running && store.health.serves())
        };
        let is_active = |node: &u64| {
            let pin = self.state.pins().get(&NodeId(*node));
            self.state.nodes()[&NodeId(*node)].lifecycle == Lifecycle::Active
                && pin.is_none_or(|pin| pin.kind != PinKind::Down)
        };
        match self.policy_of(service) {
            Policy::Primary(_) => self.confirms_a_write(service),
            Policy::Peers(policy) => {
                let serving = self.node_ids().filter(runs).filter(is_active);
                Some(serving.count() >= policy.healthy_min as usize)
            }
            // Enough storage nodes do not prove that each item can be read.
            Policy::Copies(policy) => {
                (self.node_ids().filter(runs).count() < policy.write_min as usize).then_some(false)
            }
        }
    }

    fn confirms_a_write(&self, service: usize) -> Option<bool> {
        let assignment = self.assignment_of(&self.services[service]);
        let Some(primary) = assignment.primary else {
            return assignment.recovering.is_none().then_some(false);
        };
        let node = primary.node.0;
        let store = self.store_of(node, service)?;
        let confirms = |replica: &u64| {
            let linked = self
                .store_of(*replica, service)
                .is_some_and(|store| store.linked);
            linked && self.upstream(*replica, service) == Some(node)
        };
        let needed = store.acks_needed;
        if !self.runs(node)
            || !store.takes_writes(self.now)
            || self.node_ids().filter(confirms).count() < needed
        {
            return Some(false);
        }
        let is_cut_off = |other| !self.net.talk(Place::Node(node), Place::Node(other));
        (needed > 0 || !self.node_ids().any(is_cut_off)).then_some(true)
    }

    /// Checks a receipt's bound on the writes that no replica had confirmed, when its primary
    /// begins to take writes.
    pub(super) fn check_bound(&mut self, node: u64, service: usize) {
        let taken = self.prober.taken.remove(&service).unwrap_or_default();
        let epoch = self.store_of(node, service).expect("it was promoted").epoch;
        if !self.prober.checked.insert((service, epoch)) {
            return;
        }
        let store = self.store_of(node, service).expect("it was promoted");
        let Some(receipt) = self.state.receipt(&self.services[service], store.epoch) else {
            return;
        };
        let within = receipt.account.evidence.iter().find_map(|evidence| {
            let Evidence::Covered { within, .. } = evidence else {
                return None;
            };
            Some(*within)
        });
        // The receipt names this condition: a primary that its agent does not stop is not bounded.
        let outlived = receipt.from.is_some_and(|from| {
            let mut unfenced = self.prober.unfenced.iter();
            self.node(from.node.0).agent.is_none()
                || taken.last().is_some_and(|write| !write.has_agent)
                || unfenced.any(|at| (at.0, at.1, at.2.next()) == (from.node.0, service, epoch))
        });
        let stopped = matches!(
            receipt.account.fence,
            FenceProof::Confirmed | FenceProof::Exited
        );
        let (Some(within), true) = (within, (stopped || !outlived) && !self.checks.clocks_broken)
        else {
            return;
        };
        let has: BTreeSet<u64> = store.log.iter().copied().collect();
        let before = taken
            .iter()
            .filter(|write| write.epoch.next() == store.epoch);
        let lost: Vec<Moment> = before
            .filter(|write| !has.contains(&write.number) && (stopped || write.has_lease))
            .map(|write| write.when)
            .collect();
        if let Some((first, last)) = lost.first().zip(lost.last()) {
            self.count("bound checked");
            if last.since(*first) > within {
                self.broken(&format!(
                    "writes of {} are lost, but the receipt says {within}",
                    last.since(*first)
                ));
            }
        }
    }

    /// Whether the health says that the first service serves, and would survive the loss of its
    /// primary.
    fn is_said_to_survive(&self) -> bool {
        let is_harmless = |finding: &Finding| {
            finding.severity == Severity::Warning
                && !matches!(finding.what, Problem::Unguarded(_) | Problem::Moving(_))
        };
        self.findings_of(0)
            .is_some_and(|all| all.iter().all(is_harmless))
    }

    /// The leader's health of a service. None without a leader that has a quorum.
    pub fn findings_of(&self, service: usize) -> Option<Vec<Finding>> {
        let leader = self.leader().filter(|leader| self.has_quorum(*leader))?;
        let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
        let health = controller.health(now, self.wall(), &self.state, &self.services[service]);
        health.map(|health| health.findings)
    }

    /// Lets a copy of this world settle without further faults, and checks there what takes time to
    /// show.
    pub fn check_settled(&mut self) {
        let mut copy = self.clone();
        copy.net.weather = Weather::default();
        copy.release_log();
        // The forecast assumes that linked replicas receive the writes in flight.
        for node in copy.node_ids() {
            copy.store_mut(node).lag = Millis(0);
        }
        copy.run(copy.settles_within());
        if copy.works(0) == Some(false) {
            self.check_availability(&mut copy);
            // The outage may have begun only while the copy settled.
            self.outages.add(&copy.outage_since(Sight::Down));
        } else {
            self.outages.add(&copy.outage_since(self.sight()));
            if !self.serves() && copy.works(0) == Some(true) {
                self.count("outage ended by itself");
            }
            self.check_may_stop(&copy);
            self.check_forecast(copy);
        }
    }

    /// Ends the faults that only the tests of real agents find: closed paths between replicas, and
    /// a jam at a replica.
    fn heal_unmodelled(&mut self) {
        let is_between_nodes =
            |cut: &(Place, Place)| matches!(cut, (Place::Node(_), Place::Node(_)));
        self.net.cuts.retain(|cut| !is_between_nodes(cut));
        for node in self.node_ids() {
            self.store_mut(node).jammed = false;
        }
    }

    /// The answer of `tenure cluster may-stop` for a node. None without a leader that has a quorum.
    pub fn may_stop(&self, node: u64) -> Option<bool> {
        let leader = self.leader()?;
        let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
        let mut findings = controller.node_findings(now, self.wall(), &self.state, &[])?;
        for service in 0..self.services.len() {
            findings.extend(self.findings_of(service)?);
        }
        let obstacles = stopping::of_node(
            &findings,
            &self.what_if_lost(node),
            &self.state,
            NodeId(node),
        );
        Some(obstacles.is_empty() && stopping::of_cluster(&findings).is_empty())
    }

    /// Switches off a node that may stop. Without a replica, writes must not even pause, unless the
    /// synchronous mode needed that one. The world itself checks that no write is lost.
    fn check_may_stop(&mut self, settled: &Self) {
        // The dice must stay as they are, or this check would change the faults of each seed.
        let node = 1 + settled.state.revision().0 % settled.node_ids().end();
        if settled.may_stop(node) != Some(true) {
            return self.count("stop refused");
        }
        let mut copy = settled.clone();
        let is_primary = node == copy.primary();
        let goes_on = if is_primary && copy.is_said_to_survive() {
            // `check_forecast` switches it off.
            true
        } else if is_primary {
            let (epoch, within) = (copy.epoch(), copy.forecast_outage(node));
            copy.power_off(node);
            copy.heal_unmodelled();
            copy.comes(within, |world| {
                world.epoch() > epoch && world.works(0) == Some(true)
            })
        } else if matches!(copy.mode(), Mode::Synchronous { .. }) {
            // Writes wait until the leader has missed the replica, and has lowered the number.
            copy.power_off(node);
            copy.run(Millis(20));
            let within = copy.longest_lease.plus(Millis(1_500));
            copy.comes(within, |world| world.works(0) != Some(false))
        } else {
            copy.power_off(node);
            !copy.comes(Millis(1_500), |world| world.works(0) == Some(false))
        };
        self.count("stop tried");
        if !goes_on {
            copy.broken(&format!("n{node} may stop, but writes end"));
        }
    }

    /// If the health says that the first service would survive the loss of its primary, that node
    /// is switched off.
    fn check_forecast(&mut self, mut copy: Self) {
        let (primary, epoch) = (copy.primary(), copy.epoch());
        if !copy.is_said_to_survive() {
            return;
        }
        let syncing = copy.assignment().syncing.clone();
        let within = copy.forecast_outage(primary);
        copy.power_off(primary);
        copy.heal_unmodelled();
        let serves = |world: &World| world.epoch() > epoch && world.works(0) == Some(true);
        let survived = copy.comes(within, serves);
        self.count("forecast tried");
        // Before it notices the loss, the leader may let a broken replica try again. The health had
        // named that replica.
        let has_tried_again =
            copy.epoch() == epoch && !copy.assignment().syncing.is_subset(&syncing);
        if !survived && !has_tried_again {
            let blocked = copy.blocked();
            copy.broken(&format!(
                "said to survive the loss of n{primary} within {within}, but: {blocked:?}"
            ));
        }
    }
}
