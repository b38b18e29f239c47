//! What becomes of a receipt and an assignment after the promotion.

use crate::fixture::*;
use crate::promotions::{nodes, now, policy_of, said, strict, with};
use tenure_core::records::{Completeness, Mode, Policy, PrimaryPolicy, Rejoin, Returned};
use tenure_core::state::{Command, RejectCode};
use tenure_core::values::limits::RECEIPTS_PER_SERVICE_MAX;
use tenure_core::values::{Epoch, Millis, NodeId, Note, Revision};

fn after_a_failover() -> World {
    let mut world = strict();
    world.must(said().command());
    world
}

/// Acknowledges the failover, and returns whether the history shows that.
fn acknowledge(world: &mut World) -> bool {
    let before = world.at_assignment("sql");
    world.must(Command::Review {
        service: service("sql"),
        epoch: Epoch(2),
    });
    world.at_assignment("sql") != before
}

fn returns(rejoin: Rejoin) -> Command {
    Command::NoteReturn {
        service: service("sql"),
        returned: Returned {
            epoch: Epoch(2),
            rejoin,
            tail: Note::default(),
        },
    }
}

#[test]
fn extra_writes_of_the_old_primary_need_one_more_acknowledgement() {
    for (rejoin, needs_another) in [
        (Rejoin::Behind, false),
        (Rejoin::NotCompared, false),
        (Rejoin::Diverged, true),
    ] {
        let mut world = after_a_failover();
        assert!(acknowledge(&mut world));
        world.must(returns(rejoin));
        assert_eq!(acknowledge(&mut world), needs_another, "{rejoin:?}");
        world.must(returns(rejoin));
        assert!(!acknowledge(&mut world), "{rejoin:?}");
    }
}

#[test]
fn only_the_latest_receipts_of_a_primary_that_keeps_restarting_are_kept() {
    let mut world = strict();
    world.must(policy_of(&world, Mode::ASYNCHRONOUS));
    for epoch in 1..=40 {
        world.must(with(|said| {
            (said.succeeds, said.acks) = (epoch, 0);
            said.account.completeness = Completeness::Unknown;
        }));
    }
    let epochs = Vec::from_iter(
        world
            .state
            .receipts(&service("sql"))
            .map(|receipt| receipt.epoch),
    );
    assert_eq!(epochs.len(), RECEIPTS_PER_SERVICE_MAX);
    assert_eq!(epochs.last(), Some(&Epoch(41)));
}

fn add_syncing_member(expected: Revision) -> Command {
    Command::SetMembers {
        service: service("sql"),
        epoch: Epoch(2),
        expected,
        members: membership(&[2], &[1, 3], 1),
    }
}

fn void_proposals(expected: Revision) -> Command {
    Command::VoidProposals {
        service: service("sql"),
        expected,
    }
}

#[test]
fn a_promotion_is_rejected_after_the_entry_that_voids_it() {
    let mut world = strict();
    let before = now(&world, "sql");
    let mut promotion = with(|_| {});
    if let Command::Promote { expected, .. } = &mut promotion {
        *expected = before.modified;
    }
    world.clone().must(promotion.clone());
    world.must(void_proposals(before.modified));
    assert_eq!(world.must_reject(promotion).code, RejectCode::Changed);
    let after = now(&world, "sql");
    let modified = after.modified;
    assert_eq!(
        after,
        tenure_core::records::Assignment { modified, ..before }
    );
}

#[test]
fn a_change_of_the_assignment_voids_the_proposals_from_before_it() {
    let mut world = after_a_failover();
    for change in [add_syncing_member, void_proposals] {
        let before = world.at_assignment("sql");
        world.must(change(before));
        assert_eq!(world.must_reject(change(before)).code, RejectCode::Changed);
    }
    let sql = now(&world, "sql");

    assert_eq!(sql.syncing, nodes(&[1, 3]));
}

/// Promise 1: a primary that hears no leader keeps the lease that it heard last.
#[test]
fn the_lease_limit_covers_every_lease_since_the_promotion() {
    let mut world = strict();
    let longest = |world: &World| now(world, "sql").lease_limit.longest(Millis(1_000)).0;
    let set_lease = |world: &mut World, lease| {
        let lease_ms = Millis(lease);
        world.must(Command::UpdateService {
            name: service("sql"),
            expected: world.at_service("sql"),
            policy: Policy::Primary(PrimaryPolicy {
                lease_ms,
                ..PrimaryPolicy::default()
            }),
        });
    };
    for (lease, limit) in [(400, 1_000), (5_000, 5_000), (300, 5_000)] {
        set_lease(&mut world, lease);
        assert_eq!(longest(&world), limit, "{lease}");
    }
    assert_eq!(world.state.longest_lease_on(NodeId(2)), Millis(5_000));
    world.must(said().command());
    assert_eq!(longest(&world), 300);
    set_lease(&mut world, 0);
    assert_eq!(longest(&world), 1_000);
}

#[test]
fn data_that_any_instance_sets_aside_need_a_review() {
    let returned = Returned {
        epoch: Epoch(2),
        rejoin: Rejoin::NotCompared,
        tail: note("saved in a file"),
    };
    let of_replica = Command::NoteSetAside {
        service: service("sql"),
        node: NodeId(3),
        returned: returned.clone(),
    };
    let of_old_primary = Command::NoteReturn {
        service: service("sql"),
        returned,
    };
    for command in [of_replica, of_old_primary] {
        let mut world = after_a_failover();
        world.must(Command::RaiseFeatureLevel { from: 1, to: 2 });
        assert!(acknowledge(&mut world));
        let warns = |world: &World| {
            let receipt = world.state.receipt(&service("sql"), Epoch(2));
            receipt.is_some_and(|receipt| receipt.amended)
        };
        world.must(command.clone());
        assert!(warns(&world), "{command:?}");
        assert!(acknowledge(&mut world));
        world.must(command);
        assert!(!warns(&world));
    }
}
