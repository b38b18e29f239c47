//! Which instance takes over, when it may serve, and what the receipt says.

use super::controller::{beat, idle, member, serving};
use super::scene::{Scene, exited, following, strict, with};
use crate::failover::world::{Setup, policy, service};
use crate::fixture::{id, join, note, report};
use tenure_core::failover::controller::{ControllerInput, OperatorRequest};
use tenure_core::failover::decision::{Blocker, ProofGap};
use tenure_core::failover::{DesiredRole, Presence};
use tenure_core::records::{Health, Mode, Phase};
use tenure_core::state::Command;
use tenure_core::values::{Incarnation, Member, Millis, ServerId};

#[test]
fn only_the_loss_of_a_node_makes_the_leader_avoid_its_zone() {
    for (is_lost, successor) in [(true, 3), (false, 2)] {
        let zones = vec!["a", "a", "b"];
        let mut scene = Scene::steady(&Setup { zones, ..strict() });
        if is_lost {
            scene.statuses.remove(&1);
            scene.run(1_020);
        } else {
            scene.says(1, exited());
        }
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [successor]);
    }
}

/// Two lost nodes are a storm here. The loss of n3 and n4 counts from 1,020 ms on, for 10 s.
#[test]
fn a_failover_that_begins_in_a_storm_loses_nothing() {
    for (rejoins, exits_after, promotions) in
        [(false, 11_000, 0), (false, 11_020, 1), (true, 2_000, 1)]
    {
        let mut setup = Setup::of(1, 4, policy(Mode::ASYNCHRONOUS));
        setup.zones = vec!["a"; 4];
        setup.automation.storm_budget = 1;
        let mut scene = Scene::steady(&setup);
        scene.says(4, idle());
        scene.statuses.retain(|node, _| *node <= 2);
        if rejoins {
            // The silence of an earlier incarnation is no loss.
            scene.bench.commit(join(3, 1));
        }
        scene.run(exits_after);
        scene.says(1, exited());
        scene.run(100);
        scene.answer(0);
        assert_eq!(scene.bench.promotions().len(), promotions, "{exits_after}");
    }
}

#[test]
fn a_lossy_failover_waits_a_heartbeat_and_two_ticks_for_a_storm() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.statuses.retain(|node, _| *node == 2);
    scene.run(1_020);
    scene.answer(0);
    scene.run(139);
    assert!(scene.bench.promotions().is_empty());
    scene.run(1);
    assert_eq!(scene.bench.promotions(), [2]);
}

#[test]
fn a_pledge_that_outlasts_the_survey_excludes_the_candidate() {
    let mut scene = Scene::steady(&strict());
    scene.says(1, exited());
    scene.answer(5_000);
    scene.run(1_300);
    assert!(matches!(scene.after(0), Err(Blocker::NoCandidate { .. })));
}

#[test]
fn a_new_leader_takes_the_history_only_from_a_report_as_primary() {
    for (logged, history_is_known) in [(serving(1), true), (following(), false)] {
        let mut scene = Scene::elected(&strict());
        let logged = report(service().as_str(), member(1), None, logged.report);
        scene.bench.commit(logged);
        scene.statuses.remove(&1);
        let mut other = following();
        other.report.position = tenure_core::values::Position::at(
            tenure_core::values::HistoryId::new("h0").unwrap(),
            100,
        );
        scene.says(3, other);
        scene.run(1_160);
        scene.answer(0);
        // Either way node 3 may have writes that node 2 lacks. With the history known, it is clear
        // which one is astray.
        let Err(Blocker::NotProven { gap, .. }) = scene.after(0) else {
            panic!("promoted: {:?}", scene.bench.promotions());
        };
        let is_undecided = matches!(gap, ProofGap::NotComparable { .. });
        assert_eq!(is_undecided, !history_is_known, "{gap}");
    }
}

#[test]
fn the_timeline_begins_when_the_primary_was_last_known_to_serve() {
    for (health, detected) in [(Health::Degraded, 0), (Health::Failing, 400)] {
        let mut scene = Scene::steady(&strict());
        scene.says(1, with(serving(1), Presence::Unknown, health));
        scene.run(400);
        scene.says(1, exited());
        scene.answer(0);
        assert_eq!(scene.account().timeline[&Phase::Detected], Millis(detected));
    }
}

#[test]
fn the_receipt_is_completed_though_the_outcome_overtook_the_state() {
    let mut scene = Scene::steady(&strict());
    scene.says(1, exited());
    scene.answer(0);
    let mut applied = scene.bench.state.clone();
    for (proposal, command) in std::mem::take(&mut scene.bench.proposed) {
        let outcome = Some(applied.commit(command));
        scene
            .bench
            .tell(ControllerInput::Outcome { proposal, outcome });
    }
    scene.bench.state = applied;
    scene.bench.tell(ControllerInput::Applied);
    scene.says(2, serving(2));
    let mut proposed = scene.bench.proposed.iter();
    assert!(proposed.any(|(_, command)| matches!(command, Command::CompleteReceipt { .. })));
}

#[test]
fn the_receipt_is_completed_after_a_lost_proposal_and_by_the_next_leader() {
    for changes_leader in [false, true] {
        let mut scene = Scene::steady(&strict());
        scene.says(1, exited());
        scene.answer(0);
        scene.settle();
        scene.says(2, serving(2));
        scene.bench.proposed.clear();
        if changes_leader {
            scene.bench.lead();
        }
        let completions = |scene: &Scene| {
            let all = scene.bench.proposed.iter();
            all.filter(|(_, command)| matches!(command, Command::CompleteReceipt { .. }))
                .count()
        };
        scene.run(500);
        assert_eq!(completions(&scene), 1);
        scene.settle();
        scene.run(1_000);
        assert_eq!(completions(&scene), 0);
    }
}

#[test]
fn a_promotion_without_an_outcome_is_voided_before_the_next_and_only_one_takes_effect() {
    for is_committed_late in [false, true] {
        let mut scene = Scene::steady(&strict());
        scene.says(1, exited());
        scene.settle();
        scene.answer(0);
        let (proposal, first) = scene.bench.proposed.pop().unwrap();
        scene.settle();
        let outcome = None;
        scene
            .bench
            .tell(ControllerInput::Outcome { proposal, outcome });
        assert_eq!(scene.bench.proposed, [], "the leader does not spin");
        scene.run(100);
        assert!(matches!(
            scene.bench.proposed[..],
            [(_, Command::VoidProposals { .. })]
        ));
        if is_committed_late {
            scene.bench.commit(first.clone());
        }
        scene.settle();
        assert_eq!(
            scene.bench.promotions().len(),
            usize::from(!is_committed_late)
        );
        let late = scene.bench.state.commit(first);
        assert!(late.into_result().is_err());
        scene.settle();
        scene.says(2, serving(2));
        scene.run(600);
        scene.settle();
        let receipt = scene.bench.state.receipt();
        assert_eq!(receipt.epoch.0, 2);
        assert!(receipt.account.timeline.contains_key(&Phase::Confirmed));
    }
}

/// The first primary may serve already. A directive to stand by would fence that primary.
#[test]
fn the_first_primary_may_serve_before_the_leader_has_the_outcome() {
    let mut scene = Scene::elected(&strict().unassigned());
    scene.says(1, super::controller::unused());
    scene.ask(OperatorRequest::Failover {
        service: service(),
        to: Some(id(1)),
        accept_loss: false,
        fenced: false,
        reason: note(""),
    });
    let (_, promotion) = scene.bench.proposed.pop().unwrap();
    scene.bench.commit(promotion);
    assert!(matches!(
        scene.says(1, idle()).wanted,
        DesiredRole::Primary { .. }
    ));
}

/// Promise 1: an earlier leader may have granted that member a lease.
#[test]
fn the_primary_stands_by_while_another_member_claims_the_role() {
    let mut scene = Scene::elected(&strict());
    for _ in 0..2 {
        scene.says(2, serving(1));
        assert_eq!(scene.says(1, idle()).wanted, DesiredRole::Standby);
        scene.says(2, idle());
        assert_ne!(scene.says(1, idle()).wanted, DesiredRole::Standby);
    }
}

#[test]
fn a_role_of_an_earlier_epoch_does_not_end_the_wait_for_unknown_leases() {
    let mut scene = Scene::elected(&strict());
    scene.bench.name_primary(2);
    scene.statuses = [(2, serving(1))].into();
    scene.run(1_153);
    assert_eq!(scene.says(2, serving(1)).wanted, DesiredRole::Standby);
    scene.run(1);
    assert_ne!(scene.says(2, serving(1)).wanted, DesiredRole::Standby);
}

#[test]
fn a_switchover_needs_a_quorum_and_passes_over_an_unlinked_replica() {
    let to = |to| OperatorRequest::Switchover {
        service: service(),
        discard: Default::default(),
        to,
        reason: note(""),
    };
    let mut scene = Scene::steady(&strict());
    scene.says(2, idle());
    scene.bench.now = scene.bench.now.after(Millis(140));
    assert_eq!(scene.ask(to(None)), Some(Blocker::NoQuorum));
    scene.bench.quorum();
    assert!(matches!(
        scene.ask(to(Some(id(2)))),
        Some(Blocker::Unfit { .. })
    ));
    assert_eq!(scene.ask(to(None)), None);
    assert!(scene.says(3, following()).survey.is_some());
}

/// The agent forgets what it saw when its machine reboots, and so does a leader when it is
/// replaced.
#[test]
fn that_a_primary_wrote_alone_outlasts_its_reboot_and_the_leader() {
    for wrote_alone in [false, true] {
        let mut scene = Scene::steady(&strict());
        scene.settle();
        scene.pause();
        let mut last_word = exited();
        last_word.report.facts.wrote_alone = wrote_alone;
        scene.says(1, last_word);
        scene.run(100);
        scene.settle();

        scene.statuses.remove(&1);
        scene.bench.commit(join(1, 1));
        let member = Member {
            incarnation: Incarnation(2),
            ..member(1)
        };
        scene.bench.tell(ControllerInput::Heartbeat {
            via: ServerId(1),
            member,
            beat: beat(8, 1, (0, 0), exited()),
        });
        scene.run(100);
        scene.settle();

        scene.bench.term += 1;
        scene.bench.lead();
        scene.resume();
        scene.run(12_000);
        scene.answer(0);
        let is_blocked = matches!(
            scene.after(0),
            Err(Blocker::NotProven {
                gap: ProofGap::PrimaryWroteAlone,
                ..
            })
        );
        assert_eq!(is_blocked, wrote_alone, "{:?}", scene.after(0));
        assert_eq!(scene.bench.promotions().is_empty(), wrote_alone);
    }
}

/// An older store often cannot follow a newer one.
#[test]
fn the_oldest_release_takes_over_and_its_patch_level_does_not_count() {
    for (versions, successor) in [
        (["8.10.0", "8.4.3-log"], 3),
        (["10.1.0", "9.6.0"], 3),
        (["8.4.3", "8.4.2"], 2),
    ] {
        let mut scene = Scene::steady(&strict());
        for (node, version) in (2..).zip(versions) {
            let mut status = super::scene::following();
            status.report.facts.version = Some(crate::fixture::note(version));
            scene.says(node, status);
        }
        scene.says(1, exited());
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [successor], "{versions:?}");
    }
}

/// Whether n2 is promoted once the survey's time is over, although n3 is healthy and has not
/// answered.
fn goes_on_without_n3(setup: &Setup, in_sync: &[u64], syncing: &[u64]) -> bool {
    let mut scene = Scene::steady(setup);
    scene.set_members(in_sync, syncing);
    scene.says(1, exited());
    let n3 = scene.statuses.remove(&3).expect("it has reported");
    scene.answer(0);
    scene.statuses.insert(3, n3);
    scene.run(1_000);
    scene.bench.promotions() == [2]
}

#[test]
fn a_late_answer_is_awaited_only_from_a_replica_in_sync_and_only_if_writes_would_be_lost() {
    let available = Setup::new(1, Mode::ASYNCHRONOUS);
    assert!(!goes_on_without_n3(&available, &[1, 2, 3], &[]));
    assert!(goes_on_without_n3(&available, &[1, 2], &[3]));
    let two_acks = policy(Mode::Strict { acks: 2 });
    assert!(goes_on_without_n3(
        &Setup::of(1, 3, two_acks),
        &[1, 2, 3],
        &[]
    ));
}

#[test]
fn the_time_of_a_loss_is_bounded_by_the_position_of_the_successor() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.statuses.get_mut(&3).unwrap().report.position = super::controller::position(10);
    scene.says(1, exited());
    scene.answer(0);
    let mut evidence = scene.account().evidence.iter();
    assert!(
        evidence.any(|evidence| matches!(evidence, tenure_core::records::Evidence::Covered { .. }))
    );
}
