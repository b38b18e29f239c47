//! Each refusal names its subject, and the values that disagree.

use tenure_core::copies::{CopiesRefusal, CopyState, Counted, ItemName, NameFault, Obstacles};
use tenure_core::values::NodeId;

fn item() -> ItemName {
    ItemName::new("network/42").unwrap()
}

/// A refusal, and the texts that its message must contain.
type Message = (CopiesRefusal, &'static [&'static str]);

fn with_values() -> Vec<Message> {
    let (node, obstacles) = (
        NodeId(7),
        Obstacles {
            count: 2,
            first: vec![item()],
        },
    );
    let changed = CopiesRefusal::Changed {
        item: item(),
        expected: 3,
        actual: 4,
    };
    let old = CopiesRefusal::OldVersion {
        item: item(),
        given: 3,
        actual: 4,
    };
    let few = CopiesRefusal::TooFewCopies {
        item: item(),
        have: 1,
        need: 2,
    };
    let many = CopiesRefusal::TooMany {
        what: Counted::Copies,
        given: 99,
        max: 16,
    };
    let differs = CopiesRefusal::ChecksumDiffers {
        item: item(),
        version: 4,
    };
    let length = CopiesRefusal::ChecksumLength {
        given: 40,
        expected: 32,
    };
    let would_leave = CopiesRefusal::WouldLeaveTooFew { node, obstacles };
    vec![
        (changed, &["expected version 3, found 4", "read it again"]),
        (old, &["version 3 of network/42", "is 4"]),
        (few, &["reached 1 storage node", "must reach 2"]),
        (many, &["99 copies of one item", "at most 16"]),
        (differs, &["network/42 at version 4"]),
        (length, &["40 bytes", "must have 32"]),
        (
            would_leave,
            &["without the node with id 7", "2 items", " network/42"],
        ),
    ]
}

fn without_values() -> Vec<Message> {
    let node = NodeId(7);
    let never = CopiesRefusal::NotACopy { item: item(), node };
    let already = CopiesRefusal::AlreadyACopy { item: item(), node };
    let needed = CopiesRefusal::CopyNeeded { item: item(), node };
    vec![
        (CopiesRefusal::BadName(NameFault::Empty), &["it is empty"]),
        (
            CopiesRefusal::NoSuchItem(item()),
            &["network/42", "place it first"],
        ),
        (
            CopiesRefusal::NoSuchNode(node),
            &["node with id 7", "stores no copies"],
        ),
        (
            CopiesRefusal::NodeKnown(node),
            &["node with id 7", "known already"],
        ),
        (
            CopiesRefusal::NodeTakesNone(node),
            &["node with id 7", "no new copies"],
        ),
        (never, &["never given", "network/42"]),
        (already, &["node with id 7", "already"]),
        (
            CopiesRefusal::NothingToCompare(item()),
            &["no checksum of network/42"],
        ),
        (
            CopiesRefusal::BadWanted(17),
            &["not 17", "between 1 and 16"],
        ),
        (needed, &["node with id 7", "too few up-to-date copies"]),
    ]
}

#[test]
fn every_refusal_names_what_it_is_about() {
    for (refusal, parts) in with_values().into_iter().chain(without_values()) {
        let said = refusal.to_string();
        for part in parts {
            assert!(said.contains(part), "{refusal:?}: {said}");
        }
    }
}

#[test]
fn every_state_of_a_copy_has_a_distinct_word() {
    let states = [
        CopyState::InSync,
        CopyState::Syncing,
        CopyState::Stale,
        CopyState::Leaving,
    ];
    let words = states.map(|state| state.to_string());
    assert_eq!(words, ["in sync", "syncing", "stale", "leaving"]);
}
