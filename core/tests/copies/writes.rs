//! Reports of writers and nodes, and every way in which the catalog refuses them.

use super::{REFUSE, catalog, name, nodes, put, sum, wrote, zone};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::copies::{
    Catalog, Checked, Checksum, CopiesRefusal, CopyState, Counted, ITEMS_PER_REQUEST_MAX, ItemName,
    Reader, Reported, TooFew, check,
};
use tenure_core::records::CopiesPolicy;
use tenure_core::values::NodeId;

fn report(catalog: &mut Catalog, one: Reported) -> Result<(u8, u8), CopiesRefusal> {
    let mut answers = catalog.report(&[one]).unwrap();
    answers
        .remove(0)
        .map(|accepted| (accepted.usable, accepted.missing))
}

fn state(catalog: &Catalog, item: &str, node: u64) -> Option<CopyState> {
    let item = catalog.item(catalog.find(&name(item))?)?;
    let copy = item.copies.iter().find(|(at, _)| *at == NodeId(node))?;
    Some(copy.1)
}

#[test]
fn a_copy_that_missed_a_write_is_stale_until_it_caught_up() {
    let mut catalog = catalog(4, 4);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    assert_eq!(
        report(&mut catalog, wrote("a", 1, &nodes([1, 3]))),
        Ok((2, 1))
    );
    assert_eq!(state(&catalog, "a", 2), Some(CopyState::Stale));
    assert_eq!(catalog.summary().missing_bytes, 1_000);
    // A repeated report adds the nodes that have caught up.
    assert_eq!(
        report(&mut catalog, wrote("a", 1, &nodes([1, 3]))),
        Ok((2, 1))
    );
    assert_eq!(report(&mut catalog, wrote("a", 1, &nodes([2]))), Ok((3, 0)));
    assert_eq!(state(&catalog, "a", 2), Some(CopyState::InSync));
    assert!(check(&catalog).is_empty(), "{:?}", check(&catalog));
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
fn a_report_that_contradicts_the_catalog_is_refused_and_changes_nothing() {
    let mut catalog = catalog(5, 5);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    assert!(report(&mut catalog, wrote("a", 1, &nodes([1, 2, 3]))).is_ok());
    let before = catalog.list(None, 10);
    for (reported, refusal) in contradictions().into_iter().chain(misfits()) {
        let said = format!("{reported:?}");
        assert_eq!(report(&mut catalog, reported), Err(refusal), "{said}");
    }
    assert_eq!(catalog.list(None, 10), before);
}

#[test]
fn a_storage_node_that_is_lost_does_not_count_for_the_minimum() {
    let mut catalog = catalog(3, 3);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    catalog.lose(NodeId(3)).unwrap();
    let (item, have, need) = (name("a"), 1, 2);
    let refused = CopiesRefusal::TooFewCopies { item, have, need };
    assert_eq!(
        report(&mut catalog, wrote("a", 1, &nodes([1, 3]))),
        Err(refused)
    );
    assert_eq!(
        report(&mut catalog, wrote("a", 1, &nodes([1, 2]))),
        Ok((2, 1))
    );
    catalog.regain(NodeId(3)).unwrap();
    assert_eq!(state(&catalog, "a", 3), Some(CopyState::Stale));
}

#[test]
fn requests_names_and_checksums_are_bounded() {
    let mut catalog = catalog(3, 3);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    let many = ITEMS_PER_REQUEST_MAX + 1;
    let too_many = |what| CopiesRefusal::TooMany {
        what,
        given: many,
        max: ITEMS_PER_REQUEST_MAX,
    };
    let reports = vec![wrote("a", 1, &nodes([1, 2])); many];
    assert_eq!(catalog.report(&reports), Err(too_many(Counted::Reports)));
    let loads = BTreeMap::new();
    let reader = Reader {
        zone: None,
        loads: &loads,
    };
    assert_eq!(
        catalog.locate(&vec![name("a"); many], reader),
        Err(too_many(Counted::Items))
    );
    assert_eq!(catalog.list(None, usize::MAX).len(), 1);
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
    put(&mut catalog, &longest, &nodes([1, 2, 3]));
    assert_eq!(catalog.list(Some(&name("a")), 9)[0].name.as_str(), longest);
}

#[test]
fn placing_is_checked_and_may_be_repeated() {
    let mut catalog = catalog(4, 4);
    catalog.lose(NodeId(4)).unwrap();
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
        assert_eq!(catalog.place(&a, wanted, &on), Err(refusal));
    }
    let what = Counted::Nodes;
    let refusal = CopiesRefusal::TooMany {
        what,
        given,
        max: 3,
    };
    assert_eq!(catalog.place(&a, 3, &nodes([1, 2, 3, 4])), Err(refusal));
    let id = catalog.place(&a, 3, &nodes([1, 2])).unwrap();
    assert_eq!(catalog.place(&a, 3, &nodes([2, 3])), Ok(id));
    assert_eq!(state(&catalog, "a", 3), Some(CopyState::Syncing));
    let summary = catalog.summary();
    assert_eq!(
        (summary.items, summary.unwritten, summary.under_replicated),
        (1, 1, 0)
    );
    let changed = CopiesRefusal::Changed {
        item: a.clone(),
        expected: 1,
        actual: 0,
    };
    assert_eq!(catalog.remove_item(&a, 1), Err(changed));
    assert_eq!(catalog.remove_item(&a, 0), Ok(()));
    assert_eq!(catalog.find(&a), None);
}

#[test]
fn verification_marks_what_differs() {
    let mut catalog = catalog(3, 3);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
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
    let answers = catalog.verify(&batch).unwrap();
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
    assert_eq!(state(&catalog, "a", 2), Some(CopyState::Stale));
    assert_eq!(catalog.summary().under_replicated, 1);
}

#[test]
fn the_last_copy_is_kept_even_if_stale() {
    let mut catalog = catalog(3, 3);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    assert!(report(&mut catalog, wrote("a", 1, &nodes([1, 2]))).is_ok());
    catalog.lose(NodeId(1)).unwrap();
    assert_eq!(catalog.drop_copy(&name("a"), NodeId(3)), Ok(()));
    catalog.dropped(&name("a"), NodeId(3)).unwrap();
    catalog.assign(&name("a"), NodeId(3)).unwrap();
    catalog.lose(NodeId(2)).unwrap();
    let needed = CopiesRefusal::CopyNeeded {
        item: name("a"),
        node: NodeId(3),
    };
    assert_eq!(catalog.drop_copy(&name("a"), NodeId(3)), Err(needed));
    let refused = catalog.remove_node(NodeId(3), REFUSE);
    assert!(matches!(
        refused,
        Err(CopiesRefusal::WouldLeaveTooFew { .. })
    ));
}

#[test]
fn readers_are_sent_to_their_zone_then_to_the_less_busy() {
    let mut catalog = catalog(4, 2);
    put(&mut catalog, "a", &nodes([1, 2, 3, 4]));
    catalog.drain(NodeId(3), TooFew::AcceptLoss).unwrap();
    let loads = BTreeMap::from([(NodeId(2), 900), (NodeId(4), 100)]);
    let here = zone(0);
    let reader = Reader {
        zone: here.as_ref(),
        loads: &loads,
    };
    let located = |catalog: &Catalog| {
        let mut answers = catalog.locate(&[name("a")], reader).unwrap();
        answers.remove(0).unwrap()
    };
    assert_eq!(located(&catalog).fresh, nodes([4, 2, 1, 3]));
    catalog.lose(NodeId(4)).unwrap();
    assert_eq!(located(&catalog).fresh, nodes([2, 1, 3]));
    assert_eq!(located(&catalog).writable, nodes([1, 2, 3]));
}

#[test]
fn a_drain_or_removal_that_leaves_too_few_is_refused_with_the_items() {
    let mut catalog = catalog(4, 4);
    for item in ["d", "b", "a", "c"] {
        put(&mut catalog, item, &nodes([1, 2, 3]));
    }
    catalog.drain(NodeId(1), REFUSE).unwrap();
    assert_eq!(state(&catalog, "a", 1), Some(CopyState::Leaving));
    let first = vec![name("a"), name("b"), name("c")];
    let in_the_way = |refused| match refused {
        Err(CopiesRefusal::WouldLeaveTooFew { obstacles, .. }) => {
            (obstacles.count, obstacles.first)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(
        in_the_way(catalog.drain(NodeId(2), REFUSE)),
        (4, first.clone())
    );
    assert_eq!(
        in_the_way(catalog.remove_node(NodeId(1), REFUSE)),
        (4, first)
    );
    catalog.assign(&name("a"), NodeId(4)).unwrap();
    let needed = CopiesRefusal::CopyNeeded {
        item: name("a"),
        node: NodeId(1),
    };
    assert_eq!(catalog.drop_copy(&name("a"), NodeId(1)), Err(needed));
    assert_eq!(report(&mut catalog, wrote("a", 0, &nodes([4]))), Ok((4, 0)));
    assert_eq!(catalog.drop_copy(&name("a"), NodeId(1)), Ok(()));
    assert!(!catalog.is_evacuated(NodeId(1)));
    assert_eq!(in_the_way(catalog.remove_node(NodeId(1), REFUSE)).0, 3);
    catalog.remove_node(NodeId(1), TooFew::AcceptLoss).unwrap();
    assert_eq!(
        catalog.summary().by_usable,
        BTreeMap::from([(2, 3), (3, 1)])
    );
    assert!(check(&catalog).is_empty(), "{:?}", check(&catalog));
}

/// An item `a` without data, on the nodes 1 to 3 of five.
fn with_a() -> Catalog {
    let mut catalog = Catalog::new(CopiesPolicy::default());
    (1..=5).for_each(|node| catalog.add_node(NodeId(node), None, 100).unwrap());
    catalog.place(&name("a"), 0, &nodes([1, 2, 3])).unwrap();
    catalog
}

#[test]
fn a_write_needs_a_checksum_and_counts_no_disk_that_was_replaced() {
    let mut catalog = with_a();
    let write = Reported {
        directories: vec![7; 3],
        ..wrote("a", 0, &nodes([1, 2, 3]))
    };
    let bare = Reported {
        checksum: None,
        ..write.clone()
    };
    (1..=3).for_each(|node| catalog.renew(NodeId(node), 7).unwrap());
    catalog.renew(NodeId(3), 8).unwrap();
    let answers = catalog.report(&[bare, write]).unwrap();
    assert!(matches!(
        answers[0],
        Err(CopiesRefusal::ChecksumLength { given: 0, .. })
    ));
    assert_eq!(answers[1].as_ref().map(|answer| answer.usable), Ok(2));
}

#[test]
fn placing_again_fills_up_an_item_without_data() {
    let mut catalog = with_a();
    catalog
        .lose(NodeId(1))
        .and_then(|()| catalog.lose(NodeId(2)))
        .unwrap();
    let proposed = catalog.propose(&name("a"), 3, &BTreeSet::new());
    catalog.place(&name("a"), 0, &proposed).unwrap();
    let answers = catalog.report(&[wrote("a", 0, &nodes([3, 4, 5]))]).unwrap();
    assert_eq!(answers[0].as_ref().map(|answer| answer.missing), Ok(0));
}

#[test]
fn what_an_operator_finds_on_the_disks_sets_no_item_back() {
    let mut catalog = catalog(4, 4);
    let found = |version, on: &[NodeId]| Reported {
        version,
        ..wrote("a", version - 1, on)
    };
    assert_eq!(catalog.accept(&found(5, &nodes([1, 2]))), Ok(()));
    assert!(matches!(
        catalog.accept(&found(4, &nodes([3]))),
        Err(CopiesRefusal::OldVersion { actual: 5, .. })
    ));
    let rival = Reported {
        checksum: found(6, &[]).checksum,
        ..found(5, &nodes([3]))
    };
    assert!(matches!(
        catalog.accept(&rival),
        Err(CopiesRefusal::ChecksumDiffers { .. })
    ));
    assert_eq!(catalog.accept(&found(7, &nodes([2, 4]))), Ok(()));
    let (stale, fresh) = (Some(CopyState::Stale), Some(CopyState::InSync));
    assert_eq!(
        [1, 2, 3, 4].map(|node| state(&catalog, "a", node)),
        [stale, fresh, None, fresh]
    );
    // A disk that was away must not bring a removed item back.
    catalog.remove_item(&name("a"), 7).unwrap();
    assert!(matches!(
        catalog.accept(&found(7, &nodes([4]))),
        Err(CopiesRefusal::OldVersion { .. })
    ));
    assert!(check(&catalog).is_empty(), "{:?}", check(&catalog));
}
