//! The leader's only way to act. Every grant, proposal, answer and log line passes through
//! [`Effects`].

use super::io::{ControllerOutput, Moved};
use crate::copies::{ItemName, OrderKind};
use crate::failover::Grant;
use crate::failover::decision::{Blocker, Notice};
use crate::state::Command;
use crate::values::{NodeId, ServerId, ServiceName};
use std::collections::BTreeMap;

/// An upper bound on the grant, proposal and survey numbers that a leader uses in one term.
const NUMBERS_PER_TERM: u64 = 1 << 32;
/// How many terms have numbers of their own. The terms of a later era are far greater, so they wrap
/// around.
const TERMS: u64 = u64::MAX / NUMBERS_PER_TERM;

/// The purpose of a proposal. It decides which state machine gets the outcome.
#[derive(Debug, Clone)]
pub(crate) enum Proposal {
    /// A change of a service's primary or members, or an entry that prepares or voids one.
    Service(ServiceName),
    /// A new era, or the result of a roll call. The replicated state shows the outcome.
    Recovery,
    /// The longest lease of a primary. The replicated state shows the outcome.
    /// The pin or the removal of a node that was away too long.
    Absence,
    /// Reports of instances.
    Reports(Vec<(ServiceName, NodeId)>),
    /// The proxies of a node.
    Proxies(NodeId),
    /// An addition to a receipt.
    Receipt(ServiceName),
    /// A change to the copies of a service.
    Copies(ServiceName, CopiesProposal),
}

/// The purpose of a proposal about copies.
#[derive(Debug, Clone)]
pub(crate) enum CopiesProposal {
    /// The decisions of a plan.
    Plan,
    /// The results of nodes' orders, in the order of the batch.
    Results(Vec<(NodeId, OrderKey)>),
    /// Storage nodes that were lost, that are back, or whose data were replaced.
    StorageNodes(Vec<NodeId>),
}

/// Identifies one order of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderKey {
    pub kind: OrderKind,
    pub item: ItemName,
}

/// The outputs of the current step, and the proposals that have no outcome yet.
#[derive(Debug, Clone)]
pub(crate) struct Effects {
    outputs: Vec<ControllerOutput>,
    proposals: BTreeMap<u64, Proposal>,
    /// Last number given to a grant, a proposal or a survey. Numbers are unique across terms, so a
    /// reply to an earlier leader is never mistaken for one to this leader.
    counter: u64,
}

impl Effects {
    pub fn new(term: u64) -> Self {
        Self {
            outputs: Vec::new(),
            proposals: BTreeMap::new(),
            counter: (term % TERMS).saturating_mul(NUMBERS_PER_TERM),
        }
    }

    pub fn next_number(&mut self) -> u64 {
        self.counter = self.counter.saturating_add(1);
        self.counter
    }

    pub fn latest_number(&self) -> u64 {
        self.counter
    }

    pub fn grant(&mut self, via: ServerId, grant: Grant) {
        self.outputs.push(ControllerOutput::Grant { via, grant });
    }

    /// Proposes a command, and returns the number under which its outcome will arrive.
    pub fn propose(&mut self, purpose: Proposal, command: Command) -> u64 {
        let proposal = self.next_number();
        self.proposals.insert(proposal, purpose);
        self.outputs
            .push(ControllerOutput::Propose { proposal, command });
        proposal
    }

    /// Whether the pin of a node is proposed, and has no outcome yet.
    pub fn is_handling_absence(&self) -> bool {
        let mut open = self.proposals.values();
        open.any(|proposal| matches!(proposal, Proposal::Absence))
    }

    /// Forgets a proposal whose outcome has arrived, and returns its purpose.
    pub fn settle(&mut self, proposal: u64) -> Option<Proposal> {
        self.proposals.remove(&proposal)
    }

    pub fn answer(&mut self, ask: u64, answer: Result<Moved, Blocker>) {
        self.outputs.push(ControllerOutput::Answer { ask, answer });
    }

    pub fn log(&mut self, notice: Notice) {
        self.outputs.push(ControllerOutput::Note(notice));
    }

    /// Hands the outputs of this step to the driver.
    pub fn flush(&mut self, out: &mut Vec<ControllerOutput>) {
        out.append(&mut self.outputs);
    }
}
