//! What a failover and a switchover share: the timeline, the proposal, and the confirmation after
//! it.

use super::proposal::OpenProposal;
use super::{RETRY_AFTER, View, left_behind};
use crate::failover::controller::Moved;
use crate::failover::controller::effects::{Effects, Proposal};
use crate::records::{
    Account, Cause, Completeness, Considered, DataBound, DataBounds, DataIdentity, Evidence,
    FenceProof, Ground, LeftBehind, Membership, Phase, ProgramLease, Receipt, Timeline,
};
use crate::state::Command;
use crate::values::count;
use crate::values::{Epoch, Member, Millis, Moment, NodeId, Note, Position};
use std::collections::BTreeSet;

/// A change of primary that is not committed yet.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    pub cause: Cause,
    /// The old primary.
    pub primary: Member,
    pub request: Option<OpenRequest>,
    /// The receipt's timeline counts from this moment: the old primary's last sign of life, or the
    /// pause of its writes.
    pub base: Moment,
    timeline: Timeline,
    /// What the old primary has listed just before the fence of a switchover. The log may not have
    /// that yet.
    pub left_behind: LeftBehind,
    /// The sessions that the old primary has named at that moment.
    pub in_the_way: Option<Note>,
    /// Set for as long as the log may still commit the promotion.
    pub proposed: Option<ProposedPromotion>,
}

#[derive(Debug, Clone)]
pub(crate) struct ProposedPromotion {
    pub proposal: OpenProposal,
    /// The new primary and its epoch.
    target: Moved,
}

/// An operator's request that waits for an answer.
#[derive(Debug, Clone)]
pub(crate) struct OpenRequest {
    pub ask: u64,
    pub reason: Note,
}

/// The new primary, its members, and the proofs for the receipt.
pub(crate) struct Promotion {
    pub to: Member,
    pub in_sync: BTreeSet<NodeId>,
    pub syncing: BTreeSet<NodeId>,
    pub fence: FenceProof,
    pub completeness: Completeness,
    pub evidence: Vec<Evidence>,
    pub considered: Vec<Considered>,
    pub old_primary: Position,
}

impl Change {
    pub fn new(cause: Cause, primary: Member, base: Moment, request: Option<OpenRequest>) -> Self {
        Self {
            cause,
            primary,
            request,
            base,
            timeline: Timeline::new(),
            left_behind: LeftBehind::new(),
            in_the_way: None,
            proposed: None,
        }
    }

    /// Notes when a phase was completed. Only the first time counts.
    pub fn mark(&mut self, phase: Phase, now: Moment) {
        self.timeline.entry(phase).or_insert(now.since(self.base));
    }

    pub fn propose(&mut self, view: &View<'_>, promotion: Promotion, effects: &mut Effects) {
        assert!(
            (promotion.fence == FenceProof::Nobody) == view.assignment.primary.is_none(),
            "promise 2: only a first primary needs no fence"
        );
        assert!(
            !self.is_proposed(),
            "P4: the log has not decided the previous promotion"
        );
        let members = self.members(view, &promotion);
        let mut evidence = promotion.evidence;
        evidence.extend(self.losses(view, promotion.to.node));
        let reason = self.request.as_ref().map(|request| request.reason.clone());
        let command = Command::Promote {
            service: view.name.clone(),
            to: promotion.to,
            succeeds: view.assignment.epoch,
            expected: view.assignment.modified,
            members,
            account: Account {
                cause: self.cause,
                fence: as_witnessed(view, promotion.fence),
                completeness: promotion.completeness,
                evidence,
                considered: promotion.considered,
                old_primary: promotion.old_primary,
                timeline: self.timeline.clone(),
            },
            reason: reason.unwrap_or_default(),
        };
        self.proposed = Some(ProposedPromotion {
            proposal: OpenProposal::propose(view, command, effects),
            target: Moved {
                to: promotion.to.node,
                epoch: view.ctx.state.epoch_after(view.assignment),
            },
        });
    }

    fn losses(&self, view: &View<'_>, to: NodeId) -> Vec<Evidence> {
        if !view.ctx.state.has_level(2) {
            return Vec::new();
        }
        let mut lost = left_behind::of_move(view, to);
        if to != self.primary.node {
            lost.extend(self.left_behind.clone());
        }
        let as_evidence = |(kind, what)| Evidence::LeftBehind { kind, what };
        let difference = super::replicas::difference(view, to).cloned();
        let differed = difference.map(|what| Evidence::Differed { what });
        let in_the_way = self
            .in_the_way
            .clone()
            .map(|sessions| Evidence::InTheWay { sessions });
        lost.into_iter()
            .map(as_evidence)
            .chain(differed)
            .chain(in_the_way)
            .collect()
    }

    /// The members under the new primary, each with the data that it reports now.
    fn members(&self, view: &View<'_>, promotion: &Promotion) -> Membership {
        let to = promotion.to.node;
        let mut members = Membership {
            in_sync: promotion.in_sync.clone(),
            syncing: promotion.syncing.clone(),
            bounds: view.assignment.bounds.clone(),
            ..Membership::default()
        };
        let replicas = promotion.in_sync.union(&promotion.syncing).copied();
        let (readers, others): (Vec<NodeId>, Vec<NodeId>) = replicas
            .filter(|node| *node != to)
            .partition(|node| super::replicas::is_reader(view, *node));
        // A planned change must not stop the writes. Readers that stay for now are removed once
        // writes can do without them.
        if self.cause.is_failover() || others.len() >= super::serving::acks_needed(view) {
            readers.into_iter().for_each(|node| members.remove(node));
        }
        let chosen = promotion.considered.iter().find(|row| row.node == to);
        let chosen = chosen.map_or(&Position::Unknown, |row| &row.position);
        for node in &members.in_sync | &members.syncing {
            let logged = view
                .assignment
                .identities
                .get(&node)
                .map(|logged| logged.data);
            let identity = match view.data(node).zip(view.status(node)) {
                // Its position is from the fence, and it may have restarted since.
                _ if promotion.completeness == Completeness::Equal && node == self.primary.node => {
                    logged.map(DataIdentity::from)
                }
                Some((data, _)) if members.in_sync.contains(&node) => Some(data.into()),
                Some((data, status)) => {
                    Some(DataIdentity::joining(data, &status.report.position, chosen))
                }
                None => logged.map(DataIdentity::from),
            };
            members
                .identities
                .extend(identity.map(|identity| (node, identity)));
        }
        if promotion.completeness.ground() == Ground::Permission {
            members.bounds = given_up(view);
        }
        // The new primary waits for this many from its first write on.
        let replicas = count(members.in_sync.union(&members.syncing)).saturating_sub(1);
        members.acks = if self.cause == Cause::First {
            view.adopted_acks(to)
        } else if view.policy.mode.goes_on_alone() {
            view.assignment.acks.min(replicas)
        } else {
            view.assignment.acks
        };
        members
    }

    pub fn is_proposed(&self) -> bool {
        self.proposed.is_some()
    }

    /// The proposed change, if the replicated state shows it.
    pub fn seen_in_state(&self, view: &View<'_>) -> Option<Moved> {
        let (to, epoch) = (view.primary_node()?, view.assignment.epoch);
        let target = self.proposed.as_ref()?.target;
        (target == Moved { to, epoch }).then_some(target)
    }

    pub fn committed(&self, epoch: Epoch, now: Moment) -> Unconfirmed {
        let mut change = self.clone();
        change.mark(Phase::Committed, now);
        Unconfirmed {
            epoch,
            timeline: change.timeline,
            clock: (self.base, Millis(0)),
            retry_at: now,
        }
    }
}

/// The bounds after a loss was accepted. The copies that it gave up must not block the next
/// restart.
fn given_up(view: &View<'_>) -> DataBounds {
    let nodes = view.nodes().filter(|_| view.ctx.state.has_level(2));
    DataBounds(nodes.map(|node| (node, DataBound::given_up())).collect())
}

/// A node confirms a fence once the lease has run out, whatever its program does. The receipt must
/// not claim more.
fn as_witnessed(view: &View<'_>, fence: FenceProof) -> FenceProof {
    let has_outstayed = view.primary_status().is_some_and(|status| {
        status.primary_state.writes_in().is_none()
            && status.report.facts.program == Some(ProgramLease::Kept)
    });
    let is_confirmation = matches!(fence, FenceProof::Confirmed | FenceProof::Exited);
    if view.policy.stateless && has_outstayed && is_confirmation {
        FenceProof::LeaseRanOut
    } else {
        fence
    }
}

/// A committed change of primary whose receipt has no confirmation yet.
#[derive(Debug, Clone)]
pub(crate) struct Unconfirmed {
    epoch: Epoch,
    timeline: Timeline,
    /// A moment of this leader's clock, and the same moment as an offset in the receipt's timeline.
    clock: (Moment, Millis),
    retry_at: Moment,
}

impl Unconfirmed {
    /// Takes over a receipt that an earlier leader left open. The wall clock gives the time since
    /// then.
    pub fn inherit(view: &View<'_>) -> Option<Self> {
        let receipt = open_receipt(view)?;
        let timeline = receipt.account.timeline.clone();
        let proposed = timeline.values().max().copied().unwrap_or_default();
        let since = Millis(view.ctx.wall.0.saturating_sub(receipt.stamp.0));
        Some(Self {
            epoch: receipt.epoch,
            timeline,
            clock: (view.now, proposed.plus(since)),
            retry_at: view.now,
        })
    }

    /// Completes the receipt once the new primary says that it serves. Returns whether the wait is
    /// over.
    ///
    /// The anti-flap window starts only with a confirmed receipt. So the leader retries until the
    /// state has the confirmation.
    pub fn complete(&mut self, view: &View<'_>, effects: &mut Effects) -> bool {
        if view.assignment.epoch != self.epoch {
            return view.assignment.epoch > self.epoch;
        }
        if open_receipt(view).is_none() {
            return true;
        }
        if view.is_confirmed() && view.now >= self.retry_at {
            let (moment, place) = self.clock;
            let confirmed = place.plus(view.now.since(moment));
            self.timeline.entry(Phase::Confirmed).or_insert(confirmed);
            self.retry_at = view.now.after(RETRY_AFTER);
            let command = Command::CompleteReceipt {
                service: view.name.clone(),
                epoch: self.epoch,
                timeline: self.timeline.clone(),
            };
            effects.propose(Proposal::Receipt(view.name.clone()), command);
        }
        false
    }
}

/// The receipt of the current primary, if it has no confirmation.
pub(super) fn open_receipt<'a>(view: &View<'a>) -> Option<&'a Receipt> {
    let receipt = view.ctx.state.receipt(view.name, view.assignment.epoch)?;
    (!receipt.account.timeline.contains_key(&Phase::Confirmed)).then_some(receipt)
}
