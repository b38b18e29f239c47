//! Commands on the members that may acknowledge writes, and on receipts.

use crate::{
    fixture::*,
    promotions::{nodes, policy_of, said},
};
use tenure_core::records::{Assignment, Mode, Phase, Receipt, Rejoin, Returned, Subject};
use tenure_core::state::{Command, Key, Outcome, RejectCode};
use tenure_core::values::limits::{IN_SYNC_MAX, RECEIPTS_PER_SERVICE_MAX};
use tenure_core::values::{Epoch, Millis, NodeId, Revision};

use Expect::{Changes, Nothing, Rejects};

fn set(name: &str, epoch: u64, at: Revision, in_sync: &[u64], syncing: &[u64]) -> Command {
    Command::SetMembers {
        service: service(name),
        epoch: Epoch(epoch),
        expected: at,
        members: tenure_core::records::Membership {
            identities: [].into(),
            ..membership(in_sync, syncing, 0)
        },
    }
}

fn now(world: &World) -> Assignment {
    let assignment = world.state.assignment(&service("sql"));
    assignment.expect("the assignment exists").as_ref().clone()
}

#[test]
fn setting_the_members() {
    let world = World::small();
    let at = world.at_assignment("sql");
    table_on(
        &world,
        [
            (
                "let in",
                set("sql", 1, at, &[1, 2], &[3, 4]),
                Changes("assignment of sql"),
            ),
            (
                "caught up",
                set("sql", 1, at, &[1, 2, 3], &[]),
                Changes("assignment of sql"),
            ),
            (
                "left out",
                set("sql", 1, at, &[1], &[]),
                Changes("assignment of sql"),
            ),
            (
                "back to syncing",
                set("sql", 1, at, &[1], &[2]),
                Changes("assignment of sql"),
            ),
            ("as it is", set("sql", 1, at, &[1, 2], &[]), Nothing),
        ],
    );
}

#[test]
fn invalid_members_are_rejected() {
    let world = World::small();
    let at = world.at_assignment("sql");
    let idle = world.at_assignment("idle");
    let bad = |name| Rejects(RejectCode::BadInSyncSet, name, None);
    let many: Vec<u64> = (1..=IN_SYNC_MAX as u64).collect();
    let most = IN_SYNC_MAX as u64;
    table_on(
        &world,
        [
            (
                "without the primary",
                set("sql", 1, at, &[2], &[1]),
                bad(of_service("sql")),
            ),
            (
                "in both",
                set("sql", 1, at, &[1, 2], &[2]),
                bad(of_service("sql")),
            ),
            (
                "an anonymous client",
                set("sql", 1, at, &[1], &[5]),
                bad(of_service("sql")),
            ),
            (
                "before the first primary",
                set("idle", 0, idle, &[2], &[]),
                bad(of_service("idle")),
            ),
            (
                "too many together",
                set("sql", 1, at, &[1, 2], &many),
                Rejects(
                    RejectCode::LimitReached,
                    Subject::Members(service("sql")),
                    Some((most, most + 2)),
                ),
            ),
            (
                "the maximum number, mostly unknown nodes",
                set("sql", 1, at, &[1], &many[1..]),
                bad(of_service("sql")),
            ),
            (
                "by an old epoch",
                set("sql", 0, at, &[1], &[]),
                Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((0, 1))),
            ),
            (
                "stale",
                set("sql", 1, Revision(1), &[1], &[]),
                Rejects(
                    RejectCode::Changed,
                    Subject::Assignment(service("sql")),
                    Some((1, at.0)),
                ),
            ),
            (
                "unknown service",
                set("none", 1, at, &[1], &[]),
                Rejects(RejectCode::NotFound, of_service("none"), None),
            ),
            (
                "peers have none",
                set("web", 0, at, &[1], &[]),
                Rejects(RejectCode::NotAPrimaryService, of_service("web"), None),
            ),
        ],
    );
}

/// Otherwise two decisions on the same members could both be committed.
#[test]
fn a_change_of_the_members_outdates_earlier_decisions() {
    let mut world = World::small();
    let at = world.at_assignment("sql");
    world.must(set("sql", 1, at, &[1, 2], &[3]));
    let reject = world.must_reject(set("sql", 1, at, &[1, 2, 3], &[]));
    assert_eq!(reject.code, RejectCode::Changed);
}

#[test]
fn an_instance_set_in_sync_by_hand_leaves_syncing() {
    let mut world = World::small();
    world.must(set("sql", 1, world.at_assignment("sql"), &[1], &[2, 3]));
    world.must(set_in_sync("sql", 1, world.at_assignment("sql"), &[1, 2]));
    assert_eq!(
        (now(&world).in_sync, now(&world).syncing),
        (nodes(&[1, 2]), nodes(&[3]))
    );
}

#[test]
fn an_instance_that_is_removed_acknowledges_no_more() {
    let mut world = World::small();
    world.must(set("sql", 1, world.at_assignment("sql"), &[1, 2], &[3]));
    for (node, left) in [(3, nodes(&[1, 2])), (2, nodes(&[1]))] {
        world.must(Command::RemoveInstance {
            service: service("sql"),
            node: id(node),
            expected: world.at_instance("sql", node),
        });
        assert_eq!(
            (now(&world).in_sync, now(&world).syncing),
            (left, nodes(&[]))
        );
    }
}

#[test]
fn a_primary_named_by_hand_leaves_syncing() {
    let mut world = World::small();
    world.must(set("sql", 1, world.at_assignment("sql"), &[1, 2], &[3]));
    world.must(set_primary("sql", 2, 1));
    assert_eq!(
        (now(&world).in_sync, now(&world).syncing),
        (nodes(&[1, 2]), nodes(&[3]))
    );
    let mut world = World::small();
    world.must(set("sql", 1, world.at_assignment("sql"), &[1, 2], &[3]));
    world.must(Command::SetPrimary {
        service: service("sql"),
        to: id(3),
        succeeds: Epoch(1),
        accept_loss: true,
        reason: note(""),
    });
    assert_eq!(
        (now(&world).in_sync, now(&world).syncing),
        (nodes(&[3]), nodes(&[]))
    );
}

fn promoted() -> World {
    let mut world = crate::promotions::strict();
    world.must(said().command());
    world
}

/// Older writes may be only on the primary and on the removed replica.
#[test]
fn only_the_primary_stays_in_sync_after_a_removal() {
    let mut world = promoted();
    world.must(set_members(&world.state, "sql", &[1, 2], &[3]));
    world.must(Command::RemoveInstance {
        service: service("sql"),
        node: id(3),
        expected: world.at_instance("sql", 3),
    });
    assert_eq!(now(&world).membership(), membership(&[2], &[1], 1));
}

/// P2: the number falls in the log first, and rises there last.
#[test]
fn a_new_mode_lowers_the_acknowledgements_in_force_at_once_and_never_raises_them() {
    let mut world = crate::promotions::strict();
    for (mode, acks) in [
        (Mode::Strict { acks: 2 }, 1),
        (Mode::SYNCHRONOUS, 1),
        (Mode::ASYNCHRONOUS, 0),
        (Mode::STRICT, 0),
    ] {
        let before = world.at_assignment("sql");
        world.must(policy_of(&world, mode));
        assert_eq!(now(&world).membership(), membership(&[1, 2], &[], acks));
        assert_ne!(world.at_assignment("sql"), before, "{mode} voids proposals");
    }
}

#[test]
fn the_acknowledgements_in_force_stay_within_the_mode_and_fall_only_in_the_synchronous_one() {
    for (mode, acks, fits) in [
        (Mode::STRICT, 0, false),
        (Mode::STRICT, 2, false),
        (Mode::Strict { acks: 2 }, 2, true),
        (Mode::SYNCHRONOUS, 0, true),
        (Mode::SYNCHRONOUS, 2, false),
        (Mode::ASYNCHRONOUS, 1, false),
    ] {
        let mut world = crate::promotions::strict();
        world.must(policy_of(&world, mode));
        let applied = world.apply(Command::SetMembers {
            service: service("sql"),
            epoch: Epoch(1),
            expected: world.at_assignment("sql"),
            members: membership(&[1, 2, 3], &[], acks),
        });
        let refusal = applied
            .outcome
            .into_result()
            .err()
            .map(|reject| reject.code);
        assert_eq!(
            refusal,
            (!fits).then_some(RejectCode::BadInSyncSet),
            "{mode} {acks}"
        );
        assert_eq!(now(&world).acks == acks, fits, "{mode} {acks}");
    }
}

#[test]
fn only_members_have_identities() {
    let mut world = World::small();
    let mut members = membership(&[1, 2], &[3], 0);
    members.syncing.clear();
    let reject = world.must_reject(Command::SetMembers {
        service: service("sql"),
        epoch: Epoch(1),
        expected: world.at_assignment("sql"),
        members,
    });
    assert_eq!(reject.code, RejectCode::BadInSyncSet);
}

/// The agents may be silent while a primary serves on pledges, and no report shows that.
#[test]
fn manual_commands_are_rejected_once_agents_have_moved_the_primary() {
    let mut world = promoted();
    let moved = now(&world);
    let (to, at) = (
        moved.primary.expect("there is a primary").node,
        moved.modified,
    );
    let other = if to == NodeId(1) { 2 } else { 1 };
    for command in [
        set_primary("sql", other, moved.epoch.0),
        set_in_sync("sql", moved.epoch.0, at, &[to.0]),
    ] {
        let Outcome::Rejected(reject) = world.apply(command).outcome else {
            panic!("agents manage the service");
        };
        assert_eq!(reject.code, RejectCode::KeptByAgents);
    }
}

fn receipt(world: &World) -> Receipt {
    let receipt = world.state.receipt(&service("sql"), Epoch(2));
    receipt.expect("the receipt exists").as_ref().clone()
}

fn complete(epoch: u64, phases: &[(Phase, u64)]) -> Command {
    Command::CompleteReceipt {
        service: service("sql"),
        epoch: Epoch(epoch),
        timeline: phases
            .iter()
            .map(|(phase, at)| (*phase, Millis(*at)))
            .collect(),
    }
}

fn diverged(epoch: u64) -> Returned {
    Returned {
        epoch: Epoch(epoch),
        rejoin: Rejoin::Diverged,
        tail: note("saved in /var/tail"),
    }
}

fn returned(epoch: u64) -> Command {
    Command::NoteReturn {
        service: service("sql"),
        returned: diverged(epoch),
    }
}

fn acknowledge(epoch: u64) -> Command {
    Command::Review {
        service: service("sql"),
        epoch: Epoch(epoch),
    }
}

#[test]
fn the_later_steps_are_added_once() {
    let mut world = promoted();
    let revision = world.state.revision();
    world.must(complete(2, &[(Phase::Committed, 7), (Phase::Confirmed, 9)]));
    world.must(complete(2, &[(Phase::Committed, 70), (Phase::Detected, 1)]));
    let timeline = receipt(&world).account.timeline;
    let wanted = [
        (Phase::Detected, 1),
        (Phase::Committed, 7),
        (Phase::Confirmed, 9),
    ];
    let wanted = wanted.map(|(phase, at)| (phase, Millis(at)));
    assert_eq!(timeline, wanted.into());
    assert_eq!(world.state.revision(), revision, "watchers get no event");
}

#[test]
fn a_return_and_an_acknowledgement_are_noted() {
    let mut world = promoted();
    world.must(returned(2));
    world.must(acknowledge(2));
    let after = receipt(&world);
    assert_eq!(after.returned, Some(diverged(2)));
    assert!(after.reviewed);
    world.must(acknowledge(2));
    assert_eq!(receipt(&world), after, "repeating it changes nothing");
    let history = world.state.history().values();
    let noted = history.filter(|entry| {
        matches!(
            entry.what,
            tenure_core::records::HistoryEvent::Reviewed { .. }
        )
    });
    assert_eq!(noted.count(), 1);
}

#[test]
fn updates_of_a_missing_receipt_are_rejected() {
    let missing = |epoch| match epoch {
        1 => Rejects(
            RejectCode::NotFound,
            Subject::Receipt {
                service: service("sql"),
                epoch: Epoch(1),
            },
            None,
        ),
        _ => Rejects(
            RejectCode::NotFound,
            Subject::Receipt {
                service: service("sql"),
                epoch: Epoch(3),
            },
            None,
        ),
    };
    table_on(
        &promoted(),
        [1, 3].into_iter().flat_map(|epoch| {
            [
                ("steps", complete(epoch, &[]), missing(epoch)),
                ("return", returned(epoch), missing(epoch)),
                ("acknowledgement", acknowledge(epoch), missing(epoch)),
            ]
        }),
    );
}

#[test]
fn receipts_are_bounded_and_the_oldest_go_first() {
    let mut world = promoted();
    let most = RECEIPTS_PER_SERVICE_MAX as u64;
    for epoch in 2..=most + 3 {
        let (from, to) = if epoch % 2 == 0 { (2, 1) } else { (1, 2) };
        world.must(set_members(&world.state, "sql", &[1, 2], &[]));
        let mut next = said();
        next.succeeds = epoch;
        next.to = member(to, 1);
        next.in_sync = vec![to];
        next.syncing = vec![from];
        next.account.completeness = crate::promotions::heard(&[to]);
        let applied = world.apply(next.command());
        assert!(matches!(applied.outcome, Outcome::Done(_)), "{applied:?}");
        let dropped = Key::Receipt(service("sql"), Epoch((epoch + 1).saturating_sub(most)));
        assert_eq!(applied.hidden.contains(&dropped), epoch > most, "{epoch}");
    }
    let kept: Vec<u64> = world
        .state
        .receipts(&service("sql"))
        .map(|receipt| receipt.epoch.0)
        .collect();
    assert_eq!(kept, (5..=most + 4).collect::<Vec<_>>());
}

#[test]
fn removing_a_service_removes_its_receipts() {
    let mut world = promoted();
    for node in [1, 3, 4] {
        world.must(Command::RemoveInstance {
            service: service("sql"),
            node: id(node),
            expected: world.at_instance("sql", node),
        });
    }
    let expected = world.at_service("sql");
    let name = service("sql");
    world.must(Command::RemoveService { name, expected });
    assert_eq!(world.state.receipts(&service("sql")).count(), 0);
    assert_eq!((now(&world).primary, now(&world).epoch), (None, Epoch(2)));
}
