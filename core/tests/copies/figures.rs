//! Measures memory and speed with `TENURE_COPIES_ITEMS` items; run it in release. Without the
//! variable, 100 items only show that the measurement works.

use super::{catalog, name, number};
use std::collections::BTreeMap;
use std::time::Instant;
use tenure_core::copies::placement::key_of;
use tenure_core::copies::repair::{Limits, NodeCondition, plan};
use tenure_core::copies::{Attempts, Catalog, ItemName, Reader, Reported, check, rebalance};
use tenure_core::values::{Moment, NodeId};

const BATCH: usize = 1_000;

/// The resident memory of this process, in bytes.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number
        .expect("the line has a number")
        .parse::<u64>()
        .unwrap()
        * 1_024
}

/// The name of an item: 24 bytes, hashed from the item's number so that names are not sorted.
fn item(of: u64) -> ItemName {
    name(&format!("repo/{:019x}", key_of(&of.to_be_bytes())))
}

fn write(of: u64, version: u64, storage_nodes: Vec<NodeId>) -> Reported {
    let checksum = tenure_core::copies::Checksum::new(&[version as u8; 32]).ok();
    let (item, replaces) = (item(of), version - 1);
    Reported {
        item,
        replaces,
        version,
        checksum,
        size: 1 << 20,
        storage_nodes,
        directories: Vec::new(),
    }
}

fn per_second(items: u64, since: Instant) -> u64 {
    items * 1_000_000 / (since.elapsed().as_micros() as u64).max(1)
}

fn fill(catalog: &mut Catalog, items: u64) {
    let nodes: Vec<_> = catalog
        .storage_nodes()
        .map(|storage_node| {
            (
                storage_node.node(),
                storage_node.zone().cloned(),
                storage_node.weight(),
            )
        })
        .collect();
    let nodes = nodes
        .iter()
        .map(|(node, zone, weight)| (*node, zone.as_ref(), *weight));
    let mut chooser = tenure_core::copies::placement::Chooser::new(nodes, true);
    for of in 0..items {
        let item = item(of);
        let on = chooser.choose(key_of(item.as_str().as_bytes()), 3, &[], |_| true);
        catalog.place(&item, 3, &on).unwrap();
        assert!(catalog.report(&[write(of, 1, on)]).unwrap()[0].is_ok());
    }
}

#[test]
fn memory_and_speed() {
    let items = number("TENURE_COPIES_ITEMS", 100);
    // Warm up, so that code and allocator are resident before the measurement.
    fill(&mut catalog(100, 10), 1_000);
    let before = resident();
    let nodes = number("TENURE_COPIES_NODES", 100);
    let mut catalog = catalog(nodes, 10);
    let start = Instant::now();
    fill(&mut catalog, items);
    println!("{items} items, 3 copies on {nodes} nodes, names of 24 bytes, checksums of 32");
    println!(
        "placed and written, one by one: {} a second",
        per_second(items, start)
    );
    println!(
        "memory: {} bytes an item",
        resident().saturating_sub(before) / items
    );
    updates(&mut catalog, items);
    locate(&catalog, items);
    losses(&mut catalog, items, nodes);
    restart(&catalog);
    assert!(items > 1_000 || check(&catalog).is_empty());
}

fn updates(catalog: &mut Catalog, items: u64) {
    let storage_nodes = |catalog: &Catalog, of| {
        let id = catalog.find(&item(of)).unwrap();
        catalog
            .item(id)
            .unwrap()
            .copies
            .into_iter()
            .map(|(node, _)| node)
            .collect()
    };
    let order = (0..items).map(|of| key_of(&of.to_le_bytes()) % items);
    let mut seen = std::collections::BTreeSet::new();
    let of: Vec<u64> = order
        .filter(|of| seen.insert(*of))
        .take(100 * BATCH)
        .collect();
    let reports: Vec<Reported> = of
        .iter()
        .map(|of| write(*of, 2, storage_nodes(catalog, *of)))
        .collect();
    let start = Instant::now();
    for batch in reports.chunks(BATCH) {
        assert!(catalog.report(batch).unwrap().iter().all(Result::is_ok));
    }
    println!(
        "updates in batches of {BATCH}: {} a second",
        per_second(reports.len() as u64, start)
    );
}

fn locate(catalog: &Catalog, items: u64) {
    let loads = BTreeMap::from([(NodeId(7), 500), (NodeId(9), 100)]);
    let zone = super::zone(3);
    let reader = Reader {
        zone: zone.as_ref(),
        loads: &loads,
    };
    let names: Vec<ItemName> = (0..100_000.min(items))
        .map(|of| item(key_of(&of.to_le_bytes()) % items))
        .collect();
    let start = Instant::now();
    for batch in names.chunks(BATCH) {
        assert!(
            catalog
                .locate(batch, reader)
                .unwrap()
                .iter()
                .all(Result::is_ok)
        );
    }
    println!(
        "located in batches of {BATCH}: {} a second",
        per_second(names.len() as u64, start)
    );
}

fn losses(catalog: &mut Catalog, items: u64, nodes: u64) {
    let lost = NodeId(nodes / 2);
    let start = Instant::now();
    catalog.lose(lost).unwrap();
    println!(
        "one node lost: {} items recounted in {:?}",
        catalog.storage_node(lost).unwrap().items(),
        start.elapsed()
    );
    let lost_at = Some(Moment(0));
    let views = BTreeMap::from([(
        lost,
        NodeCondition {
            lost_at,
            ..NodeCondition::default()
        },
    )]);
    let unlimited = Limits {
        per_node: u32::MAX,
        cluster: u32::MAX,
        look: u32::MAX,
        ..Limits::default()
    };
    let now = Moment(u64::MAX);
    let none = Attempts::default();
    for (what, limits) in [
        ("everything at once", unlimited),
        ("within the limits", Limits::default()),
    ] {
        let start = Instant::now();
        let plan = plan(catalog, &views, &limits, &none, now);
        let (took, given) = (start.elapsed(), plan.assign.len());
        println!(
            "plan of its repair, {what}: {took:?}, {given} copies given of {} items",
            plan.items
        );
    }
    let start = Instant::now();
    let obstacles = catalog.removal_obstacles(lost, 10).unwrap();
    println!(
        "items that its removal would leave with too few copies: {} in {:?}",
        obstacles.count,
        start.elapsed()
    );
    catalog.regain(lost).unwrap();
    catalog
        .add_node(NodeId(nodes + 1), super::zone(1), 100)
        .unwrap();
    let start = Instant::now();
    let moves = rebalance::rebalance(catalog, &views, None, u32::MAX, usize::MAX);
    let (took, due) = (start.elapsed(), items * 3 / (nodes + 1));
    println!(
        "rebalance to a new node: {} moves (its share is {due}) in {took:?}",
        moves.assign.len()
    );
}

/// Reads all items page by page, and makes a catalog of them again.
fn restart(catalog: &Catalog) {
    let (start, mut pages) = (Instant::now(), Vec::new());
    let mut after = None;
    loop {
        let page = catalog.list(after.as_ref(), BATCH);
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());
        pages.push(page);
    }
    let items = pages.iter().flatten();
    println!(
        "listed: {} items a second",
        per_second(items.clone().count() as u64, start)
    );
    let mut restored = Catalog::new(*catalog.policy());
    for storage_node in catalog.storage_nodes() {
        restored
            .add_node(
                storage_node.node(),
                storage_node.zone().cloned(),
                storage_node.weight(),
            )
            .unwrap();
    }
    let start = Instant::now();
    for item in items {
        restored.restore(item).unwrap();
    }
    println!(
        "restored: {} items a second",
        per_second(restored.summary().items, start)
    );
    assert_eq!(restored.summary(), catalog.summary());
}
