//! Manages copies of items with the operator's program.

use std::path::Path;
use std::sync::Arc;

use tenure_core::copies::{CopyOrder, OrderKind, StoredCopy};

use super::super::{Capacity, CopyDriver, DriverFuture};
use super::Program;
use super::answer::Answer;
use tenure_client::store::StoreError;

/// The program, for orders to fetch, drop and verify copies.
pub(super) struct Copies(pub(super) Arc<Program>);

fn verb(kind: OrderKind) -> &'static str {
    match kind {
        OrderKind::Fetch => "fetch",
        OrderKind::Drop => "drop",
        OrderKind::Verify => "verify",
    }
}

fn facts(order: &CopyOrder) -> Vec<(&'static str, String)> {
    let checksum = order.checksum.map(|checksum| checksum.to_string());
    let mut facts = vec![
        ("TENURE_ITEM", order.item.to_string()),
        ("TENURE_VERSION", order.version.to_string()),
        ("TENURE_CHECKSUM", checksum.unwrap_or_default()),
        ("TENURE_SIZE", order.size.to_string()),
    ];
    if let Some(from) = &order.from {
        facts.push(("TENURE_FROM", from.endpoint.to_string()));
    }
    facts
}

impl Copies {
    async fn done(&self, order: CopyOrder) -> Result<Option<StoredCopy>, StoreError> {
        let answer = self.0.ask(verb(order.kind), facts(&order)).await?;
        answer.stored(order.version, order.size)
    }

    async fn look(&self) -> Result<Capacity, StoreError> {
        let answer = self.0.ask("room", Vec::new()).await?;
        capacity(&answer)
    }
}

/// The space for copies. If the program names only a directory, the agent measures the disk of that
/// directory.
fn capacity(answer: &Answer) -> Result<Capacity, StoreError> {
    let capacity = answer.capacity()?;
    let (Some(directory), None) = (answer.directory(), capacity.bytes) else {
        return Ok(capacity);
    };
    let bytes = tenure_host::space::free_and_total(Path::new(directory)).map_err(|why| {
        StoreError::Local {
            what: format!("cannot measure the space on the disk of {directory}"),
            why: why.to_string(),
        }
    })?;
    Ok(Capacity {
        bytes: Some(bytes),
        ..capacity
    })
}

impl CopyDriver for Copies {
    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, StoreError>> {
        Box::pin(self.done(order))
    }

    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, StoreError>> {
        Box::pin(self.look())
    }
}
