//! What the commands that talk to storage nodes share: they open the gateway, name an item, and
//! report a write.

use std::{path::PathBuf, time::Duration};
use tenure_client::{Client, ops::OpsErrorKind};
use tenure_copies::{Error, Gateway, ItemKind, KnownNodes, Written};
use tenure_core::copies::ItemName;
use tenure_core::values::ServiceName;
use tenure_core::values::grammar::{self, counted};
use tokio::time::timeout;

use super::Context;
use crate::exit::{CommandError, Exit};
use crate::home::{Home, Reach};
use crate::output::escape;

/// How long a read waits for a server if it could do without.
const SERVERS_WITHIN: Duration = Duration::from_secs(2);

pub(super) async fn open(
    service: Option<ServiceName>,
    context: &Context,
) -> Result<Gateway, CommandError> {
    let ops = context.ops().await?;
    // Reads go on without a quorum, so this must need none.
    let found = ops.clone().stale().copies_of(service.as_deref()).await?;
    let gateway = Gateway::open(ops.client(), found.service().clone()).await?;
    if let Some(cache) = NodeCache::of(service.as_ref(), context) {
        cache.save(&gateway.known_nodes());
    }
    Ok(gateway)
}

/// Promise 7: while no server answers, this goes to the storage nodes that an earlier command has
/// found.
pub(super) async fn open_for_reading(
    service: Option<ServiceName>,
    context: &Context,
) -> Result<Gateway, CommandError> {
    let Some(known) = NodeCache::of(service.as_ref(), context).and_then(|cache| cache.load())
    else {
        return open(service, context).await;
    };
    match timeout(SERVERS_WITHIN, open(service.clone(), context)).await {
        Ok(Err(why)) if why.shown.kind == OpsErrorKind::Unreachable => {}
        Ok(outcome) => return outcome,
        Err(_) => {}
    }
    let reach = Reach::known(&context.global);
    let client = Client::new(reach.servers.clone(), context.options(&reach)?)?;
    match Gateway::from_known_nodes(&client, known).await {
        Ok(gateway) => Ok(gateway),
        // The list may be out of date, and the servers only slow.
        Err(why) => open(service, context).await.map_err(|failure| {
            failure.and(&format!(
                "The storage nodes that were known before did not help: {why}"
            ))
        }),
    }
}

/// The file with the last list of a service's storage nodes. It is only a hint, so its errors are
/// ignored: each storage node still proves who it is, and checks the caller's rights.
struct NodeCache(PathBuf);

impl NodeCache {
    /// Without `service`, that of the cluster's only service of copies.
    fn of(service: Option<&ServiceName>, context: &Context) -> Option<Self> {
        let reach = Reach::known(&context.global);
        // Two clusters may have the same name, but not the same server.
        let cluster = reach.servers.iter().min()?;
        let service = service.map_or("", |service| service.as_str());
        Some(Self(
            Home::cache()?.join(format!("{cluster}+{service}.json")),
        ))
    }

    fn load(&self) -> Option<KnownNodes> {
        serde_json::from_slice(&tenure_host::secret::read(&self.0).ok()?).ok()
    }

    fn save(&self, known: &KnownNodes) {
        if self.load().as_ref() != Some(known)
            && let Some(directory) = self.0.parent()
            && let Ok(text) = serde_json::to_vec(known)
        {
            let _is_only_a_hint = std::fs::create_dir_all(directory)
                .and_then(|()| tenure_host::secret::write(&self.0, &text));
        }
    }
}

/// The item that an operator means. Other storage nodes than Tenure's own take any name.
pub(super) fn named(gateway: &Gateway, item: ItemName) -> Result<ItemName, Error> {
    match gateway.kind() {
        Some(ItemKind::Git) => ItemKind::Git.name(item.as_str()),
        Some(ItemKind::Files) | None => Ok(item),
    }
}

pub(super) fn stored(written: &Written, context: &Context) -> Result<Exit, CommandError> {
    let size = grammar::size(written.bytes);
    let text = format!(
        "{} is stored: version {}, {size}, {}",
        written.item,
        written.version,
        counted(written.copies, "copy")
    );
    context.out.show(written, || escape(&text))?;
    Ok(Exit::Ok)
}
