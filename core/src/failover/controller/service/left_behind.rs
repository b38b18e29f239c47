//! What a change of primary would lose beside the replicated data. A planned change needs consent
//! for it, and every receipt names it.

use super::View;
use crate::failover::decision::Blocker;
use crate::records::{Discard, LeftBehind};
use crate::values::{NodeId, Note};

/// An instance's own list. One that has stopped or is silent keeps the list that the log has.
pub(crate) fn of_instance(view: &View<'_>, node: NodeId) -> LeftBehind {
    let heard = view.status(node).map(|status| &status.report);
    let logged = view.instance(node).map(|instance| &instance.report);
    let report = heard.filter(|report| report.is_in_role()).or(logged);
    let list = report.and_then(|report| report.facts.left_behind.clone());
    list.unwrap_or_default()
}

/// What is lost if the instance on `to` is the next primary.
pub(crate) fn of_move(view: &View<'_>, to: NodeId) -> LeftBehind {
    let Some(from) = view.primary_node() else {
        return LeftBehind::new();
    };
    let mut lost = of_instance(view, from);
    if to == from {
        lost.retain(|kind, _| !kind.survives_restart());
        return lost;
    }
    for (kind, what) in of_instance(view, to) {
        lost.entry(kind)
            .and_modify(|first| *first = Note::truncated(&format!("{first}; {what}")))
            .or_insert(what);
    }
    lost
}

/// Fails unless the operator or the policy accepts each loss of a move to `to`.
pub(super) fn check(view: &View<'_>, to: NodeId, discard: Discard) -> Result<(), Blocker> {
    let mut lost = of_move(view, to);
    lost.retain(|kind, _| !discard.has(*kind) && !view.policy.discards(*kind));
    if lost.is_empty() {
        return Ok(());
    }
    Err(Blocker::WouldLose {
        service: view.name.clone(),
        lost,
        accepted: discard,
    })
}
