//! A local copy of some records.

use super::pair::Pair;
use crate::{Error, shared::Shared};
use std::{collections::BTreeMap, sync::Arc};
use tenure_core::state::{Filter, Key, Record};

/// A local copy of the records that match a filter. [`Client::mirror`](crate::Client::mirror)
/// returns it.
///
/// It watches two servers, so a server that hangs delays no change. It never returns an older state
/// than before.
pub struct Mirror(Pair);

impl Mirror {
    pub(crate) fn new(shared: Arc<Shared>, filter: &Filter) -> Self {
        Self(Pair::new(shared, filter))
    }

    /// Returns a function that tells how long ago a server with a quorum has vouched for the
    /// records. It gives `Duration::MAX` before the first time, and is kept current by
    /// [`Self::next`].
    pub fn age(&self) -> impl Fn() -> std::time::Duration + Send + Sync + use<> {
        let freshness = self.0.freshness();
        move || freshness.age()
    }

    /// Waits for an update, and returns all records. It waits for as long as no server answers. The
    /// same state may come twice. You may drop the future and call again.
    ///
    /// # Errors
    /// As for [`Watch::next`](crate::Watch::next). A retry needs a new mirror.
    pub async fn next(&mut self) -> Result<&BTreeMap<Key, Record>, Error> {
        self.0.next().await
    }
}
