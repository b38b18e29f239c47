//! Checks the completeness proof against every way in which a write can have been acknowledged.

use crate::{
    fixture::*,
    promotions::{account, heard, nodes},
};
use std::collections::BTreeSet;
use tenure_core::records::{
    Assignment, Cause, Completeness, FenceProof, Mode, Policy, PrimaryPolicy,
};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Epoch, NodeId, Revision};

fn subsets(of: &BTreeSet<NodeId>) -> Vec<BTreeSet<NodeId>> {
    let mut all = vec![BTreeSet::new()];
    for node in of {
        let with: Vec<_> = all
            .iter()
            .map(|set: &BTreeSet<NodeId>| set.iter().copied().chain([*node]).collect())
            .collect();
        all.extend(with);
    }
    all
}

fn assignment(in_sync: &BTreeSet<NodeId>, syncing: &BTreeSet<NodeId>) -> Assignment {
    Assignment {
        primary: Some(member(1, 1)),
        epoch: Epoch(1),
        in_sync: in_sync.iter().copied().chain([NodeId(1)]).collect(),
        syncing: syncing.clone(),
        acks: 1,
        ..Assignment::vacant(service("sql"), Revision(1))
    }
}

/// Whether every acknowledged write is on some instance in `heard`. Writes from before the in-sync
/// set was committed are on the whole set. Later writes are on any `acks` of the
/// acknowledgers.
fn is_covered(now: &Assignment, heard: &BTreeSet<NodeId>, acks: usize) -> bool {
    let others: BTreeSet<NodeId> = now.acknowledgers().collect();
    let older = now
        .in_sync
        .iter()
        .any(|node| *node != NodeId(1) && heard.contains(node));
    let newer = subsets(&others)
        .into_iter()
        .filter(|holders| holders.len() == acks)
        .all(|holders| !holders.is_disjoint(heard));
    older && newer
}

#[test]
fn completeness_is_proven_only_if_no_acknowledged_write_can_be_missing() {
    let others = nodes(&[2, 3, 4, 5]);
    let (mut proven, mut cases) = (0, 0);
    for in_sync in subsets(&others) {
        for syncing in subsets(&others.difference(&in_sync).copied().collect()) {
            let now = assignment(&in_sync, &syncing);
            for heard in subsets(&others) {
                for acks in 0..=4 {
                    let now = Assignment {
                        acks,
                        ..now.clone()
                    };
                    let is = now.proves_complete(&heard);
                    let acks = usize::try_from(acks).unwrap();
                    assert_eq!(
                        is,
                        is_covered(&now, &heard, acks),
                        "{now:?} {heard:?} {acks}"
                    );
                    cases += 1;
                    proven += u32::from(is);
                }
            }
        }
    }
    println!("{cases} cases, {proven} of them proven");
    assert!(proven > 100 && proven < cases / 2);
}

#[test]
fn the_answer_of_the_old_primary_proves_nothing() {
    let now = assignment(&nodes(&[2]), &nodes(&[]));
    assert!(!now.proves_complete(&nodes(&[1])));
    assert!(now.proves_complete(&nodes(&[1, 2])));
}

/// `db` on a to d, of which a is primary.
fn world(acks: u32, in_sync: &[u64], syncing: &[u64]) -> World {
    let mut world = World::empty();
    let policy = PrimaryPolicy {
        mode: Mode::Strict { acks: 3 },
        replicas: 3,
        ..PrimaryPolicy::default()
    };
    world.must(add_service("db", Policy::Primary(policy)));
    for (node, name) in (1..).zip(["a", "b", "c", "d"]) {
        world.must(add_node(name));
        world.must(join(node, 0));
        world.must(add_instance("db", node, 100));
    }
    world.must(set_primary("db", 1, 0));
    let expected = world.at_assignment("db");
    world.must(Command::SetMembers {
        service: service("db"),
        epoch: Epoch(1),
        expected,
        members: membership(in_sync, syncing, acks),
    });
    world
}

fn takes_over(mut world: World, of: &[u64]) -> bool {
    let to = of.first().copied().unwrap_or(2);
    let command = Command::Promote {
        service: service("db"),
        to: member(to, 1),
        succeeds: Epoch(1),
        expected: world.at_assignment("db"),
        members: membership(&[to], &[], 3),
        account: account(Cause::Exited, FenceProof::Exited, heard(of)),
        reason: note(""),
    };
    matches!(world.apply(command).outcome, Outcome::Done(_))
}

/// Promise 3, under `strict:3`. Each case: the acknowledgements in force, in sync, syncing, heard
/// from, and the outcome.
#[test]
fn apply_counts_the_instances_that_answered() {
    type Case = (u32, &'static [u64], &'static [u64], &'static [u64], bool);
    let cases: [Case; 17] = [
        (0, &[1, 2, 3], &[], &[2, 3], false),
        (1, &[1, 2], &[], &[2], true),
        (1, &[1, 2, 3], &[], &[2], false),
        (1, &[1, 2, 3], &[], &[2, 3], true),
        (1, &[1, 2], &[3], &[2], false),
        (1, &[1, 2], &[3], &[2, 3], true),
        (1, &[1], &[2, 3], &[2, 3], false),
        (1, &[1], &[], &[2, 3, 4], false),
        (1, &[1, 2, 3], &[], &[2, 4], false),
        (2, &[1, 2, 3], &[], &[2], true),
        (2, &[1, 2, 3, 4], &[], &[2], false),
        (2, &[1, 2, 3, 4], &[], &[2, 3], true),
        (2, &[1, 2], &[3, 4], &[2, 3], true),
        (2, &[1, 2], &[3, 4], &[3, 4], false),
        (2, &[1, 2, 3], &[4], &[4, 3], true),
        (3, &[1, 2, 3, 4], &[], &[4], true),
        (3, &[1, 2], &[3, 4], &[4], false),
    ];
    for (acks, in_sync, syncing, heard, wanted) in cases {
        let decided = takes_over(world(acks, in_sync, syncing), heard);
        let case = format!("{acks} acks, {in_sync:?} and {syncing:?}, heard {heard:?}");
        assert_eq!(decided, wanted, "{case}");
    }
}

#[test]
fn what_is_lossless_and_what_is_not() {
    let lossless = [Completeness::First, Completeness::Equal, heard(&[2])];
    assert!(lossless.iter().all(Completeness::is_lossless));
    let lossy = [Completeness::Bounded { lacks: 0 }, Completeness::Unknown];
    assert!(!lossy.iter().any(Completeness::is_lossless));
}
