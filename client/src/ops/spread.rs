//! What `explain` and `what-if` say about a service without a primary.

use super::{OF_SERVICES, Ops, node_name, stopping::serving};
use crate::{Consistency, Error, copies::ItemCopies};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;
use tenure_core::{
    Millis, NodeId, Period, Policy, ServiceName,
    copies::{CopyState, ITEMS_PER_REQUEST_MAX},
    wording::join,
};

/// The instances that share the work of a service of the kind `peers` or `copies`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct SpreadView {
    /// The nodes that serve.
    pub serving: Vec<String>,
    /// How many must serve: `healthy_min`, or `write_min`.
    pub needed: u32,
    /// Null for peers.
    pub items: Option<ItemsAtRisk>,
}

/// The items of a service, by their fresh copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct ItemsAtRisk {
    /// All items that have data.
    pub written: u64,
    /// Those with fewer fresh copies than wanted.
    pub lacking: u64,
    /// Those without any.
    pub unreadable: u64,
    /// Those with fewer storage nodes than a write needs, until the repair.
    pub unwritable: u64,
    /// How many fresh copies the policy wants.
    pub wanted: u32,
    /// How long the repair waits for a lost node.
    pub repair_grace_ms: u64,
}

impl SpreadView {
    /// Whether every request can still be served.
    #[must_use]
    pub fn serves(&self) -> bool {
        let items = self.items.unwrap_or_default();
        self.serving.len() >= self.needed as usize && items.unreadable + items.unwritable == 0
    }
}

impl fmt::Display for SpreadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, needed) = (self.serving.len(), self.needed);
        let names = if count == 0 {
            String::new()
        } else {
            format!(" ({})", join(&self.serving, ", "))
        };
        let Some(it) = self.items else {
            return write!(
                f,
                "requests go to {count} peers{names}, and {needed} are needed"
            );
        };
        write!(
            f,
            "{count} storage nodes serve{names}, and a write needs {needed}; "
        )?;
        if it.lacking == 0 {
            return write!(f, "all {} items have their copies", it.written);
        }
        let (lacking, written, unreadable, unwritable) =
            (it.lacking, it.written, it.unreadable, it.unwritable);
        write!(
            f,
            "of {written} items, {lacking} lack copies, {unreadable} cannot be read and {unwritable} cannot be written; "
        )?;
        match count < it.wanted as usize {
            true => write!(f, "a full repair needs {} storage nodes", it.wanted),
            false => write!(
                f,
                "the repair begins within {}",
                Period(Millis(it.repair_grace_ms))
            ),
        }
    }
}

/// The spread of each service that has no primary, if it is `only` and runs on `lost`. That node counts as lost.
pub(super) async fn spreads(
    ops: &Ops,
    only: Option<&ServiceName>,
    lost: Option<NodeId>,
) -> Result<Vec<(ServiceName, SpreadView)>, Error> {
    let state = ops
        .state(OF_SERVICES, &Vec::from_iter(only.cloned()))
        .await?;
    let asked = state.services().values().filter(|it| {
        !matches!(it.policy, Policy::Primary(_))
            && lost.is_none_or(|node| state.instance(&it.name, node).is_some())
    });
    let (asked, mut all) = (Vec::from_iter(asked), Vec::new());
    if asked.is_empty() {
        return Ok(all);
    }
    let status = ops.status().await?;
    for service in asked {
        let (needed, items) = match service.policy {
            Policy::Primary(_) => continue,
            Policy::Peers(it) => (it.healthy_min, None),
            Policy::Copies(it) => match at_risk(ops, &service.name, it, lost).await {
                // A catalog that was restored lists nothing. A finding says so.
                Err(Error::Rejected(_)) => continue,
                items => (it.write_min, Some(items?)),
            },
        };
        let left = serving(&status, &state, &service.name)
            .into_iter()
            .filter(|it| Some(*it) != lost);
        let mut serving = Vec::from_iter(left.map(|it| node_name(&state, it)));
        serving.sort();
        all.push((
            service.name.clone(),
            SpreadView {
                serving,
                needed,
                items,
            },
        ));
    }
    Ok(all)
}

async fn at_risk(
    ops: &Ops,
    service: &ServiceName,
    policy: tenure_core::CopiesPolicy,
    lost: Option<NodeId>,
) -> Result<ItemsAtRisk, Error> {
    let (copies, mut after) = (ops.client.copies(service.clone()), None);
    let mut all = ItemsAtRisk {
        wanted: policy.copies,
        repair_grace_ms: policy.repair_grace_ms.0,
        ..ItemsAtRisk::default()
    };
    let count = |item: &ItemCopies, counts: fn(CopyState) -> bool| {
        let left = item
            .copies
            .iter()
            .filter(|it| !it.lost && Some(it.node) != lost && counts(it.state));
        u32::try_from(left.count()).unwrap_or(u32::MAX)
    };
    loop {
        let page = copies
            .list(
                after.as_ref(),
                ITEMS_PER_REQUEST_MAX as u32,
                Consistency::Linearizable,
            )
            .await?;
        for item in page.items.iter().filter(|it| it.checksum.is_some()) {
            let fresh = count(item, |it| {
                matches!(it, CopyState::InSync | CopyState::Leaving)
            });
            all.written += 1;
            all.lacking += u64::from(fresh < item.wanted);
            all.unreadable += u64::from(fresh == 0);
            all.unwritable += u64::from(
                count(item, |it| it != CopyState::Dropping) < policy.write_min.min(item.wanted),
            );
        }
        after = page.items.last().map(|it| it.name.clone());
        if !page.more {
            return Ok(all);
        }
    }
}
