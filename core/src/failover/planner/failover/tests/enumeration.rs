//! Tries every combination of answers to a survey, and compares each proof with what the replicas
//! really contain.
//!
//! An earlier primary wrote history `a`. The old primary was chosen at offset 2 of it, and has
//! written history `b` up to offset 4. So writes 1 and 2 are in both histories, 3 and 4 are in `b`,
//! and an offset of 3 in `a` is a write that was never acknowledged.

#![expect(clippy::arithmetic_side_effects, reason = "all numbers are small")]

use super::*;
use crate::state::apply::proof::has_every_acknowledged_write;

/// The offset up to which every replica that is in sync has had the old primary's writes.
const IN_SYNC_FROM: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Reply {
    Silent,
    Intact(&'static str),
    /// The agent knows that the replica has lost writes.
    Restarted(&'static str),
}

/// A replica's answer, and the truth behind it.
#[derive(Debug, Clone, Copy)]
struct Replica {
    reply: Reply,
    /// How many of the old primary's writes the replica has now.
    has: u64,
    /// The most that it can have acknowledged.
    acknowledged: u64,
    is_in_sync: bool,
}

/// Every state of a replica that can occur.
fn states() -> Vec<Replica> {
    use Reply::{Intact, Restarted, Silent};
    // The answer, what the replica has, and what it has acknowledged.
    let rows = [
        (Intact("b:4 a:2"), 4, 4),
        (Intact("b:3"), 3, 3),
        // It attached while it was behind. Redis then names the new history, and an earlier fork.
        (Intact("b:3 a:1"), 3, 3),
        (Intact("b:1 a:1"), 1, 1),
        (Intact("a:2"), 2, 2),
        (Intact("a:3"), 2, 2),
        (Intact("empty"), 0, 0),
        (Intact("unknown"), 4, 4),
        (Intact("unknown"), 2, 2),
        // Somebody has replaced its data.
        (Intact("x:9"), 0, 4),
        (Restarted("b:3 a:2"), 3, 4),
        (Silent, 4, 4),
    ];
    let mut all = Vec::new();
    for (reply, has, acknowledged) in rows {
        let syncing = Replica {
            reply,
            has,
            acknowledged,
            is_in_sync: false,
        };
        all.push(syncing);
        if acknowledged >= IN_SYNC_FROM {
            all.push(Replica {
                is_in_sync: true,
                ..syncing
            });
        }
    }
    all.push(Replica {
        reply: Intact("empty"),
        has: 0,
        acknowledged: 4,
        is_in_sync: true,
    });
    all
}

/// The latest write that a client can have been told is safe.
fn acknowledged(replicas: &[Replica], acks: usize) -> u64 {
    let mut offsets: Vec<u64> = replicas
        .iter()
        .map(|replica| replica.acknowledged)
        .collect();
    offsets.sort_unstable_by_key(|offset| Reverse(*offset));
    offsets[acks - 1].max(IN_SYNC_FROM)
}

fn input(replicas: &[Replica], acks: u32, primary: &str) -> Message {
    let numbered = || (2..).zip(replicas);
    let nodes = |is_in_sync| {
        let members = numbered().filter(|(_, replica)| replica.is_in_sync == is_in_sync);
        members.map(|(node, _)| node).collect::<Vec<u64>>()
    };
    let answer = |(node, replica): (u64, &Replica)| Candidate {
        position: match replica.reply {
            Reply::Silent => Position::Unknown,
            Reply::Intact(at) | Reply::Restarted(at) => position(at),
        },
        answered: replica.reply != Reply::Silent,
        data: match replica.reply {
            Reply::Restarted(_) => OTHER_DATA,
            Reply::Silent | Reply::Intact(_) => Some(DATA),
        },
        ..candidate(node)
    };
    Message {
        assignment: assignment(&nodes(true), &nodes(false)),
        acks,
        primary: position(primary),
        candidates: numbered().map(answer).collect(),
        ..message()
    }
}

/// Checks the planner and `apply` on one case. Returns whether the planner has found a proof.
fn check(replicas: &[Replica], acks: u32, primary: &str) -> bool {
    let input = input(replicas, acks, primary);
    let needed = acknowledged(replicas, acks as usize);
    let is_complete = |node: NodeId| replicas[usize::try_from(node.0).unwrap() - 2].has >= needed;
    let case = || format!("{replicas:#?}, acks {acks}, old primary {primary}");
    let row = |candidate: &Candidate| Considered {
        node: candidate.node,
        position: candidate.position.clone(),
        passed_over: None,
        restarted: candidate.data == OTHER_DATA,
    };
    let mut account = input.account(input.candidates.iter().map(row).collect());
    let logged = input.logged();
    // A faulty planner may propose any replica, and claim that all answers count.
    let everybody: BTreeSet<NodeId> = input
        .candidates
        .iter()
        .map(|candidate| candidate.node)
        .collect();
    for to in everybody.iter().copied().filter(|node| !is_complete(*node)) {
        let is_accepted =
            has_every_acknowledged_write(&logged, &Position::Unknown, &account, &everybody, to);
        assert!(
            !is_accepted || is_undetectable(replicas, to, primary),
            "apply accepts {to}: {}",
            case()
        );
    }
    let Ok(FailoverDecision {
        to,
        completeness: Completeness::Proven { heard },
        considered,
        ..
    }) = input.choose()
    else {
        return false;
    };
    assert!(
        is_complete(to) || is_undetectable(replicas, to, primary),
        "{to} is called complete: {}",
        case()
    );
    account.considered = considered;
    let is_accepted =
        has_every_acknowledged_write(&logged, &Position::Unknown, &account, &heard, to);
    assert!(is_accepted, "apply rejects {to}: {}", case());
    true
}

/// Whether nothing shows that a replica's data were replaced: its agent has not noticed, and the
/// old primary's history is unknown, so there is nothing to compare them with.
fn is_undetectable(replicas: &[Replica], to: NodeId, primary: &str) -> bool {
    primary == "unknown"
        && replicas[usize::try_from(to.0).unwrap() - 2].reply == Reply::Intact("x:9")
}

/// Checks every case with this many replicas, and returns how many of them were proven.
fn check_all(count: u32) -> usize {
    let states = states();
    let mut proofs = 0;
    for number in 0..states.len().pow(count) {
        let state = |place| states[number / states.len().pow(place) % states.len()];
        let replicas: Vec<Replica> = (0..count).map(state).collect();
        for acks in 1..=count {
            // The leader knows the old primary's position, an earlier one without ancestry, or
            // none.
            for primary in ["b:4 a:2", "b:2", "unknown"] {
                proofs += usize::from(check(&replicas, acks, primary));
            }
        }
    }
    proofs
}

#[test]
fn a_proof_implies_every_acknowledged_write_with_up_to_three_replicas() {
    for count in 1..=3 {
        assert!(
            check_all(count) > 0,
            "a planner that proves nothing passes every other check"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_proof_implies_every_acknowledged_write_with_four_replicas() {
    assert!(check_all(4) > 0);
}
