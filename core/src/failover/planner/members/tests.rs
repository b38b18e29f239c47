//! Each step, with and without what it must wait for. The primary is n1, and a barrier is at 100.

use super::*;
use crate::values::position::tests::position;
use crate::values::{Epoch, Incarnation, Member, ServiceName};

const DATA: DataId = DataId(1);
const OTHER_DATA: DataId = DataId(2);

fn members(in_sync: &[u64], syncing: &[u64], acks: u32) -> Membership {
    let all = in_sync.iter().chain(syncing);
    Membership {
        in_sync: in_sync.iter().copied().map(NodeId).collect(),
        syncing: syncing.iter().copied().map(NodeId).collect(),
        identities: all.map(|node| (NodeId(*node), DATA.into())).collect(),
        acks,
        bounds: Default::default(),
    }
}

fn with_other_data(mut members: Membership, node: u64) -> Membership {
    members.identities.insert(NodeId(node), OTHER_DATA.into());
    members
}

fn assignment(members: Membership) -> Assignment {
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let vacant = Assignment::vacant(ServiceName::new("db").expect("a name"), Revision(1));
    Assignment {
        primary: Some(Member { node, incarnation }),
        epoch: Epoch(1),
        ..vacant.with(members)
    }
}

/// n2 and n3 follow the primary, with these data and positions.
fn changes<'a>(assignment: &'a Assignment, replicas: [(DataId, &str); 2]) -> MemberChanges<'a> {
    let heard = |(node, (data, at))| {
        (
            NodeId(node),
            Heard {
                data: Some(data),
                position: position(at),
                follows: true,
            },
        )
    };
    MemberChanges {
        assignment,
        heard: (2..).zip(replicas).map(heard).collect(),
    }
}

fn after_barrier<'a>(
    changes: &MemberChanges<'a>,
    premise: &Premise,
    step: fn(&MemberChanges<'a>, MemberBarrier<'_>) -> Option<Membership>,
) -> Option<Membership> {
    let position = &position("h:100");
    step(changes, MemberBarrier { premise, position })
}

#[test]
fn a_newcomer_is_admitted_with_its_data_and_with_its_history_if_that_is_foreign() {
    let now = assignment(members(&[1], &[], 0));
    let changes = changes(&now, [(DATA, "h:5"), (OTHER_DATA, "x:5")]);
    let mut expected = members(&[1], &[2, 3], 0);
    let foreign = position("x:5").history().cloned();
    expected.identities.insert(
        NodeId(3),
        DataIdentity {
            data: OTHER_DATA,
            foreign,
        },
    );
    let primary = position("h:100");
    assert_eq!(
        changes.admit(&expected.syncing.clone(), &primary),
        Some(expected)
    );
    assert_eq!(changes.admit(&BTreeSet::new(), &primary), None);
}

#[test]
fn acks_rise_only_with_as_many_members_at_the_barrier_and_in_the_entry_that_confirms_them() {
    let now = assignment(members(&[1], &[2, 3], 0));
    for (waits_for, [n2, n3], expected) in [
        (0, ["h:99", "x:100"], None),
        (0, ["h:100", "h:99"], Some(members(&[1, 2], &[3], 0))),
        (1, ["h:100", "h:99"], Some(members(&[1, 2], &[3], 1))),
        (2, ["h:100", "h:99"], None),
        (2, ["h:100", "h:101"], Some(members(&[1, 2, 3], &[], 2))),
    ] {
        let changes = changes(&now, [(DATA, n2), (DATA, n3)]);
        let premise = changes.premise(waits_for, None);
        assert_eq!(
            after_barrier(&changes, &premise, MemberChanges::confirm),
            expected,
            "{waits_for} {n2} {n3}"
        );
    }
}

#[test]
fn a_member_that_is_being_detached_is_not_confirmed() {
    let now = assignment(members(&[1, 2], &[3], 1));
    let changes = changes(&now, [(DATA, "h:100"), (DATA, "h:100")]);
    let premise = changes.premise(1, Some(NodeId(3)));
    assert_eq!(
        after_barrier(&changes, &premise, MemberChanges::confirm),
        None
    );
}

/// The data before them may have acknowledged writes beyond an earlier barrier.
#[test]
fn new_data_are_confirmed_only_by_a_barrier_that_was_asked_for_after_they_appeared() {
    let now = assignment(members(&[1, 2, 3], &[], 1));
    let earlier = changes(&now, [(DATA, "h:100"), (DATA, "h:100")]).premise(1, None);
    let changes = changes(&now, [(DATA, "h:100"), (OTHER_DATA, "h:100")]);
    assert_eq!(
        after_barrier(&changes, &earlier, MemberChanges::confirm),
        None
    );
    let confirmed = after_barrier(&changes, &changes.premise(1, None), MemberChanges::confirm);
    assert_eq!(confirmed, Some(with_other_data(now.membership(), 3)));
}

#[test]
fn an_old_identity_is_replaced_only_once_another_replica_in_sync_has_reached_the_barrier() {
    let replaced = with_other_data(members(&[1, 2], &[3], 1), 3);
    for (before, n2, expected) in [
        (members(&[1, 2, 3], &[], 1), (DATA, "h:100"), Some(replaced)),
        (members(&[1, 2, 3], &[], 1), (DATA, "h:99"), None),
        (members(&[1, 2, 3], &[], 1), (OTHER_DATA, "h:100"), None),
        (members(&[1, 3], &[2], 1), (DATA, "h:100"), None),
    ] {
        let now = assignment(before);
        let changes = changes(&now, [n2, (OTHER_DATA, "empty")]);
        let premise = changes.premise(1, None);
        assert_eq!(
            after_barrier(&changes, &premise, MemberChanges::replace),
            expected,
            "{now:?} {n2:?}"
        );
    }
}

#[test]
fn a_member_is_removed_only_after_its_detach_and_once_the_others_have_reached_the_barrier() {
    let now = assignment(members(&[1, 2, 3], &[], 1));
    for (detached, n2, expected) in [
        (Some(NodeId(3)), "h:100", Some(members(&[1, 2], &[], 1))),
        (Some(NodeId(3)), "h:99", None),
        (None, "h:100", None),
    ] {
        let changes = changes(&now, [(DATA, n2), (DATA, "h:50")]);
        let premise = changes.premise(1, detached);
        assert_eq!(
            after_barrier(&changes, &premise, MemberChanges::remove),
            expected,
            "{detached:?} {n2}"
        );
    }
}

#[test]
fn lowering_never_raises() {
    let now = assignment(members(&[1, 2, 3], &[], 1));
    let changes = changes(&now, [(DATA, "h:100"), (DATA, "h:100")]);
    let lowered = Some(members(&[1, 2, 3], &[], 0));
    assert_eq!(
        [0, 1, 2].map(|acks| changes.lower(acks)),
        [lowered, None, None]
    );
}
