//! The controller and copies, message by message: lost storage nodes, orders and reports.

use super::storage_nodes::{Bench, item, redis, report, service, stored, sum};
use std::collections::BTreeSet;
use tenure_core::copies::{
    CopiesCommand, CopyOrder, CopyState, ItemName, OrderKind, OrderProgress, OrderReport,
};
use tenure_core::failover::Presence;
use tenure_core::failover::decision::Notice;

#[test]
fn storage_nodes_are_declared_lost_together_and_only_while_other_servers_listen() {
    let mut bench = Bench::new(20, 600_000);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    bench.hears = false;
    bench.pass(15_000, &[1, 2, 3]);
    assert_eq!(bench.lost(), [0; 0], "the leader alone does not hear them");
    bench.hears = true;
    bench.proposed.clear();
    bench.pass(15_000, &[1, 2, 3]);
    assert_eq!(bench.lost(), [4, 5]);
    let losing = bench
        .proposed
        .iter()
        .filter(|command| command.may_lose_copies());
    assert_eq!(losing.count(), 1, "{:?}", bench.proposed);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    assert_eq!(bench.lost(), [0; 0]);
    assert_eq!(bench.lacking(), 0);
}

#[test]
fn a_lost_node_is_repaired_after_its_grace_and_only_exact_copies_count() {
    let mut bench = Bench::new(20, 30_000);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    bench.pass(12_000, &[2, 3, 4, 5]);
    assert_eq!(bench.lost(), [1]);
    let lacking = bench.lacking();
    assert!(lacking > 0);
    let orders = |bench: &mut Bench| -> Vec<(u64, CopyOrder)> {
        let of = |node| {
            let orders = bench.beat(node, Presence::Running, Vec::new());
            orders.into_iter().map(move |order| (node, order))
        };
        (2..=5).flat_map(of).collect()
    };
    assert_eq!(orders(&mut bench), []);
    bench.pass(31_000, &[2, 3, 4, 5]);
    let given = orders(&mut bench);
    assert!(!given.is_empty());
    for node in 2..=5 {
        let of_node = given.iter().filter(|(to, _)| *to == node);
        assert!(of_node.count() <= 4, "no more than four at a time");
    }
    let (node, order) = given[0].clone();
    assert_eq!((order.kind, order.version), (OrderKind::Fetch, 1));
    assert_eq!(order.checksum, sum(1));
    // The leader ignores reports with other data, another version, or no matching order.
    let non_member = OrderReport {
        item: item(999),
        ..report(&order, stored(1, 1))
    };
    bench.beat(node, Presence::Running, vec![non_member]);
    bench.beat(node, Presence::Running, vec![report(&order, stored(1, 2))]);
    bench.pass(100, &[]);
    assert_eq!(bench.lacking(), lacking);
    assert!(
        bench.notes.iter().any(
            |note| matches!(note, Notice::UnorderedCopy { item, .. } if item.as_str() == "repo/999")
        ),
        "{:?}",
        bench.notes
    );
    let (node, order) = given[1].clone();
    bench.beat(node, Presence::Running, vec![report(&order, stored(2, 1))]);
    let (node, order) = given[2].clone();
    bench.beat(
        node,
        Presence::Running,
        vec![report(&order, OrderProgress::Moved(5))],
    );
    bench.pass(100, &[]);
    assert_eq!(bench.lacking(), lacking);
    bench.beat(node, Presence::Running, vec![report(&order, stored(1, 1))]);
    bench.pass(100, &[]);
    assert_eq!(bench.lacking(), lacking - 1);
    let left = bench.beat(node, Presence::Running, Vec::new());
    assert!(!left.contains(&order), "finished orders are removed");
}

/// The orders of the remaining nodes.
fn ordered(bench: &mut Bench) -> Vec<CopyOrder> {
    let of = |node| bench.beat(node, Presence::Running, Vec::new());
    (2..=5).flat_map(of).collect()
}

/// The replicas never answer a survey. While one failover waits, the leader tries the other.
#[test]
fn blocked_failovers_do_not_block_the_repair_of_copies() {
    let mut bench = Bench::new(20, 4_000);
    let names = [1, 2].map(redis);
    for name in &names {
        bench.primary_on(name, 1, 2);
    }
    bench.pause(&names[1]);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    bench.pass(3_400, &[2, 3, 4, 5]);
    assert_eq!(bench.lost(), [1]);
    bench.resume(&names[1]);
    bench.pass(100, &[]);
    for _ in 0..200 {
        assert!(bench.replaces(&names), "one or the other");
        bench.pass(20, &[2, 3, 4, 5]);
    }
    assert_ne!(ordered(&mut bench), []);
}

#[test]
fn after_a_loss_the_failover_comes_before_the_repair_of_copies() {
    let mut bench = Bench::new(20, 0);
    let names = [redis(1)];
    bench.primary_on(&names[0], 1, 2);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    let mut ticks = 0;
    while !bench.replaces(&names) {
        assert!(ticks < 200, "the leader never notices the loss");
        bench.pass(20, &[2, 3, 4, 5]);
        ticks += 1;
    }
    bench.pass(900, &[2, 3, 4, 5]);
    assert!(bench.replaces(&names));
    assert_eq!(bench.lost(), [0; 0]);
    bench.pass(2_000, &[2, 3, 4, 5]);
    assert_eq!(bench.lost(), [1]);
    assert_ne!(ordered(&mut bench), []);
}

#[test]
fn a_new_leader_gives_the_same_orders_and_a_pause_ends_them() {
    let mut bench = Bench::new(20, 0);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    bench.beat(1, Presence::Exited, Vec::new());
    bench.pass(200, &[]);
    assert_eq!(bench.lost(), [1], "an exited storage node is lost at once");
    let given = ordered(&mut bench);
    assert!(!given.is_empty());
    bench.lead(6);
    bench.pass(2_000, &[2, 3, 4, 5]);
    let again = ordered(&mut bench);
    let names = |orders: &[CopyOrder]| -> BTreeSet<(OrderKind, ItemName, u64)> {
        let name = |order: &CopyOrder| (order.kind, order.item.clone(), order.version);
        orders.iter().map(name).collect()
    };
    assert!(!names(&given).is_disjoint(&names(&again)));
    bench.pause(&service());
    bench.pass(2_000, &[2, 3, 4, 5]);
    assert_eq!(ordered(&mut bench), []);
    let progress = bench
        .controller
        .copies_progress(bench.now, &bench.state, &service());
    assert!(progress.expect("a leader").repair.paused);
}

#[test]
fn a_delete_order_stays_until_the_node_confirms_it() {
    let mut bench = Bench::new(3, 0);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    let located = bench.state.catalog(&service()).expect("the catalog exists");
    let known = located
        .item(located.find(&item(0)).expect("the item exists"))
        .expect("the item exists");
    let removing = tenure_core::copies::Removing {
        item: item(0),
        version: 1,
    };
    bench.on_copies(CopiesCommand::Remove(vec![removing]));
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    for (node, _) in &known.copies {
        let orders = bench.beat(node.0, Presence::Running, Vec::new());
        assert_eq!(orders.len(), 1);
        assert_eq!((orders[0].kind, orders[0].version), (OrderKind::Drop, 1));
        let state = bench.state.catalog(&service()).expect("the catalog exists");
        let stored = state.stored(&item(0)).expect("the item exists");
        assert!(stored.copies.contains(&(*node, CopyState::Dropping)));
        bench.beat(
            node.0,
            Presence::Running,
            vec![report(&orders[0], OrderProgress::Missing)],
        );
        bench.pass(100, &[]);
    }
    let catalog = bench.state.catalog(&service()).expect("the catalog exists");
    assert_eq!(
        catalog.stored(&item(0)),
        None,
        "the catalog forgot the copy"
    );
    assert_eq!(
        bench.beat(known.copies[0].0.0, Presence::Running, Vec::new()),
        []
    );
}

/// A node keeps a dropped copy that is assigned to it again before the deletion.
#[test]
fn assigning_a_copy_again_cancels_its_delete_order() {
    let mut bench = Bench::new(3, 0);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    let catalog = bench.state.catalog(&service()).expect("the catalog exists");
    let known = catalog.stored(&item(0)).expect("the item exists");
    let nodes: Vec<_> = known.copies.iter().map(|(node, _)| *node).collect();
    let removing = tenure_core::copies::Removing {
        item: item(0),
        version: 1,
    };
    bench.on_copies(CopiesCommand::Remove(vec![removing]));
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    let deletes = |bench: &mut Bench, node: u64| {
        let orders = bench.beat(node, Presence::Running, Vec::new());
        orders
            .iter()
            .filter(|order| order.kind == OrderKind::Drop)
            .count()
    };
    for node in &nodes {
        assert_eq!(deletes(&mut bench, node.0), 1);
    }
    bench.on_copies(CopiesCommand::Place(vec![tenure_core::copies::Placing {
        item: item(0),
        wanted: 0,
        nodes: nodes.clone(),
    }]));
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    for node in &nodes {
        assert_eq!(deletes(&mut bench, node.0), 0, "{node}");
    }
}

/// The node is back before the leader misses it. Only the new directory id shows that the data are
/// gone.
#[test]
fn the_copies_on_a_replaced_disk_no_longer_count() {
    let mut bench = Bench::new(20, 600_000);
    bench.pass(2_000, &[1, 2, 3, 4, 5]);
    assert_eq!(bench.lacking(), 0);
    let catalog = bench.state.catalog(&service()).expect("the catalog exists");
    let stored = catalog.items_on(tenure_core::values::NodeId(1)).len() as u64;
    assert!(stored > 0);
    bench.directory = 2;
    bench.pass(2_000, &[1]);
    assert_eq!(bench.lacking(), stored);
}

#[test]
fn an_item_without_a_fresh_copy_is_salvaged_from_a_storage_node_that_has_its_data() {
    let all = [1, 2, 3, 4, 5];
    let mut bench = Bench::new(1, 0);
    bench.pass(2_000, &all);
    bench.directory = 2;
    bench.pass(3_000, &all);
    let fresh = |bench: &Bench| -> Vec<u64> {
        let catalog = bench.state.catalog(&service()).expect("the catalog exists");
        let copies = catalog.stored(&item(0)).expect("the item exists").copies;
        let fresh = copies
            .into_iter()
            .filter(|copy| copy.1 == CopyState::InSync);
        fresh.map(|copy| copy.0.0).collect()
    };
    assert_eq!(fresh(&bench), [0; 0], "every disk was replaced");

    let ordered = |node| Some((node, bench.beat(node, Presence::Running, vec![]).pop()?));
    let given: Vec<(u64, CopyOrder)> = all.into_iter().filter_map(ordered).collect();
    assert_eq!(given.len(), 3);
    let results = [OrderProgress::Missing, stored(1, 9), stored(1, 1)];
    for ((node, order), result) in given.iter().zip(results) {
        assert_eq!((order.kind, order.version), (OrderKind::Verify, 1));
        bench.beat(*node, Presence::Running, vec![report(order, result)]);
    }
    bench.pass(2_000, &all);
    assert_eq!(fresh(&bench), [given[2].0], "only the exact copy counts");
    let repair = bench.beat(given[0].0, Presence::Running, vec![]);
    assert_eq!(repair[0].kind, OrderKind::Fetch);
}

#[test]
fn a_search_that_finds_nothing_is_repeated_with_a_backoff() {
    let all = [1, 2, 3, 4, 5];
    let mut bench = Bench::new(1, 0);
    bench.pass(2_000, &all);
    bench.directory = 2;
    let mut searches = 0;
    for _second in 0..70 {
        bench.pass(1_000, &all);
        for node in all {
            for order in bench.beat(node, Presence::Running, vec![]) {
                let nothing = report(&order, OrderProgress::Missing);
                bench.beat(node, Presence::Running, vec![nothing]);
                searches += 1;
            }
        }
    }
    // Three storage nodes, with pauses of 1, 2, 4, 8, 16 and 32 s.
    assert!((3 * 5..=3 * 7).contains(&searches), "{searches}");
}
