//! The lock for patching in model 1. It must not turn a failover that has a proof into an outage,
//! and must keep the role from a machine that is about to reboot.

use super::Bounds;
use super::decisions::Answers;
use crate::log::{Cluster, id};
use crate::rules::{Rule, Rules};
use crate::set::{Element, Node};
use tenure_core::failover::protocol::{Candidate, FailoverInput, choose};
use tenure_core::records::{Ground, Lifecycle, PassedOver};

/// Among equals, this replica would be chosen for its name.
pub const LOCKED: Node = Node::B;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockHarm {
    Blocks,
    ChoosesLocked,
}

/// Compares the leader's own choice with the proofs that there would be without a lock.
pub fn harms(answers: &Answers, cluster: &Cluster, bounds: Bounds, rules: Rules) -> Vec<LockHarm> {
    let assignment = cluster.assignment(&answers.log);
    let mut input = cluster.input(&assignment, answers.candidates(bounds, rules));
    let has_proof = |node: &Node| {
        let only = Some(id(*node));
        let decision = choose(&FailoverInput {
            only,
            ..input.clone()
        });
        decision.is_ok_and(|decision| decision.completeness.ground() == Ground::Proof)
    };
    let proven = Vec::from_iter(Node::ALL.into_iter().filter(has_proof));
    let candidates = input.candidates.iter_mut();
    for locked in candidates.filter(|candidate| candidate.node == id(LOCKED)) {
        lock(locked, rules);
    }
    let harm = match choose(&input) {
        Err(_) => (!proven.is_empty()).then_some(LockHarm::Blocks),
        Ok(decision) => (decision.to == id(LOCKED) && proven.iter().any(|node| *node != LOCKED))
            .then_some(LockHarm::ChoosesLocked),
    };
    Vec::from_iter(harm)
}

fn lock(candidate: &mut Candidate, rules: Rules) {
    candidate.is_locked = rules.have(Rule::LockedIsLastChoice);
    if rules.lack(Rule::LockedMayTakeOver) {
        let lifecycle = Lifecycle::Patching;
        candidate.unfit = Some(PassedOver::NodeNotActive { lifecycle });
    }
}
