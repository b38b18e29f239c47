//! Read-only requests about items and their copies. Every server answers them.

use super::{Service, bounded, check_catalog, check_kind};
use crate::api::{parse, refusal};
use crate::hub::DiskReport;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tenure_core::copies::{Catalog, CopiesRefusal, Item, ItemName, Located, Reader};
use tenure_core::state::State;
use tenure_core::values::{NodeId, ServiceName, Zone};
use tenure_proto::{copies as wire, v1};
use tonic::Status;

/// Items that are looked up under one lock of the state.
const ITEMS_AT_ONCE: usize = 512;
/// Items in a list when the caller names no limit.
const LIST_DEFAULT: usize = 100;
/// Maximum number of blocking items that an answer names, when the caller sets no limit.
const NAMED_DEFAULT: usize = 20;
/// Items in any answer, at most.
const NAMED_MAX: usize = 4_096;

type Answer = Result<Located, CopiesRefusal>;

fn storage_node_at(state: &State, service: &ServiceName, node: NodeId) -> v1::StorageNode {
    let record = state.nodes().get(&node);
    let instance = state.instance(service, node);
    let storage_node = state
        .catalog(service)
        .and_then(|catalog| catalog.storage_node(node));
    v1::StorageNode {
        node: node.0,
        directory: storage_node.map_or(0, |storage_node| storage_node.directory()),
        name: record
            .map(|record| record.name.to_string())
            .unwrap_or_default(),
        zone: record
            .and_then(|record| record.zone.as_ref())
            .map(ToString::to_string)
            .unwrap_or_default(),
        endpoint: instance
            .map(|instance| instance.endpoint.to_string())
            .unwrap_or_default(),
    }
}

fn storage_nodes_at(
    state: &State,
    service: &ServiceName,
    nodes: BTreeSet<NodeId>,
) -> Vec<v1::StorageNode> {
    let nodes = nodes.into_iter();
    nodes
        .map(|node| storage_node_at(state, service, node))
        .collect()
}

fn locate(
    catalog: &Catalog,
    items: &[Result<ItemName, CopiesRefusal>],
    zone: Option<&Zone>,
    loads: &BTreeMap<NodeId, u32>,
) -> Vec<Answer> {
    let reader = Reader { zone, loads };
    let one = |item: &Result<ItemName, CopiesRefusal>| match item {
        Ok(item) => catalog.locate_item(item, reader),
        Err(refusal) => Err(refusal.clone()),
    };
    items.iter().map(one).collect()
}

impl Service {
    fn loads(&self, service: &ServiceName) -> BTreeMap<NodeId, u32> {
        let reports = self.hub.disks.of(service).into_iter();
        reports.map(|(node, report)| (node, report.load)).collect()
    }

    pub(super) async fn locate_items(
        &self,
        request: v1::LocateRequest,
    ) -> Result<v1::LocateResponse, Status> {
        bounded(request.items.len())?;
        let service = parse::service(&request.service)?;
        let zone = parse::optional(&request.zone, |text| {
            Zone::new(text).map_err(|why| refusal::invalid(format!("zone: {why}")))
        })?;
        let names = request.items.iter().map(|name| ItemName::new(name));
        let names: Vec<Result<ItemName, CopiesRefusal>> = names.collect();
        let check = |state: &State| check_catalog(state, &service);
        let (header, ()) = self.reads.find(request.consistency, check).await?;
        let (items, storage_nodes) = self.look_up(&service, &names, zone.as_ref())?;
        Ok(v1::LocateResponse {
            header: Some(header),
            items,
            storage_nodes,
        })
    }

    /// The items' locations in this server's current state. That state contains every change that
    /// this server has answered.
    pub(super) fn located_now(
        &self,
        service: &ServiceName,
        names: &[Result<ItemName, CopiesRefusal>],
    ) -> Result<(v1::Header, Vec<v1::Located>, Vec<v1::StorageNode>), Status> {
        let header = self.header();
        let (items, storage_nodes) = self.look_up(service, names, None)?;
        Ok((header, items, storage_nodes))
    }

    /// Looks items up in parts, so that the server can apply entries in between.
    fn look_up(
        &self,
        service: &ServiceName,
        names: &[Result<ItemName, CopiesRefusal>],
        zone: Option<&Zone>,
    ) -> Result<(Vec<v1::Located>, Vec<v1::StorageNode>), Status> {
        let loads = self.loads(service);
        let mut items = Vec::with_capacity(names.len());
        let mut named = BTreeSet::new();
        for part in names.chunks(ITEMS_AT_ONCE) {
            let look = |state: &State| {
                let catalog = state.catalog(service);
                catalog.map(|catalog| locate(catalog, part, zone, &loads))
            };
            let located = self.consensus.reader().read(look);
            let gone = || refusal::not_found(format!("there is no service {service}"));
            for one in located.ok_or_else(gone)? {
                if let Ok(located) = &one {
                    named.extend(located.fresh.iter().chain(&located.writable));
                }
                items.push(wire::located_to_wire(&one));
            }
        }
        let addresses = |state: &State| storage_nodes_at(state, service, named);
        Ok((items, self.consensus.reader().read(addresses)))
    }

    pub(super) async fn list_items(
        &self,
        request: v1::ListItemsRequest,
    ) -> Result<v1::ListItemsResponse, Status> {
        bounded(request.names.len())?;
        let service = parse::service(&request.service)?;
        let wanted = parse::limit(request.limit, LIST_DEFAULT, NAMED_MAX);
        let name = |field: &str, text: &str| {
            ItemName::new(text).map_err(|why| refusal::invalid(format!("{field}: {why}")))
        };
        let names: Vec<ItemName> = request
            .names
            .iter()
            .map(|text| name("names", text))
            .collect::<Result<_, _>>()?;
        let after = parse::optional(&request.after, |text| name("after", text))?;
        let look = |state: &State| {
            check_catalog(state, &service)?;
            let Some(catalog) = state.catalog(&service) else {
                return Ok((Vec::new(), false, Vec::new()));
            };
            let (found, more): (Vec<Item>, bool) = if !names.is_empty() {
                let ids = names.iter().filter_map(|name| catalog.find(name));
                (ids.filter_map(|id| catalog.item(id)).collect(), false)
            } else if request.under_replicated {
                let ids = catalog.under_replicated().take(wanted);
                let found: Vec<Item> = ids.filter_map(|(_, id)| catalog.item(id)).collect();
                let lacking = catalog.summary().under_replicated;
                let more = u64::try_from(found.len()).is_ok_and(|found| found < lacking);
                (found, more)
            } else {
                let found = catalog.list(after.as_ref(), wanted);
                let more = found
                    .last()
                    .is_some_and(|last| !catalog.list(Some(&last.name), 1).is_empty());
                (found, more)
            };
            let nodes = found.iter().flat_map(|item| &item.copies);
            let nodes = nodes.map(|(node, _)| *node).collect();
            let is_lost = |node| {
                catalog
                    .storage_node(node)
                    .is_some_and(|storage_node| storage_node.is_lost())
            };
            let items = found.iter().map(|item| wire::item_to_wire(item, is_lost));
            Ok::<_, Status>((
                items.collect(),
                more,
                storage_nodes_at(state, &service, nodes),
            ))
        };
        let (header, found) = self.reads.find(request.consistency, look).await?;
        let (items, more, storage_nodes) = found;
        Ok(v1::ListItemsResponse {
            header: Some(header),
            items,
            more,
            storage_nodes,
        })
    }

    pub(super) async fn copies_status(
        &self,
        request: v1::CopiesStatusRequest,
    ) -> Result<v1::CopiesStatusResponse, Status> {
        let service = parse::service(&request.service)?;
        let reports = self.hub.disks.of(&service);
        let look = |state: &State| {
            check_kind(state, &service)?;
            let catalog = state.catalog(&service);
            let addresses = catalog.map(|catalog| v1::CopiesStatusResponse {
                storage_nodes: summaries(state, &service, catalog, &reports),
                ..wire::summary_to_wire(&catalog.summary())
            });
            Ok::<_, Status>(addresses.unwrap_or_default())
        };
        let (header, addresses) = self.reads.find(request.consistency, look).await?;
        let running = self.running_work(&service).await;
        Ok(v1::CopiesStatusResponse {
            header: Some(header),
            repair: running.repair,
            rebalance: running.rebalance,
            verify: running.verify,
            ..addresses
        })
    }

    pub(super) async fn drain_obstacles(
        &self,
        request: v1::ObstaclesRequest,
    ) -> Result<v1::ObstaclesResponse, Status> {
        let node = parse::node("node", request.node)?;
        let only = parse::optional(&request.service, parse::service)?;
        let named = parse::limit(request.limit, NAMED_DEFAULT, NAMED_MAX);
        let look = |state: &State| {
            let found = state.find_node(&node);
            let found =
                found.ok_or_else(|| refusal::not_found(format!("there is no node {node}")))?;
            let services = state.services_on(found.id);
            let services = services.filter(|name| only.as_ref().is_none_or(|only| only == *name));
            let of = |name: &ServiceName| {
                let catalog = state.catalog(name)?;
                obstacles(name, catalog, found.id, named)
            };
            Ok::<_, Status>(services.filter_map(of).collect())
        };
        let (header, services) = self.reads.read(None, look).await?;
        Ok(v1::ObstaclesResponse {
            header: Some(header),
            services: services?,
        })
    }

    pub(super) fn header(&self) -> v1::Header {
        let (header, ()) = self.reads.now(Duration::ZERO, |_| ());
        header
    }
}

fn obstacles(
    service: &ServiceName,
    catalog: &Catalog,
    node: NodeId,
    named: usize,
) -> Option<v1::obstacles_response::OfService> {
    let names = |items: &[ItemName]| items.iter().map(ToString::to_string).collect();
    let drain = catalog.drain_obstacles(node, named).ok()?;
    let removal = catalog.removal_obstacles(node, named).ok()?;
    Some(v1::obstacles_response::OfService {
        service: service.to_string(),
        items: catalog.storage_node(node)?.items(),
        drain: drain.count,
        drain_items: names(&drain.first),
        removal: removal.count,
        removal_items: names(&removal.first),
    })
}

fn summaries(
    state: &State,
    service: &ServiceName,
    catalog: &Catalog,
    reports: &BTreeMap<NodeId, DiskReport>,
) -> Vec<v1::StorageNodeSummary> {
    let one = |storage_node: &tenure_core::copies::StorageNodeState| {
        let report = reports.get(&storage_node.node());
        v1::StorageNodeSummary {
            name: storage_node_at(state, service, storage_node.node()).name,
            free_bytes: report.and_then(|report| report.free),
            total_bytes: report.and_then(|report| report.total),
            directory: storage_node.directory(),
            load_permille: report.map_or(0, |report| report.load),
            ..storage_node.into()
        }
    };
    catalog.storage_nodes().map(one).collect()
}
