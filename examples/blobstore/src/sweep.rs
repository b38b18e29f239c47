//! Deletes data that the cluster is known not to need: earlier versions, and copies that moved to other nodes while
//! this node was away. Readers are never sent there, so this only frees space.
//!
//! An item or a version that the ledger does not know stays. The servers may have been restored, or set up anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_client::Consistency;
use tenure_client::copies::ItemCopies;
use tenure_client::copies::{CopyState, ItemName};

use crate::files::ListedItem;
use crate::node::Node;

/// Pause between two sweeps.
const EVERY: Duration = Duration::from_secs(30);
/// Items in one request to the cluster.
const PAGE: usize = 1_000;

/// Sweeps as long as it is polled.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(EVERY).await;
        if let Err(why) = sweep(&node).await {
            tracing::warn!(why, "a sweep failed; the next one continues");
        }
    }
}

/// Checks every item of this node once. Returns how many items were deleted.
///
/// # Errors
/// The reason, when the cluster does not answer or the disk fails. A retry is safe.
pub async fn sweep(node: &Node) -> Result<usize, String> {
    let mut after: Option<String> = None;
    let mut gone = 0;
    loop {
        // Read the page before asking the cluster. The cluster assigns a copy before the copy is written. So the
        // cluster's later answer covers every needed item on this page.
        let page = node.files().page(after.as_deref(), PAGE);
        let Some(last) = page.last() else {
            return Ok(gone);
        };
        after = Some(last.item.clone());
        let names: Vec<ItemName> = page
            .iter()
            .filter_map(|listed| ItemName::new(&listed.item).ok())
            .collect();
        let known = node.copies.items(&names, Consistency::Linearizable).await;
        let known = known.map_err(|why| why.to_string())?.items.into_iter();
        let known: BTreeMap<String, ItemCopies> = known
            .map(|item| (item.name.as_str().to_owned(), item))
            .collect();
        for listed in page {
            let item = known.get(&listed.item);
            gone += usize::from(tidy(node, listed, item).await?);
        }
    }
}

/// Deletes the data of one item that are not needed. Returns whether the item is gone.
async fn tidy(node: &Node, listed: ListedItem, item: Option<&ItemCopies>) -> Result<bool, String> {
    let own = item.filter(|item| item.copies.iter().any(|copy| copy.node == node.id));
    let done = match own.map(|item| item.version) {
        // Keep the latest version of this node, however old: it may be the last copy.
        Some(version) => {
            let earlier = version.min(listed.latest);
            let settled = node.on_disk(move |files| files.settle(&listed.item, earlier));
            settled.await.map(|()| false)
        }
        None if !is_elsewhere(listed.latest, item) => Ok(false),
        None => {
            let removed =
                node.on_disk(move |files| files.remove_unless_kept(&listed.item, listed.mark));
            removed.await
        }
    };
    done.map_err(|why| why.to_string())
}

/// Whether the ledger shows a fresh copy of this version, or of a later one.
fn is_elsewhere(version: u64, item: Option<&ItemCopies>) -> bool {
    item.is_some_and(|item| {
        version <= item.version
            && item
                .copies
                .iter()
                .any(|copy| copy.state == CopyState::InSync)
    })
}

#[test]
fn what_the_ledger_does_not_know_stays() {
    let item = |version, state| ItemCopies {
        name: ItemName::new("a").unwrap(),
        version,
        checksum: None,
        size: 0,
        wanted: 1,
        counted: 1,
        copies: vec![tenure_client::copies::CopyOf {
            node: tenure_client::NodeId(2),
            state,
            lost: false,
        }],
    };
    assert!(is_elsewhere(5, Some(&item(5, CopyState::InSync))));
    assert!(!is_elsewhere(5, None));
    assert!(!is_elsewhere(5, Some(&item(4, CopyState::InSync))));
    assert!(!is_elsewhere(5, Some(&item(5, CopyState::Stale))));
}
