//! Chooses the next primary among the candidates, by the rules that apply at this moment.

use super::{View, candidates, flapping};
use crate::LossPolicy;
use crate::decision::{Blocker, ProofGap};
use crate::planner::failover::{FailoverDecision, FailoverInput, choose};

/// Falls back on an [interim primary](super::replicas) if only that keeps the service from being
/// blocked.
pub(super) fn choose_or_interim(
    view: &View<'_>,
    input: &FailoverInput<'_>,
) -> Result<FailoverDecision, Blocker> {
    let decision = choose(input);
    let Err(Blocker::NotProven {
        gap: ProofGap::AheadButUnfit { .. },
        ..
    }) = &decision
    else {
        return decision;
    };
    if input.only.is_some() {
        return decision;
    }
    choose(&candidates::with_interim(view, input.clone())).or(decision)
}

/// Chooses without an operator. In a storm, only a candidate that is proven complete takes over.
/// Within the anti-flap window, the candidate must have all that the old primary has reported.
pub(super) fn choose_automatically(
    view: &View<'_>,
    mut input: FailoverInput<'_>,
) -> Result<FailoverDecision, Blocker> {
    input.lossless |= view.is_storm();
    if input.policy.loss != LossPolicy::Never && flapping::anti_flap(view).is_err() {
        input.policy.loss = LossPolicy::Bounded(0);
    }
    let mut decision = choose_or_interim(view, &input);
    if let Err(Blocker::NotProven { loss, storm, .. }) = &mut decision {
        *storm = input.lossless || *loss != view.policy.loss;
        *loss = view.policy.loss;
    }
    decision
}
