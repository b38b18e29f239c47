//! Instances that an operator keeps from becoming primary: readers, and interim primaries.

use super::controller::{idle, position};
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::{Setup, policy};
use crate::promotions::nodes;
use std::collections::BTreeSet;
use tenure_core::failover::InstanceStatus;
use tenure_core::records::{
    AckControl, Completeness, Evidence, MemoryLimit, Mode, OptOut, PrimaryPolicy,
};
use tenure_core::state::Command;
use tenure_core::values::NodeId;

fn opted_out(ack_control: AckControl) -> InstanceStatus {
    let mut status = following();
    status.report.facts.opt_out = Some(OptOut::PriorityZero);
    status.report.facts.ack_control = Some(ack_control);
    status
}

fn with_memory(mut status: InstanceStatus, bytes: u64) -> InstanceStatus {
    let is_reached = false;
    status.report.facts.memory = Some(MemoryLimit { bytes, is_reached });
    status
}

/// Fails the primary while n3, which reports `ahead`, has more data than n2.
fn failover_with(mut ahead: InstanceStatus) -> Scene {
    let mut scene = Scene::steady(&strict());
    ahead.report.position = position(120);
    scene.says(2, with_memory(following(), 1_000));
    scene.says(3, ahead);
    scene.says(1, exited());
    scene.answer(0);
    scene
}

#[test]
fn an_interim_primary_must_refuse_lone_writes_have_the_memory_and_have_only_opted_out() {
    let able = opted_out(AckControl::RefusesWrites);
    let mut delayed = following();
    delayed.report.facts.ack_control = Some(AckControl::RefusesWrites);
    delayed.report.facts.opt_out = Some(OptOut::Delayed(tenure_core::values::Millis(1_000)));
    for (status, bytes, takes_over) in [
        (able.clone(), 1_000, true),
        (able, 999, false),
        (opted_out(AckControl::PerReplica), 1_000, false),
        (delayed, 1_000, false),
    ] {
        let scene = failover_with(with_memory(status.clone(), bytes));
        assert_eq!(scene.bench.promotions() == [3], takes_over, "{status:?}");
        if takes_over {
            assert!(scene.account().evidence.contains(&Evidence::Interim));
        }
    }
}

/// An instance that must not serve is no price to pay for a smaller loss.
#[test]
fn an_interim_primary_needs_a_proof_even_if_the_policy_allows_some_loss() {
    let tenure_core::records::Policy::Primary(bounded) = crate::fixture::bounded() else {
        unreachable!("it has a primary");
    };
    let policy = PrimaryPolicy {
        replicas: 3,
        ..policy(bounded.mode)
    };
    let mut scene = Scene::elected(&Setup::of(1, 4, policy));
    scene.set_members(&[1, 2, 3, 4], &[]);
    let mut delayed = following();
    delayed.report.facts.opt_out = Some(OptOut::Delayed(tenure_core::values::Millis(1_000)));
    for (node, mut status, offset) in [
        (1, super::controller::serving(1), 1 << 40),
        (3, opted_out(AckControl::RefusesWrites), (1 << 40) - 1),
        (4, delayed, 1 << 40),
    ] {
        status.report.position = position(offset);
        scene.statuses.insert(node, status);
    }
    scene.run(1_200);
    scene.says(1, exited());
    scene.answer(0);
    assert_eq!(scene.bench.promotions(), [0_u64; 0]);
}

/// A primary that goes on loses nothing either, and saves the switchover that would follow.
#[test]
fn a_restarted_primary_with_all_its_data_comes_before_an_interim_primary() {
    for (of_n3, successor) in [(following(), 3), (opted_out(AckControl::RefusesWrites), 1)] {
        let mut scene = Scene::steady(&strict());
        let mut behind = following();
        behind.report.position = position(90);
        scene.says(2, behind);
        scene.says(3, of_n3);
        scene.says(
            1,
            InstanceStatus {
                presence: tenure_core::failover::Presence::Exited,

                ..idle()
            },
        );
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [successor]);
        assert_eq!(
            scene.account().completeness == Completeness::Kept,
            successor == 1
        );
    }
}

/// The members of the proposed promotion.
fn members(scene: &Scene) -> BTreeSet<NodeId> {
    for (_, command) in &scene.bench.proposed {
        if let Command::Promote { members, .. } = command {
            return &members.in_sync | &members.syncing;
        }
    }
    panic!("no promotion is proposed: {:?}", scene.after(0));
}

#[test]
fn a_failover_leaves_a_reader_out_although_writes_need_a_replica() {
    let mut scene = Scene::steady(&strict());
    scene.says(3, opted_out(AckControl::PerReplica));
    scene.says(1, exited());
    scene.answer(0);
    assert_eq!(members(&scene), nodes(&[2]));
}

#[test]
fn a_switchover_keeps_a_reader_only_if_writes_need_it() {
    for (acks, expected) in [(1, &[1, 2][..]), (2, &[1, 2, 3])] {
        let policy = policy(Mode::Strict { acks });
        let mut scene = Scene::steady(&Setup::of(1, 3, policy));
        scene.says(3, opted_out(AckControl::PerReplica));
        scene.switch_over_to(2);
        assert_eq!(members(&scene), nodes(expected), "{acks}");
    }
}

#[test]
fn a_reader_goes_on_following_while_its_primary_is_idle_but_does_not_begin_to() {
    for (role, follows) in [(following().report.role, true), (None, false)] {
        let mut scene = Scene::steady(&strict());
        scene.set_members(&[1, 2], &[]);
        scene.says(1, idle());
        let mut reader = opted_out(AckControl::PerReplica);
        reader.report.role = role;
        let wanted = scene.says(3, reader).wanted;
        assert_eq!(
            matches!(wanted, tenure_core::failover::DesiredRole::Replica { .. }),
            follows
        );
    }
}
