//! Which node gets a copy, and which copy is dropped.

use super::repairs::{Views, fill, later, lost_since, unlimited};
use super::{catalog, name, put, wrote};
use std::collections::BTreeSet;
use tenure_core::copies::repair::{Limits, plan};
use tenure_core::copies::{Attempts, rebalance};
use tenure_core::values::NodeId;

#[test]
fn a_replacement_goes_to_a_zone_without_a_copy() {
    let mut catalog = catalog(12, 4);
    fill(&mut catalog, 300);
    catalog.lose(NodeId(1)).unwrap();
    let limits = unlimited();
    let now = later(&limits);
    let plan = plan(
        &catalog,
        &lost_since(1, 0),
        &limits,
        &Attempts::default(),
        now,
    );
    assert!(plan.assign.len() > 30);
    for assign in plan.assign {
        let item = catalog.item(assign.item).unwrap();
        let kept = item.copies.iter().filter(|(node, _)| *node != NodeId(1));
        let zones: BTreeSet<u64> = kept.map(|(node, _)| node.0 % 4).collect();
        assert!(!zones.contains(&(assign.to.0 % 4)), "{item:?} {assign:?}");
    }
}

#[test]
fn a_surplus_stale_copy_is_dropped_if_misplaced_and_refreshed_otherwise() {
    let mut catalog = catalog(6, 6);
    let best = catalog.propose(&name("a"), 3, &BTreeSet::new());
    let other = (1..=6)
        .map(NodeId)
        .find(|node| !best.contains(node))
        .unwrap();
    for (item, stale) in [("a", other), ("a", best[0])] {
        let known = catalog.find(&name(item));
        if known.is_none() {
            put(&mut catalog, item, &best);
        }
        if stale == other {
            catalog.assign(&name(item), other).unwrap();
            let plan = plan(
                &catalog,
                &Views::new(),
                &Limits::default(),
                &Attempts::default(),
                later(&Limits::default()),
            );
            assert_eq!((plan.transfer.len(), plan.drop.len()), (0, 1));
            assert_eq!(plan.drop[0].to, other);
            continue;
        }
        let fresh = [best[1], best[2], other];
        assert!(catalog.report(&[wrote(item, 1, &fresh)]).unwrap()[0].is_ok());
        assert_eq!(catalog.summary().under_replicated, 0);
        let plan = plan(
            &catalog,
            &Views::new(),
            &Limits::default(),
            &Attempts::default(),
            later(&Limits::default()),
        );
        assert_eq!((plan.transfer.len(), plan.drop.len()), (1, 0));
        assert_eq!(plan.transfer[0].to, stale);
    }
}

#[test]
fn an_item_that_lacks_copies_is_repaired_before_it_is_moved() {
    let mut catalog = catalog(6, 6);
    let best = catalog.propose(&name("a"), 3, &BTreeSet::new());
    let elsewhere: Vec<NodeId> = (1..=6)
        .map(NodeId)
        .filter(|node| !best.contains(node))
        .collect();
    put(&mut catalog, "a", &elsewhere);
    let moves = |catalog: &_| {
        rebalance::rebalance(catalog, &Views::new(), None, 10, 10)
            .assign
            .len()
    };
    assert_eq!(moves(&catalog), 3);
    assert!(catalog.report(&[wrote("a", 1, &elsewhere[..2])]).unwrap()[0].is_ok());
    assert_eq!(moves(&catalog), 0);
}

#[test]
fn a_plan_stops_when_no_node_can_receive_more() {
    let mut catalog = catalog(5, 5);
    fill(&mut catalog, 300);
    catalog.lose(NodeId(1)).unwrap();
    let limits = Limits {
        per_node: 2,
        ..Limits::default()
    };
    let plan = plan(
        &catalog,
        &lost_since(1, 0),
        &limits,
        &Attempts::default(),
        later(&limits),
    );
    assert_eq!(plan.assign.len(), 8);
    let looked = plan.items - plan.waiting.later;
    assert!(looked < 100 && plan.waiting.later > 0, "{:?}", plan.waiting);
}

#[test]
fn a_rebalance_does_not_count_removed_items() {
    let mut catalog = catalog(3, 3);
    let on = catalog.propose(&name("removed"), 3, &[].into());
    catalog.place(&name("removed"), 3, &on).unwrap();
    fill(&mut catalog, 5);
    catalog.remove_item(&name("removed"), 0).unwrap();
    for node in on {
        catalog.dropped(&name("removed"), node).unwrap();
    }
    assert_eq!(catalog.summary().items, 5);
    let moves = rebalance::rebalance(&catalog, &Views::new(), None, u32::MAX, usize::MAX);
    assert_eq!(moves.looked, 5);
}
