//! Decides what happens to the data of an instance that is to follow a primary.
//!
//! A former primary may return with writes that its successor lacks, and a replica may have been
//! restored or written to. Following the primary destroys those writes. So every driver asks
//! [`decide`] before it attaches an instance, and that keeps promise 11: **data that the primary
//! covers are overwritten, data that have forked from the service's own history are set aside
//! first, and all other data need an operator.**
//!
//! | Stage | The driver says | The machine answers |
//! |---|---|---|
//! | 1. Is the goal current? | [`GoalAge`] | wait, if the primary has gone on to a later epoch |
//! | 2. Compare | [`OwnData`] | data that are empty or covered need nothing more, and foreign data block |
//! | 3. Set aside | [`SetAside`] | other data must be examined and saved first |
//! | 4. Block or replace | `on_diverged`, [`RejoinMethod`], [`Acknowledging`] | block, ask to leave the members, or go on with a [`RejoinPermission`] |
//! | 5. Verify | [`OwnData::BadCopy`] | a replacement that is unfinished or wrong is made again, as a copy |
//! | 6. Report | that the instance follows | [`PendingRejoin`] has the result for the receipt |
//!
//! The machine is pure and has no memory. The driver derives the evidence from each reading and its
//! journal, so a rejoin goes on from wherever a crash has left it.
//!
//! A driver's steps that attach an instance or replace its data each contain a [`RejoinPermit`].
//! Only [`RejoinPermission::plan`] makes one, and it also gives the step its kind. So a driver can
//! neither plan such a step without the machine, nor keep it out of the journal.

mod evidence;
mod permit;
mod report;
mod saved;
#[cfg(test)]
mod tests;
mod wording;

use tenure_core::failover::store::Intent;
use tenure_core::records::Rejoin;

pub use evidence::{
    Acknowledging, Coverage, GoalAge, OwnData, RejoinEvidence, RejoinMethod, SavedWrites, SetAside,
};
pub use permit::{RejoinPermission, RejoinPermit};
pub use report::PendingRejoin;
pub use saved::{SAVED_BYTES_MAX, prune_saved, saved_name};
pub use wording::{COPY, RESEED, needs_operator};

use super::settings::OnDiverged;
use permit::Comparison;

/// What a driver does next with an instance that is to follow a primary.
#[derive(Debug, PartialEq, Eq)]
pub enum RejoinDecision {
    /// Leave the data alone, for this reason, and ask again later.
    Wait(String),
    /// Only an operator can help. The text says how.
    Block(String),
    /// Read the writes that may exist only here, and save them. With `on_diverged = "block"` the
    /// instance keeps them, so they need only be counted.
    SetAside,
    /// Ask the leader to take the instance out of the members, because it needs a copy.
    AskToLeave,
    /// Attach the instance. The primary has all that this can overwrite.
    Attach(RejoinPermission),
    /// Do the driver's [`RejoinMethod::Rewind`].
    Rewind(RejoinPermission),
    /// Replace all data with a copy of the primary.
    Copy(RejoinPermission),
}

/// Chooses what happens next. The same evidence always gives the same decision.
#[must_use]
pub fn decide(evidence: &RejoinEvidence<'_>) -> RejoinDecision {
    // An agent that is cut off from the servers keeps an old goal, and a later primary at the same
    // endpoint may have started empty. This instance would then have the last copy of the data,
    // which neither the agent nor an operator should replace.
    if evidence.goal == GoalAge::Outdated && !evidence.is_simply_behind() {
        return RejoinDecision::Wait(wording::outdated(evidence));
    }
    if evidence.is_ordered {
        let result = Comparison::new(Rejoin::NotCompared, wording::copied(wording::ORDERED));
        // The operator knows of the loss. But the receipt of a former primary waits for this
        // answer.
        let result = evidence.was_primary.then_some(result);
        return permit(evidence, &RejoinMethod::copy(wording::ORDERED), result);
    }
    match &evidence.data {
        OwnData::LostByPrimary { finding } => RejoinDecision::Block(finding.clone()),
        OwnData::Foreign { why } => {
            RejoinDecision::Block(needs_operator(&wording::foreign(evidence, why)))
        }
        // An empty instance has nothing that an operator could want to inspect.
        OwnData::Empty => {
            let result = Comparison::new(Rejoin::Behind, wording::NO_DATA);
            permit(evidence, &evidence.method, Some(result))
        }
        OwnData::Covered(coverage) => {
            let result = wording::covered(*coverage, &evidence.method);
            with_covered_data(evidence, &evidence.method, Some(result))
        }
        // What it had before was covered or kept when the first attempt began, and that attempt has
        // noted the result.
        OwnData::BadCopy { why } => with_covered_data(evidence, &RejoinMethod::copy(why), None),
        OwnData::Extra { lacks_writes, .. } if evidence.set_aside == SetAside::Harmless => {
            let rejoin = match lacks_writes {
                true => Rejoin::Behind,
                false => Rejoin::Identical,
            };
            let result = Comparison::new(rejoin, wording::HARMLESS);
            with_covered_data(evidence, &evidence.method, Some(result))
        }
        OwnData::Extra {
            writes,
            lacks_writes,
        } => {
            let rejoin = match lacks_writes {
                true => Rejoin::Diverged,
                false => Rejoin::Ahead,
            };
            let method = match &evidence.method {
                RejoinMethod::Rewind { .. } => evidence.method.clone(),
                RejoinMethod::Attach | RejoinMethod::Copy { .. } => {
                    RejoinMethod::copy(wording::HAS_EXTRA)
                }
            };
            with_own_data(evidence, &method, rejoin, &wording::extra(evidence, writes))
        }
        // Without a fork there is no point to rewind to.
        OwnData::NotCompared { why } => {
            let finding = wording::not_compared(evidence, why);
            with_own_data(
                evidence,
                &RejoinMethod::copy(why),
                Rejoin::NotCompared,
                &finding,
            )
        }
    }
}

/// Nothing would be lost. But an operator who has chosen `block` wants to decide on every copy.
fn with_covered_data(
    evidence: &RejoinEvidence<'_>,
    method: &RejoinMethod,
    result: Option<Comparison>,
) -> RejoinDecision {
    match (method, evidence.on_diverged) {
        (RejoinMethod::Copy { why }, OnDiverged::Block) => {
            RejoinDecision::Block(wording::blocked(&wording::needs_copy(why)))
        }
        (_, _) => permit(evidence, method, result),
    }
}

/// The instance has, or may have, the only copy of some writes. `finding` says so.
fn with_own_data(
    evidence: &RejoinEvidence<'_>,
    method: &RejoinMethod,
    rejoin: Rejoin,
    finding: &str,
) -> RejoinDecision {
    let kept = match (&evidence.set_aside, evidence.on_diverged) {
        (SetAside::Due, _) | (SetAside::Counted, OnDiverged::SaveAndResync) => {
            return RejoinDecision::SetAside;
        }
        (SetAside::Impossible { why }, _) => {
            return RejoinDecision::Block(needs_operator(&format!("{finding}, and {why}")));
        }
        (_, OnDiverged::Block) => return RejoinDecision::Block(wording::blocked(finding)),
        (SetAside::Harmless, _) => wording::NOTHING_TO_SAVE.to_owned(),
        (SetAside::Saved(saved), _) => wording::saved(saved, rejoin),
        (SetAside::ByReplacement { place, saved }, _) => {
            wording::kept(place, saved.as_ref(), &evidence.data)
        }
    };
    permit(evidence, method, Some(Comparison::new(rejoin, kept)))
}

/// The data may go. This decides whether they may go now.
fn permit(
    evidence: &RejoinEvidence<'_>,
    method: &RejoinMethod,
    result: Option<Comparison>,
) -> RejoinDecision {
    if let Some(error) = &evidence.failed_copy {
        return RejoinDecision::Wait(wording::failed(error));
    }
    let intent = |what: &str, why: &str| Intent {
        what: what.to_owned(),
        why: format!("{why} (epoch {:#})", evidence.epoch),
        detail: String::new(),
    };
    let permission = |intent| RejoinPermission::new(intent, result, evidence.was_primary);
    match (method, evidence.acknowledging) {
        (RejoinMethod::Attach, _) => RejoinDecision::Attach(permission(None)),
        (RejoinMethod::Rewind { what, why }, _) => {
            RejoinDecision::Rewind(permission(Some(intent(what, why))))
        }
        (RejoinMethod::Copy { why }, Acknowledging::NotNeeded) => {
            RejoinDecision::Copy(permission(Some(intent(COPY, why))))
        }
        (RejoinMethod::Copy { .. }, Acknowledging::MayBeNeeded) => RejoinDecision::AskToLeave,
        (RejoinMethod::Copy { why }, Acknowledging::AskedToLeave) => {
            RejoinDecision::Wait(wording::leaving(why))
        }
    }
}
