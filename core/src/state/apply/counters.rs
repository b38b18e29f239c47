//! The next epoch and the next incarnation. Both must stay within the numbers of the current era.

use crate::records::{Assignment, NodeRecord, Subject};
use crate::state::change::Change;
use crate::state::{Detail, Reject, RejectCode};
use crate::values::{Epoch, Incarnation};

/// The epoch of a service's next primary.
pub(super) fn next_epoch(change: &Change<'_>, now: &Assignment) -> Result<Epoch, Reject> {
    let epoch = change.state.epoch_after(now);
    within_era(change, Subject::Assignment(now.service.clone()), epoch.0).map(|()| epoch)
}

/// The incarnation of a node that joins again.
pub(super) fn next_incarnation(
    change: &Change<'_>,
    node: &NodeRecord,
) -> Result<Incarnation, Reject> {
    let incarnation = change.state.era().incarnation_after(node.incarnation);
    within_era(change, Subject::from(&node.name), incarnation.0).map(|()| incarnation)
}

/// Promise 1: a restore continues at the floor of the next era. A counter that had passed that
/// floor would then fall.
fn within_era(change: &Change<'_>, subject: Subject, number: u64) -> Result<(), Reject> {
    let ceiling = change.state.era().ceiling();
    if number < ceiling {
        return Ok(());
    }
    let reject = Reject::new(RejectCode::LimitReached, subject);
    Err(reject
        .values(ceiling.saturating_sub(1), number)
        .detail(Detail::EraFull))
}
