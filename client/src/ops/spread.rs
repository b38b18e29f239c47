//! What `explain` and `what-if` say about a service without a primary.

use super::{OF_SERVICES, Ops, node_name};
use crate::{Consistency, Error, copies::ItemCopies};
use serde::Serialize;
use std::fmt;
use tenure_core::copies::{CopyState, ITEMS_PER_REQUEST_MAX};
use tenure_core::health::stopping::serving_nodes;
use tenure_core::records::{CopiesPolicy, Policy};
use tenure_core::state::RoutingRecords as _;
use tenure_core::values::grammar::{agreeing, counted, join};
use tenure_core::values::{Millis, NodeId, ServiceName};

/// The instances that share the work of a service of the kind `peers` or `copies`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// How many up-to-date copies the policy wants.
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
        let count = self.serving.len();
        let needed = self.needed;
        let verb = agreeing(count, "is", "are");
        let names = if count == 0 {
            String::new()
        } else {
            format!(" ({})", join(&self.serving, ", "))
        };
        let Some(items) = self.items else {
            let peers = counted(count, "peer");
            return write!(
                f,
                "{peers} {verb} taking requests{names}, and the service needs {needed}."
            );
        };
        let nodes = counted(count, "storage node");
        write!(
            f,
            "{nodes} {verb} available{names}, and each write must reach {needed}. "
        )?;
        let written = counted(items.written, "item");
        if items.lacking == 0 {
            return write!(f, "The service has {written}, and no copy is missing.");
        }
        write!(
            f,
            "Of {written}, {} {} too few copies, {} cannot be read and {} cannot be written. ",
            items.lacking,
            agreeing(items.lacking, "has", "have"),
            items.unreadable,
            items.unwritable
        )?;
        if count < items.wanted as usize {
            write!(
                f,
                "A full repair needs {}.",
                counted(items.wanted, "storage node")
            )
        } else {
            write!(
                f,
                "The repair begins within {}.",
                Millis(items.repair_grace_ms)
            )
        }
    }
}

/// A service without a primary, and its spread.
pub(super) struct ServiceSpread {
    pub(super) service: ServiceName,
    pub(super) spread: SpreadView,
}

/// The spread of each service that has no primary, if it is `only` and runs on one of the
/// nodes in `lost`. Without any such node, it is that of every service as it is.
pub(super) async fn spreads(
    ops: &Ops,
    only: Option<&ServiceName>,
    lost: &std::collections::BTreeSet<NodeId>,
) -> Result<Vec<ServiceSpread>, Error> {
    let state = ops
        .state(OF_SERVICES, &Vec::from_iter(only.cloned()))
        .await?;
    let mut services = Vec::new();
    for service in state.services().values() {
        let has_primary = matches!(service.policy, Policy::Primary(_));
        let is_affected = lost.is_empty()
            || lost
                .iter()
                .any(|node| state.instance(&service.name, *node).is_some());
        if !has_primary && is_affected {
            services.push(service);
        }
    }
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let findings = ops.status().await?.plain_findings();
    let mut found = Vec::new();
    for service in services {
        let mut left = serving_nodes(&findings, &state, &service.name);
        left.retain(|node| !lost.contains(node));
        let mut serving = Vec::from_iter(left.iter().map(|node| node_name(&state, *node)));
        serving.sort();
        // The catalog goes on counting a node for a moment after it has failed. A drained node
        // takes no new items, but its copies still serve.
        let is_gone =
            |node| lost.contains(&node) || (state.takes_load(node) && !left.contains(&node));
        let spread = match service.policy {
            Policy::Primary(_) => continue,
            Policy::Peers(policy) => SpreadView {
                serving,
                needed: policy.healthy_min,
                items: None,
            },
            Policy::Copies(policy) => {
                match items_at_risk(ops, &service.name, policy, is_gone).await {
                    // A catalog that was restored lists nothing. A finding says so.
                    Err(Error::Rejected(_)) => continue,
                    items => SpreadView {
                        serving,
                        needed: policy.write_min,
                        items: Some(items?),
                    },
                }
            }
        };
        found.push(ServiceSpread {
            service: service.name.clone(),
            spread,
        });
    }
    Ok(found)
}

async fn items_at_risk(
    ops: &Ops,
    service: &ServiceName,
    policy: CopiesPolicy,
    is_gone: impl Fn(NodeId) -> bool,
) -> Result<ItemsAtRisk, Error> {
    let copies = ops.client.copies(service)?;
    let mut totals = ItemsAtRisk {
        wanted: policy.copies,
        repair_grace_ms: policy.repair_grace_ms.0,
        ..ItemsAtRisk::default()
    };
    let mut after = None;
    loop {
        let limit = ITEMS_PER_REQUEST_MAX as u32;
        let page = copies
            .list(after.as_ref(), limit, Consistency::Linearizable)
            .await?;
        for item in page.items.iter().filter(|item| item.checksum.is_some()) {
            totals.add(item, policy.write_min, &is_gone);
        }
        after = page.items.last().map(|item| item.name.clone());
        if !page.more {
            return Ok(totals);
        }
    }
}

impl ItemsAtRisk {
    /// Counts an item that has data. Its copies on nodes that are gone do not count.
    fn add(&mut self, item: &ItemCopies, write_min: u32, is_gone: impl Fn(NodeId) -> bool) {
        let mut fresh = 0;
        let mut writable = 0;
        for copy in &item.copies {
            if copy.lost || is_gone(copy.node) {
                continue;
            }
            fresh += u32::from(matches!(copy.state, CopyState::InSync | CopyState::Leaving));
            writable += u32::from(copy.state != CopyState::Dropping);
        }
        self.written += 1;
        self.lacking += u64::from(fresh < item.wanted);
        self.unreadable += u64::from(fresh == 0);
        self.unwritable += u64::from(writable < write_min.min(item.wanted));
    }
}
