//! Compares the catalog with the real files.

use super::World;
use tenure_core::copies::{CopyOrder, CopyState, Item, OrderKind, Stage};
use tenure_core::values::NodeId;

impl World {
    /// Checks that no node is to fetch and to delete the same item. It would go on reporting the
    /// result of one order after the other has made that untrue.
    pub(super) fn check_orders(&mut self, node: u64, orders: &[CopyOrder]) {
        let of_kind = |kind| orders.iter().filter(move |order| order.kind == kind);
        for CopyOrder { item, .. } in of_kind(OrderKind::Fetch) {
            if of_kind(OrderKind::Drop).any(|order| order.item == *item) {
                self.broken(&format!("n{node} is to fetch and to delete {item}"));
            }
        }
    }

    /// Checks that every fresh copy in the catalog really exists, unless it was damaged unnoticed.
    /// An acknowledged version must not
    /// roll back, nor vanish while one of its disks remains.
    pub(super) fn check_items(&mut self) {
        let Some(catalog) = self.catalog() else {
            return;
        };
        let mut found = Vec::new();
        for item in catalog.all_stored() {
            for (node, state) in &item.copies {
                let local_store =
                    &self.items.local_stores[usize::try_from(node.0).expect("in range") - 1];
                let same_disk = catalog
                    .storage_node(*node)
                    .is_some_and(|storage_node| storage_node.directory() == local_store.directory);
                let fresh = *state == CopyState::InSync;
                let has = local_store.has(&item.name, item.version) == item.checksum;
                let is_damaged = || {
                    self.items
                        .damaged
                        .contains(&(item.name.clone(), item.version, *node))
                };
                if same_disk && fresh && !has && !is_damaged() {
                    let has = local_store.files.get(&item.name);
                    found.push(format!("{node} has {has:?} of {item:?}"));
                }
            }
        }
        for (name, (version, _)) in &self.items.acked {
            let known = catalog.stored(name);
            if known.as_ref().is_none_or(|item| item.version < *version) {
                found.push(format!(
                    "{name} was acknowledged at {version}, and is {known:?}"
                ));
            }
        }
        for item in self.written() {
            if self.counts_on_unseen_disk(&item) && !self.exists(&item) {
                self.items.lost.insert(item.name.clone());
            }
            if !self.items.lost.contains(&item.name)
                && !self.exists(&item)
                && !self.was_damaged(&item)
            {
                found.push(format!("no node has {item:?}"));
            }
        }
        if !found.is_empty() {
            self.broken(&found.join("; "));
        }
    }

    /// Whether the catalog counts a copy on a disk that was replaced while its node is off. Until
    /// that node's lease ends, nothing tells the leader so, and it may drop a surplus copy
    /// elsewhere.
    fn counts_on_unseen_disk(&self, item: &Item) -> bool {
        item.copies.iter().any(|(node, state)| {
            let local_store =
                &self.items.local_stores[usize::try_from(node.0).expect("in range") - 1];
            let storage_node = self
                .catalog()
                .and_then(|catalog| catalog.storage_node(*node));
            let is_replaced = storage_node.is_some_and(|storage_node| {
                !storage_node.is_lost() && storage_node.directory() != local_store.directory
            });
            *state == CopyState::InSync && is_replaced && self.node(node.0).kept.is_none()
        })
    }

    /// Whether every item has exactly the wanted copies, and all dropped copies are deleted.
    /// An item may be lost with its disks or by damage, but then no copy of it may count as fresh.
    pub fn items_are_whole(&self) -> bool {
        let Some(catalog) = self.catalog() else {
            return true;
        };
        let takers = catalog
            .storage_nodes()
            .filter(|storage_node| storage_node.takes_copies())
            .count();
        catalog.all_stored().all(|item| {
            let wanted = if item.follows {
                usize::try_from(catalog.policy().copies).expect("in range")
            } else {
                item.wanted.into()
            };
            let wanted = wanted.min(takers);
            // A copy on a replaced disk does not count, even if the catalog calls it fresh.
            let has = |node: NodeId| {
                let index = usize::try_from(node.0).expect("in range") - 1;
                self.items.local_stores[index].has(&item.name, item.version) == item.checksum
            };
            let fresh =
                |(node, state): &&(NodeId, CopyState)| *state == CopyState::InSync && has(*node);
            let fresh = item.copies.iter().filter(fresh).count();
            match item.stage {
                Stage::Written => {
                    let whole = fresh == wanted && item.copies.len() == wanted;
                    let may_be_lost =
                        self.items.lost.contains(&item.name) || self.was_damaged(&item);
                    let is_lost = item.copies.iter().all(|copy| {
                        copy.1 != CopyState::InSync
                            && (copy.1 == CopyState::Dropping || !has(copy.0))
                    });
                    whole || (may_be_lost && is_lost)
                }
                Stage::Removed => false,
                Stage::Vacant => true,
            }
        })
    }

    pub(in super::super) fn items_picture(&self) -> String {
        let Some(catalog) = self.catalog() else {
            return String::new();
        };
        let items: Vec<Item> = catalog.all_stored().collect();
        let storage_nodes: Vec<_> = catalog
            .storage_nodes()
            .map(|storage_node| {
                (
                    storage_node.node(),
                    storage_node.is_lost(),
                    storage_node.is_draining(),
                    storage_node.directory(),
                )
            })
            .collect();
        let local_stores: Vec<_> = self
            .items
            .local_stores
            .iter()
            .map(|local_store| {
                format!(
                    "{:?}",
                    (
                        local_store.directory,
                        &local_store.orders,
                        &local_store.reports,
                        &local_store.files
                    )
                )
            })
            .collect();
        format!("items {items:#?}\nstores {storage_nodes:?}\nlocal stores {local_stores:#?}\n")
    }
}
