//! The orders of a storage node of your own: `storage_node NODE HOST:PORT`, for the service `notes`
//! of the kind `copies`.
//!
//! Its data are in memory, so each start is a new directory. `fetch` stands for your service's own
//! transfer.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;
use tenure_client::copies::{CopyOrder, OrderKind, StoredCopy};
use tenure_client::{Client, Endpoint, StorageNode, StorageNodeOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args().skip(1);
    let (node, endpoint) = words
        .next()
        .zip(words.next())
        .ok_or("usage: storage_node NODE HOST:PORT")?;
    let options =
        StorageNodeOptions::new(node.parse()?, "notes".parse()?, Endpoint::new(&endpoint)?);
    let options = options.with_directory(UNIX_EPOCH.elapsed()?.as_micros().try_into()?);
    let mut storage_node = StorageNode::join(&Client::from_env().await?, options).await?;
    let mut copies = BTreeMap::<_, StoredCopy>::new();
    loop {
        let order = storage_node.next().await?;
        let what = order.what();
        // A writer may have stored a later version meanwhile. No order deletes or replaces that.
        if copies
            .get(&what.item)
            .is_none_or(|copy| copy.version <= what.version)
        {
            match what.kind {
                OrderKind::Drop => drop(copies.remove(&what.item)),
                OrderKind::Verify => {}
                OrderKind::Fetch => match fetch(what).await {
                    Ok(copy) => drop(copies.insert(what.item.clone(), copy)),
                    Err(why) => {
                        order.failed(why);
                        continue;
                    }
                },
            }
        }
        match copies.get(&what.item) {
            Some(copy) => order.stored(*copy),
            None => order.missing(),
        }
    }
}

/// Gets the version from `order.from`, checks it against `order.checksum`, and stores it durably.
async fn fetch(order: &CopyOrder) -> std::io::Result<StoredCopy> {
    Err(std::io::Error::other(format!(
        "this example cannot transfer {}. Put your own protocol here",
        order.item
    )))
}
