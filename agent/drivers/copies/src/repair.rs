//! An operator's commands that put what the disks have into the catalog.

use crate::gateway::{Gathered, NEEDED_WITHIN, Reply, gather};
use crate::item::{StoredVersion, Sum, VersionId};
use crate::peer::{Inventory, ItemRequest, LossConsent, Peer, PeerRequest};
use crate::{Error, ErrorKind, Gateway, Written};
use axum::body::Body;
use bytes::Bytes;
use serde::Serialize;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tenure_client::{
    Consistency,
    copies::Reported,
    records::{Command, Filter, RecordKind},
};
use tenure_core::copies::ItemName;
use tenure_core::records::Scope;
use tenure_core::state::State;
use tenure_core::values::NodeId;

/// How long a storage node may take to list its directory.
const LIST_WITHIN: Duration = Duration::from_secs(600);
/// How long a storage node may take to name its version of one item.
const VERSION_WITHIN: Duration = Duration::from_secs(2);
/// How long a storage node may take to read one item, and to salvage it.
const STAGED_WITHIN: Duration = Duration::from_secs(86_400);
const PAGE: usize = 1_024;

/// The result of a rebuild.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Rebuilt {
    /// The storage nodes that have listed their directories.
    pub storage_nodes: Vec<String>,
    /// The storage nodes that have not answered.
    pub absent: Vec<String>,
    /// How many items the catalog has in the version that the disks have.
    pub items: usize,
    /// Items on a disk that the catalog has removed.
    pub outdated: Vec<ItemName>,
    /// Items of which a late storage node has a higher version, from another catalog. They stay as
    /// they are.
    pub conflicts: Vec<ItemName>,
    /// Items whose version in the catalog no disk has. They may have been removed after the backup.
    pub missing: Vec<ItemName>,
}

/// The catalog's items at one moment.
struct CatalogListing {
    items: BTreeMap<ItemName, VersionId>,
    /// The versions of the present era lie above this one.
    era_start: u64,
}

/// What the storage nodes have.
struct Disks {
    inventories: Vec<Reply<Inventory>>,
    /// The names of the storage nodes that do not answer.
    absent: Vec<String>,
}

/// One version of an item on one disk.
struct DiskCopy<'a> {
    name: &'a ItemName,
    id: VersionId,
    peer: &'a Peer,
    /// Whether the disk belongs to the present catalog.
    is_bound: bool,
}

/// One version of an item on all disks.
#[derive(Debug, Default)]
struct VersionOnDisks {
    /// Whether any storage node has seen it take effect.
    is_current: bool,
    size: u64,
    storage_nodes: Vec<NodeId>,
}

impl Disks {
    fn copies(&self) -> Vec<DiskCopy<'_>> {
        let mut copies = Vec::new();
        for Reply {
            peer,
            value: inventory,
        } in &self.inventories
        {
            for entry in &inventory.items {
                copies.push(DiskCopy {
                    name: &entry.name,
                    id: entry.id,
                    peer,
                    is_bound: inventory.is_bound,
                });
            }
        }
        copies
    }

    /// For each item, the writes that have its highest version. The likeliest winner comes first.
    /// The catalog takes the first that does not contradict it.
    fn candidates(&self) -> Vec<Reported> {
        let mut items = BTreeMap::<&ItemName, BTreeMap<VersionId, VersionOnDisks>>::new();
        for Reply {
            peer,
            value: inventory,
        } in &self.inventories
        {
            for entry in &inventory.items {
                // The present catalog knows which staged writes have won. An earlier catalog has
                // taken that with it.
                if inventory.is_bound && !entry.is_current {
                    continue;
                }
                let version = items
                    .entry(&entry.name)
                    .or_default()
                    .entry(entry.id)
                    .or_default();
                version.is_current |= entry.is_current;
                version.size = entry.size;
                version.storage_nodes.push(peer.node);
            }
        }
        let mut candidates = Vec::new();
        for (name, versions) in items {
            let highest = versions.keys().map(|id| id.version).max();
            let mut writes = Vec::from_iter(versions);
            writes.retain(|(id, _)| Some(id.version) == highest);
            writes.sort_by_key(|(_, write)| Reverse((write.is_current, write.storage_nodes.len())));
            for (id, write) in writes {
                candidates.push(reported(name, id, write.size, write.storage_nodes));
            }
        }
        candidates
    }
}

fn reported(name: &ItemName, id: VersionId, size: u64, storage_nodes: Vec<NodeId>) -> Reported {
    Reported {
        item: name.clone(),
        replaces: 0,
        version: id.version,
        checksum: id.checksum(),
        size,
        storage_nodes,
        directories: Vec::new(),
    }
}

/// The name and the id of each of these copies.
fn versions_of<'a>(
    copies: impl Iterator<Item = &'a DiskCopy<'a>>,
) -> BTreeSet<(&'a ItemName, VersionId)> {
    copies.map(|copy| (copy.name, copy.id)).collect()
}

/// The items whose version in the catalog no disk has, in the order of their names.
fn missing_items(
    before: &CatalogListing,
    after: &CatalogListing,
    copies: &[DiskCopy<'_>],
) -> Vec<ItemName> {
    let on_disks = versions_of(copies.iter());
    let mut missing = Vec::new();
    for (name, id) in &after.items {
        // An item that was written meanwhile proves nothing.
        let is_written_meanwhile =
            id.version > before.era_start && before.items.get(name) != Some(id);
        if !is_written_meanwhile && !on_disks.contains(&(name, *id)) {
            missing.push(name.clone());
        }
    }
    missing
}

/// The items of which a disk has a higher version than the catalog that has overruled it.
fn conflicting_items(overruled: Vec<Reported>, catalog: &CatalogListing) -> Vec<ItemName> {
    let is_higher = |candidate: &Reported| {
        let own = catalog.items.get(&candidate.item);
        own.is_some_and(|id| id.version < candidate.version)
    };
    let higher = overruled.into_iter().filter(is_higher);
    higher.map(|candidate| candidate.item).collect()
}

impl Gateway {
    /// Enters the latest version of each item on the storage nodes' disks into the catalog, and
    /// binds their directories to it. It never sets an item back, and deletes nothing. Returns when
    /// the storage nodes serve.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if a storage node does not answer, without consent to a `loss`. A
    /// retry is safe.
    pub async fn rebuild(&self, loss: LossConsent) -> Result<Rebuilt, Error> {
        self.refresh(Consistency::Linearizable).await?;
        let before = self.list_catalog().await?;
        let disks = self.list_disks(loss).await?;
        let copies = disks.copies();

        // A write of this catalog may have a lower version than one of another cluster. Only eras
        // order them.
        let on_bound_disks = versions_of(copies.iter().filter(|copy| copy.is_bound));
        let catalog_wins = |candidate: &Reported| {
            let Some(own) = before.items.get(&candidate.item) else {
                return false;
            };
            let is_of_this_era = own.version > before.era_start;
            is_of_this_era
                && (candidate.version > own.version
                    || on_bound_disks.contains(&(&candidate.item, *own)))
        };
        let (overruled, to_enter): (Vec<_>, Vec<_>) =
            disks.candidates().into_iter().partition(catalog_wins);
        let mut in_catalog = self.enter(&to_enter).await?;
        in_catalog.extend(overruled.iter().map(|copy| copy.item.clone()));

        let present = Vec::from_iter(
            disks
                .inventories
                .iter()
                .map(|inventory| inventory.peer.clone()),
        );
        self.bind(&present).await?;
        let after = self.list_catalog().await?;
        let mut refused = BTreeSet::new();
        for Reported { item, .. } in to_enter {
            if after.items.contains_key(&item) {
                in_catalog.insert(item);
            } else if !in_catalog.contains(&item) {
                refused.insert(item);
            }
        }

        // The catalog refuses a version below one that it has removed, under any name. A late
        // storage node's item may be new to it.
        let mut late = Vec::from_iter(copies.iter().filter(|copy| !copy.is_bound));
        late.sort_by_key(|copy| Reverse(copy.id));
        for copy in late {
            if refused.remove(copy.name) {
                self.relabel(
                    copy.name,
                    copy.peer,
                    LossConsent::Withheld,
                    Some(copy.id.sum),
                )
                .await?;
                in_catalog.insert(copy.name.clone());
            }
        }

        // A refused item is not in the catalog, so it is never among the missing ones.
        let missing = missing_items(&before, &after, &copies);
        for name in &missing {
            in_catalog.remove(name);
        }
        Ok(Rebuilt {
            storage_nodes: present.into_iter().map(|peer| peer.name).collect(),
            absent: disks.absent,
            items: in_catalog.len(),
            outdated: refused.into_iter().collect(),
            conflicts: conflicting_items(overruled, &after),
            missing,
        })
    }

    /// Offers versions to the catalog. Returns the items of which it has accepted one.
    async fn enter(&self, candidates: &[Reported]) -> Result<BTreeSet<ItemName>, Error> {
        let mut accepted = BTreeSet::new();
        for page in candidates.chunks(PAGE) {
            let results = self.copies.accept(page).await?;
            for (candidate, result) in page.iter().zip(results) {
                if result.is_ok() {
                    accepted.insert(candidate.item.clone());
                }
            }
        }
        Ok(accepted)
    }

    /// Lets the service and these storage nodes serve again.
    async fn bind(&self, storage_nodes: &[Peer]) -> Result<(), Error> {
        self.end_pause_of_restore().await?;
        let pending = self.ask_all::<()>(storage_nodes, &PeerRequest::Bind, &Bytes::new());
        match gather(pending, storage_nodes.len(), 2 * NEEDED_WITHIN)
            .await
            .error
        {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// A catalog that is suspect lists nothing.
    async fn list_catalog(&self) -> Result<CatalogListing, Error> {
        let status = self.copies.status(Consistency::Linearizable).await?;
        let mut items = BTreeMap::new();
        let mut after = None;
        loop {
            let page = match self
                .copies
                .list(after.as_ref(), PAGE as u32, Consistency::Linearizable)
                .await
            {
                Ok(page) => page,
                Err(tenure_client::Error::Rejected(_)) => break,
                Err(error) => return Err(error.into()),
            };
            after = page.items.last().map(|item| item.name.clone());
            for item in page.items {
                if let Some(id) = VersionId::of(item.version, item.checksum) {
                    items.insert(item.name, id);
                }
            }
            if !page.more {
                break;
            }
        }
        Ok(CatalogListing {
            items,
            era_start: status.header.revision.era().first_revision().0,
        })
    }

    async fn list_disks(&self, loss: LossConsent) -> Result<Disks, Error> {
        let peers = self.peers();
        let pending = self.ask_all::<Inventory>(&peers, &PeerRequest::Inventory, &Bytes::new());
        let Gathered {
            replies: inventories,
            error,
            ..
        } = gather(pending, peers.len(), LIST_WITHIN).await;
        let mut absent = Vec::new();
        for peer in peers {
            if inventories.iter().all(|inventory| inventory.peer != peer) {
                absent.push(peer.name);
            }
        }
        if !inventories.is_empty() && (absent.is_empty() || loss == LossConsent::Given) {
            return Ok(Disks {
                inventories,
                absent,
            });
        }
        let Some(error) = error else {
            return Err(ErrorKind::Unavailable.error(
                "the service has no storage nodes yet. Start its agents, and run the command again",
            ));
        };
        Err(error.with_kind(ErrorKind::Unavailable).reword(|why| format!(
            "the catalog was not rebuilt, because {} could not be searched for the latest writes; {why}. Make sure that \
             every storage node runs, and try again. If at least one does, --accept-loss rebuilds without the others, \
             which can lose the writes that only they have", tenure_core::values::grammar::listed(&absent)
        )))
    }

    /// Ends the pause that a restore has begun. An operator's own pause stays.
    async fn end_pause_of_restore(&self) -> Result<(), Error> {
        let filter = Filter {
            kinds: [RecordKind::Pause].into(),
            ..Filter::default()
        };
        let listed = self
            .client
            .discovery()
            .list(&filter, Consistency::Linearizable)
            .await?;
        let mut state = State::default();
        for record in listed.records {
            state.put(record);
        }
        let scope = Scope::Service(self.copies.service().clone());
        let pause = state.pauses().get(&scope);
        if let Some(pause) =
            pause.filter(|pause| pause.kind == tenure_core::records::PauseKind::SuspectCatalog)
        {
            let command = Command::RemovePause {
                scope,
                expected: pause.modified,
            };
            self.client.admin().execute(command).await?;
        }
        Ok(())
    }

    /// Makes what one storage node has of an item its next version, whatever the checksum was. The
    /// other copies are then replaced. The refs of a repository that lead to damage are set back,
    /// as [its log](Self::log) then shows.
    ///
    /// # Errors
    /// [`ErrorKind::Unexpected`] if the item has a fresh copy, without consent to a `loss`.
    /// [`ErrorKind::Absent`] if the storage node has nothing. [`ErrorKind::Damaged`] for a
    /// repository without any readable ref. A retry is safe.
    pub async fn accept(
        &self,
        name: &ItemName,
        storage_node: &str,
        loss: LossConsent,
    ) -> Result<Written, Error> {
        let peers = self.peers();
        let Some(peer) = peers.iter().find(|peer| peer.name == storage_node) else {
            let service = self.copies.service();
            return Err(ErrorKind::Invalid.error(format!("{storage_node} is not a storage node of {service}. `tenure copies status` lists them")));
        };
        self.relabel(name, peer, loss, None).await
    }

    /// Enters a storage node's data under a version above all others. With `sum`, only if they have
    /// that hash.
    async fn relabel(
        &self,
        name: &ItemName,
        peer: &Peer,
        loss: LossConsent,
        sum: Option<Sum>,
    ) -> Result<Written, Error> {
        let placement = self.place(name).await?;
        if !placement.located.fresh.is_empty() && loss == LossConsent::Withheld {
            return Err(ErrorKind::Unexpected.error(format!(
                "{name} still has an up-to-date copy, so nothing was changed. To overwrite that copy with the data \
                 on {}, which may be older or damaged, run `tenure copies accept` with --accept-loss", peer.name
            )));
        }
        let request = PeerRequest::Item(name.clone(), ItemRequest::CurrentVersion);
        let pending = self.ask_all::<VersionId>(&self.peers(), &request, &Bytes::new());
        let mut version = placement.next_version;
        for reply in gather(pending, 1, VERSION_WITHIN).await.replies {
            version = version.max(reply.value.version.saturating_add(1));
        }
        let outcome = self
            .enter_staged(
                name,
                std::slice::from_ref(peer),
                ItemRequest::Relabel { version, loss },
                sum,
            )
            .await;
        if outcome.is_err() {
            self.unplace(name, &placement).await;
        }
        outcome
    }

    /// Has storage nodes stage one version by this request, and makes that the catalog's. One of
    /// them is enough.
    pub(crate) async fn enter_staged(
        &self,
        name: &ItemName,
        peers: &[Peer],
        request: ItemRequest,
        sum: Option<Sum>,
    ) -> Result<Written, Error> {
        let request = PeerRequest::Item(name.clone(), request);
        let Gathered { replies, error, .. } = gather(
            self.ask_all::<StoredVersion>(peers, &request, &Bytes::new()),
            1,
            STAGED_WITHIN,
        )
        .await;
        let Some(Reply {
            peer,
            value: stored,
        }) = replies.first()
        else {
            return Err(error.unwrap_or_else(|| {
                ErrorKind::Absent.error(format!("there is no copy of {name}"))
            }));
        };
        if sum.is_some_and(|sum| sum != stored.id.sum) {
            return Err(peer.failed(
                ErrorKind::Damaged.error(format!("the copy of {name} does not match its checksum")),
            ));
        }
        let candidate = reported(
            name,
            stored.id,
            stored.size,
            replies.iter().map(|reply| reply.peer.node).collect(),
        );
        if let Some(Err(refusal)) = self.copies.accept(&[candidate]).await?.pop() {
            return Err(ErrorKind::Raced.caused_by(refusal));
        }
        let commit = PeerRequest::Item(
            name.clone(),
            ItemRequest::Commit {
                write_id: 0,
                id: Some(stored.id),
            },
        );
        for reply in &replies {
            self.peer_client
                .call::<()>(&reply.peer, &commit, Body::empty())
                .await?;
        }
        Ok(Written::new(name, stored.id, stored.size, replies.len()))
    }
}
