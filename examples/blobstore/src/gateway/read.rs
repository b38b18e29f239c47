//! Reads items: from the nearest fresh copy, and from the next one if that fails. The data always have the
//! version and the checksum that the cluster knows.

use std::time::Duration;

use hyper::body::Bytes;
use tenure_client::NodeId;
use tenure_client::copies::ItemName;
use tenure_client::copies::{Located, Locations};

use super::{Attempt, Gateway, GatewayError, Patience, found};
use crate::files::{FileError, Sum};
use crate::remote;

/// Time limit for reading one copy. After a timeout, the gateway tries the next copy.
const COPY_WITHIN: Duration = Duration::from_secs(2);

/// An item that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadItem {
    /// The item's version.
    pub version: u64,
    /// The checksum of its data.
    pub sum: Sum,
    /// The item's data.
    pub data: Bytes,
}

impl Gateway {
    /// Reads the latest version of an item.
    ///
    /// # Errors
    /// [`GatewayError`] when the item does not exist, the cluster refuses the request, or the time limit passes.
    pub async fn get(&self, item: &ItemName) -> Result<ReadItem, GatewayError> {
        let mut patience = Patience::new();
        loop {
            match self.get_once(item).await {
                Ok(read) => return Ok(read),
                Err(failed) => patience.after(failed).await?,
            }
        }
    }

    async fn get_once(&self, item: &ItemName) -> Result<ReadItem, Attempt> {
        let locations = self.locate(item).await?;
        let located = found(item, &locations)?;
        let Some(checksum) = located.checksum else {
            // The item was placed, but its first write is not reported yet.
            return Err(Attempt::Final(GatewayError::NotFound(item.clone())));
        };
        let sum = Sum::try_from(&checksum).map_err(Attempt::again)?;
        let mut last = "no fresh copy can be read now".to_owned();
        for node in &located.fresh {
            match self.read_from(*node, item, located, sum, &locations).await {
                Ok(data) => {
                    return Ok(ReadItem {
                        version: located.version,
                        sum,
                        data,
                    });
                }
                Err(why) => {
                    tracing::info!(%item, %node, why, "a copy cannot be read; the next one is tried");
                    last = why;
                }
            }
        }
        Err(Attempt::Again(last))
    }

    async fn read_from(
        &self,
        node: NodeId,
        item: &ItemName,
        located: &Located,
        sum: Sum,
        locations: &Locations,
    ) -> Result<Bytes, String> {
        let version = located.version;
        if node != self.node().id {
            let at = locations.endpoint(node).ok_or("the node has no instance")?;
            let data = remote::fetch(at, item.as_str(), version, Some(sum), COPY_WITHIN).await;
            return data.map_err(|why| why.to_string());
        }
        let name = item.clone();
        let read = self
            .node()
            .on_disk(move |files| files.read(name.as_str(), version));
        match read.await {
            Ok((held, data)) if held.sum == sum => Ok(data.into()),
            Ok((held, _)) => {
                drop(self.node().damaged.try_send(item.clone()));
                Err(format!("this node's copy has checksum {}", held.sum))
            }
            Err(why @ FileError::Damaged { .. }) => {
                drop(self.node().damaged.try_send(item.clone()));
                Err(why.to_string())
            }
            Err(
                why @ (FileError::Absent { .. }
                | FileError::Taken { .. }
                | FileError::TooMany { .. }
                | FileError::Disk { .. }),
            ) => Err(why.to_string()),
        }
    }
}
