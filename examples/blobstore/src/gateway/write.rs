//! Writes items: first to all holders, then reports to the cluster which of them have the new version. A
//! write is done only after that report.
//!
//! Holders keep the old version beside the new one, so a failed write disturbs no reader. The report names
//! the version that it replaces. So if two writers write at the same time, one succeeds and the other starts
//! over.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::body::Bytes;
use tenure_client::NodeId;
use tenure_client::copies::Located;
use tenure_client::copies::{ItemName, Reported};
use tenure_client::copies::{ItemRefusal, Locations, PlaceItem};
use tokio::time::{Instant, timeout_at};

use super::{Attempt, Gateway, GatewayError, Patience, found, only, refused};
use crate::files::{FileError, Sum};
use crate::remote::{self, RemoteError};

/// How long a write waits for the other holders once one holder has the item. The cluster repairs the holders that miss
/// the write.
const STRAGGLERS: Duration = Duration::from_secs(1);

/// A completed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The item's new version.
    pub version: u64,
    /// The checksum of its data.
    pub sum: Sum,
    /// Number of fresh copies that are still missing. The cluster makes them.
    pub missing: u8,
}

/// What a write remembers of its earlier attempts.
#[derive(Debug, Default)]
struct Before {
    /// The latest version that another writer may have used.
    used: u64,
    /// The versions that this write has reported. A report without an answer may have succeeded.
    reported: BTreeSet<u64>,
}

impl Gateway {
    /// Writes an item. When this returns `Ok`, as many nodes as the policy demands have the data on disk.
    ///
    /// # Errors
    /// [`GatewayError`] when the cluster refuses the request, or the time limit passes.
    pub async fn put(&self, item: &ItemName, data: Bytes) -> Result<Written, GatewayError> {
        let sum = Sum::of(&data);
        let mut before = Before::default();
        let mut patience = Patience::new();
        loop {
            match self.put_once(item, &data, sum, &mut before).await {
                Ok(written) => return Ok(written),
                Err(failed) => patience.after(failed).await?,
            }
        }
    }

    async fn put_once(
        &self,
        item: &ItemName,
        data: &Bytes,
        sum: Sum,
        before: &mut Before,
    ) -> Result<Written, Attempt> {
        let locations = self.locate_or_place(item).await?;
        let located = found(item, &locations)?;
        let same = located.checksum == sum.checksum();
        if same && before.reported.contains(&located.version) {
            let version = located.version;
            self.settle(item, version, &locations, located).await;
            return Ok(Written {
                version,
                sum,
                missing: 0,
            });
        }
        // A restored ledger may lack versions that holders have.
        let floor = locations.header.revision.era().first_revision().0;
        let version = located
            .version
            .max(before.used)
            .max(floor)
            .saturating_add(1);
        let holders = self
            .spread(item, version, sum, data, &locations, located)
            .await;
        let holders = holders.inspect_err(|taken| before.used = before.used.max(*taken));
        let holders =
            holders.map_err(|taken| Attempt::again(format!("version {taken} is already taken")))?;
        let report = Reported {
            item: item.clone(),
            replaces: located.version,
            version,
            checksum: sum.checksum(),
            size: u64::try_from(data.len()).unwrap_or(u64::MAX),
            folders: locations.folders(&holders),
            holders,
        };
        before.reported.insert(version);
        let answer = self.node().copies.report(&[report]).await?;
        match only(answer)? {
            Ok(accepted) => {
                self.settle(item, version, &locations, located).await;
                Ok(Written {
                    version,
                    sum,
                    missing: accepted.missing,
                })
            }
            Err(refusal) => Err(refused(&refusal)),
        }
    }

    /// The holders of an item. Places the item first if it has no data.
    async fn locate_or_place(&self, item: &ItemName) -> Result<Locations, Attempt> {
        let locations = self.locate(item).await?;
        match locations.items.first() {
            Some(Err(ItemRefusal::NoSuchItem(_)) | Ok(Located { checksum: None, .. })) => {
                let wanted = [PlaceItem::new(item.clone())];
                Ok(self.node().copies.place(&wanted).await?)
            }
            Some(_) | None => Ok(locations),
        }
    }

    /// Writes to all holders at the same time. Returns the holders that have the data.
    ///
    /// # Errors
    /// When a holder has other data under this version. The error is that holder's latest version.
    async fn spread(
        &self,
        item: &ItemName,
        version: u64,
        sum: Sum,
        data: &Bytes,
        locations: &Locations,
        located: &Located,
    ) -> Result<Vec<NodeId>, u64> {
        let write = |node: NodeId| async move {
            let done = self
                .write_to(node, item, version, sum, data, locations)
                .await;
            (node, done)
        };
        let mut writes: FuturesUnordered<_> = located.writable.iter().copied().map(write).collect();
        let mut holders = Vec::new();
        let mut until = Instant::now() + remote::DONE_WITHIN;
        while let Ok(Some((node, done))) = timeout_at(until, writes.next()).await {
            match done {
                Ok(()) => {
                    holders.push(node);
                    until = until.min(Instant::now() + STRAGGLERS);
                }
                Err(Ok(latest)) => return Err(latest.max(version)),
                Err(Err(why)) => {
                    tracing::warn!(%item, version, %node, why, "a write to a holder failed")
                }
            }
        }
        Ok(holders)
    }

    async fn write_to(
        &self,
        node: NodeId,
        item: &ItemName,
        version: u64,
        sum: Sum,
        data: &Bytes,
        locations: &Locations,
    ) -> Result<(), Result<u64, String>> {
        if node == self.node().id {
            let (name, data) = (item.clone(), data.clone());
            let kept = self.node().on_disk(move |files| {
                let kept = files.keep(name.as_str(), version, &data, false);
                kept.map(drop)
            });
            return kept.await.map_err(|why| match why {
                FileError::Taken { .. } => {
                    Ok(self.node().files().latest(item.as_str()).unwrap_or(version))
                }
                FileError::Absent { .. }
                | FileError::Damaged { .. }
                | FileError::TooMany { .. }
                | FileError::Disk { .. } => Err(why.to_string()),
            });
        }
        let Some(at) = locations.endpoint(node) else {
            return Err(Err("the node has no instance".to_owned()));
        };
        let stored = remote::store(at, item.as_str(), version, sum, data.clone()).await;
        stored.map_err(|why| match why {
            RemoteError::Taken { latest, .. } => Ok(latest),
            RemoteError::Silent { .. }
            | RemoteError::Absent { .. }
            | RemoteError::Differs { .. }
            | RemoteError::Refused { .. } => Err(why.to_string()),
        })
    }
}
