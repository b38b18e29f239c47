//! An operator's questions about items and their copies.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{OF_SERVICES, Ops, find_node, node_name, not_found};
use crate::copies::{
    Balanced, CopyOf, ItemCopies, Items, ObstacleReport, RebalanceAction, RebalanceStatus,
    RepairStatus, StorageNodeSummary, VerifyStatus,
};
use crate::{Consistency, Copies, Error, names};
use serde::Serialize;
use std::collections::BTreeMap;
use tenure_core::copies::{CopyState, ITEMS_PER_REQUEST_MAX, ItemName, Summary};
use tenure_core::health::Severity;
use tenure_core::records::{NodeRef, ServiceKind};
use tenure_core::state::RecordKind;
use tenure_core::values::grammar::listed;
use tenure_core::values::{Endpoint, NodeId, ServiceName};

/// The items of one service, and the progress of their repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CopiesView {
    pub service: ServiceName,
    /// Critical when an item has no readable fresh copy. A warning when one lacks copies, or a node
    /// is lost.
    pub status: Severity,
    #[serde(flatten)]
    pub summary: Summary,
    pub storage_nodes: Vec<StorageNodeSummary>,
    /// What storage nodes say about themselves, by node: why one fails, or that it has data that
    /// the catalog lacks.
    pub notes: BTreeMap<String, String>,
    pub repair: Option<RepairStatus>,
    pub rebalance: Option<RebalanceStatus>,
    pub verify: Option<VerifyStatus>,
}

/// Which items to list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Selection {
    /// At most `limit` items after this one, in the order of their names.
    All {
        after: Option<ItemName>,
        limit: u32,
    },
    Named(Vec<ItemName>),
    /// At most `limit` items that lack copies, those with the fewest first.
    UnderReplicated {
        limit: u32,
    },
}

/// Some items of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ItemsView {
    /// The worst state among these items. A missing item is a warning.
    pub status: Severity,
    pub items: Vec<ItemView>,
    /// Items that were asked for by name, and do not exist.
    pub missing: Vec<String>,
    /// Whether the limit left items out.
    pub more: bool,
}

/// An item with all of its copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ItemView {
    pub item: String,
    pub version: u64,
    /// Hexadecimal; null when the service reports none.
    pub checksum: Option<String>,
    pub bytes: u64,
    /// The number of fresh copies that the policy wants. `counted` is the number that exists.
    pub wanted: u32,
    pub counted: u32,
    pub copies: Vec<CopyView>,
}

/// One copy of an item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CopyView {
    pub node: String,
    pub node_id: NodeId,
    /// in sync, syncing, stale, leaving or dropping.
    pub state: String,
    /// The node is lost: Tenure neither reads nor counts this copy.
    pub lost: bool,
}

/// Where to read an item, and where to write it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LocationView {
    pub version: u64,
    /// The storage nodes of a fresh copy, the best first.
    pub read: Vec<Endpoint>,
    /// The storage nodes that the next write should reach.
    pub write: Vec<Endpoint>,
}

/// What a rebalance would move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DryRunView {
    pub service: ServiceName,
    #[serde(flatten)]
    pub balanced: Balanced,
}

/// Where a function takes an optional service, None means the only service that keeps copies.
/// [`Error::Invalid`] when there are several.
impl Ops {
    /// The items of a service.
    pub async fn copies_of(&self, service: Option<&str>) -> Result<Copies, Error> {
        let service = service.map(names::service).transpose()?;
        match self.keeping_copies(service).await?.as_slice() {
            [one] => self.client.copies(one),
            [] => Err(not_found(
                "the cluster has no service of kind copies. To add one, run `tenure service add NAME kind=copies`"
                    .to_owned(),
            )),
            several => Err(Error::Invalid(format!(
                "the cluster has several services of kind copies ({}). Specify which service you mean", listed(several)
            ))),
        }
    }

    async fn keeping_copies(&self, named: Option<ServiceName>) -> Result<Vec<ServiceName>, Error> {
        if let Some(name) = named {
            return Ok(vec![name]);
        }
        let state = self.state(&[RecordKind::Service], &[]).await?;
        let services = state
            .services()
            .values()
            .filter(|service| service.kind() == ServiceKind::Copies);
        Ok(services.map(|service| service.name.clone()).collect())
    }

    /// The status of each service that keeps copies, or of the named one.
    pub async fn copies_status(&self, service: Option<&str>) -> Result<Vec<CopiesView>, Error> {
        let service = service.map(names::service).transpose()?;
        let mut all = Vec::new();
        for name in self.keeping_copies(service).await? {
            all.push(self.copies(&name).await?);
        }
        Ok(all)
    }

    /// The status of one service that keeps copies.
    pub async fn copies(&self, service: &str) -> Result<CopiesView, Error> {
        let service = names::service(service)?;
        let copies = self.client.copies(&service)?;
        let current = copies.status(Consistency::Linearizable).await?;
        let has_unreadable = current
            .summary
            .by_usable
            .get(&0)
            .is_some_and(|items| *items > 0);
        let has_troubled_node = current
            .storage_nodes
            .iter()
            .any(|node| node.lost || node.is_disk_low());
        let copies_differ = current
            .verify
            .as_ref()
            .is_some_and(|verify| verify.differ > 0);
        let status = if has_unreadable {
            Severity::Critical
        } else if current.summary.under_replicated > 0 || has_troubled_node || copies_differ {
            Severity::Warning
        } else {
            Severity::Ok
        };
        let state = self
            .state(OF_SERVICES, std::slice::from_ref(&service))
            .await?;
        let mut notes = BTreeMap::new();
        for instance in state.instances(&service) {
            let note = &instance.report.note;
            if !note.as_str().is_empty() {
                notes.insert(node_name(&state, instance.node), note.to_string());
            }
        }
        Ok(CopiesView {
            service,
            status,
            summary: current.summary,
            storage_nodes: current.storage_nodes,
            notes,
            repair: current.repair,
            rebalance: current.rebalance,
            verify: current.verify,
        })
    }

    /// Items with the state of each copy.
    pub async fn items(&self, service: Option<&str>, which: Selection) -> Result<ItemsView, Error> {
        let copies = self.copies_of(service).await?;
        let consistency = Consistency::Linearizable;
        let found = match &which {
            Selection::All { after, limit } => {
                copies.list(after.as_ref(), *limit, consistency).await?
            }
            Selection::UnderReplicated { limit } => {
                copies.under_replicated(*limit, consistency).await?
            }
            Selection::Named(names) if names.len() > ITEMS_PER_REQUEST_MAX => {
                return Err(Error::Invalid(format!(
                    "one request can name at most {ITEMS_PER_REQUEST_MAX} items, but this one names {}. Split the list \
                     into several requests",
                    names.len()
                )));
            }
            Selection::Named(names) => copies.items(names, consistency).await?,
        };
        let mut missing = Vec::new();
        if let Selection::Named(names) = &which {
            for name in names {
                if found.items.iter().all(|item| item.name != *name) {
                    missing.push(name.to_string());
                }
            }
        }
        let mut status = if missing.is_empty() {
            Severity::Ok
        } else {
            Severity::Warning
        };
        for item in &found.items {
            status = status.max(item_severity(item));
        }
        Ok(ItemsView {
            status,
            items: found
                .items
                .iter()
                .map(|item| item_view(item, &found))
                .collect(),
            missing,
            more: found.more,
        })
    }

    /// The addresses of an item's storage nodes. Those in the reader's `zone` come first.
    pub async fn locate(
        &self,
        service: Option<&str>,
        item: ItemName,
        zone: Option<&str>,
    ) -> Result<LocationView, Error> {
        let copies = self.copies_of(service).await?;
        let items = [item];
        let found = copies
            .locate(&items, zone, Consistency::Linearizable)
            .await?;
        let Some(Ok(located)) = found.items.first() else {
            return Err(not_found(format!("there is no item {}", items[0])));
        };
        let endpoints = |nodes: &[NodeId]| {
            nodes
                .iter()
                .filter_map(|node| found.endpoint(*node).cloned())
                .collect()
        };
        Ok(LocationView {
            version: located.version,
            read: endpoints(&located.fresh),
            write: endpoints(&located.writable),
        })
    }

    /// The items that prevent the drain or the removal of a node; at most `limit` of each service.
    pub async fn obstacles(
        &self,
        node: &NodeRef,
        limit: u32,
    ) -> Result<Vec<ObstacleReport>, Error> {
        let node = find_node(&self.node_records(None).await?, node)?.id;
        self.client.admin().obstacles(&node.into(), limit).await
    }

    /// What a rebalance would move. This changes nothing.
    pub async fn rebalance_dry_run(&self, service: Option<&str>) -> Result<DryRunView, Error> {
        let copies = self.copies_of(service).await?;
        let balanced = copies.rebalance(RebalanceAction::DryRun).await?;
        Ok(DryRunView {
            service: copies.service().clone(),
            balanced,
        })
    }
}

fn item_severity(item: &ItemCopies) -> Severity {
    let is_written = item.checksum.is_some();
    let is_readable =
        |copy: &CopyOf| matches!(copy.state, CopyState::InSync | CopyState::Leaving) && !copy.lost;
    if !is_written {
        Severity::Ok
    } else if !item.copies.iter().any(is_readable) {
        Severity::Critical
    } else if item.counted < item.wanted {
        Severity::Warning
    } else {
        Severity::Ok
    }
}

fn item_view(item: &ItemCopies, found: &Items) -> ItemView {
    let copy = |copy: &CopyOf| {
        let name = found
            .storage_nodes
            .get(&copy.node)
            .and_then(|node| node.name.as_ref());
        CopyView {
            node: name.map_or_else(|| format!("id:{}", copy.node), ToString::to_string),
            node_id: copy.node,
            state: copy.state.to_string(),
            lost: copy.lost,
        }
    };
    ItemView {
        item: item.name.to_string(),
        version: item.version,
        checksum: item.checksum.map(|checksum| checksum.to_string()),
        bytes: item.size,
        wanted: item.wanted,
        counted: item.counted,
        copies: item.copies.iter().map(copy).collect(),
    }
}
