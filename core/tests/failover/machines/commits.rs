//! What the leader does between the proposal of a promotion and the successor's first writes.

use super::controller::{granted, idle, is_primary, serving};
use super::scene::{Scene, exited, strict};
use crate::failover::world::{Setup, service};
use tenure_core::{
    Cause, Command, DesiredRole, InstanceStatus, LossPolicy, Millis, Outcome, Policy, Presence,
    Reject, RejectCode,
    controller::{Blocker, ControllerInput, ControllerOutput},
    decision::{Activity, Notice},
};

/// n1 has exited, and the leader has proposed n2.
fn proposed() -> Scene {
    let mut setup = strict();
    if let Policy::Primary(policy) = &mut setup.services[0].1 {
        policy.anti_flap_ms = Millis(60_000);
    }
    let mut scene = Scene::steady(&setup);
    scene.settle();
    scene.says(1, exited());
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [2]);
    scene
}

fn latest_promotion(scene: &Scene) -> (u64, Command) {
    let mut all = scene.bench.proposed.iter();
    all.rfind(|(_, it)| matches!(it, Command::Promote { .. }))
        .expect("a promotion")
        .clone()
}

fn conclude(scene: &mut Scene, outcome: Option<Outcome>) -> Vec<ControllerOutput> {
    let (proposal, _) = latest_promotion(scene);
    scene
        .bench
        .tell(ControllerInput::Outcome { proposal, outcome })
}

#[test]
fn the_successor_gets_its_grant_as_soon_as_the_promotion_is_applied() {
    let mut scene = proposed();
    let (proposal, command) = latest_promotion(&scene);
    let before = scene.bench.state.clone();
    let outcome = Some(scene.bench.state.commit(command));
    // The outcome overtakes the state.
    let after = std::mem::replace(&mut scene.bench.state, before);
    scene
        .bench
        .tell(ControllerInput::Outcome { proposal, outcome });
    scene.bench.state = after;
    let out = scene.bench.tell(ControllerInput::Applied);
    assert!(is_primary(&granted(&out, 2).expect("a grant")));
}

#[test]
fn only_a_repeated_promotion_may_have_failed_over_its_own_epoch() {
    for (is_repeated, code, is_blocked) in [
        (false, RejectCode::WrongEpoch, true),
        (true, RejectCode::WrongEpoch, false),
        (true, RejectCode::NodeIsHeard, true),
    ] {
        let mut scene = proposed();
        if is_repeated {
            conclude(&mut scene, None);
            scene.run(20);
            assert_eq!(scene.bench.promotions(), [2, 2]);
        }
        let out = conclude(
            &mut scene,
            Some(Outcome::Rejected(Reject::new(code, &service()))),
        );
        let blocked = out
            .iter()
            .any(|it| matches!(it, ControllerOutput::Note(Notice::Blocked { .. })));
        assert_eq!(blocked, is_blocked, "{is_repeated} {code:?}");
    }
}

/// n2 has just confirmed its promotion, but still reports an old write that hangs.
fn promoted_with_a_stall() -> Scene {
    let mut scene = proposed();
    scene.settle();
    scene.says(
        2,
        InstanceStatus {
            stalled: Millis(5_000),
            ..serving(2)
        },
    );
    scene
}

#[test]
fn a_stall_counts_from_the_promotion() {
    let mut scene = promoted_with_a_stall();
    scene.run(1_999);
    let is_due = Ok(Activity::FailoverDue {
        cause: Cause::Stuck,
    });
    assert!(scene.after(0).is_err(), "{:?}", scene.after(0));
    assert_eq!(scene.after(1), is_due);
}

/// The wall clock of the bench stands still.
#[test]
fn the_anti_flap_window_shrinks_without_the_wall_clock() {
    let mut scene = promoted_with_a_stall();
    scene.settle();
    scene.bench.wall = scene
        .bench
        .state
        .state
        .receipts(&service())
        .last()
        .unwrap()
        .stamp;
    let mut left_after = |span| {
        scene.run(span);
        let Err(Blocker::AntiFlap { left, .. }) = scene.after(0) else {
            panic!("{:?}", scene.after(0));
        };
        left.0
    };
    assert_eq!(left_after(2_000) - left_after(1_000), 1_000);
}

/// The primary stays the same here, so only the epoch shows that the promotion was committed.
#[test]
fn a_restarted_primary_gets_its_new_epoch_soon_although_the_outcome_is_lost() {
    let mut scene = Scene::steady(&Setup::new(1, LossPolicy::Available));
    scene.pause();
    let restarted = InstanceStatus {
        data_intact: false,
        presence: Presence::Exited,
        ..idle()
    };
    scene.says(1, restarted.clone());
    let (_, command) = latest_promotion(&scene);
    scene.bench.commit(command);
    scene.run(500);
    assert!(matches!(
        scene.says(1, restarted).wanted,
        DesiredRole::Primary { .. }
    ));
}

/// The promotion may still be committed, so the leader must not decide anew.
#[test]
fn a_promotion_without_an_outcome_is_awaited_for_longer_than_a_retry() {
    let mut scene = proposed();
    scene.run(600);
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [2]);
}
