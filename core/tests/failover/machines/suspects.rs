//! The leader and storage nodes whose disks differ from the catalog, or whose transfers are slow or
//! fail.

use super::storage_nodes::{Bench, item, report, service, stored, sum};
use std::collections::BTreeSet;
use tenure_core::copies::{
    Checked, CopiesCommand, CopyOrder, CopyState, OrderKind, OrderProgress, OrderReport, Reported,
};
use tenure_core::failover::Presence;
use tenure_core::records::{CopiesPolicy, Policy};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId};

const ALL: [u64; 5] = [1, 2, 3, 4, 5];

fn begun(items: u64, grace: u64) -> Bench {
    let mut bench = Bench::new(items, grace);
    bench.pass(2_000, &ALL);
    bench
}

fn copies(bench: &Bench, of: u64, state: CopyState) -> Vec<u64> {
    let all = bench
        .state
        .catalog(&service())
        .expect("it exists")
        .stored(&item(of))
        .expect("it exists")
        .copies;
    all.iter()
        .filter(|copy| copy.1 == state)
        .map(|copy| copy.0.0)
        .collect()
}

/// For some seconds, these nodes answer each order at once. Returns the orders.
fn serve(
    bench: &mut Bench,
    nodes: &[u64],
    seconds: u64,
    answer: impl Fn(u64, &CopyOrder) -> OrderProgress,
) -> Vec<(u64, CopyOrder)> {
    let mut all = Vec::new();
    for _ in 0..seconds * 5 {
        for node in nodes {
            let orders = bench.beat(*node, Presence::Running, Vec::new());
            let reports = orders
                .iter()
                .map(|order| report(order, answer(*node, order)))
                .collect();
            bench.beat(*node, Presence::Running, reports);
            all.extend(orders.into_iter().map(|order| (*node, order)));
        }
        bench.pass(200, &[]);
    }
    all
}

fn well(_: u64, order: &CopyOrder) -> OrderProgress {
    match order.kind {
        OrderKind::Drop => OrderProgress::Missing,
        OrderKind::Fetch | OrderKind::Verify => stored(order.version, order.version),
    }
}

fn write(bench: &mut Bench, version: u64, storage_nodes: &[u64]) {
    bench.on_copies(CopiesCommand::Report(vec![Reported {
        item: item(0),
        replaces: version - 1,
        version,
        checksum: sum(version),
        size: 10,
        storage_nodes: storage_nodes.iter().copied().map(NodeId).collect(),
        directories: Vec::new(),
    }]));
}

fn of_kind(orders: &[(u64, CopyOrder)], kind: OrderKind) -> BTreeSet<(u64, String)> {
    let orders = orders.iter().filter(|order| order.1.kind == kind);
    orders
        .map(|order| (order.0, order.1.item.to_string()))
        .collect()
}

#[test]
fn a_failing_storage_node_is_lost_and_its_copies_are_read_when_it_returns() {
    let mut bench = begun(20, 600_000);
    bench.failing = Some(1);
    serve(&mut bench, &ALL, 2, well);
    assert_eq!(bench.lost(), [1]);
    let stored = bench.lacking();
    bench.failing = None;
    let read = of_kind(&serve(&mut bench, &ALL, 5, well), OrderKind::Verify);
    assert_eq!((read.len() as u64, bench.lacking()), (stored, 0));
    assert!(stored > 0 && read.iter().all(|order| order.0 == 1));
}

#[test]
fn the_schedule_reads_each_copy_in_its_period_although_leaders_change() {
    let mut bench = begun(20, 600_000);
    let policy = CopiesPolicy {
        verify_every_ms: Millis(100_000),
        ..CopiesPolicy::default()
    };
    let expected = bench.state.services()[&service()].modified;
    bench.commit(Command::UpdateService {
        name: service(),
        expected,
        policy: Policy::Copies(policy),
    });
    bench.proposed.clear();
    let mut orders = Vec::new();
    for term in 6..10 {
        orders.extend(serve(&mut bench, &ALL, 25, well));
        bench.lead(term);
    }
    // An election may cost the turn of one item.
    let read = of_kind(&orders, OrderKind::Verify).len();
    assert!(
        (3 * 16..=3 * 20).contains(&read) && orders.len() == read,
        "{orders:?}"
    );
    assert!(
        !bench.proposed.iter().any(Command::may_lose_copies),
        "a good copy needs no log entry"
    );
}

#[test]
fn a_copy_that_its_storage_node_suspects_is_replaced_and_so_is_the_other_rot_on_that_disk() {
    let mut bench = begun(20, 600_000);
    let bad = copies(&bench, 0, CopyState::InSync)[0];
    let held_there = bench
        .state
        .catalog(&service())
        .expect("it exists")
        .items_on(NodeId(bad))
        .len();
    let suspect = OrderReport {
        kind: OrderKind::Verify,
        item: item(0),
        version: 0,
        progress: OrderProgress::Missing,
    };
    bench.beat(bad, Presence::Running, vec![suspect]);
    let orders = serve(&mut bench, &ALL, 10, |node, order| match order.kind {
        OrderKind::Verify if node == bad => stored(1, 9),
        OrderKind::Verify | OrderKind::Fetch | OrderKind::Drop => well(node, order),
    });
    assert_eq!(of_kind(&orders, OrderKind::Fetch).len(), held_there);
}

#[test]
fn stale_copies_come_back_if_their_data_were_only_away() {
    let mut bench = begun(1, 600_000);
    for node in copies(&bench, 0, CopyState::InSync) {
        let (item, node, version, found) = (item(0), NodeId(node), 1, None);
        bench.on_copies(CopiesCommand::Verify(vec![tenure_core::copies::Checked {
            item,
            node,
            version,
            found,
        }]));
    }
    assert_eq!(copies(&bench, 0, CopyState::Stale).len(), 3);
    serve(&mut bench, &ALL, 5, well);
    assert_eq!(copies(&bench, 0, CopyState::InSync).len(), 3);
}

#[test]
fn repair_ends_whichever_source_is_bad() {
    for which in 0..2 {
        let mut bench = begun(1, 600_000);
        let on = copies(&bench, 0, CopyState::InSync);
        write(&mut bench, 2, &on[..2]);
        let orders = serve(&mut bench, &ALL, 5, |node, order| match &order.from {
            Some(from) if from.node.0 == on[which] => OrderProgress::Failed("reset".to_owned()),
            Some(_) | None => well(node, order),
        });
        assert_eq!(bench.lacking(), 0, "{orders:?}");
    }
}

#[test]
fn a_slow_fetch_outlasts_writes_and_the_node_then_catches_up() {
    let mut bench = begun(1, 600_000);
    let on = copies(&bench, 0, CopyState::InSync);
    write(&mut bench, 2, &on[..2]);
    bench.pass(2_000, &ALL);
    let orders = bench.beat(on[2], Presence::Running, Vec::new());
    for version in 3..200 {
        let moved = report(&orders[0], OrderProgress::Moved(version));
        assert_eq!(bench.beat(on[2], Presence::Running, vec![moved]), orders);
        write(&mut bench, version, &on[..2]);
        bench.pass(1_000, &ALL);
    }
    bench.beat(
        on[2],
        Presence::Running,
        vec![report(&orders[0], stored(2, 2))],
    );
    assert_eq!(bench.lacking(), 1, "it has an old version");
    let next = serve(&mut bench, &ALL, 1, well);
    assert_eq!(
        (next[0].0, next[0].1.version, bench.lacking()),
        (on[2], 199, 0)
    );
}

#[test]
fn a_write_during_a_short_absence_copies_nothing_to_other_nodes() {
    let mut bench = begun(1, 600_000);
    let on = copies(&bench, 0, CopyState::InSync);
    bench.failing = Some(on[2]);
    serve(&mut bench, &ALL, 2, well);
    write(&mut bench, 2, &on[..2]);
    assert_eq!(serve(&mut bench, &ALL, 30, well), []);
    bench.failing = None;
    serve(&mut bench, &ALL, 3, well);
    assert_eq!(copies(&bench, 0, CopyState::InSync), on);
}

#[test]
fn a_search_that_takes_the_place_of_a_fetch_blocks_no_later_repair() {
    let mut bench = begun(1, 600_000);
    let on = copies(&bench, 0, CopyState::InSync);
    write(&mut bench, 2, &on[..2]);
    let fetches = serve(&mut bench, &ALL, 2, |_, _| OrderProgress::Moved(1));
    assert_eq!(of_kind(&fetches, OrderKind::Fetch).len(), 1);
    let rotten = |node: &u64| Checked {
        item: item(0),
        node: NodeId(*node),
        version: 2,
        found: None,
    };
    bench.on_copies(CopiesCommand::Verify(on[..2].iter().map(rotten).collect()));
    serve(&mut bench, &ALL, 3, |_, order| match order.kind {
        OrderKind::Fetch => OrderProgress::Moved(1),
        OrderKind::Drop | OrderKind::Verify => OrderProgress::Missing,
    });
    write(&mut bench, 3, &on[..2]);
    serve(&mut bench, &ALL, 10, well);
    assert_eq!(bench.lacking(), 0);
}
