//! A primary or a replica that has restarted, and may have lost writes (promises 4 and 12).

use super::controller::{idle, position, serving};
use super::scene::{Scene, exited, strict, with};
use crate::failover::world::{Setup, policy, service};
use crate::fixture::{DATA, OTHER_DATA, set_primary};
use tenure_core::failover::{DesiredRole, InstanceStatus, Presence, PrimaryState};
use tenure_core::records::{Completeness, Health, MembershipRecord, Mode, Policy, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{DataId, Epoch, Millis, NodeId, Position};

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

/// Its receipt would understate the loss, whichever ground it has had.
#[test]
fn a_successor_that_restarts_before_its_promotion_resumes_only_with_the_data_that_were_chosen() {
    for setup in [strict(), available()] {
        for (data, resumes) in [(DATA, true), (OTHER_DATA, false)] {
            let scene = with_n2_chosen(Scene::steady(&setup));
            assert_eq!(may_resume(scene, 2, restarted(100, data)), resumes);
        }
    }
}

/// Its agent reports the restart as an exit.
fn restarted_primary(offset: u64, data: DataId) -> InstanceStatus {
    with(restarted(offset, data), Presence::Exited, Health::Healthy)
}

#[test]
fn after_a_restart_of_all_the_ground_is_the_identity_of_the_primary_or_else_the_best_survivor() {
    let has_all_that_survived = true;
    for (data, ground) in [
        (DATA, Completeness::Kept),
        (
            OTHER_DATA,
            Completeness::BestSurvivor {
                has_all_that_survived,
            },
        ),
    ] {
        let mut scene = Scene::steady(&strict());
        scene.says(2, restarted(90, OTHER_DATA));
        scene.says(3, restarted(100, OTHER_DATA));
        scene.says(1, restarted_primary(100, data));
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [1]);
        assert_eq!(scene.account().completeness, ground);
        scene.settle();
        let now = scene.bench.state.assignment();
        assert!(now.names(NodeId(1), Some(data)) && now.names(NodeId(2), Some(OTHER_DATA)));
        assert_eq!((now.epoch, now.acks), (Epoch(2), 1));
    }
}

/// After a restart from an append-only file, no position shows whether the replicas have more.
#[test]
fn a_restarted_primary_does_not_go_on_past_running_replicas_that_cannot_be_compared_with_it() {
    let own_history = Position::at(
        tenure_core::values::HistoryId::new("h2").expect("a short name"),
        0,
    );
    for (loaded, goes_on) in [(position(100), true), (own_history, false)] {
        let mut scene = Scene::steady(&strict());
        scene.pause();
        let mut status = restarted(0, OTHER_DATA);
        (status.presence, status.report.position) = (Presence::Exited, loaded);
        scene.says(1, status);
        scene.answer(0);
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
fn a_restarted_replica_is_a_witness_only_if_it_has_kept_its_identity() {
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

/// No instance could bring back what it has lost, so the bound of the mode does not matter.
#[test]
fn a_restarted_primary_without_replicas_goes_on_whatever_it_has_lost() {
    let setup = Setup::of(1, 1, policy(Mode::Asynchronous { max_loss: Some(10) }));
    let mut scene = Scene::elected(&setup.unassigned());
    scene.bench.name_primary(1);
    scene.statuses.retain(|node, _| *node == 1);
    scene.statuses.get_mut(&1).unwrap().report.position = position(1 << 40);
    scene.run(1_200);
    scene.settle();
    scene.says(1, restarted_primary(100, OTHER_DATA));
    scene.answer(0);
    assert_eq!(
        scene.account().completeness.ground(),
        tenure_core::records::Ground::BestSurvivor
    );
}

#[test]
fn a_restarted_replica_takes_over_at_once_from_a_restarted_primary_that_has_less() {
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

/// Its receipt was lost, and may have said that it had every acknowledged write.
#[test]
fn a_primary_that_a_restore_has_adopted_resumes_with_other_data_only_if_it_is_stateless() {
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
            identities: [(NodeId(2), DATA)].into(),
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

/// An instance that has restarted from a file, so that its position has no ancestry.
fn reloaded(history: &str, test_write: Option<u64>) -> InstanceStatus {
    let mut status = restarted(0, OTHER_DATA);
    let history = tenure_core::values::HistoryId::new(history).expect("a short name");
    status.report.position = Position::at(history, 0);
    status.report.facts.test_write = test_write.map(|number| tenure_core::records::TestWrite {
        epoch: Epoch(1),
        number,
    });
    status
}

/// The successors that the leader proposes after all three instances have restarted.
fn after_restart_of(statuses: [InstanceStatus; 3]) -> Vec<u64> {
    let mut scene = Scene::steady(&strict());
    let [primary, second, third] = statuses;
    scene.says(1, exited());
    scene.says(2, second);
    scene.says(3, third);
    scene.says(1, with(primary, Presence::Exited, Health::Healthy));
    scene.answer(0);
    scene.bench.promotions()
}

#[test]
fn a_stray_key_does_not_outrank_a_replica() {
    let statuses = [
        reloaded("stray", None),
        reloaded("b", Some(6)),
        reloaded("c", Some(7)),
    ];
    assert_eq!(after_restart_of(statuses), [3]);
}

/// The replicas went on writing their files after the primary's disk was full.
#[test]
fn a_primary_whose_file_was_cut_short_wins_no_tie() {
    for (is_cut_short, successors) in [(false, vec![1]), (true, vec![])] {
        let mut primary = reloaded("a", Some(7));
        primary.report.facts.is_cut_short = is_cut_short;
        let statuses = [primary, reloaded("b", Some(7)), reloaded("c", Some(7))];
        assert_eq!(after_restart_of(statuses), successors);
    }
}
