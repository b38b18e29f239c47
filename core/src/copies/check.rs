//! Checks the numbered rules of the catalog with a full scan, for tests and simulations.

use super::counts::Counts;
use super::item::COPIES_MAX;
use super::{Catalog, ItemId, Stage};
use crate::values::Violation;
use std::collections::{BTreeMap, BTreeSet};

struct Found(Vec<Violation>);

impl Found {
    fn check(&mut self, number: u32, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            let what = what();
            self.0.push(Violation { number, what });
        }
    }
}

/// Checks C1 to C5 for one catalog. The cost grows with the number of items.
#[must_use]
pub fn check(catalog: &Catalog) -> Vec<Violation> {
    let mut found = Found(Vec::new());
    items(catalog, &mut found);
    names(catalog, &mut found);
    counts(catalog, &mut found);
    found.0
}

fn items(catalog: &Catalog, found: &mut Found) {
    for slot in 0..catalog.slab.end() {
        let Some(row) = catalog.slab.get(slot) else {
            continue;
        };
        let storage_nodes: BTreeSet<u16> =
            row.cells().iter().map(|cell| cell.storage_node()).collect();
        let known = storage_nodes
            .iter()
            .all(|number| catalog.storage_nodes.get(*number).is_some());
        found.check(1, known && storage_nodes.len() == row.cells().len(), || {
            format!("copies of {slot}: {:?}", row.cells())
        });
        let bounded = row.cells().len() <= COPIES_MAX && (1..=16).contains(&row.wanted);
        found.check(2, bounded, || {
            format!("{slot}: {} of {}", row.cells().len(), row.wanted)
        });
        let fresh = row.cells().iter().any(|cell| cell.is_fresh());
        let stands = row.version > 0 || row.stage != Stage::Written;
        found.check(5, stands && (row.is_written() || !fresh), || {
            format!("{slot} is {:?} and has a fresh copy: {fresh}", row.stage)
        });
    }
}

fn names(catalog: &Catalog, found: &mut Found) {
    let slots: Vec<u32> = catalog.names.after(&catalog.slab, None).collect();
    let all = (0..catalog.slab.end()).filter(|slot| catalog.slab.get(*slot).is_some());
    let ordered = slots.is_sorted_by(|a, b| catalog.slab.name(*a) < catalog.slab.name(*b));
    let complete = slots.len() == all.count() && slots.len() == catalog.names.len();
    found.check(3, ordered && complete, || {
        format!("{} names, ordered: {ordered}", slots.len())
    });
}

fn counts(catalog: &Catalog, found: &mut Found) {
    let mut counts = Counts::default();
    let mut stored: BTreeMap<u16, (BTreeSet<u32>, u64, u64)> = BTreeMap::new();
    for slot in 0..catalog.slab.end() {
        let Some(row) = catalog.slab.get(slot) else {
            continue;
        };
        counts.add(slot, row.size, catalog.tally(row));
        for cell in row.cells() {
            let (items, fresh, bytes) = stored.entry(cell.storage_node()).or_default();
            items.insert(slot);
            if cell.is_fresh() {
                *fresh = fresh.saturating_add(1);
                *bytes = bytes.saturating_add(row.size);
            }
        }
    }
    let same = |a: &Counts, b: &Counts| {
        let classes = |counts: &Counts| -> Vec<_> {
            let classes = counts.endangered.iter();
            classes
                .map(|(danger, class)| {
                    (*danger, class.bytes, class.items.iter().collect::<Vec<_>>())
                })
                .collect()
        };
        let numbers = |counts: &Counts| {
            let without = (counts.unwritten, counts.removed);
            (counts.census.clone(), without, counts.bytes)
        };
        numbers(a) == numbers(b) && classes(a) == classes(b) && a.spare.iter().eq(b.spare.iter())
    };
    found.check(4, same(&counts, &catalog.counts), || {
        format!("counted {:?}, a full scan gives {counts:?}", catalog.counts)
    });
    for (number, storage_node) in catalog.storage_nodes.iter() {
        let (items, fresh, bytes) = stored.remove(&number).unwrap_or_default();
        let agrees = storage_node.items.iter().eq(items.iter().copied())
            && storage_node.items.len() == u64::try_from(items.len()).unwrap_or(u64::MAX)
            && (storage_node.fresh, storage_node.fresh_bytes) == (fresh, bytes);
        found.check(4, agrees, || {
            format!(
                "node {}: {:?}, a full scan gives {items:?}, {fresh}, {bytes}",
                storage_node.node,
                storage_node.fresh()
            )
        });
    }
}

/// Checks C6 and C7 for the step from `before` to `after`, which one decision made. `lossy` says
/// that the decision may lose copies, or reports lost ones.
#[must_use]
pub fn check_step(before: &Catalog, after: &Catalog, lossy: bool) -> Vec<Violation> {
    let mut found = Found(Vec::new());
    let slots = 0..before.slab.end();
    for was in slots.filter_map(|slot| before.slab.get(slot)) {
        let Some(slot) = after.names.find(&after.slab, was.name()) else {
            found.check(6, after.floor > was.version, || {
                format!("version {} may be used again", was.version)
            });
            continue;
        };
        let (old, now) = (
            before.tally(was),
            after.slab.get(slot).map(|row| after.tally(row)),
        );
        let Some(now) = now else { continue };
        let version = after.slab.get(slot).map_or(0, |row| row.version);
        found.check(6, version >= was.version, || {
            format!("{slot}: {} to {version}", was.version)
        });
        let shrank = now.usable < old.usable && now.counted < was.wanted && !now.removed;
        found.check(7, lossy || !shrank, || {
            format!("{:?}: {old:?} to {now:?}", after.item(ItemId(slot)))
        });
    }
    found.0
}

#[cfg(test)]
mod tests {
    use super::super::{Checksum, CopyState, ItemName, Reported, TooFew};
    use super::*;
    use crate::records::CopiesPolicy;
    use crate::values::NodeId;

    fn catalog() -> Catalog {
        let mut catalog = Catalog::new(CopiesPolicy::default());
        let nodes: Vec<NodeId> = (1..=4).map(NodeId).collect();
        for node in &nodes {
            catalog.add_node(*node, None, 100).unwrap();
        }
        for name in ["a", "b", "c"] {
            let item = ItemName::new(name).unwrap();
            let on = catalog.propose(&item, 3, &BTreeSet::new());
            catalog.place(&item, 3, &on).unwrap();
            let reported = Reported {
                item,
                replaces: 0,
                version: 1,
                checksum: Checksum::new(&[1]).ok(),
                size: 10,
                storage_nodes: on,
                directories: Vec::new(),
            };
            assert!(catalog.report(&[reported]).unwrap()[0].is_ok());
        }
        catalog
    }

    fn numbers(violations: &[Violation]) -> BTreeSet<u32> {
        violations
            .iter()
            .map(|violation| violation.number)
            .collect()
    }

    #[test]
    fn every_rule_of_one_catalog_can_be_broken() {
        type Break = fn(&mut Catalog);
        let table: [(u32, Break); 8] = [
            (1, |catalog| {
                catalog.slab.get_mut(0).unwrap().set(9, CopyState::Stale)
            }),
            (2, |catalog| catalog.slab.get_mut(0).unwrap().wanted = 0),
            (3, |catalog| {
                catalog.names = super::super::names::Names::default()
            }),
            (4, |catalog| catalog.counts.spare.insert(1)),
            (4, |catalog| catalog.slab.get_mut(2).unwrap().size = 11),
            (4, |catalog| {
                catalog.storage_nodes.get_mut(0).unwrap().items.insert(77)
            }),
            (5, |catalog| catalog.slab.get_mut(0).unwrap().version = 0),
            (5, |catalog| {
                catalog.slab.get_mut(0).unwrap().stage = Stage::Vacant
            }),
        ];
        assert_eq!(check(&catalog()), []);
        for (number, act) in table {
            let mut broken = catalog();
            act(&mut broken);
            assert!(numbers(&check(&broken)).contains(&number), "C{number}");
        }
    }

    #[test]
    fn every_rule_of_a_step_can_be_broken() {
        let before = catalog();
        assert_eq!(check_step(&before, &before, false), []);
        let mut older = before.clone();
        older.change(0, |row| row.version = 0);
        assert!(numbers(&check_step(&before, &older, true)).contains(&6));
        let mut fewer = before.clone();
        let node = fewer.storage_nodes().next().unwrap().node();
        fewer.remove_node(node, TooFew::AcceptLoss).unwrap();
        assert_eq!(
            numbers(&check_step(&before, &fewer, false)),
            BTreeSet::from([7])
        );
        assert_eq!(check_step(&before, &fewer, true), []);
    }
}
