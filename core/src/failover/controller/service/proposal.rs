//! A proposal that changes the assignment, for as long as the log may still commit it.
//!
//! Raft can commit a proposal at any later time, for example when the servers' disks stall while
//! their heartbeats succeed, so no timeout ends it. Such a proposal, `Promote` or `SetMembers`, is
//! conditional on the assignment's revision, and stays open until the state shows another revision
//! or the log rejects it. Until then, the leader must keep its evidence true: the old primary stays
//! fenced, and a member that is to be dropped stays detached.
//!
//! If the outcome is unknown, the leader proposes [`Command::VoidProposals`]. Whichever of the two
//! entries comes first changes the revision, and the state shows which it was.

use super::View;
use crate::failover::controller::TICK;
use crate::failover::controller::effects::{Effects, Proposal};
use crate::state::{Command, Outcome, Reject};
use crate::values::{Moment, Revision};

#[derive(Debug, Clone)]
pub(crate) struct OpenProposal {
    /// The revision of the assignment on which the command is conditional.
    expected: Revision,
    /// The number and the time of the latest proposal: the command, or the entry that voids it.
    number: u64,
    proposed_at: Moment,
    progress: Progress,
}

#[derive(Debug, Clone)]
enum Progress {
    Proposed,
    /// The outcome is unknown, so an entry must void the command.
    Unknown,
    /// That entry is proposed.
    Voiding,
    Rejected(Box<Reject>),
}

/// Whether a proposal can still take effect.
#[derive(Debug, Clone)]
pub(crate) enum Fate {
    /// It can.
    Open,
    /// The assignment has changed, either by this proposal or by an entry that has voided it.
    Settled,
    /// The log has rejected it.
    Rejected(Box<Reject>),
}

impl OpenProposal {
    /// Proposes a command that is conditional on the present revision of the assignment.
    pub fn propose(view: &View<'_>, command: Command, effects: &mut Effects) -> Self {
        Self {
            expected: view.assignment.modified,
            number: effects.propose(Proposal::Service(view.name.clone()), command),
            proposed_at: view.now,
            progress: Progress::Proposed,
        }
    }

    /// Notes the outcome of the proposal with this number. None means that it is unknown.
    pub fn on_outcome(&mut self, number: u64, outcome: Option<&Outcome>) {
        if number != self.number {
            return;
        }
        match (outcome, &self.progress) {
            (None, _) => self.progress = Progress::Unknown,
            (Some(Outcome::Rejected(reject)), Progress::Proposed) => {
                self.progress = Progress::Rejected(Box::new(reject.clone()));
            }
            // The state is about to show a new revision. If the voiding entry was rejected, the
            // command itself may be the reason.
            (Some(_), _) => {}
        }
    }

    /// Says whether the proposal can still take effect, and voids it if its outcome is unknown.
    pub fn settle(&mut self, view: &View<'_>, effects: &mut Effects) -> Fate {
        if view.assignment.modified != self.expected {
            return Fate::Settled;
        }
        match &self.progress {
            Progress::Rejected(reject) => return Fate::Rejected(reject.clone()),
            Progress::Unknown => self.void(view, effects),
            Progress::Proposed | Progress::Voiding => {}
        }
        Fate::Open
    }

    fn void(&mut self, view: &View<'_>, effects: &mut Effects) {
        // Raft refuses proposals at once while its quorum is late, so the leader would spin.
        if !view.may_grant() || view.now.since(self.proposed_at) < TICK {
            return;
        }
        let command = Command::VoidProposals {
            service: view.name.clone(),
            expected: self.expected,
        };
        self.number = effects.propose(Proposal::Service(view.name.clone()), command);
        self.proposed_at = view.now;
        self.progress = Progress::Voiding;
    }
}
