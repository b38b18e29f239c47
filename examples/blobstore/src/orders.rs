//! Carries out the cluster's orders: fetch, drop and verify copies.

use std::sync::Arc;
use std::time::Duration;

use tenure_client::copies::{CopyOrder, ItemName, OrderKind, StoredCopy};
use tenure_client::{Holder, HolderError, Order};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::files::{FileError, Sum};
use crate::node::{CONNECTIONS_MAX, Node};
use crate::remote;

/// Orders that run at the same time. Others wait.
const AT_A_TIME: usize = 16;

/// How often the node reports its free space and its load.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Time limit for a fetch.
const FETCH_WITHIN: Duration = Duration::from_secs(30);

/// Carries out orders until the node is not a member any more. Returns the reason.
pub async fn run(
    node: Arc<Node>,
    mut holder: Holder,
    mut doubts: mpsc::Receiver<ItemName>,
) -> HolderError {
    let places = Arc::new(Semaphore::new(AT_A_TIME));
    let mut reports = interval(REPORT_EVERY);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let order = tokio::select! {
            order = holder.next() => order,
            Some(item) = doubts.recv() => {
                holder.doubt(&item);
                continue;
            }
            _ = reports.tick() => {
                report(&node, &holder);
                continue;
            }
        };
        let order = match order {
            Ok(order) => order,
            Err(why) => return why,
        };
        let (node, places) = (node.clone(), places.clone());
        tasks.spawn(async move {
            let _place = places.acquire().await;
            carry_out(&node, order).await;
        });
    }
}

/// Reports the free space and the load.
fn report(node: &Node, holder: &Holder) {
    match rustix::fs::statvfs(node.files().folder()) {
        Ok(disk) => {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            holder.set_space(bytes(disk.f_bavail), bytes(disk.f_blocks));
        }
        Err(why) => tracing::warn!(%why, "the free space on the disk is unknown"),
    }
    let load = node.busy().saturating_mul(1_000) / CONNECTIONS_MAX;
    holder.set_load(u32::try_from(load).unwrap_or(u32::MAX));
}

async fn carry_out(node: &Node, order: Order) {
    let what = order.what().clone();
    let _turn = node.in_turn(&what.item).await;
    // A later order for this item may have replaced this one while it waited.
    if !order.is_wanted() {
        return;
    }
    tracing::debug!(kind = ?what.kind, item = %what.item, version = what.version, "order received");
    match what.kind {
        OrderKind::Fetch => match fetch(node, &order, &what).await {
            Ok(held) => order.stored(held),
            Err(why) => order.failed(why),
        },
        OrderKind::Drop => drop_copy(node, order, &what).await,
        OrderKind::Verify => verify(node, order, &what).await,
    }
}

async fn fetch(node: &Node, order: &Order, what: &CopyOrder) -> Result<StoredCopy, String> {
    let expected = match &what.checksum {
        Some(checksum) => Some(Sum::try_from(checksum)?),
        None => None,
    };
    let there = read(node, what, what.version).await;
    if let Ok(held) = there
        && expected.is_none_or(|expected| expected.checksum() == held.checksum)
    {
        return keep_again(node, what, held).await;
    }
    let from = what
        .from
        .as_ref()
        .ok_or("the order names no node that has the copy")?;
    let fetching = remote::fetch(
        &from.endpoint,
        what.item.as_str(),
        what.version,
        expected,
        FETCH_WITHIN,
    );
    let data = tokio::select! {
        data = fetching => data.map_err(|why| why.to_string())?,
        () = order.given_up() => return Err("the order was withdrawn".to_owned()),
    };
    let size = u64::try_from(data.len()).unwrap_or(u64::MAX);
    order.moved(size);
    let (item, version) = (what.item.clone(), what.version);
    let kept = node.on_disk(move |files| {
        let sum = files.keep(item.as_str(), version, &data, true)?;
        files.settle(item.as_str(), version)?;
        Ok(sum)
    });
    let sum = kept.await.map_err(|why| why.to_string())?;
    Ok(StoredCopy {
        version,
        checksum: sum.checksum(),
        size,
    })
}

/// Marks an existing copy as needed, so that a running sweep does not delete it.
async fn keep_again(node: &Node, what: &CopyOrder, held: StoredCopy) -> Result<StoredCopy, String> {
    let (item, version) = (what.item.clone(), what.version);
    let marked = node.on_disk(move |files| files.mark(item.as_str(), version));
    marked.await.map_err(|why| why.to_string())?;
    Ok(held)
}

async fn drop_copy(node: &Node, order: Order, what: &CopyOrder) {
    let (item, version) = (what.item.clone(), what.version);
    let removed = node.on_disk(move |files| {
        files.remove(item.as_str(), version)?;
        Ok(files.latest(item.as_str()))
    });
    match removed.await {
        Ok(None) => order.missing(),
        Ok(Some(later)) => match read(node, what, later).await {
            Ok(held) => order.stored(held),
            Err(why) => order.failed(why),
        },
        Err(why) => order.failed(why),
    }
}

async fn verify(node: &Node, order: Order, what: &CopyOrder) {
    let mut found = read(node, what, what.version).await;
    if let Err(FileError::Absent { .. }) = found
        && let Some(other) = node.files().latest(what.item.as_str())
    {
        found = read(node, what, other).await;
    }
    match found {
        Ok(held) => order.stored(held),
        // Reading has set a damaged file aside, so the copy is gone.
        Err(FileError::Absent { .. } | FileError::Damaged { .. }) => order.missing(),
        Err(
            why @ (FileError::Taken { .. } | FileError::TooMany { .. } | FileError::Disk { .. }),
        ) => {
            order.failed(why);
        }
    }
}

/// Reads a copy from the disk and computes its checksum. The inventory could be wrong.
async fn read(node: &Node, what: &CopyOrder, version: u64) -> Result<StoredCopy, FileError> {
    let item = what.item.clone();
    let read = node.on_disk(move |files| files.read(item.as_str(), version));
    let (held, _) = read.await?;
    Ok(StoredCopy {
        version,
        checksum: held.sum.checksum(),
        size: held.size,
    })
}
