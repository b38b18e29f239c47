//! Repair, drain and rebalance by examples.

use super::{REFUSE, catalog, name, nodes, put, sum, zone};
use std::collections::BTreeMap;
use tenure_core::copies::repair::{Limits, NodeCondition, RepairPlan, plan};
use tenure_core::copies::{Attempts, Catalog, CopyState, Reported, TooFew, check, rebalance};
use tenure_core::values::{Millis, Moment, NodeId};

pub(super) type Views = BTreeMap<NodeId, NodeCondition>;

pub(super) fn lost_since(node: u64, at: u64) -> Views {
    let lost_at = Some(Moment(at));
    BTreeMap::from([(
        NodeId(node),
        NodeCondition {
            lost_at,
            ..NodeCondition::default()
        },
    )])
}

pub(super) fn unlimited() -> Limits {
    Limits {
        per_node: u32::MAX,
        cluster: u32::MAX,
        look: u32::MAX,
        ..Limits::default()
    }
}

pub(super) fn later(limits: &Limits) -> Moment {
    Moment(0).after(limits.grace.plus(Millis(1)))
}

/// Plans and runs repairs until none is left. Returns the number of copies made.
pub(super) fn run(catalog: &mut Catalog, views: &Views, limits: &Limits, now: Moment) -> usize {
    let attempts = Attempts::default();
    let mut made = 0;
    for _ in 0..1_000 {
        let plan = plan(catalog, views, limits, &attempts, now);
        if plan.assign.is_empty() && plan.transfer.is_empty() && plan.drop.is_empty() {
            break;
        }
        made += plan.transfer.len();
        carry_out(catalog, &plan);
        assert!(check(catalog).is_empty(), "{:?}", check(catalog));
    }
    made
}

pub(super) fn carry_out(catalog: &mut Catalog, plan: &RepairPlan) {
    for assign in &plan.assign {
        let item = catalog.item(assign.item).unwrap().name;
        catalog.assign(&item, assign.to).unwrap();
    }
    for transfer in &plan.transfer {
        let item = catalog.item(transfer.item).unwrap();
        let (replaces, version, checksum) = (0, transfer.version, item.checksum);
        let storage_nodes = vec![transfer.to];
        let report = Reported {
            item: item.name,
            replaces,
            version,
            checksum,
            size: 0,
            storage_nodes,
            directories: Vec::new(),
        };
        let answers = catalog.report(&[report]).unwrap();
        assert!(answers[0].is_ok(), "{answers:?}");
    }
    for gone in &plan.drop {
        let item = catalog.item(gone.item).unwrap().name;
        catalog.drop_copy(&item, gone.to).unwrap();
        catalog.dropped(&item, gone.to).unwrap();
    }
}

pub(super) fn fill(catalog: &mut Catalog, items: u64) {
    for item in 0..items {
        let text = format!("item-{item}");
        let on = catalog.propose(&name(&text), 3, &[].into());
        put(catalog, &text, &on);
    }
}

#[test]
fn the_most_endangered_come_first() {
    let mut catalog = catalog(6, 6);
    put(&mut catalog, "two-left", &nodes([1, 2, 3]));
    put(&mut catalog, "one-left", &nodes([1, 4, 5]));
    put(&mut catalog, "whole", &nodes([1, 2, 6]));
    let stale = |item: &str, version, on: &[NodeId]| Reported {
        version,
        ..super::wrote(item, version - 1, on)
    };
    catalog
        .report(&[
            stale("two-left", 2, &nodes([1, 2])),
            stale("one-left", 2, &nodes([1, 4])),
        ])
        .unwrap();
    catalog.lose(NodeId(4)).unwrap();
    let limits = Limits {
        cluster: 1,
        ..Limits::default()
    };
    let plan = plan(
        &catalog,
        &lost_since(4, 0),
        &limits,
        &Attempts::default(),
        Moment(5),
    );
    let first = plan.transfer[0];
    assert_eq!(catalog.item(first.item).unwrap().name, name("one-left"));
    assert_eq!(
        (first.from, first.to, first.version),
        (NodeId(1), NodeId(5), 2)
    );
    assert_eq!((plan.transfer.len(), plan.items, plan.bytes), (1, 2, 3_000));
    assert_eq!(plan.waiting.later, 1);
}

#[test]
fn repair_waits_for_a_lost_node_which_keeps_its_copies() {
    let mut catalog = catalog(5, 5);
    fill(&mut catalog, 50);
    let whole = catalog.list(None, 100);
    catalog.lose(NodeId(1)).unwrap();
    let (limits, views) = (unlimited(), lost_since(1, 0));
    let stored = catalog.storage_node(NodeId(1)).unwrap().items();
    let none = Attempts::default();
    let waits = plan(
        &catalog,
        &views,
        &limits,
        &none,
        Moment(0).after(Millis(599_999)),
    );
    assert_eq!(
        (waits.assign.len(), waits.waiting.grace, waits.items),
        (0, stored, stored)
    );
    let bulk = plan(&catalog, &views, &limits, &none, later(&limits));
    assert_eq!((bulk.assign.len() as u64, bulk.waiting.grace), (stored, 0));
    catalog.regain(NodeId(1)).unwrap();
    let after = plan(&catalog, &Views::new(), &limits, &none, later(&limits));
    assert_eq!((after.items, after.assign.len()), (0, 0));
    assert_eq!(catalog.list(None, 100), whole);
}

#[test]
fn an_item_with_one_copy_left_does_not_wait() {
    let mut catalog = catalog(4, 4);
    put(&mut catalog, "a", &nodes([1, 2]));
    catalog.lose(NodeId(2)).unwrap();
    let plan = plan(
        &catalog,
        &lost_since(2, 0),
        &Limits::default(),
        &Attempts::default(),
        Moment(1),
    );
    assert_eq!((plan.assign.len(), plan.waiting.grace), (1, 0));
}

#[test]
fn many_transfers_run_at_once_within_the_limits() {
    let mut catalog = catalog(10, 5);
    fill(&mut catalog, 400);
    catalog.lose(NodeId(1)).unwrap();
    let (views, limits) = (
        lost_since(1, 0),
        Limits {
            per_node: 3,
            cluster: 20,
            ..Limits::default()
        },
    );
    let mut attempts = Attempts::default();
    let now = later(&limits);
    let first = plan(&catalog, &views, &limits, &attempts, now);
    assert_eq!(first.assign.len(), 20);
    carry_out(&mut catalog, &first);
    let second = plan(&catalog, &views, &limits, &attempts, now);
    let mut senders: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut receivers: BTreeMap<NodeId, u32> = BTreeMap::new();
    for transfer in &second.transfer {
        assert_ne!(transfer.from, NodeId(1));
        *senders.entry(transfer.from).or_default() += 1;
        *receivers.entry(transfer.to).or_default() += 1;
        attempts.started(transfer);
    }
    assert!(
        senders.len() >= 5 && receivers.len() >= 5,
        "{senders:?} {receivers:?}"
    );
    assert!(
        senders
            .values()
            .chain(receivers.values())
            .all(|count| *count <= 3)
    );
    assert!(attempts.running() + second.assign.len() <= 20);
    let rate = Limits {
        bytes_per_second: 1_000,
        ..limits
    };
    let third = plan(&catalog, &views, &rate, &attempts, now);
    assert_eq!(third.seconds, Some(third.items));
    run(&mut catalog, &views, &limits, now);
    assert_eq!(catalog.summary().under_replicated, 0);
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(3, 400)]));
}

#[test]
fn a_failed_transfer_waits_longer_each_time_then_another_node_is_chosen() {
    let mut catalog = catalog(4, 4);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    catalog
        .report(&[super::wrote("a", 1, &nodes([1, 2]))])
        .unwrap();
    let limits = Limits {
        tries: 3,
        ..Limits::default()
    };
    let mut attempts = Attempts::default();
    let mut now = Moment(0);
    for wait in [1_000, 2_000, 4_000] {
        let tried = plan(&catalog, &Views::new(), &limits, &attempts, now);
        assert_eq!((tried.transfer.len(), tried.transfer[0].to), (1, NodeId(3)));
        attempts.started(&tried.transfer[0]);
        let runs = plan(&catalog, &Views::new(), &limits, &attempts, now);
        assert!(runs.transfer.is_empty() && runs.assign.is_empty());
        attempts.failed(tried.transfer[0].item, NodeId(3), now, &limits);
        let early = plan(
            &catalog,
            &Views::new(),
            &limits,
            &attempts,
            now.after(Millis(wait - 1)),
        );
        if wait < 4_000 {
            assert_eq!((early.transfer.len(), early.waiting.backoff), (0, 1));
        }
        now = now.after(Millis(wait));
    }
    let other = plan(&catalog, &Views::new(), &limits, &attempts, now);
    assert_eq!((other.assign.len(), other.assign[0].to), (1, NodeId(4)));
    // With no other node left, the planner tries the failed node again.
    catalog.lose(NodeId(4)).unwrap();
    let again = plan(&catalog, &Views::new(), &limits, &attempts, now);
    assert_eq!((again.transfer.len(), again.waiting.no_room), (1, 1));
}

#[test]
fn full_nodes_get_no_copies_and_blocked_items_are_counted() {
    let mut catalog = catalog(4, 4);
    put(&mut catalog, "a", &nodes([1, 2, 3]));
    catalog.lose(NodeId(1)).unwrap();
    let mut views = lost_since(1, 0);
    views.insert(
        NodeId(4),
        NodeCondition {
            free: Some(999),
            ..NodeCondition::default()
        },
    );
    let (limits, none) = (Limits::default(), Attempts::default());
    let now = later(&limits);
    let full = plan(&catalog, &views, &limits, &none, now);
    assert_eq!((full.assign.len(), full.waiting.no_room), (0, 1));
    catalog.lose(NodeId(2)).unwrap();
    catalog.lose(NodeId(3)).unwrap();
    let gone = plan(&catalog, &views, &limits, &none, now);
    assert_eq!((gone.items, gone.waiting.no_source), (1, 1));
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(0, 1)]));
}

#[test]
fn a_drain_empties_the_node_and_never_reduces_redundancy() {
    let mut catalog = catalog(5, 5);
    fill(&mut catalog, 200);
    catalog.drain(NodeId(2), REFUSE).unwrap();
    let stored = catalog.storage_node(NodeId(2)).unwrap().items();
    assert_eq!(catalog.summary().under_replicated, stored);
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(3, 200)]));
    let made = run(&mut catalog, &Views::new(), &unlimited(), Moment(0));
    assert_eq!(made as u64, stored);
    assert!(catalog.is_evacuated(NodeId(2)));
    catalog.remove_node(NodeId(2), REFUSE).unwrap();
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(3, 200)]));
}

#[test]
fn a_lost_node_is_replaced_and_its_stale_copies_are_dropped_when_it_returns() {
    let mut catalog = catalog(5, 5);
    fill(&mut catalog, 100);
    catalog.lose(NodeId(1)).unwrap();
    let limits = unlimited();
    run(&mut catalog, &lost_since(1, 0), &limits, later(&limits));
    assert_eq!(catalog.summary().under_replicated, 0);
    let items: Vec<_> = catalog.list(None, 100);
    let writes = items.iter().map(|item| {
        let fresh = item.copies.iter().filter(|(node, _)| *node != NodeId(1));
        let storage_nodes: Vec<NodeId> = fresh.map(|(node, _)| *node).collect();
        super::wrote(item.name.as_str(), 1, &storage_nodes)
    });
    let writes: Vec<_> = writes.collect();
    assert!(catalog.report(&writes).unwrap().iter().all(Result::is_ok));
    catalog.regain(NodeId(1)).unwrap();
    run(&mut catalog, &Views::new(), &limits, later(&limits));
    for item in catalog.list(None, 100) {
        assert_eq!(item.copies.len(), 3, "{item:?}");
        assert!(
            item.copies
                .iter()
                .all(|(_, state)| *state == CopyState::InSync),
            "{item:?}"
        );
        assert_eq!(item.checksum, Some(sum(2)));
    }
}

#[test]
fn rebalance_gives_a_new_node_its_share_as_the_dry_run_predicts() {
    let mut catalog = catalog(5, 3);
    fill(&mut catalog, 600);
    let still = rebalance::rebalance(&catalog, &Views::new(), None, u32::MAX, usize::MAX);
    assert_eq!(
        (still.assign.len(), still.looked, still.next),
        (0, 600, None)
    );
    catalog.add_node(NodeId(6), zone(0), 100).unwrap();
    let dry = rebalance::rebalance(&catalog, &Views::new(), None, u32::MAX, usize::MAX);
    assert!(dry.assign.iter().all(|assign| assign.to == NodeId(6)));
    assert_eq!(dry.bytes, dry.assign.len() as u64 * 1_000);
    let mut sliced = Vec::new();
    let mut next = None;
    loop {
        let slice = rebalance::rebalance(&catalog, &Views::new(), next, 100, 7);
        assert!(slice.assign.len() <= 7 && slice.looked <= 100);
        sliced.extend(slice.assign);
        next = slice.next;
        if next.is_none() {
            break;
        }
    }
    assert_eq!(sliced, dry.assign);
    for assign in dry.assign {
        let item = catalog.item(assign.item).unwrap().name;
        catalog.assign(&item, assign.to).unwrap();
    }
    assert_eq!(catalog.summary().under_replicated, 0);
    run(&mut catalog, &Views::new(), &unlimited(), Moment(0));
    let after = rebalance::rebalance(&catalog, &Views::new(), None, u32::MAX, usize::MAX);
    assert_eq!((after.assign.len(), catalog.summary().spare), (0, 0));
    assert!(catalog.storage_node(NodeId(6)).unwrap().items() > 200);
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(3, 600)]));
}

#[test]
fn copies_of_a_lost_zone_move_to_other_zones_and_back_when_it_returns() {
    let mut catalog = catalog(6, 3);
    fill(&mut catalog, 90);
    let mut views = lost_since(1, 0);
    views.extend(lost_since(4, 0));
    catalog.lose(NodeId(1)).unwrap();
    catalog.lose(NodeId(4)).unwrap();
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(2, 90)]));
    let limits = unlimited();
    assert_eq!(run(&mut catalog, &views, &limits, later(&limits)), 90);
    catalog.regain(NodeId(1)).unwrap();
    catalog.regain(NodeId(4)).unwrap();
    run(&mut catalog, &Views::new(), &limits, later(&limits));
    for item in catalog.list(None, 100) {
        let zones: std::collections::BTreeSet<u64> =
            item.copies.iter().map(|(node, _)| node.0 % 3).collect();
        assert_eq!((item.copies.len(), zones.len()), (3, 3), "{item:?}");
    }
}

#[test]
fn repair_continues_after_a_removal_that_accepts_the_loss() {
    let mut catalog = catalog(4, 4);
    fill(&mut catalog, 20);
    catalog.remove_node(NodeId(1), TooFew::AcceptLoss).unwrap();
    run(&mut catalog, &Views::new(), &unlimited(), Moment(0));
    assert_eq!(catalog.summary().by_usable, BTreeMap::from([(3, 20)]));
}
