//! Plans the switchovers that spread primaries over the nodes, in proportion to their weights.
//!
//! The plan is greedy. Each move lowers the sum of `primaries² / weight` over all nodes, and no
//! service moves twice. So a plan ends, and no later plan undoes it.

use crate::records::{Assignment, PinKind, Scope};
use crate::state::RoutingRecords as _;
use crate::state::State;
use crate::values::{NodeId, ServiceName};
use std::collections::BTreeMap;

/// One switchover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The service whose primary moves.
    pub service: ServiceName,
    /// The node of the present primary.
    pub from: NodeId,
    /// The node of a replica that is in sync.
    pub to: NodeId,
}

/// The switchovers that spread the primaries, the most useful first. Only services that `may_move`
/// are moved.
///
/// No move goes against a pin, a pause, a drain or a preference.
pub fn balance(state: &State, may_move: impl Fn(&ServiceName) -> bool) -> Vec<Move> {
    let mut counts = BTreeMap::<NodeId, u64>::new();
    let mut open = Vec::new();
    for now in state.assignments.values() {
        if let Some(primary) = now.primary {
            let count = counts.entry(primary.node).or_default();
            *count = count.saturating_add(1);
            if may_move(&now.service) {
                open.extend(possible(state, now, primary.node));
            }
        }
    }
    let mut plan = Vec::new();
    while let Some(best) = most_useful(state, &counts, &open) {
        counts
            .entry(best.from)
            .and_modify(|count| *count = count.saturating_sub(1));
        let count = counts.entry(best.to).or_default();
        *count = count.saturating_add(1);
        open.retain(|other| other.service != best.service);
        plan.push(best);
    }
    plan
}

fn most_useful(state: &State, counts: &BTreeMap<NodeId, u64>, open: &[Move]) -> Option<Move> {
    let count = |node| counts.get(&node).copied().unwrap_or(0);
    // What one more primary adds to the sum at a node that has `count` of them.
    let cost = |node, count: u64| {
        let weight = state.nodes().get(&node).map_or(0, |node| node.weight);
        let added = count
            .saturating_mul(2)
            .saturating_add(1)
            .saturating_mul(1 << 32);
        added.checked_div(weight.into()).unwrap_or(u64::MAX)
    };
    let gain = |candidate: &Move| {
        cost(candidate.from, count(candidate.from).saturating_sub(1))
            .saturating_sub(cost(candidate.to, count(candidate.to)))
    };
    let best = open.iter().rev().max_by_key(|candidate| gain(candidate));
    best.filter(|best| gain(best) > 0).cloned()
}

/// The moves that operators' decisions allow for one primary.
fn possible(state: &State, now: &Assignment, from: NodeId) -> Vec<Move> {
    let service = &now.service;
    let is_paused = |scope| state.pauses().contains_key(&scope);
    let is_pinned = state
        .pins()
        .get(&from)
        .is_some_and(|pin| pin.kind == PinKind::Up);
    let scopes = [
        Scope::Cluster,
        Scope::Service(service.clone()),
        Scope::Node(from),
    ];
    if is_pinned || scopes.into_iter().any(is_paused) {
        return Vec::new();
    }
    let least = state
        .instance(service, from)
        .map_or(0, |instance| instance.preference)
        .max(1);
    let fit = state.instances(service).filter(|instance| {
        instance.node != from
            && now.in_sync.contains(&instance.node)
            && instance.preference >= least
            && !instance.report.facts.never_primary
            && state.health(instance).serves()
            && state.takes_load(instance.node)
            && !is_paused(Scope::Node(instance.node))
    });
    fit.map(|instance| Move {
        service: service.clone(),
        from,
        to: instance.node,
    })
    .collect()
}
