//! Where to read an item and where to write it.

use super::writes::check_request;
use super::{Checksum, ItemName, Ledger, Refusal};
use super::{Counted, placement};
use crate::{NodeId, Zone};
use std::collections::BTreeMap;

/// The reader that asks where items are.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The zone of the reader, if known.
    pub zone: Option<&'a Zone>,
    /// The load of the nodes, in thousandths of their capacity. A missing node counts as 0.
    pub loads: &'a BTreeMap<NodeId, u32>,
}

/// Where an item is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// The item's current version; 0 before the first write.
    pub version: u64,
    /// The checksum of that version, if known.
    pub checksum: Option<Checksum>,
    /// The item's size in bytes, if the service reports sizes.
    pub size: u64,
    /// Nodes to read the item from, the best first. Nodes in the reader's zone come first, then nodes
    /// that do not drain, then less busy ones. Among equal nodes the order differs from item to item,
    /// which spreads the readers.
    pub fresh: Vec<NodeId>,
    /// Nodes that the next write should reach.
    pub writable: Vec<NodeId>,
}

impl Ledger {
    /// Says where items are. Each item gets its own answer.
    ///
    /// # Errors
    /// [`Refusal::TooMany`] for more than 4,096 items. For each item: [`Refusal::NoSuchItem`].
    pub fn locate(
        &self,
        items: &[ItemName],
        reader: Reader<'_>,
    ) -> Result<Vec<Result<Located, Refusal>>, Refusal> {
        check_request(Counted::Items, items.len())?;
        Ok(items
            .iter()
            .map(|item| self.locate_item(item, reader))
            .collect())
    }

    /// Says where one item is.
    ///
    /// # Errors
    /// [`Refusal::NoSuchItem`].
    pub fn locate_item(&self, item: &ItemName, reader: Reader<'_>) -> Result<Located, Refusal> {
        let (_, row) = self.row(item)?;
        let key = placement::key_of(row.name());
        let mut fresh = Vec::with_capacity(row.cells().len());
        let mut writable = Vec::with_capacity(row.cells().len());
        for cell in row.cells() {
            let Some(holder) = self
                .holders
                .get(cell.holder())
                .filter(|holder| !holder.lost)
            else {
                continue;
            };
            if cell.is_dropping() {
                continue;
            }
            writable.push(holder.node);
            if cell.is_fresh() {
                let elsewhere = reader.zone.is_some() && reader.zone != holder.zone.as_ref();
                let load = reader.loads.get(&holder.node).copied().unwrap_or_default();
                let draw = placement::draw(key, holder.node, 1);
                fresh.push((elsewhere, holder.draining, load, draw, holder.node));
            }
        }
        fresh.sort_unstable();
        writable.sort_unstable();
        Ok(Located {
            version: row.version,
            checksum: row.checksum(),
            size: row.size,
            fresh: fresh.into_iter().map(|(.., node)| node).collect(),
            writable,
        })
    }
}
