//! The waiting times that keep a role from moving again and again.

use super::View;
use crate::failover::controller::times::{CRASH_PAUSE_MAX, CRASHES_COUNT_FOR, FIRST_FLAP_PAUSE};
use crate::failover::decision::Blocker;
use crate::records::{Cause, Phase};
use crate::values::count;
use crate::values::{Epoch, Millis, NodeId, Timestamp};

/// From this many crashes on, the starts of a program are a second apart. Each further crash
/// doubles that.
const CRASHES_IN_A_LOOP: u32 = 5;

/// Spaces the automatic failovers of a series, so that a failure which follows the load does not
/// move the role at full speed. The pause grows to `anti_flap` at most. A series ends with an
/// operator's review, or with twice that time of calm.
pub(super) fn anti_flap(view: &View<'_>) -> Result<(), Blocker> {
    let receipts = view.ctx.state.receipts(view.name).rev();
    let failovers = receipts.filter(|receipt| receipt.account.is_failover());
    let unreviewed = Vec::from_iter(failovers.take_while(|receipt| !receipt.reviewed));
    // A successor that never served is replaced at once.
    let Some(latest) = (unreviewed.first())
        .filter(|receipt| receipt.account.timeline.contains_key(&Phase::Confirmed))
    else {
        return Ok(());
    };
    let longest = view.policy.anti_flap_ms;
    let earlier = unreviewed.array_windows().take_while(|[later, earlier]| {
        later.stamp.0.abs_diff(earlier.stamp.0) < longest.plus(longest).0
    });
    let pause = doubled(FIRST_FLAP_PAUSE, count(earlier)).min(longest);
    match window_left(view, latest.stamp, pause) {
        Millis(0) => Ok(()),
        left => Err(Blocker::AntiFlap {
            service: view.name.clone(),
            epoch: latest.epoch,
            left,
        }),
    }
}

fn doubled(pause: Millis, times: u32) -> Millis {
    Millis(2_u64.saturating_pow(times).saturating_mul(pause.0))
}

/// Spaces the starts of a program that keeps failing. The pause counts from the latest start, so a
/// program that has worked for a while is replaced at once. A handover or an operator's
/// acknowledgement ends the series.
pub(super) fn crash_loop(view: &View<'_>) -> Result<(), Blocker> {
    let is_program = view
        .primary_node()
        .and_then(|node| view.instance(node))
        .is_some_and(|instance| instance.report.facts.program.is_some());
    if !view.policy.stateless || !is_program {
        return Ok(());
    }
    let series = view
        .ctx
        .state
        .receipts(view.name)
        .rev()
        .take_while(|receipt| {
            receipt.account.cause == Cause::Exited
                && !receipt.reviewed
                && window_left(view, receipt.stamp, CRASHES_COUNT_FOR) > Millis(0)
        });
    let stamps = Vec::from_iter(series.map(|receipt| receipt.stamp));
    let crashes = count(stamps.iter()).saturating_add(1);
    let (Some(latest), Some(doublings)) = (stamps.first(), crashes.checked_sub(CRASHES_IN_A_LOOP))
    else {
        return Ok(());
    };
    let pause = doubled(FIRST_FLAP_PAUSE, doublings).min(CRASH_PAUSE_MAX);
    match window_left(view, *latest, pause) {
        Millis(0) => Ok(()),
        _ => Err(Blocker::CrashLoop {
            service: view.name.clone(),
            crashes,
            pause,
        }),
    }
}

/// The latest epoch in which a node has failed as primary, if that was a short while ago. Among
/// equals, the node that failed longest ago comes first, so a program that is broken on two
/// machines reaches the third.
pub(super) fn failed_in(view: &View<'_>, node: NodeId) -> Option<Epoch> {
    if view.policy.stateless && view.primary_node() == Some(node) {
        return Some(view.assignment.epoch);
    }
    let window = CRASHES_COUNT_FOR.max(view.policy.anti_flap_ms);
    let mut receipts = view.ctx.state.receipts(view.name).rev();
    let failure = receipts.find(|receipt| {
        receipt.account.is_failover()
            && !receipt.reviewed
            && receipt.from.is_some_and(|from| from.node == node)
    })?;
    let is_recent = window_left(view, failure.stamp, window) > Millis(0);
    is_recent.then(|| Epoch(failure.epoch.0.saturating_sub(1)))
}

/// The rest of a window that began at `stamp`.
///
/// Promise 12: a stamp that lies more than a window ahead comes from a wrong clock, and must not
/// hold a failover back for as long as that clock was wrong.
fn window_left(view: &View<'_>, stamp: Timestamp, window: Millis) -> Millis {
    let (window, now) = (window.0, view.ctx.wall.0);
    if stamp.0.abs_diff(now) >= window {
        return Millis(0);
    }
    // Every receipt is at least as old as the present epoch, however far the wall clock has gone
    // back since.
    let seen = view.cluster.epochs_seen.get(view.name);
    let seen = seen.filter(|(epoch, _)| *epoch == view.assignment.epoch);
    let passed = seen.map_or(0, |(_, at)| view.now.since(*at).0);
    Millis(window.saturating_sub(passed.max(now.saturating_sub(stamp.0))))
}
