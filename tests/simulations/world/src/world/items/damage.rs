//! Disks that change without anybody's knowledge: files rot, and snapshots come back.

use super::{ITEMS, World, name};
use tenure_core::copies::{Checksum, Item};
use tenure_core::values::NodeId;

impl World {
    pub(super) fn maybe_damage(&mut self) {
        let node = 1 + self.dice.below(self.items.local_stores.len() as u64);
        let (kind, item) = (self.dice.below(100), name(self.dice.below(ITEMS)));
        let rotten = Checksum::new(&self.items.number().to_be_bytes()).expect("it is short");
        let local_store = self.items.local_store(node);
        let before = local_store.files.clone();
        let what = match kind {
            0..5 => {
                let versions = local_store.files.get_mut(&item).into_iter().flatten();
                versions.for_each(|(_, sum)| *sum = rotten);
                "copy rots"
            }
            5..8 => return local_store.snapshot = before,
            8 => {
                local_store.files = local_store.snapshot.clone();
                self.forget_orders(node);
                "disk set back"
            }
            _ => return,
        };
        for (item, versions) in before {
            for (version, sum) in versions {
                if self.items.local_store(node).has(&item, version) != Some(sum) {
                    self.items
                        .damaged
                        .insert((item.clone(), version, NodeId(node)));
                    self.count(what);
                }
            }
        }
    }

    /// Whether a node has lost the item's version unnoticed. The catalog may then have given up a
    /// good copy for that one.
    pub(super) fn was_damaged(&self, item: &Item) -> bool {
        let on = |node| (item.name.clone(), item.version, NodeId(node));
        self.items
            .damaged
            .range(on(0)..=on(u64::MAX))
            .next()
            .is_some()
    }
}
