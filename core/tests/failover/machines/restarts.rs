//! A primary or a replica that has restarted, and may have lost writes (promises 4 and 12).

use super::controller::{idle, position, serving};
use super::scene::{Scene, exited, strict, with};
use crate::failover::world::{Setup, policy, service};
use crate::fixture::{DATA, OTHER_DATA, set_primary};
use tenure_core::{
    Command, Completeness, DataId, DesiredRole, Epoch, Health, InstanceStatus, MembershipRecord,
    Millis, Mode, Policy, Position, Presence, PrimaryPolicy, PrimaryState, Unfit, Writes,
    controller::Blocker,
};

fn available() -> Setup {
    Setup::new(1, Mode::ASYNCHRONOUS)
}

/// An instance that runs again at `offset`, with data of this identity.
fn restarted(offset: u64, data: DataId) -> InstanceStatus {
    let mut status = InstanceStatus {
        data: Some(data),
        ..idle()
    };
    status.report.position = position(offset);
    status
}

/// Whether the leader tells `node` to be primary after this report, while no other instance may
/// take over.
fn may_resume(mut scene: Scene, node: u64, mut status: InstanceStatus) -> bool {
    scene.pause();
    status.primary_state = PrimaryState::Idle(scene.bench.state.assignment().epoch);
    matches!(scene.says(node, status).wanted, DesiredRole::Primary { .. })
}

/// n2 was chosen at offset 100, and has not confirmed its role yet.
fn with_n2_chosen(mut scene: Scene) -> Scene {
    scene.says(1, exited());
    scene.run(1_100);
    scene.answer(0);
    scene.run(200);
    assert_eq!(scene.bench.promotions(), [2]);
    scene.settle();
    scene
}

#[test]
fn a_successor_that_was_chosen_as_complete_and_restarts_needs_a_proof_of_its_data() {
    for (status, resumes) in [
        (restarted(100, DATA), true),
        (restarted(100, OTHER_DATA), false),
        (restarted(90, DATA), false),
    ] {
        let scene = with_n2_chosen(Scene::steady(&strict()));
        assert_eq!(may_resume(scene, 2, status.clone()), resumes, "{status:?}");
    }
}

/// Its receipt would understate the loss.
#[test]
fn a_successor_that_was_chosen_with_a_loss_must_not_resume_with_less() {
    for (offset, resumes) in [(100, true), (90, false)] {
        let mut scene = Scene::steady(&available());
        scene.statuses.remove(&3);
        scene.run(1_100);
        let scene = with_n2_chosen(scene);
        let status = restarted(offset, OTHER_DATA);
        assert_eq!(may_resume(scene, 2, status), resumes, "{offset}");
    }
}

#[test]
fn a_first_primary_that_has_had_a_member_must_not_resume_after_a_restart() {
    for (syncing, resumes) in [(&[][..], true), (&[2][..], false)] {
        let mut scene = Scene::elected(&available().unassigned());
        scene.bench.commit(set_primary(service().as_str(), 1, 0));
        if !syncing.is_empty() {
            scene.set_members(&[1], syncing);
        }
        scene.bench.pass(1_200);
        let status = restarted(100, OTHER_DATA);
        assert_eq!(may_resume(scene, 1, status), resumes, "{syncing:?}");
    }
}

/// There is no receipt that could say whether it has served.
#[test]
fn a_primary_that_was_named_by_hand_has_served_if_it_has_confirmed_or_has_a_replica_in_sync() {
    for (in_sync, has_confirmed, resumes) in [
        (&[2][..], false, true),
        (&[2][..], true, false),
        (&[2, 3][..], false, false),
    ] {
        let mut scene = Scene::elected(&available());
        scene.bench.commit(set_primary(service().as_str(), 2, 1));
        scene.set_members(in_sync, &[1]);
        if has_confirmed {
            let member = super::controller::member(2);
            let report =
                crate::fixture::report(service().as_str(), member, None, serving(2).report);
            scene.bench.commit(report);
        }
        scene.bench.pass(1_200);
        let status = restarted(100, OTHER_DATA);
        assert_eq!(
            may_resume(scene, 2, status),
            resumes,
            "{in_sync:?}, {has_confirmed}"
        );
    }
}

#[test]
fn the_receipt_of_a_primary_that_goes_on_says_how_much_it_has_lost() {
    let mut scene = Scene::steady(&available());
    scene.pause();
    let mut ahead = serving(1);
    ahead.report.position = position(130);
    scene.says(1, ahead);
    scene.says(1, restarted(100, OTHER_DATA));
    assert_eq!(
        scene.account().completeness,
        Completeness::Bounded { lacks: 30 }
    );
}

/// After a restart from an append-only file, no position shows whether the replicas have more.
#[test]
fn a_restarted_primary_does_not_go_on_past_running_replicas_that_cannot_be_compared_with_it() {
    let own_history = Position::at(tenure_core::HistoryId::new("h2").expect("a short name"), 0);
    for (loaded, goes_on) in [(position(100), true), (own_history, false)] {
        let mut scene = Scene::steady(&strict());
        scene.pause();
        let mut status = restarted(0, DATA);
        (status.presence, status.report.position) = (Presence::Exited, loaded);
        scene.says(1, status);
        assert_eq!(scene.bench.promotions() == [1], goes_on);
    }
}

/// Whether the failover is proven, after n3 has given these reports.
fn is_proven_after(reports: impl IntoIterator<Item = InstanceStatus>, syncing: &[u64]) -> bool {
    let mut scene = Scene::steady(&strict());
    if !syncing.is_empty() {
        scene.set_members(&[1, 2], syncing);
    }
    // A restarted replica leaves the members at once if the log allows it.
    scene.says(1, exited());
    for status in reports {
        scene.says(3, status);
    }
    scene.answer(0);
    !scene.bench.promotions().is_empty()
}

#[test]
fn a_restarted_replica_is_a_witness_only_if_it_has_lost_nothing_that_a_proof_needs() {
    for (status, syncing, is_witness) in [
        (restarted(100, OTHER_DATA), &[][..], false),
        (restarted(100, DATA), &[], true),
        (restarted(100, OTHER_DATA), &[3], false),
        (restarted(90, DATA), &[3], true),
    ] {
        assert_eq!(
            is_proven_after([status.clone()], syncing),
            is_witness,
            "{status:?}"
        );
    }
}

/// The primary and n3 have no process, and n2 has just started. Returns how long the failover to n2
/// waits for them.
fn waits_for_the_others(in_sync: &[u64], syncing: &[u64]) -> Option<Millis> {
    let mut scene = Scene::steady(&available());
    scene.set_members(in_sync, syncing);
    scene.pause();
    scene.statuses = (1..=3).map(|node| (node, exited())).collect();
    scene.run(100);
    scene.says(
        2,
        with(
            restarted(100, OTHER_DATA),
            Presence::Running,
            Health::Healthy,
        ),
    );
    let started = scene.bench.now;
    scene.resume();
    while scene.bench.now.since(started) < Millis(12_000) {
        scene.run(20);
        scene.answer(0);
        if !scene.bench.promotions().is_empty() {
            return Some(scene.bench.now.since(started));
        }
    }
    None
}

#[test]
fn a_restarted_member_waits_a_grace_for_the_others_and_one_that_was_no_member_waits_longer() {
    let is_grace =
        |waited: Option<Millis>| waited.is_some_and(|waited| (10_000..11_000).contains(&waited.0));
    assert!(is_grace(waits_for_the_others(&[1, 2, 3], &[])));
    assert!(is_grace(waits_for_the_others(&[1, 3], &[2])));
    assert_eq!(waits_for_the_others(&[1, 3], &[]), None);
}

/// n1 has exited and n2 has restarted. Returns the promotions within `span` milliseconds, if n3
/// never answers a survey.
fn without_an_answer_of_n3(span: u64) -> Vec<u64> {
    let mut scene = Scene::steady(&available());
    scene.statuses.insert(2, restarted(100, OTHER_DATA));
    // Otherwise n2 would wait for the old primary too, because it has only just started.
    scene.run(10_000);
    scene.says(1, exited());
    let end = scene.bench.now.after(Millis(span));
    while scene.bench.now < end && scene.bench.promotions().is_empty() {
        scene.run(20);
        let n3 = scene.statuses.remove(&3);
        scene.answer(0);
        scene.statuses.extend(n3.map(|status| (3, status)));
    }
    scene.bench.promotions()
}

#[test]
fn a_restarted_replica_waits_for_the_answer_of_a_healthy_one_but_not_for_ever() {
    assert_eq!(without_an_answer_of_n3(9_500), [0_u64; 0]);
    assert_eq!(without_an_answer_of_n3(15_000), [2]);
}

#[test]
fn a_restarted_primary_that_has_lost_too_much_gives_way_if_there_is_another_instance() {
    let tenure_core::Policy::Primary(policy) = crate::fixture::bounded() else {
        unreachable!("it has a primary");
    };
    for nodes in [1, 3] {
        let mut scene = Scene::elected(&Setup::of(1, nodes, policy).unassigned());
        scene.bench.commit(set_primary(service().as_str(), 1, 0));
        scene.statuses.retain(|node, _| *node <= nodes);
        scene.statuses.get_mut(&1).unwrap().report.position = position(1 << 40);
        scene.run(1_200);
        let mut status = restarted(100, OTHER_DATA);
        status.presence = Presence::Exited;
        scene.says(1, status);
        let decision = scene.after(0);
        let is_blocked = matches!(decision, Err(Blocker::NotProven { .. }));
        assert_eq!(is_blocked, nodes == 1, "{decision:?}");
    }
}

/// Nobody asks the old primary, so its answer would never come.
#[test]
fn a_restarted_replica_does_not_wait_for_an_answer_of_the_restarted_primary() {
    let mut scene = Scene::steady(&available());
    scene
        .statuses
        .extend([2, 3].map(|node| (node, restarted(100, OTHER_DATA))));
    scene.run(20);
    let mut primary = restarted(50, OTHER_DATA);
    primary.presence = Presence::Exited;
    scene.says(1, primary);
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [2]);
}

/// The receipt may have said that it had every acknowledged write.
#[test]
fn a_primary_whose_receipt_was_lost_in_a_restore_resumes_after_a_restart_only_without_data() {
    for (policy, resumes) in [
        (policy(Mode::STRICT), false),
        (PrimaryPolicy::stateless(), true),
    ] {
        let mut setup = strict().unassigned();
        setup.services[0].1 = Policy::Primary(policy);
        let mut scene = Scene::elected(&setup);
        scene.bench.commit(set_primary(service().as_str(), 1, 0));
        super::eras::enter_next_era(&mut scene.bench);
        let membership_record = MembershipRecord {
            primary: Some(super::controller::member(2)),
            epoch: Epoch(2),
            in_sync: crate::promotions::nodes(&[2]),
            acks: policy.wanted_acks(),
            ..MembershipRecord::default()
        };
        scene.bench.commit(Command::Adopt {
            service: service(),
            expected: scene.bench.state.assignment().modified,
            membership_record,
        });
        scene.bench.pass(1_500);
        assert_eq!(may_resume(scene, 2, restarted(100, OTHER_DATA)), resumes);
    }
}

#[test]
fn a_primary_that_stops_last_is_fenced_so_that_its_agent_learns_its_final_position() {
    let failing = InstanceStatus {
        writes: Writes::Failing,
        ..serving(1)
    };
    let mut refusing = failing.clone();
    refusing.report.facts.unfit = Some(Unfit::Writes);
    for (setup, primary, of_n3, is_fenced) in [
        (strict(), failing.clone(), exited(), true),
        (strict(), failing.clone(), idle(), false),
        (strict(), serving(1), exited(), false),
        (strict(), refusing, exited(), false),
        (available(), failing, exited(), false),
    ] {
        let mut scene = Scene::steady(&setup);
        scene.says(2, exited());
        scene.says(3, of_n3);
        let mut heartbeat = super::controller::beat(7, 1_000, (5, u64::MAX), primary.clone());
        heartbeat.leaving = true;
        let wanted = &scene.bench.answer(1, heartbeat).directives[0].wanted;
        assert_eq!(*wanted == DesiredRole::Standby, is_fenced, "{primary:?}");
    }
}

/// Its successor would have to wait for the end of that lease.
#[test]
fn a_primary_that_has_ended_for_good_gets_no_lease() {
    for ended in [false, true] {
        let mut status = idle();
        status.report.facts.ended = ended;
        assert_eq!(may_resume(Scene::steady(&strict()), 1, status), !ended);
    }
}

#[test]
fn a_primary_that_has_written_alone_cannot_take_that_back_before_it_is_in_the_log() {
    let mut scene = Scene::steady(&strict());
    let mut alone = serving(1);
    alone.report.facts.wrote_alone = true;
    scene.says(1, alone);
    scene.says(1, exited());
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [0_u64; 0]);
}
