//! The regular comparison of the disk with the catalog.

use super::{Access, StorageServer};
use crate::{
    Error,
    item::VersionId,
    local_store::{Disposal, LocalStore, UPLOADS_KEPT, WEEK},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tenure_client::Consistency;
use tenure_core::copies::{CopyState, ItemName};
use tokio::time::Instant;

const ITEMS_PER_PAGE: u32 = 4_096;

pub(super) enum SweepOutcome {
    /// The disk has every fresh copy that the catalog places here.
    Complete,
    CopiesMissing,
}

impl StorageServer {
    /// Compares the versions on the disk with the catalog, and makes up for missed commits.
    ///
    /// A fresh copy that the disk lacks becomes a suspect: the leader cannot see that a disk was
    /// set back during a short restart.
    pub(super) async fn sweep(self: &Arc<Self>) -> Result<SweepOutcome, Error> {
        self.ensure_usable(Access::Write)?;
        let on_disk = self
            .in_local_store(|local_store| {
                local_store.clean_up(UPLOADS_KEPT)?;
                local_store.items()
            })
            .await?;
        let mut unplaced = BTreeSet::from_iter(on_disk);
        let own_node = self.gateway.own_node();
        let mut outcome = SweepOutcome::Complete;
        let mut after = None;
        loop {
            let copies = &self.gateway.copies;
            let page = copies
                .list(after.as_ref(), ITEMS_PER_PAGE, Consistency::Linearizable)
                .await?;
            after = page.items.last().map(|item| item.name.clone());
            let mut expected = Vec::new();
            for item in page.items {
                let Some(copy) = item.copies.iter().find(|copy| Some(copy.node) == own_node) else {
                    continue;
                };
                unplaced.remove(&item.name);
                let is_fresh = matches!(copy.state, CopyState::InSync | CopyState::Leaving);
                if is_fresh && let Some(id) = VersionId::of(item.version, item.checksum) {
                    expected.push((item.name, id));
                }
            }
            let missing = self
                .in_local_store(move |local_store| Ok(missing_copies(local_store, expected)))
                .await?;
            if !missing.is_empty() {
                outcome = SweepOutcome::CopiesMissing;
            }
            self.suspects.lock().extend(missing);
            if !page.more {
                break;
            }
        }
        self.track_unknown_items(unplaced).await?;
        Ok(outcome)
    }

    /// Notes the items that the catalog does not place here, and deletes them after a week.
    async fn track_unknown_items(
        self: &Arc<Self>,
        unplaced: BTreeSet<ItemName>,
    ) -> Result<(), Error> {
        let before = self.unknown_items.lock().clone();
        let mut unknown = BTreeMap::new();
        for name in unplaced {
            let since = before.get(&name).copied().unwrap_or_else(Instant::now);
            let is_due = since.elapsed() >= WEEK && self.ensure_another_copy(&name).await.is_ok();
            self.ensure_usable(Access::Write)?;
            let is_still_on_disk = self
                .with_item(&name, move |item| {
                    if is_due {
                        tracing::warn!(item = %item.name, "deleting a copy that the catalog has not assigned to this node for a week");
                        item.drop_up_to(u64::MAX, Disposal::Delete)?;
                    }
                    Ok(!item.versions()?.is_empty())
                })
                .await?;
            if is_still_on_disk {
                unknown.insert(name, since);
            }
        }
        *self.unknown_items.lock() = unknown;
        Ok(())
    }
}

/// The items of which the disk has neither the expected version nor a later one. Blocks.
fn missing_copies(local_store: &LocalStore, expected: Vec<(ItemName, VersionId)>) -> Vec<ItemName> {
    let mut missing = Vec::new();
    for (name, id) in expected {
        let current = local_store
            .lock(&name)
            .and_then(|item| {
                item.current(Some(id))?;
                if let Err(why) = item.prune_if_due() {
                    tracing::warn!(repository = %name, %why, "the repository still has objects that an operator has pruned");
                }
                Ok(())
            });
        if current.is_err() {
            missing.push(name);
        }
    }
    missing
}
