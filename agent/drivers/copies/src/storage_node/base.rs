//! Verifies the repository on this node's disk before a new copy is built on it.
//!
//! A repair or a push sends only the objects that the repository lacks. But the schedule verifies
//! only the copies that count, so a repository that a restore or a drop has left behind may have
//! been damaged for any length of time. Without this check it would count as a new copy, and a
//! drain would delete a sound one in exchange.

use super::{SERVERS_WITHIN, StorageServer};
use crate::Error;
use parking_lot::Mutex;
use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};
use tenure_client::Consistency;
use tenure_core::copies::{CopyState, ItemName};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout},
};

/// The longest time for which a result is reused.
const REUSE_MAX: Duration = Duration::from_secs(60);

/// What a fetch may build on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Base {
    /// The objects of the repository on this node.
    LocalCopy,
    /// Nothing, so the source sends the whole item.
    Nothing,
}

/// Until when a repository that was found sound need not be read again.
#[derive(Debug, Default)]
struct SoundUntil(Option<Instant>);

impl SoundUntil {
    /// A large and busy repository falls behind during each reading, so it would never catch up if
    /// each attempt began with one. The result holds for twice the time of the reading, up to
    /// [`REUSE_MAX`], so a small repository is almost always read again.
    fn after_reading(took: Duration) -> Self {
        Self(Some(Instant::now() + REUSE_MAX.min(2 * took)))
    }

    fn holds(&self) -> bool {
        self.0.is_some_and(|until| Instant::now() < until)
    }
}

/// The repositories that are being verified, or were found sound a moment ago.
#[derive(Debug, Default)]
pub(super) struct VerifiedBases(Mutex<BTreeMap<ItemName, Arc<tokio::sync::Mutex<SoundUntil>>>>);

impl VerifiedBases {
    /// Waits for a reading that is under way, so that many pushes do not start one each.
    async fn lock(&self, name: &ItemName) -> OwnedMutexGuard<SoundUntil> {
        let entry = {
            let mut all = self.0.lock();
            all.retain(|_, entry| {
                Arc::get_mut(entry).is_none_or(|unused| unused.get_mut().holds())
            });
            all.entry(name.clone()).or_default().clone()
        };
        entry.lock_owned().await
    }
}

impl StorageServer {
    /// Reads whatever version of the repository this node has, and quarantines it if it is damaged.
    pub(super) async fn verify_base(self: &Arc<Self>, name: &ItemName) -> Result<Base, Error> {
        let mut sound_until = self.verified_bases.lock(name).await;
        if sound_until.holds() {
            return Ok(Base::LocalCopy);
        }
        let name = name.clone();
        // The thread notes the result itself, because a push does not wait long for a spare copy.
        self.in_local_store(move |local_store| {
            let began = Instant::now();
            if local_store.verify(&name, 0, None)?.is_none() {
                return Ok(Base::Nothing);
            }
            *sound_until = SoundUntil::after_reading(began.elapsed());
            Ok(Base::LocalCopy)
        })
        .await
    }

    /// Whether the catalog knows of no data of this item on this node, or cannot be asked.
    ///
    /// A copy that has only missed a write is not new. The next write may need it at once, as in a
    /// rolling restart. But if the item has enough `fresh_copies` without it, it has been replaced,
    /// and would displace one of them.
    pub(super) async fn may_be_new_copy(&self, name: &ItemName, fresh_copies: usize) -> bool {
        let copies = &self.gateway.copies;
        let lookup = copies.items(slice::from_ref(name), Consistency::Linearizable);
        let Ok(Ok(found)) = timeout(SERVERS_WITHIN, lookup).await else {
            return true;
        };
        let own_node = self.gateway.own_node();
        let Some(item) = found.items.first() else {
            return true;
        };
        let own = item.copies.iter().find(|copy| Some(copy.node) == own_node);
        match own.map(|copy| copy.state) {
            Some(CopyState::InSync | CopyState::Leaving) => false,
            Some(CopyState::Stale) => fresh_copies >= item.wanted as usize,
            Some(CopyState::Syncing | CopyState::Dropping) | None => true,
        }
    }
}
