//! What a failover and a switchover share: the timeline, the proposal, and the confirmation after it.

use super::{RETRY_AFTER, View};
use crate::controller::Moved;
use crate::controller::effects::{Effects, Proposal};
use crate::{
    Account, Cause, Command, Completeness, Considered, Epoch, FenceProof, Member, Millis, Moment,
    NodeId, Note, Phase, Timeline, decision::Evidence,
};
use std::collections::BTreeSet;

/// How long the leader waits for a proposal's outcome.
const DECIDED_WITHIN: Millis = Millis(12_000);

/// A change of primary that is not committed yet.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub cause: Cause,
    /// The old primary.
    pub primary: Member,
    pub request: Option<OpenRequest>,
    /// The receipt's timeline counts from this moment: the old primary's last sign of life, or the pause of
    /// its writes.
    pub base: Moment,
    timeline: Timeline,
    proposed_at: Option<Moment>,
    /// The new primary and its epoch, once they are proposed.
    target: Option<Moved>,
}

/// An operator's request that waits for an answer.
#[derive(Debug, Clone)]
pub(super) struct OpenRequest {
    pub ask: u64,
    pub reason: Note,
}

/// The new primary, its members, and the proofs for the receipt.
pub(super) struct Promotion {
    pub to: Member,
    pub in_sync: BTreeSet<NodeId>,
    pub syncing: BTreeSet<NodeId>,
    pub fence: FenceProof,
    pub completeness: Completeness,
    pub evidence: Vec<Evidence>,
    pub considered: Vec<Considered>,
}

impl Change {
    pub fn new(cause: Cause, primary: Member, base: Moment, request: Option<OpenRequest>) -> Self {
        Self {
            cause,
            primary,
            request,
            base,
            timeline: Timeline::new(),
            proposed_at: None,
            target: None,
        }
    }

    /// Notes when a phase was completed. Only the first time counts.
    pub fn mark(&mut self, phase: Phase, now: Moment) {
        self.timeline.entry(phase).or_insert(now.since(self.base));
    }

    pub fn propose(&mut self, view: &View<'_>, promotion: Promotion, effects: &mut Effects) {
        let reason = self.request.as_ref().map(|it| it.reason.clone());
        let command = Command::Promote {
            service: view.name.clone(),
            to: promotion.to,
            succeeds: view.assignment.epoch,
            in_sync: promotion.in_sync,
            syncing: promotion.syncing,
            account: Account {
                cause: self.cause,
                fence: promotion.fence,
                completeness: promotion.completeness,
                evidence: promotion.evidence,
                considered: promotion.considered,
                timeline: self.timeline.clone(),
            },
            reason: reason.unwrap_or_default(),
        };
        self.proposed_at = Some(view.now);
        self.target = Some(Moved {
            to: promotion.to.node,
            epoch: view.assignment.epoch.next(),
        });
        effects.propose(Proposal::Promotion(view.name.clone()), command);
    }

    pub fn is_proposed(&self) -> bool {
        self.proposed_at.is_some()
    }

    /// Whether the leader has waited long enough for the proposal's outcome. Then it decides again from the
    /// replicated state.
    pub fn is_outcome_lost(&self, view: &View<'_>) -> bool {
        let moved = view.assignment.primary != Some(self.primary);
        let patience = if moved { RETRY_AFTER } else { DECIDED_WITHIN };
        self.proposed_at
            .is_some_and(|at| view.now.since(at) >= patience)
    }

    /// The proposed change, if the replicated state shows it.
    pub fn seen_in_state(&self, view: &View<'_>) -> Option<Moved> {
        let (to, epoch) = (view.primary_node()?, view.assignment.epoch);
        self.target.filter(|target| *target == Moved { to, epoch })
    }

    pub fn committed(&self, epoch: Epoch, now: Moment) -> Unconfirmed {
        let mut change = self.clone();
        change.mark(Phase::Committed, now);
        Unconfirmed { epoch, change }
    }
}

/// A committed change of primary that the new primary has not confirmed yet.
#[derive(Debug, Clone)]
pub(super) struct Unconfirmed {
    epoch: Epoch,
    change: Change,
}

impl Unconfirmed {
    /// Completes the receipt once the new primary says that it serves. Returns whether the wait is over.
    pub fn complete(&mut self, view: &View<'_>, effects: &mut Effects) -> bool {
        if view.assignment.epoch != self.epoch || !view.is_confirmed() {
            return view.assignment.epoch > self.epoch;
        }
        self.change.mark(Phase::Confirmed, view.now);
        let command = Command::CompleteReceipt {
            service: view.name.clone(),
            epoch: self.epoch,
            timeline: self.change.timeline.clone(),
        };
        effects.propose(Proposal::Receipt(view.name.clone()), command);
        true
    }
}
