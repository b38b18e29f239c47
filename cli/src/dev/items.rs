//! Gives the example's services of copies some items. Only their records exist: no node stores data.

use crate::{cluster::Cluster, exit::Failure};
use tenure_client::copies::PlaceItem;
use tenure_core::{
    ServiceName,
    copies::{ItemName, Reported},
};

/// The service, the start of its items' names, and their number.
const ITEMS: [(&str, &str, u64); 3] = [
    ("git-server", "repository", 240),
    ("pages-server", "site", 36),
    ("storage-server", "upload", 120),
];

/// Places the items, and reports their first write.
///
/// # Errors
/// The error of the cluster.
pub async fn write(cluster: &Cluster) -> Result<(), Failure> {
    for (service, start, count) in ITEMS {
        let service = ServiceName::new(service).map_err(Failure::local)?;
        let copies = cluster.client().copies(service);
        let names = (1..=count).filter_map(|n| ItemName::new(&format!("{start}-{n}")).ok());
        let items: Vec<PlaceItem> = names.map(PlaceItem::new).collect();
        let placed = copies.place(&items).await?.items;
        let written = (1_u64..)
            .zip(items)
            .zip(placed)
            .filter_map(|((n, item), at)| {
                Some(Reported {
                    item: item.name,
                    replaces: 0,
                    version: 1,
                    checksum: None,
                    size: (1 + n * 37 % 90) << 20,
                    holders: at.ok()?.writable,
                })
            });
        copies.report(&written.collect::<Vec<_>>()).await?;
    }
    Ok(())
}
