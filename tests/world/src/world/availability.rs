//! The oracle of promise 12: a service that can safely serve, does. It looks at the stores, the
//! network and the log, and shares no code with the leader's decisions. `outages.rs` counts how
//! often it accepts an excuse.

use super::{Place, World};
use crate::store::{Flavor, Process, common};
use tenure_core::decision::{Activity, SwitchoverStep};
use tenure_core::{Lifecycle, LossPolicy, Millis, NodeId, PinKind};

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
    /// The working instances are too few for `write_acks`, or do not all reach each other.
    TooFewInstances,
    /// An acknowledged write may be only on instances that are away, or that have crashed since.
    NotProvable,
    /// Under `loss=bounded`, only a leader that has heard the primary to its end can bound the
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
        let ends = copy.comes(within, has_ended)
            || (copy.overrule_other_restore() && copy.comes(within, has_ended));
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
        self.excuse_for_no_failover(&replicas)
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
        let (_, policy) = self.first_policy();
        match policy.loss {
            LossPolicy::Never => policy.write_acks as usize,
            LossPolicy::Bounded(_) | LossPolicy::Available => 0,
        }
    }

    fn can_keep_role(&self, primary: u64, replicas: &[u64]) -> bool {
        let store = self.store(primary);
        let reached = replicas
            .iter()
            .filter(|replica| self.net.talk(Place::Node(primary), Place::Node(**replica)));
        // Only a replica can show that somebody has restored a backup during a restart. If none was
        // in sync yet, the unacknowledged writes of its predecessor look like the sign of such a
        // restore.
        let is_outrun = self.assignment().in_sync.len() == 1
            && self
                .node_ids()
                .any(|node| self.store(node).log.last() > store.log.last());
        let is_checked = store.is_open() || (!replicas.is_empty() && !is_outrun);
        store.is_provably_complete()
            && !store.is_stateless
            && is_checked
            && reached.count() >= self.acks_needed()
    }

    fn excuse_for_no_failover(&self, replicas: &[u64]) -> Option<Excuse> {
        let talk = |a: u64, b: u64| self.net.talk(Place::Node(a), Place::Node(b));
        let are_connected = replicas
            .iter()
            .all(|a| replicas.iter().all(|b| talk(*a, *b)));
        if replicas.len() <= self.acks_needed() || !are_connected {
            return Some(Excuse::TooFewInstances);
        }
        let (assignment, (_, policy)) = (self.assignment(), self.first_policy());
        if matches!(policy.loss, LossPolicy::Bounded(_)) {
            return Some(Excuse::BoundNotShown);
        }
        let (witnesses, missing): (Vec<NodeId>, Vec<NodeId>) = assignment
            .acknowledgers()
            .partition(|node| replicas.contains(&node.0) && self.can_testify(node.0));
        let has_recent_writes = policy.stateless || missing.len() < policy.write_acks as usize;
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
        let is_eligible = |node: &NodeId| {
            let pin = self.state.pins().get(node);
            self.state.nodes()[node].lifecycle == Lifecycle::Active
                && pin.is_none_or(|pin| pin.kind != PinKind::Down)
        };
        let has_successor = witnesses.iter().filter(has_most).any(is_eligible);
        (!has_successor).then_some(Excuse::BestIsIneligible)
    }

    /// Whether a replica has all that it has acknowledged, and can say how much of the primary's
    /// writes that is.
    fn can_testify(&self, node: u64) -> bool {
        let store = self.store(node);
        let is_comparable = store.follows_history_of(self.assignment().epoch)
            && !store.has_untold_origin(self.store(self.primary()))
            && (store.flavor != Flavor::Redis || store.offset_at(store.log.len()) > 0);
        store.is_stateless || (store.is_provably_complete() && is_comparable)
    }
}
