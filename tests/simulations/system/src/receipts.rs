//! The receipts that the log has committed, and the losses that they excuse.
//!
//! The stores report every acknowledged write that a new primary lacks. Such a loss breaks promise
//! 3, unless a receipt since that write admits it, and the policy under which that receipt was
//! committed allows it. The policy that is in force when the loss shows does not count, because the
//! operator may have changed it since.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::records::{Completeness, Mode, Phase, Policy, Receipt};
use tenure_core::state::State;
use tenure_core::values::{Epoch, Millis, Note, Revision};

use crate::deployment::LostWrite;
use crate::nodes;
use crate::servers::Probe;

/// A promotion counts as late if the log has taken this long to commit it.
const LATE: Millis = Millis(1_000);

/// One change of primary.
struct Committed {
    receipt: Arc<Receipt>,
    /// The policy before and after the step that committed it. One step may apply several entries.
    policies: [Mode; 2],
    /// The reason that the operator has given, if any.
    reason: Note,
}

impl Committed {
    fn excuses(&self, lost: &LostWrite) -> bool {
        let account = &self.receipt.account;
        let allows = |mode: &Mode| match account.completeness {
            Completeness::Unknown => mode.permission().allows(None),
            // The bound counts from the old primary's last report. An offset is a number of writes.
            Completeness::Bounded { lacks } if mode.permission().allows(Some(lacks)) => {
                let reported = account.old_primary.offset().unwrap_or_default();
                lost.inherited as u64 + lacks >= reported
            }
            // It may lack only what the restarts have lost.
            Completeness::BestSurvivor { .. } => !lost.had_survived,
            Completeness::First
            | Completeness::Equal
            | Completeness::Proven { .. }
            | Completeness::Bounded { .. }
            | Completeness::Stateless
            | Completeness::Kept => false,
        };
        self.policies.iter().any(allows)
    }
}

/// What the most advanced server has shown of the nodes' service.
#[derive(Default)]
pub struct Receipts {
    revision: Revision,
    policy: Option<Mode>,
    committed: BTreeMap<Epoch, Committed>,
}

impl Receipts {
    /// Observes all servers.
    pub fn look(&mut self, probes: &[Probe]) {
        for probe in probes {
            probe.read(|state| self.note(state));
        }
    }

    fn note(&mut self, state: &State) {
        if state.revision() <= self.revision {
            return;
        }
        self.revision = state.revision();
        let name = nodes::service();
        let policy = state.services().get(&name).map(|service| service.policy);
        let (Some(Policy::Primary(policy)), Some(assignment)) = (policy, state.assignment(&name))
        else {
            return;
        };
        let before = self.policy.replace(policy.mode).unwrap_or(policy.mode);
        let Some(receipt) = state.receipt(&name, assignment.epoch) else {
            return;
        };
        let committed = self.committed.entry(receipt.epoch);
        let committed = committed.or_insert_with(|| Committed {
            receipt: receipt.clone(),
            policies: [before, policy.mode],
            reason: assignment.reason.clone(),
        });
        // The timeline is completed later.
        committed.receipt = receipt.clone();
    }

    /// Checks that a loss is excused.
    ///
    /// # Errors
    /// The loss, and what the receipts claim.
    pub fn excuse(&self, lost: &LostWrite) -> Result<(), String> {
        let since = self
            .committed
            .range(..=lost.by)
            .map(|(_, committed)| committed);
        let since = since.filter(|committed| committed.receipt.epoch > lost.write.epoch);
        if since.clone().any(|committed| committed.excuses(lost)) {
            return Ok(());
        }
        let claims = since.map(|committed| {
            let account = &committed.receipt.account;
            (account.cause, &account.completeness, committed.policies)
        });
        let claims = Vec::from_iter(claims);
        Err(format!("{lost}, although the receipts say {claims:?}"))
    }

    /// Checks that the log has committed none of the switchovers with these reasons.
    ///
    /// # Errors
    /// The switchover that has taken effect.
    pub fn check_refused(&self, reasons: &[Note]) -> Result<(), String> {
        let mut all = self.committed.iter();
        match all.find(|(_, committed)| reasons.contains(&committed.reason)) {
            Some((epoch, Committed { reason, .. })) => Err(format!(
                "{reason} was reported to have no effect, but has begun {epoch:?}"
            )),
            None => Ok(()),
        }
    }

    /// The number of promotions that have waited long for the log.
    pub fn late(&self) -> u64 {
        let is_late = |committed: &&Committed| {
            let at = |phase| committed.receipt.account.timeline.get(&phase);
            let times = at(Phase::Surveyed).zip(at(Phase::Committed));
            times.is_some_and(|(surveyed, committed)| *committed >= surveyed.plus(LATE))
        };
        self.committed.values().filter(is_late).count() as u64
    }
}
