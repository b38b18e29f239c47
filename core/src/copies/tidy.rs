//! Finds the copies that an item does not need: copies on draining nodes, and surplus copies. The
//! worst placed surplus copies are dropped first.

use super::repair::{Assign, Planner, Step};
use super::{ItemId, placement};

impl Planner<'_> {
    /// Plans which copies of an item to drop or to delete.
    pub(super) fn tidy(&mut self, item: ItemId) {
        let catalog = self.catalog;
        let Some(row) = catalog.slab.get(item.0) else {
            return;
        };
        let key = placement::key_of(row.name());
        // An item that lacks copies keeps all that it has. Only copies that were dropped before may
        // be deleted.
        let lacks = catalog.tally(row).missing > 0;
        let (mut counted, mut unfinished) = (Vec::new(), Vec::new());
        for cell in row.cells() {
            let Some(storage_node) = catalog
                .storage_nodes
                .get(cell.storage_node())
                .filter(|storage_node| !storage_node.lost)
            else {
                continue;
            };
            let to = storage_node.node;
            if cell.is_dropping() {
                self.plan.delete.push(Assign { item, to });
                continue;
            }
            if lacks {
                continue;
            }
            match (storage_node.draining, cell.is_fresh()) {
                (true, _) => self.plan.drop.push(Assign { item, to }),
                (false, true) => counted.push(to),
                (false, false) => unfinished.push(to),
            }
        }
        if lacks || !row.is_written() {
            return;
        }
        if counted.len() > usize::from(row.wanted) {
            let may = |node| counted.contains(&node);
            let best = self.chooser.choose(key, row.wanted.into(), &[], may);
            let mut surplus = counted.len().saturating_sub(row.wanted.into());
            // The chooser never picks a node of weight 0. So the copies on such nodes go first too.
            for to in counted.into_iter().filter(|node| !best.contains(node)) {
                if surplus > 0 {
                    self.plan.drop.push(Assign { item, to });
                    surplus = surplus.saturating_sub(1);
                }
            }
        }
        if unfinished.is_empty() {
            return;
        }
        let views = self.views;
        let may = |node| Self::has_room(views, node, row.size);
        let ideal = self.chooser.choose(key, row.wanted.into(), &[], may);
        for to in unfinished {
            if !ideal.contains(&to) || self.bring_up(item, row, to, false) == Step::GivenUp {
                self.plan.drop.push(Assign { item, to });
            }
        }
    }
}
