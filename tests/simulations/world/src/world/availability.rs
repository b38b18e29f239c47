//! The oracle of promise 12: a service that can safely serve, does. It looks at the stores, the
//! network and the log, and shares no code with the leader's decisions. `outages.rs` counts how
//! often it accepts an excuse.

use super::{Place, World};
use crate::store::{Flavor, Process, common};
use tenure_core::failover::decision::{Activity, SwitchoverStep};
use tenure_core::records::{Lifecycle, Mode, PinKind};
use tenure_core::values::{Millis, NodeId, Position};

/// The time for retries and for late answers to a survey.
const RETRIES: Millis = Millis(4_000);

/// Why a service may stay down. Each is a line under "Availability" in `docs/reference/limits.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    /// The servers have no leader that hears a majority.
    NoQuorum,
    /// The servers were restored, and not every agent has answered their roll call.
    RollCall,
    /// An operator has paused automation, or has pinned the primary.
    HeldByOperator,
    /// The working instances are too few for the acknowledgements in force, or do not all reach
    /// each other.
    TooFewInstances,
    /// An acknowledged write may be only on instances that are away, or that have crashed since.
    NotProvable,
    /// All members have restarted, and a dropped copy that is away may have more than they have.
    CopyAway,
    /// Under a bound on the loss, only a leader that has heard the primary to its end can bound the
    /// loss.
    BoundNotShown,
    /// The replica with the most data must not become primary.
    BestIsIneligible,
    /// The primary's agent cannot log in, so it cannot tell whether writes work.
    PrimaryUnobserved,
}

impl World {
    /// Checks that the first service comes back in `copy`, which has settled and does not serve.
    pub(super) fn check_availability(&mut self, copy: &mut Self) {
        let within = copy.serves_within();
        let has_ended = |world: &World| world.works(0) != Some(false) || world.excuse().is_some();
        let ends =
            copy.comes(within, has_ended) || (copy.recover() && copy.comes(within, has_ended));
        if !ends {
            let blocked = copy.blocked();
            copy.broken(&format!(
                "it could serve, but does not within {within}: {blocked:?}"
            ));
        }
        match copy.excuse() {
            Some(excuse) => self.count(&format!("outage excused: {excuse:?}")),
            None => self.count("outage ended by itself"),
        }
    }

    /// The longest outage that the leader predicts for the loss of a node, and the time for a copy,
    /// which it cannot know.
    pub(super) fn forecast_outage(&self, node: u64) -> Millis {
        let forecasts = self.what_if_lost(node);
        let forecast = forecasts
            .iter()
            .find(|forecast| forecast.service == self.services[0]);
        match forecast.and_then(|forecast| forecast.outage_ms) {
            Some((_, longest)) => Millis(longest).plus(self.store(1).copy_time).plus(RETRIES),
            None => self.serves_within(),
        }
    }

    /// The sum of the documented waits that may precede a failover, and the time for a copy after
    /// it.
    fn serves_within(&self) -> Millis {
        let automation = self.state.automation();
        let waits = [
            automation.agent_grace,
            automation.stuck_after,
            automation.switchover,
            self.wait_for_program(),
            self.longest_lease,
            self.first_policy().1.anti_flap_ms,
            self.store(1).copy_time,
        ];
        waits.into_iter().fold(RETRIES, Millis::plus)
    }

    /// How long a planned move that is under way may wait for a program to stop.
    fn wait_for_program(&self) -> Millis {
        match self
            .explain_of(&self.services[0])
            .map(|explanation| explanation.decision)
        {
            Some(Ok(Activity::Switchover {
                step: SwitchoverStep::WindDown,
                ..
            })) => self.first_policy().1.stop_timeout(),
            Some(_) | None => Millis(0),
        }
    }

    /// Why the first service need not serve now. None if it must.
    pub fn excuse(&self) -> Option<Excuse> {
        let Some(leader) = self.leader().filter(|leader| self.has_quorum(*leader)) else {
            return Some(Excuse::NoQuorum);
        };
        if self.assignment().primary.is_none() || self.ghost.is_some() {
            return Some(Excuse::RollCall);
        }
        let primary = self.primary();
        let is_usable = |node: &u64| self.is_usable(*node, leader);
        let others = self.node_ids().filter(|node| *node != primary);
        let replicas: Vec<u64> = others.filter(is_usable).collect();
        if is_usable(&primary) && self.can_keep_role(primary, &replicas) {
            return None;
        }
        let pin = self.state.pins().get(&NodeId(primary));
        if !self.state.pauses().is_empty() || pin.is_some_and(|pin| pin.kind == PinKind::Up) {
            return Some(Excuse::HeldByOperator);
        }
        let store = self.store(primary);
        if store.process == Process::Running && store.unseen.is_some() {
            return Some(Excuse::PrimaryUnobserved);
        }
        let usable = Vec::from_iter(self.node_ids().filter(is_usable));
        let of_survivor = self
            .after_restart_of_all(primary, &usable)
            .filter(|_| !store.is_stateless);
        let of_replicas = self.excuse_for_no_failover(&replicas);
        of_replicas.and(of_survivor.unwrap_or(of_replicas))
    }

    /// Whether a store works, and its agent can carry out what the leader decides.
    fn is_usable(&self, node: u64, leader: u64) -> bool {
        let (machine, store) = (self.node(node), self.store(node));
        let has_fault = store.is_mute || store.is_broken || store.jammed || store.barred;
        machine.agent.is_some()
            && !machine.leaving
            && self.runs(node)
            && self.net.talk(Place::Node(node), Place::Server(leader))
            && store.process == Process::Running
            && store.unseen.is_none()
            && !has_fault
    }

    /// How many replicas a write needs.
    pub(super) fn acks_needed(&self) -> usize {
        match self.mode().goes_on_alone() {
            true => 0,
            false => self.assignment().acks as usize,
        }
    }

    fn can_keep_role(&self, primary: u64, replicas: &[u64]) -> bool {
        let store = self.store(primary);
        let reached = replicas
            .iter()
            .filter(|replica| self.net.talk(Place::Node(primary), Place::Node(**replica)));
        // A restarted Redis may be a fenced primary, but it gets its role back only by a failover.
        store.writable
            && !store.is_fresh
            && self.has_logged_data(primary)
            && !store.is_stateless
            && reached.count() >= self.acks_needed()
    }

    /// Whether the old primary has restarted and all members are back, so that one of them is the
    /// best survivor. Returns what may still keep that one from serving.
    fn after_restart_of_all(&self, primary: u64, usable: &[u64]) -> Option<Option<Excuse>> {
        let assignment = self.assignment();
        let mut members = self
            .node_ids()
            .filter(|node| assignment.is_member(NodeId(*node)));
        if self.store(primary).writable
            || !members.all(|node| usable.contains(&node) && self.has_position(node))
        {
            return None;
        }
        let is_empty = |node: &&NodeId| self.store(node.0).log.is_empty();
        let is_barred = |node: &u64| *node != primary && !self.is_eligible(NodeId(*node));
        Some(
            if assignment.in_sync.iter().filter(is_empty).count() > assignment.acks as usize {
                Some(Excuse::NotProvable)
            } else if self.awaits_dropped_copy(usable) {
                Some(Excuse::CopyAway)
            } else if usable.len() <= self.acks_needed() || !self.are_connected(usable) {
                Some(Excuse::TooFewInstances)
            } else {
                usable
                    .iter()
                    .any(is_barred)
                    .then_some(Excuse::BestIsIneligible)
            },
        )
    }

    /// Whether the log allows that a dropped copy which is away has more than a usable one.
    fn awaits_dropped_copy(&self, usable: &[u64]) -> bool {
        let is_covered = |node: u64| {
            let bound = self.assignment().bounds.0.get(&NodeId(node));
            let mut stores = usable.iter().map(|usable| self.store(*usable));
            bound.is_some_and(|bound| {
                stores
                    .any(|store| bound.is_covered_by(&store.position(self.now), store.test_write()))
            })
        };
        let is_back = |node: &u64| usable.contains(node) && self.has_position(*node);
        let mut away = self.node_ids().filter(|node| !is_back(node));
        !matches!(self.mode(), Mode::Asynchronous { .. }) && !away.all(is_covered)
    }

    fn has_position(&self, node: u64) -> bool {
        let store = self.store(node);
        !store.hides_position && store.position(self.now) != Position::Unknown
    }

    fn are_connected(&self, nodes: &[u64]) -> bool {
        let talk = |a: u64, b: u64| self.net.talk(Place::Node(a), Place::Node(b));
        nodes.iter().all(|a| nodes.iter().all(|b| talk(*a, *b)))
    }

    fn is_eligible(&self, node: NodeId) -> bool {
        let pin = self.state.pins().get(&node);
        self.state.nodes()[&node].lifecycle == Lifecycle::Active
            && pin.is_none_or(|pin| pin.kind != PinKind::Down)
    }

    fn excuse_for_no_failover(&self, replicas: &[u64]) -> Option<Excuse> {
        if replicas.len() <= self.acks_needed() || !self.are_connected(replicas) {
            return Some(Excuse::TooFewInstances);
        }
        let (assignment, (_, policy)) = (self.assignment(), self.first_policy());
        if matches!(policy.mode, Mode::Asynchronous { max_loss: Some(_) }) {
            return Some(Excuse::BoundNotShown);
        }
        let (witnesses, missing): (Vec<NodeId>, Vec<NodeId>) = assignment
            .acknowledgers()
            .partition(|node| replicas.contains(&node.0) && self.can_testify(node.0));
        let has_recent_writes = policy.stateless
            || policy.mode == Mode::ASYNCHRONOUS
            || missing.len() < assignment.acks as usize;
        let stores = || witnesses.iter().map(|witness| self.store(witness.0));
        let are_comparable = stores().all(|a| stores().all(|b| a.is_comparable_with(b)));
        if !has_recent_writes
            || !are_comparable
            || !witnesses
                .iter()
                .any(|witness| assignment.in_sync.contains(witness))
        {
            return Some(Excuse::NotProvable);
        }
        let has_most = |node: &&NodeId| {
            let mut others = witnesses.iter().map(|witness| self.store(witness.0));
            others.all(|other| common(self.store(node.0), other) == other.log.len())
        };
        let has_successor = witnesses
            .iter()
            .filter(has_most)
            .any(|node| self.is_eligible(*node));
        (!has_successor).then_some(Excuse::BestIsIneligible)
    }

    /// Whether a replica has all that it has acknowledged, and can say how much of the primary's
    /// writes that is.
    fn can_testify(&self, node: u64) -> bool {
        let store = self.store(node);
        let is_comparable = store.follows_history_of(self.assignment().epoch)
            && !store.has_untold_origin(self.store(self.primary()))
            && (store.flavor != Flavor::Redis || store.offset_at(store.log.len()) > 0);
        store.is_stateless || (self.has_logged_data(node) && is_comparable)
    }
}
