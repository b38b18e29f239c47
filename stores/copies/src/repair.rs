//! An operator's commands that put what the disks have into the catalog.

use crate::{
    Error, ErrorKind, Gateway, Written,
    gateway::{NEEDED_WITHIN, gather},
    item::{Id, Sum},
    link::{Ask, Inventory, Peer, Step, StoredVersion},
    lock,
};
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
    records::{Command, Filter, Record, RecordKind},
};
use tenure_core::{NodeId, Scope, State, copies::ItemName};

/// How long a storage node may take to list its directory.
const LIST_WITHIN: Duration = Duration::from_secs(600);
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
    /// Items of which a late storage node has a higher version, from another catalog. They stay as they are.
    pub conflicts: Vec<ItemName>,
    /// Items whose version in the catalog no disk has. They may have been removed after the backup.
    pub missing: Vec<ItemName>,
}

/// One version of an item on the disks.
#[derive(Debug, Default)]
struct Found {
    is_current: bool,
    size: u64,
    storage_nodes: Vec<NodeId>,
}

/// For each item, the writes that have its highest version. The likeliest winner comes first. The catalog takes the
/// first that does not contradict it.
fn latest(inventories: &[(Peer, Inventory)]) -> Vec<Reported> {
    let mut all = BTreeMap::<&ItemName, BTreeMap<Id, Found>>::new();
    for (peer, inventory) in inventories {
        // The present catalog knows which staged writes have won. An earlier catalog has taken that with it.
        for (name, id, size, is_current) in inventory
            .items
            .iter()
            .filter(|it| it.3 || !inventory.is_bound)
        {
            let found = all.entry(name).or_default().entry(*id).or_default();
            (found.is_current, found.size) = (found.is_current || *is_current, *size);
            found.storage_nodes.push(peer.node);
        }
    }
    let best = |(name, versions): (&ItemName, BTreeMap<Id, Found>)| {
        let highest = versions.keys().map(|it| it.version).max();
        let mut best = Vec::from_iter(
            versions
                .into_iter()
                .filter(|it| Some(it.0.version) == highest),
        );
        best.sort_by_key(|(_, it)| Reverse((it.is_current, it.storage_nodes.len())));
        Vec::from_iter(
            best.into_iter()
                .map(|(id, it)| reported(name, id, it.size, it.storage_nodes)),
        )
    };
    all.into_iter().flat_map(best).collect()
}

fn reported(name: &ItemName, id: Id, size: u64, storage_nodes: Vec<NodeId>) -> Reported {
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

impl Gateway {
    /// Enters the latest version of each item on the storage nodes' disks into the catalog, and binds their directories to it. It
    /// never sets an item back, and deletes nothing. Returns when the storage nodes serve.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if a storage node does not answer, unless `without_absent` is set. A retry is safe.
    pub async fn rebuild(&self, without_absent: bool) -> Result<Rebuilt, Error> {
        self.refresh(Consistency::Linearizable).await?;
        let (before, era) = self.listed().await?;
        let (inventories, absent) = self.inventories(without_absent).await?;
        let stored = |is_bound: bool| {
            let all = inventories
                .iter()
                .filter(move |it| it.1.is_bound == is_bound);
            all.flat_map(|(peer, it)| it.items.iter().map(move |it| (&it.0, it.1, peer)))
        };
        // A write of this catalog may have a lower version than one of another cluster. Only eras order them.
        let served = BTreeSet::from_iter(stored(true).map(|it| (it.0, it.1)));
        let stays = |found: &Reported| {
            let own = before.get(&found.item).filter(|it| it.version > era);
            own.is_some_and(|it| found.version > it.version || served.contains(&(&found.item, *it)))
        };
        let (kept, found): (Vec<_>, Vec<_>) = latest(&inventories).into_iter().partition(stays);
        let mut taken = BTreeMap::from_iter(kept.iter().map(|it| (it.item.clone(), true)));
        for part in found.chunks(PAGE) {
            for (one, answer) in part.iter().zip(self.copies.accept(part).await?) {
                *taken.entry(one.item.clone()).or_insert(false) |= answer.is_ok();
            }
        }
        let present = Vec::from_iter(inventories.iter().map(|it| it.0.clone()));
        self.bind(&present).await?;
        let after = self.listed().await?.0;
        taken
            .iter_mut()
            .for_each(|(name, it)| *it |= after.contains_key(name));
        // The catalog refuses a version below one that it has removed, under any name. A late storage node's item may be new to it.
        let mut late = Vec::from_iter(stored(false));
        late.sort_by_key(|it| Reverse(it.1));
        for (name, id, peer) in &late {
            if taken.get(*name) == Some(&false) {
                self.relabel(name, peer, false, Some(id.sum)).await?;
                taken.insert((*name).clone(), true);
            }
        }
        // An item that was written meanwhile proves nothing.
        let on_disks =
            BTreeSet::from_iter(stored(true).chain(stored(false)).map(|it| (it.0, it.1)));
        let is_missing = |(name, id): &(&ItemName, &Id)| {
            !on_disks.contains(&(*name, **id))
                && (id.version <= era || before.get(*name) == Some(*id))
        };
        let missing = Vec::from_iter(after.iter().filter(is_missing).map(|it| it.0.clone()));
        taken.retain(|name, _| missing.binary_search(name).is_err());
        let is_conflict = |it: &Reported| {
            after
                .get(&it.item)
                .is_some_and(|id| id.version < it.version)
        };
        Ok(Rebuilt {
            storage_nodes: present.into_iter().map(|it| it.name).collect(),
            absent,
            items: taken.values().filter(|it| **it).count(),
            outdated: taken
                .into_iter()
                .filter(|it| !it.1)
                .map(|it| it.0)
                .collect(),
            conflicts: kept
                .into_iter()
                .filter(is_conflict)
                .map(|it| it.item)
                .collect(),
            missing,
        })
    }

    /// Lets the service and these storage nodes serve again.
    async fn bind(&self, storage_nodes: &[Peer]) -> Result<(), Error> {
        self.clear_suspicion().await?;
        let binds = self.ask_all::<()>(storage_nodes, &Ask::Bind, &Bytes::new());
        gather(binds, storage_nodes.len(), 2 * NEEDED_WITHIN)
            .await
            .1
            .map_or(Ok(()), Err)
    }

    /// The catalog's items, and the version above which those of the present era lie. A catalog suspect lists nothing.
    async fn listed(&self) -> Result<(BTreeMap<ItemName, Id>, u64), Error> {
        let era = self
            .copies
            .status(Consistency::Linearizable)
            .await?
            .header
            .revision
            .era();
        let (mut all, mut after) = (BTreeMap::new(), None);
        loop {
            let page = match self
                .copies
                .list(after.as_ref(), PAGE as u32, Consistency::Linearizable)
                .await
            {
                Err(tenure_client::Error::Rejected(_)) => break,
                page => page?,
            };
            after = page.items.last().map(|it| it.name.clone());
            all.extend(
                page.items
                    .into_iter()
                    .filter_map(|it| Some((it.name, Id::of(it.version, it.checksum)?))),
            );
            if !page.more {
                break;
            }
        }
        Ok((all, era.first_revision().0))
    }

    /// What the storage nodes have, and the names of those that do not answer.
    async fn inventories(
        &self,
        without_absent: bool,
    ) -> Result<(Vec<(Peer, Inventory)>, Vec<String>), Error> {
        let peers = lock(&self.node_list).peers.clone();
        let looks = self.ask_all::<Inventory>(&peers, &Ask::Inventory, &Bytes::new());
        let (inventories, why) = gather(looks, peers.len(), LIST_WITHIN).await;
        let absent = peers
            .into_iter()
            .filter(|peer| inventories.iter().all(|it| it.0 != *peer));
        let absent = Vec::from_iter(absent.map(|it| it.name));
        if inventories.is_empty() || !(absent.is_empty() || without_absent) {
            let why = why.map_or(
                "the service has no storage node: start its agents".to_owned(),
                |why| {
                    format!(
                        "{why}; it may have the latest writes, so start it, or give --accept-loss"
                    )
                },
            );
            return Err(ErrorKind::Unavailable.of(why));
        }
        Ok((inventories, absent))
    }

    /// Ends the pause that a restore has begun. An operator's own pause stays.
    async fn clear_suspicion(&self) -> Result<(), Error> {
        let (service, filter) = (
            self.copies.service(),
            Filter {
                kinds: [RecordKind::Pause].into(),
                ..Filter::default()
            },
        );
        let listed = self
            .client
            .discovery()
            .list(&filter, Consistency::Linearizable)
            .await?;
        let (scope, first) = (
            Scope::Service(service.clone()),
            listed.header.revision.era().first_revision(),
        );
        let mut state = State::default();
        listed
            .records
            .into_iter()
            .for_each(|it: Record| state.put(it));
        if state
            .pauses()
            .get(&scope)
            .is_some_and(|it| it.modified == first)
        {
            self.client
                .admin()
                .execute(Command::RemovePause {
                    scope,
                    expected: first,
                })
                .await?;
        }
        Ok(())
    }

    /// Makes what one storage node has of an item its next version, whatever the checksum was. The other copies are then
    /// replaced.
    ///
    /// # Errors
    /// [`ErrorKind::Unexpected`] if the item has a fresh copy, unless `over_fresh` is set. [`ErrorKind::Absent`] if the storage node
    /// has nothing. [`ErrorKind::Damaged`] for a repository that fails `git fsck`. A retry is safe.
    pub async fn accept(
        &self,
        name: &ItemName,
        storage_node: &str,
        over_fresh: bool,
    ) -> Result<Written, Error> {
        let peers = lock(&self.node_list).peers.clone();
        let peer = peers.iter().find(|it| it.name == storage_node);
        let peer = peer.ok_or_else(|| {
            ErrorKind::Invalid.of(format!(
                "{storage_node} is no storage node of {}",
                self.copies.service()
            ))
        })?;
        self.relabel(name, peer, over_fresh, None).await
    }

    /// Enters a storage node's data under a version above all others. With `sum`, only if they have that hash.
    async fn relabel(
        &self,
        name: &ItemName,
        peer: &Peer,
        over_fresh: bool,
        sum: Option<Sum>,
    ) -> Result<Written, Error> {
        let (place, peers) = (self.place(name).await?, lock(&self.node_list).peers.clone());
        if !(place.located.fresh.is_empty() || over_fresh) {
            let why = format!(
                "{name} has a fresh copy, which this would replace: give --accept-loss if you mean that"
            );
            return Err(ErrorKind::Unexpected.of(why));
        }
        let looks = self.ask_all::<Id>(&peers, &Ask::Item(name.clone(), Step::Look), &Bytes::new());
        let seen = gather(looks, 1, Duration::from_secs(2)).await.0;
        let version = seen
            .iter()
            .map(|it| it.1.version.saturating_add(1))
            .fold(place.next, u64::max);
        let accepted = async {
            let stored: StoredVersion = self
                .link
                .call(
                    peer,
                    &Ask::Item(name.clone(), Step::Relabel(version)),
                    Body::empty(),
                )
                .await?;
            if sum.is_some_and(|it| it != stored.id.sum) {
                return Err(ErrorKind::Damaged.of(format!(
                    "storage node {}: its copy of {name} differs from its checksum",
                    peer.name
                )));
            }
            let answer = self
                .copies
                .accept(&[reported(name, stored.id, stored.size, vec![peer.node])])
                .await?
                .pop();
            answer.transpose().map_err(|why| ErrorKind::Raced.of(why))?;
            let commit = Ask::Item(
                name.clone(),
                Step::Commit {
                    write: 0,
                    id: Some(stored.id),
                },
            );
            self.link.call::<()>(peer, &commit, Body::empty()).await?;
            Ok(Written::new(name, stored.id, stored.size, 1))
        };
        let accepted = accepted.await;
        if accepted.is_err() {
            self.unplace(name, &place).await;
        }
        accepted
    }
}
