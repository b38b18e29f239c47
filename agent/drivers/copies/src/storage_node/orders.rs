//! Carries out the leader's orders to fetch, verify and drop copies.

use super::{Access, StorageServer, base::Base};
use crate::item::{StoredVersion, VersionId};
use crate::local_store::{Disposal, LockedItem};
use crate::peer::{ItemRequest, Peer, PeerRequest};
use crate::stream::IDLE_MAX;
use crate::{Error, ErrorKind, ItemKind};
use axum::body::Body;
use std::sync::Arc;
use tenure_core::copies::{CopyOrder, ItemName, OrderKind};
use tokio::time::timeout;

impl StorageServer {
    /// Returns the copy that this node has afterwards.
    pub(crate) async fn carry_out(
        self: Arc<Self>,
        order: CopyOrder,
    ) -> Result<Option<StoredVersion>, Error> {
        self.ensure_usable(Access::Write)?;
        let name = &order.item;
        let version = order.version;
        if order.kind == OrderKind::Drop {
            let elsewhere = self.ensure_another_copy(name).await?;
            let drop_copy = move |item: &LockedItem<'_>| {
                // Any other version may be that of a removed item, whose name is in use again.
                let is_spare =
                    elsewhere.is_some() && item.latest()?.map(|latest| latest.id) == elsewhere;
                item.drop_up_to(
                    version,
                    if is_spare {
                        Disposal::Delete
                    } else {
                        Disposal::Trash
                    },
                )
            };
            return self.with_item(name, drop_copy).await;
        }
        let id = match VersionId::of(version, order.checksum) {
            Some(id) => Some(id),
            // An order to verify has no checksum, and the commit of this version may not have come.
            None => self
                .gateway
                .current_id(name)
                .await?
                .filter(|id| id.version == version),
        };
        if order.from.is_some() {
            self.yield_to_catalog(name).await?;
        }
        let item = name.clone();
        let sound = self
            .in_local_store(move |local_store| local_store.verify(&item, version, id))
            .await
            .inspect_err(|why| tracing::warn!(item = %name, %why, "cannot verify the copy"))?;
        if sound.is_none()
            && let Some(from) = order.from
            && let Some(id) = id
        {
            let source = Peer {
                node: from.node,
                name: from.endpoint.to_string(),
                endpoint: from.endpoint,
            };
            return self.repair(name, id, &source).await.map(Some);
        }
        match id.filter(|_| sound.is_none() && self.local_store.kind == ItemKind::Git) {
            Some(id) => Ok(self.salvage(name, id).await),
            None => Ok(sound),
        }
    }

    /// Fetches a copy. It builds on an older repository only if that is known to be sound.
    async fn repair(
        self: &Arc<Self>,
        name: &ItemName,
        id: VersionId,
        source: &Peer,
    ) -> Result<StoredVersion, Error> {
        let verified = match self.local_store.kind {
            ItemKind::Files => Ok(Base::Nothing),
            ItemKind::Git => self.verify_base(name).await,
        };
        let base = verified.unwrap_or_else(|why| {
            tracing::warn!(repository = %name, %why, "cannot verify the old copy, so all objects are fetched again");
            Base::Nothing
        });
        self.fetch(name, id, source, base).await
    }

    /// Promise 11: fails unless the item is removed, or another storage node has just read a sound
    /// copy. The catalog may count copies that are dead or rotten. Returns the version of that
    /// copy.
    pub(super) async fn ensure_another_copy(
        &self,
        name: &ItemName,
    ) -> Result<Option<VersionId>, Error> {
        let Some(placement) = self.gateway.locate(name).await? else {
            return Ok(None);
        };
        let Some(id) = placement.id else {
            return Ok(None);
        };
        let own_node = self.gateway.own_node();
        let request = PeerRequest::Item(name.clone(), ItemRequest::Check(id));
        for peer in placement
            .fresh
            .iter()
            .filter(|peer| Some(peer.node) != own_node)
        {
            let check = self
                .gateway
                .peer_client
                .call::<()>(peer, &request, Body::empty());
            if matches!(timeout(IDLE_MAX, check).await, Ok(Ok(()))) {
                return Ok(Some(id));
            }
        }
        Err(ErrorKind::Unavailable.error(format!(
            "{} keeps its copy, because no other storage node could verify an intact one. If the others are lost, \
             `tenure copies accept` makes this copy current, although it may be out of date",
            self.node
        )))
    }

    /// Sets a version aside that is above the catalog's. It is from another catalog, and would
    /// block every repair.
    async fn yield_to_catalog(self: &Arc<Self>, name: &ItemName) -> Result<(), Error> {
        let Some(on_disk) = self.with_item(name, |item| item.latest()).await? else {
            return Ok(());
        };
        // The disk is read first. So a write in between cannot make it seem ahead.
        let in_catalog = self.gateway.current_id(name).await?;
        if in_catalog.is_some_and(|id| id.version < on_disk.id.version) {
            self.with_item(name, |item| item.move_to_trash()).await?;
        }
        Ok(())
    }
}
