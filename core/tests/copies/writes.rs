//! Reports of writers and nodes, and every way in which the ledger refuses them.

use super::{REFUSE, ledger, name, nodes, put, sum, wrote, zone};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::copies::{
    Checked, Checksum, CopiesRefusal, CopyState, Counted, ITEMS_PER_REQUEST_MAX, ItemName, Ledger,
    Reader, Reported, TooFew, check,
};
use tenure_core::{CopiesPolicy, NodeId};

fn report(ledger: &mut Ledger, one: Reported) -> Result<(u8, u8), CopiesRefusal> {
    let mut answers = ledger.report(&[one]).unwrap();
    answers
        .remove(0)
        .map(|accepted| (accepted.usable, accepted.missing))
}

fn state(ledger: &Ledger, item: &str, node: u64) -> Option<CopyState> {
    let item = ledger.item(ledger.find(&name(item))?)?;
    let copy = item.copies.iter().find(|(at, _)| *at == NodeId(node))?;
    Some(copy.1)
}

#[test]
fn a_copy_that_missed_a_write_is_stale_until_it_caught_up() {
    let mut ledger = ledger(4, 4);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    assert_eq!(
        report(&mut ledger, wrote("a", 1, &nodes([1, 3]))),
        Ok((2, 1))
    );
    assert_eq!(state(&ledger, "a", 2), Some(CopyState::Stale));
    assert_eq!(ledger.summary().missing_bytes, 1_000);
    // A repeated report adds the nodes that have caught up.
    assert_eq!(
        report(&mut ledger, wrote("a", 1, &nodes([1, 3]))),
        Ok((2, 1))
    );
    assert_eq!(report(&mut ledger, wrote("a", 1, &nodes([2]))), Ok((3, 0)));
    assert_eq!(state(&ledger, "a", 2), Some(CopyState::InSync));
    assert!(check(&ledger).is_empty(), "{:?}", check(&ledger));
}

/// Reports that contradict item `a`, which is at version 2 on nodes 1 to 3.
fn contradictions() -> Vec<(Reported, CopiesRefusal)> {
    let a = || name("a");
    vec![
        (
            wrote("b", 0, &nodes([1, 2])),
            CopiesRefusal::NoSuchItem(name("b")),
        ),
        (
            wrote("a", 2, &nodes([1, 9])),
            CopiesRefusal::NoSuchNode(NodeId(9)),
        ),
        (
            wrote("a", 2, &nodes([1, 4])),
            CopiesRefusal::NotACopy {
                item: a(),
                node: NodeId(4),
            },
        ),
        (
            wrote("a", 2, &nodes([1])),
            CopiesRefusal::TooFewCopies {
                item: a(),
                have: 1,
                need: 2,
            },
        ),
        (
            wrote("a", 2, &nodes([1, 1, 1])),
            CopiesRefusal::TooFewCopies {
                item: a(),
                have: 1,
                need: 2,
            },
        ),
        (
            wrote("a", 0, &nodes([1, 2])),
            CopiesRefusal::OldVersion {
                item: a(),
                given: 1,
                actual: 2,
            },
        ),
        (
            wrote("a", 5, &nodes([1, 2])),
            CopiesRefusal::Changed {
                item: a(),
                expected: 5,
                actual: 2,
            },
        ),
    ]
}

/// More invalid reports, with their refusals.
fn misfits() -> Vec<(Reported, CopiesRefusal)> {
    let a = || name("a");
    vec![
        (
            Reported {
                checksum: Some(sum(7)),
                ..wrote("a", 1, &nodes([1]))
            },
            CopiesRefusal::ChecksumDiffers {
                item: a(),
                version: 2,
            },
        ),
        (
            Reported {
                checksum: Checksum::new(b"four").ok(),
                ..wrote("a", 2, &nodes([1, 2]))
            },
            CopiesRefusal::ChecksumLength {
                given: 4,
                expected: 8,
            },
        ),
        (
            Reported {
                checksum: None,
                ..wrote("a", 2, &nodes([1, 2]))
            },
            CopiesRefusal::ChecksumLength {
                given: 0,
                expected: 8,
            },
        ),
        (
            Reported {
                storage_nodes: vec![NodeId(1); 33],
                ..wrote("a", 2, &[])
            },
            CopiesRefusal::TooMany {
                what: Counted::Copies,
                given: 33,
                max: 32,
            },
        ),
    ]
}

#[test]
fn a_report_that_contradicts_the_ledger_is_refused_and_changes_nothing() {
    let mut ledger = ledger(5, 5);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    assert!(report(&mut ledger, wrote("a", 1, &nodes([1, 2, 3]))).is_ok());
    let before = ledger.list(None, 10);
    for (reported, refusal) in contradictions().into_iter().chain(misfits()) {
        let said = format!("{reported:?}");
        assert_eq!(report(&mut ledger, reported), Err(refusal), "{said}");
    }
    assert_eq!(ledger.list(None, 10), before);
}

#[test]
fn a_storage_node_that_is_lost_does_not_count_for_the_minimum() {
    let mut ledger = ledger(3, 3);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    ledger.lose(NodeId(3)).unwrap();
    let (item, have, need) = (name("a"), 1, 2);
    let refused = CopiesRefusal::TooFewCopies { item, have, need };
    assert_eq!(
        report(&mut ledger, wrote("a", 1, &nodes([1, 3]))),
        Err(refused)
    );
    assert_eq!(
        report(&mut ledger, wrote("a", 1, &nodes([1, 2]))),
        Ok((2, 1))
    );
    ledger.regain(NodeId(3)).unwrap();
    assert_eq!(state(&ledger, "a", 3), Some(CopyState::Stale));
}

#[test]
fn requests_names_and_checksums_are_bounded() {
    let mut ledger = ledger(3, 3);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    let many = ITEMS_PER_REQUEST_MAX + 1;
    let too_many = |what| CopiesRefusal::TooMany {
        what,
        given: many,
        max: ITEMS_PER_REQUEST_MAX,
    };
    let reports = vec![wrote("a", 1, &nodes([1, 2])); many];
    assert_eq!(ledger.report(&reports), Err(too_many(Counted::Reports)));
    let loads = BTreeMap::new();
    let reader = Reader {
        zone: None,
        loads: &loads,
    };
    assert_eq!(
        ledger.locate(&vec![name("a"); many], reader),
        Err(too_many(Counted::Items))
    );
    assert_eq!(ledger.list(None, usize::MAX).len(), 1);
    for text in [String::new(), "x".repeat(256), "a\nb".to_owned()] {
        assert!(
            matches!(ItemName::new(&text), Err(CopiesRefusal::BadName(_))),
            "{text:?}"
        );
    }
    for length in [0, 33, 300] {
        let refused = CopiesRefusal::ChecksumLength {
            given: length,
            expected: 32,
        };
        assert_eq!(Checksum::new(&vec![7; length]), Err(refused));
    }
    assert_eq!(Checksum::new(&[7; 32]).unwrap().as_bytes(), [7; 32]);
    let longest = "ß".repeat(127);
    put(&mut ledger, &longest, &nodes([1, 2, 3]));
    assert_eq!(ledger.list(Some(&name("a")), 9)[0].name.as_str(), longest);
}

#[test]
fn placing_is_checked_and_may_be_repeated() {
    let mut ledger = ledger(4, 4);
    ledger.lose(NodeId(4)).unwrap();
    let (a, given) = (name("a"), 4);
    let node = |node| NodeId(node);
    let table = [
        (3, nodes([1, 2, 4]), CopiesRefusal::NodeTakesNone(node(4))),
        (3, nodes([1, 2, 7]), CopiesRefusal::NoSuchNode(node(7))),
        (
            3,
            nodes([1, 1]),
            CopiesRefusal::AlreadyACopy {
                item: a.clone(),
                node: node(1),
            },
        ),
        (
            3,
            nodes([1]),
            CopiesRefusal::TooFewCopies {
                item: a.clone(),
                have: 1,
                need: 2,
            },
        ),
        (17, nodes([1, 2, 3]), CopiesRefusal::BadWanted(17)),
    ];
    for (wanted, on, refusal) in table {
        assert_eq!(ledger.place(&a, wanted, &on), Err(refusal));
    }
    let what = Counted::Nodes;
    let refusal = CopiesRefusal::TooMany {
        what,
        given,
        max: 3,
    };
    assert_eq!(ledger.place(&a, 3, &nodes([1, 2, 3, 4])), Err(refusal));
    let id = ledger.place(&a, 3, &nodes([1, 2])).unwrap();
    assert_eq!(ledger.place(&a, 3, &nodes([2, 3])), Ok(id));
    assert_eq!(state(&ledger, "a", 3), Some(CopyState::Syncing));
    let summary = ledger.summary();
    assert_eq!(
        (summary.items, summary.unwritten, summary.under_replicated),
        (1, 1, 0)
    );
    let changed = CopiesRefusal::Changed {
        item: a.clone(),
        expected: 1,
        actual: 0,
    };
    assert_eq!(ledger.remove_item(&a, 1), Err(changed));
    assert_eq!(ledger.remove_item(&a, 0), Ok(()));
    assert_eq!(ledger.find(&a), None);
}

#[test]
fn verification_marks_what_differs() {
    let mut ledger = ledger(3, 3);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    let read = |node, version, checksum| Checked {
        item: name("a"),
        node: NodeId(node),
        version,
        found: Some(checksum),
    };
    let batch = [
        read(1, 1, sum(1)),
        read(2, 1, sum(8)),
        read(3, 7, sum(1)),
        read(3, 1, Checksum::new(b"four").unwrap()),
        read(9, 1, sum(1)),
    ];
    let answers = ledger.verify(&batch).unwrap();
    let expected = vec![
        Ok(true),
        Ok(false),
        Err(CopiesRefusal::OldVersion {
            item: name("a"),
            given: 7,
            actual: 1,
        }),
        Err(CopiesRefusal::ChecksumLength {
            given: 4,
            expected: 8,
        }),
        Err(CopiesRefusal::NoSuchNode(NodeId(9))),
    ];
    assert_eq!(answers, expected);
    assert_eq!(state(&ledger, "a", 2), Some(CopyState::Stale));
    assert_eq!(ledger.summary().under_replicated, 1);
}

#[test]
fn the_last_copy_is_kept_even_if_stale() {
    let mut ledger = ledger(3, 3);
    put(&mut ledger, "a", &nodes([1, 2, 3]));
    assert!(report(&mut ledger, wrote("a", 1, &nodes([1, 2]))).is_ok());
    ledger.lose(NodeId(1)).unwrap();
    assert_eq!(ledger.drop_copy(&name("a"), NodeId(3)), Ok(()));
    ledger.dropped(&name("a"), NodeId(3)).unwrap();
    ledger.assign(&name("a"), NodeId(3)).unwrap();
    ledger.lose(NodeId(2)).unwrap();
    let needed = CopiesRefusal::CopyNeeded {
        item: name("a"),
        node: NodeId(3),
    };
    assert_eq!(ledger.drop_copy(&name("a"), NodeId(3)), Err(needed));
    let refused = ledger.remove_node(NodeId(3), REFUSE);
    assert!(matches!(
        refused,
        Err(CopiesRefusal::WouldLeaveTooFew { .. })
    ));
}

#[test]
fn readers_are_sent_to_their_zone_then_to_the_less_busy() {
    let mut ledger = ledger(4, 2);
    put(&mut ledger, "a", &nodes([1, 2, 3, 4]));
    ledger.drain(NodeId(3), TooFew::AcceptLoss).unwrap();
    let loads = BTreeMap::from([(NodeId(2), 900), (NodeId(4), 100)]);
    let here = zone(0);
    let reader = Reader {
        zone: here.as_ref(),
        loads: &loads,
    };
    let located = |ledger: &Ledger| {
        let mut answers = ledger.locate(&[name("a")], reader).unwrap();
        answers.remove(0).unwrap()
    };
    assert_eq!(located(&ledger).fresh, nodes([4, 2, 1, 3]));
    ledger.lose(NodeId(4)).unwrap();
    assert_eq!(located(&ledger).fresh, nodes([2, 1, 3]));
    assert_eq!(located(&ledger).writable, nodes([1, 2, 3]));
}

#[test]
fn a_drain_or_removal_that_leaves_too_few_is_refused_with_the_items() {
    let mut ledger = ledger(4, 4);
    for item in ["d", "b", "a", "c"] {
        put(&mut ledger, item, &nodes([1, 2, 3]));
    }
    ledger.drain(NodeId(1), REFUSE).unwrap();
    assert_eq!(state(&ledger, "a", 1), Some(CopyState::Leaving));
    let first = vec![name("a"), name("b"), name("c")];
    let in_the_way = |refused| match refused {
        Err(CopiesRefusal::WouldLeaveTooFew { obstacles, .. }) => {
            (obstacles.count, obstacles.first)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(
        in_the_way(ledger.drain(NodeId(2), REFUSE)),
        (4, first.clone())
    );
    assert_eq!(
        in_the_way(ledger.remove_node(NodeId(1), REFUSE)),
        (4, first)
    );
    ledger.assign(&name("a"), NodeId(4)).unwrap();
    let needed = CopiesRefusal::CopyNeeded {
        item: name("a"),
        node: NodeId(1),
    };
    assert_eq!(ledger.drop_copy(&name("a"), NodeId(1)), Err(needed));
    assert_eq!(report(&mut ledger, wrote("a", 0, &nodes([4]))), Ok((4, 0)));
    assert_eq!(ledger.drop_copy(&name("a"), NodeId(1)), Ok(()));
    assert!(!ledger.is_evacuated(NodeId(1)));
    assert_eq!(in_the_way(ledger.remove_node(NodeId(1), REFUSE)).0, 3);
    ledger.remove_node(NodeId(1), TooFew::AcceptLoss).unwrap();
    assert_eq!(ledger.summary().by_usable, BTreeMap::from([(2, 3), (3, 1)]));
    assert!(check(&ledger).is_empty(), "{:?}", check(&ledger));
}

/// An item `a` without data, on the nodes 1 to 3 of five.
fn with_a() -> Ledger {
    let mut ledger = Ledger::new(CopiesPolicy::default());
    (1..=5).for_each(|it| ledger.add_node(NodeId(it), None, 100).unwrap());
    ledger.place(&name("a"), 0, &nodes([1, 2, 3])).unwrap();
    ledger
}

#[test]
fn a_write_needs_a_checksum_and_counts_no_disk_that_was_replaced() {
    let mut ledger = with_a();
    let write = Reported {
        directories: vec![7; 3],
        ..wrote("a", 0, &nodes([1, 2, 3]))
    };
    let bare = Reported {
        checksum: None,
        ..write.clone()
    };
    (1..=3).for_each(|it| ledger.renew(NodeId(it), 7).unwrap());
    ledger.renew(NodeId(3), 8).unwrap();
    let answers = ledger.report(&[bare, write]).unwrap();
    assert!(matches!(
        answers[0],
        Err(CopiesRefusal::ChecksumLength { given: 0, .. })
    ));
    assert_eq!(answers[1].as_ref().map(|it| it.usable), Ok(2));
}

#[test]
fn placing_again_fills_up_an_item_without_data() {
    let mut ledger = with_a();
    ledger
        .lose(NodeId(1))
        .and_then(|()| ledger.lose(NodeId(2)))
        .unwrap();
    let proposed = ledger.propose(&name("a"), 3, &BTreeSet::new());
    ledger.place(&name("a"), 0, &proposed).unwrap();
    let answers = ledger.report(&[wrote("a", 0, &nodes([3, 4, 5]))]).unwrap();
    assert_eq!(answers[0].as_ref().map(|it| it.missing), Ok(0));
}

#[test]
fn what_an_operator_finds_on_the_disks_sets_no_item_back() {
    let mut ledger = ledger(4, 4);
    let found = |version, on: &[NodeId]| Reported {
        version,
        ..wrote("a", version - 1, on)
    };
    assert_eq!(ledger.accept(&found(5, &nodes([1, 2]))), Ok(()));
    assert!(matches!(
        ledger.accept(&found(4, &nodes([3]))),
        Err(CopiesRefusal::OldVersion { actual: 5, .. })
    ));
    let rival = Reported {
        checksum: found(6, &[]).checksum,
        ..found(5, &nodes([3]))
    };
    assert!(matches!(
        ledger.accept(&rival),
        Err(CopiesRefusal::ChecksumDiffers { .. })
    ));
    assert_eq!(ledger.accept(&found(7, &nodes([2, 4]))), Ok(()));
    let (stale, fresh) = (Some(CopyState::Stale), Some(CopyState::InSync));
    assert_eq!(
        [1, 2, 3, 4].map(|it| state(&ledger, "a", it)),
        [stale, fresh, None, fresh]
    );
    // A disk that was away must not bring a removed item back.
    ledger.remove_item(&name("a"), 7).unwrap();
    assert!(matches!(
        ledger.accept(&found(7, &nodes([4]))),
        Err(CopiesRefusal::OldVersion { .. })
    ));
    assert!(check(&ledger).is_empty(), "{:?}", check(&ledger));
}
