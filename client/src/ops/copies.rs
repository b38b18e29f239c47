//! An operator's questions about items and their copies.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{Ops, find_node, not_found};
use crate::copies::{
    Balanced, CopyOf, ItemCopies, Items, ObstacleReport, RebalanceAction, RebalanceStatus,
    RepairStatus, StorageNodeSummary, VerifyStatus,
};
use crate::{Consistency, Copies, Error};
use schemars::JsonSchema;
use serde::Serialize;
use tenure_core::{
    Endpoint, NodeId, NodeRef, RecordKind, ServiceKind, ServiceName, Severity, Zone,
    copies::{CopyState, ITEMS_PER_REQUEST_MAX, ItemName, Summary},
    wording::join,
};

/// The items of one service, and the progress of their repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct CopiesView {
    pub service: ServiceName,
    /// Critical when an item has no readable fresh copy. A warning when one lacks copies, or a node is lost.
    pub status: Severity,
    #[serde(flatten)]
    pub summary: Summary,
    pub storage_nodes: Vec<StorageNodeSummary>,
    /// What storage nodes say about themselves, by node: why one fails, or that it has data that the catalog lacks.
    pub notes: std::collections::BTreeMap<String, String>,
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct LocationView {
    pub version: u64,
    /// The storage nodes of a fresh copy, the best first.
    pub read: Vec<Endpoint>,
    /// The storage nodes that the next write should reach.
    pub write: Vec<Endpoint>,
}

/// What a rebalance would move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct DryRunView {
    pub service: ServiceName,
    #[serde(flatten)]
    pub balanced: Balanced,
}

/// Where a function takes an optional service, None means the only service that keeps copies. [`Error::Invalid`] when
/// there are several.
impl Ops {
    /// The items of a service.
    pub async fn copies_of(&self, service: Option<ServiceName>) -> Result<Copies, Error> {
        match self.keeping_copies(service).await?.as_slice() {
            [one] => Ok(self.client.copies(one.clone())),
            [] => Err(not_found(
                "no service keeps copies of items; `tenure service add NAME kind=copies` adds one"
                    .to_owned(),
            )),
            several => Err(Error::Invalid(format!(
                "several services keep copies of items; name one as the service: {}",
                join(several, ", ")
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
            .filter(|it| it.kind() == ServiceKind::Copies);
        Ok(services.map(|it| it.name.clone()).collect())
    }

    /// The status of each service that keeps copies, or of the named one.
    pub async fn copies_status(
        &self,
        service: Option<ServiceName>,
    ) -> Result<Vec<CopiesView>, Error> {
        let mut all = Vec::new();
        for name in self.keeping_copies(service).await? {
            all.push(self.copies(name).await?);
        }
        Ok(all)
    }

    /// The status of one service that keeps copies.
    pub async fn copies(&self, service: ServiceName) -> Result<CopiesView, Error> {
        let now = self
            .client
            .copies(service.clone())
            .status(Consistency::Linearizable)
            .await?;
        let unreadable = now
            .summary
            .by_usable
            .get(&0)
            .is_some_and(|items| *items > 0);
        let lost = now.storage_nodes.iter().any(|it| it.lost);
        let differ = now.verify.as_ref().is_some_and(|it| it.differ > 0);
        let state = self
            .state(super::OF_SERVICES, std::slice::from_ref(&service))
            .await?;
        let noted = state
            .instances(&service)
            .filter(|it| !it.report.note.as_str().is_empty());
        Ok(CopiesView {
            notes: noted
                .map(|it| {
                    (
                        super::node_name(&state, it.node),
                        it.report.note.to_string(),
                    )
                })
                .collect(),
            service,
            status: severity(
                unreadable,
                now.summary.under_replicated > 0 || lost || differ,
            ),
            summary: now.summary,
            storage_nodes: now.storage_nodes,
            repair: now.repair,
            rebalance: now.rebalance,
            verify: now.verify,
        })
    }

    /// Items with the state of each copy.
    pub async fn items(
        &self,
        service: Option<ServiceName>,
        which: Selection,
    ) -> Result<ItemsView, Error> {
        let (copies, now) = (self.copies_of(service).await?, Consistency::Linearizable);
        let (found, named) = match which {
            Selection::All { after, limit } => {
                (copies.list(after.as_ref(), limit, now).await?, vec![])
            }
            Selection::UnderReplicated { limit } => {
                (copies.under_replicated(limit, now).await?, vec![])
            }
            Selection::Named(names) if names.len() > ITEMS_PER_REQUEST_MAX => {
                let why = format!(
                    "{} items are too many: name at most {ITEMS_PER_REQUEST_MAX} at a time",
                    names.len()
                );
                return Err(Error::Invalid(why));
            }
            Selection::Named(names) => (copies.items(&names, now).await?, names),
        };
        let missing = named
            .iter()
            .filter(|name| found.items.iter().all(|it| it.name != **name));
        let missing: Vec<String> = missing.map(ToString::to_string).collect();
        let written = || found.items.iter().filter(|it| it.checksum.is_some());
        let readable = |copy: &CopyOf| {
            matches!(copy.state, CopyState::InSync | CopyState::Leaving) && !copy.lost
        };
        let unreadable = written().any(|it| !it.copies.iter().any(readable));
        Ok(ItemsView {
            status: severity(
                unreadable,
                !missing.is_empty() || written().any(|it| it.counted < it.wanted),
            ),
            items: found.items.iter().map(|it| item(it, &found)).collect(),
            missing,
            more: found.more,
        })
    }

    /// The addresses of an item's storage nodes. Those in the reader's `zone` come first.
    pub async fn locate(
        &self,
        service: Option<ServiceName>,
        item: ItemName,
        zone: Option<Zone>,
    ) -> Result<LocationView, Error> {
        let (copies, items) = (self.copies_of(service).await?, [item]);
        let found = copies
            .locate(&items, zone.as_ref(), Consistency::Linearizable)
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
        let node = find_node(&self.names(None).await?, node)?.id;
        self.client.admin().obstacles(&node.into(), limit).await
    }

    /// What a rebalance would move. This changes nothing.
    pub async fn rebalance_dry_run(
        &self,
        service: Option<ServiceName>,
    ) -> Result<DryRunView, Error> {
        let copies = self.copies_of(service).await?;
        let balanced = copies.rebalance(RebalanceAction::DryRun).await?;
        Ok(DryRunView {
            service: copies.service().clone(),
            balanced,
        })
    }
}

fn severity(is_critical: bool, is_warning: bool) -> Severity {
    match (is_critical, is_warning) {
        (true, _) => Severity::Critical,
        (false, true) => Severity::Warning,
        (false, false) => Severity::Ok,
    }
}

fn item(item: &ItemCopies, found: &Items) -> ItemView {
    let copy = |copy: &CopyOf| {
        let name = found
            .storage_nodes
            .get(&copy.node)
            .and_then(|it| it.name.as_ref());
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
        checksum: item.checksum.map(|it| it.to_string()),
        bytes: item.size,
        wanted: item.wanted,
        counted: item.counted,
        copies: item.copies.iter().map(copy).collect(),
    }
}
