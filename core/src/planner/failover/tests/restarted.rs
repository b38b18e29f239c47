//! Whether a replica is expected to have more data than a primary that has restarted.

use super::*;

fn test_write(number: u64) -> TestWrite {
    TestWrite {
        epoch: Epoch(1),
        number,
    }
}

/// The primary is back in a history of its own. One of three replicas has answered. It was behind,
/// and has the same test write as the primary.
fn after_a_restart() -> Message {
    let primary = Candidate {
        position: at("restarted", 5),
        test_write: Some(test_write(7)),
        data_intact: false,
        ..candidate(1)
    };
    let replica = Candidate {
        position: at("h", 90),
        test_write: Some(test_write(7)),
        ..candidate(2)
    };
    Message {
        candidates: vec![primary, replica],
        ..message()
    }
}

#[test]
fn a_restarted_primary_is_preferred_only_to_a_replica_that_probably_lags() {
    assert!(!another_has_more(&after_a_restart().input(), NodeId(1)));
    let cases: [(&str, Change); 4] = [
        ("the store makes no test writes", |message| {
            message.of(1).test_write = None;
            message.of(2).test_write = None;
        }),
        ("the primary has lost a test write", |message| {
            message.of(1).test_write = Some(test_write(6))
        }),
        ("the primary is known to be further behind", |message| {
            message.of(1).position = at("h", 80)
        }),
        ("the replica was not behind", |message| {
            message.of(2).position = at("h", 100)
        }),
    ];
    for (case, change) in cases {
        let mut message = after_a_restart();
        change(&mut message);
        assert!(another_has_more(&message.input(), NodeId(1)), "{case}");
    }
}
