//! What the leader does between the proposal of a promotion and the successor's first writes.

use super::controller::{granted, idle, is_primary, serving};
use super::scene::{Scene, exited, strict};
use crate::failover::world::{Setup, service};
use tenure_core::failover::controller::{ControllerInput, ControllerOutput};
use tenure_core::failover::decision::{Activity, Blocker, Notice};
use tenure_core::failover::{DesiredRole, InstanceStatus, Presence};
use tenure_core::records::{Cause, Mode, Policy};
use tenure_core::state::{Command, Outcome, Reject, RejectCode};
use tenure_core::values::Millis;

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
    all.rfind(|(_, command)| matches!(command, Command::Promote { .. }))
        .expect("a promotion")
        .clone()
}

/// Reports an outcome of the latest promotion, or of the latest entry that voids it.
fn conclude(scene: &mut Scene, outcome: Option<Outcome>) -> Vec<ControllerOutput> {
    let is_wanted = |command: &Command| {
        matches!(
            command,
            Command::Promote { .. } | Command::VoidProposals { .. }
        )
    };
    let mut proposed = scene.bench.proposed.iter();
    let &(proposal, _) = proposed
        .rfind(|(_, command)| is_wanted(command))
        .expect("a proposal");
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

/// The entry that voids a promotion is rejected if that promotion has come first.
#[test]
fn only_the_rejection_of_the_promotion_itself_ends_a_failover() {
    for is_outcome_lost in [false, true] {
        let mut scene = proposed();
        if is_outcome_lost {
            conclude(&mut scene, None);
            scene.run(20);
        }
        let rejected = Outcome::Rejected(Reject::new(RejectCode::Changed, &service()));
        let out = conclude(&mut scene, Some(rejected));
        let is_blocked = out
            .iter()
            .any(|output| matches!(output, ControllerOutput::Note(Notice::Blocked { .. })));
        assert_eq!(is_blocked, !is_outcome_lost);
    }
}

#[test]
fn the_entry_that_voids_a_promotion_is_repeated_until_the_state_shows_it() {
    let mut scene = proposed();
    for attempts in 1..=3 {
        conclude(&mut scene, None);
        scene.run(1_000);
        let proposed = scene.bench.proposed.iter();
        let voiding =
            proposed.filter(|(_, command)| matches!(command, Command::VoidProposals { .. }));
        assert_eq!(voiding.count(), attempts);
    }
    assert_eq!(scene.bench.promotions(), [2]);
}

/// Nothing but the moment of its proposal vouches for the choice of a first primary.
#[test]
fn a_void_promotion_without_a_survey_is_not_proposed_again() {
    let mut scene = Scene::elected(&strict().unassigned());
    scene.says(1, super::controller::unused());
    scene.ask(
        tenure_core::failover::controller::OperatorRequest::Failover {
            service: service(),
            to: Some(crate::fixture::id(1)),
            accept_loss: false,
            fenced: false,
            reason: tenure_core::values::Note::default(),
        },
    );
    scene.bench.commit(Command::VoidProposals {
        service: service(),
        expected: scene.bench.state.assignment().modified,
    });
    scene.bench.tell(ControllerInput::Applied);
    assert_eq!(scene.bench.promotions(), [1]);
    assert!(scene.after(0).is_err(), "{:?}", scene.after(0));
}

fn restarted() -> InstanceStatus {
    InstanceStatus {
        data: Some(crate::fixture::OTHER_DATA),
        presence: Presence::Exited,
        ..idle()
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
        let Err(Blocker::Unguarded { blocker }) = scene.after(0) else {
            panic!("{:?}", scene.after(0));
        };
        let Blocker::AntiFlap { left, .. } = *blocker else {
            panic!("{blocker:?}");
        };
        left.0
    };
    assert_eq!(left_after(200) - left_after(500), 500);
}

/// The primary stays the same here, so only the epoch shows that the promotion was committed.
#[test]
fn a_restarted_primary_gets_its_new_epoch_soon_although_the_outcome_is_lost() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.pause();
    scene.says(1, restarted());
    scene.answer(0);
    let (_, command) = latest_promotion(&scene);
    scene.bench.commit(command);
    scene.run(500);
    assert!(matches!(
        scene.says(1, restarted()).wanted,
        DesiredRole::Primary { .. }
    ));
}

/// The promotion may still be committed, so the leader must not decide anew.
#[test]
fn no_timeout_ends_a_promotion_without_an_outcome() {
    let mut scene = proposed();
    scene.run(60_000);
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [2]);
}
