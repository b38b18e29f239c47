//! What the commands that talk to storage nodes share: they open the gateway, name an item, and
//! report a write.

use tenure_copies::{Error, Gateway, ItemKind, Written};
use tenure_core::ServiceName;
use tenure_core::copies::ItemName;
use tenure_core::wording::{self, counted};

use super::Context;
use crate::exit::{CommandError, Exit};
use crate::output::escape;

pub(super) async fn open(
    service: Option<ServiceName>,
    context: &Context,
) -> Result<Gateway, CommandError> {
    let ops = context.ops().await?;
    // Reads go on without a quorum, so this must need none.
    let service = ops
        .clone()
        .stale()
        .copies_of(service.as_deref())
        .await?
        .service()
        .clone();
    Ok(Gateway::open(ops.client(), service).await?)
}

/// The item that an operator means. Other storage nodes than Tenure's own take any name.
pub(super) fn named(gateway: &Gateway, item: ItemName) -> Result<ItemName, Error> {
    match gateway.kind() {
        Some(ItemKind::Git) => ItemKind::Git.name(item.as_str()),
        Some(ItemKind::Files) | None => Ok(item),
    }
}

pub(super) fn stored(written: &Written, context: &Context) -> Result<Exit, CommandError> {
    let size = wording::size(written.bytes);
    let text = format!(
        "{} is stored: version {}, {size}, {}",
        written.item,
        written.version,
        counted(written.copies, "copy")
    );
    context.out.show(written, || escape(&text))?;
    Ok(Exit::Ok)
}
