//! The metrics of the replicated state.
//!
//! A long read of the state would block `apply`. So a scrape reads one service at a time, and may
//! mix revisions.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::copies::Catalog;
use tenure_core::records::{Phase, Policy, Scope, Service};
use tenure_core::state::State;
use tenure_core::values::{HookName, NodeId, ServiceName};
use tokio::task::coop::consume_budget;

use crate::clock;
use crate::consensus::Consensus;
use crate::hub::HeartbeatHub;
use crate::meters::{Page, names};

pub(super) async fn write(page: &mut Page, consensus: &Consensus, hub: &HeartbeatHub) {
    let reader = consensus.reader();
    let nodes = reader.read(|state| state.nodes().clone());
    for node in nodes.values().filter(|node| node.is_present()) {
        page.put(names::LIFECYCLE, &[&node.name, &node.lifecycle], 1);
        consume_budget().await;
    }
    let name_of = |node: NodeId| nodes.get(&node).map(|node| node.name.as_str());
    for scope in reader.read(|state| state.pauses().clone()).keys() {
        let (kind, name) = match scope {
            Scope::Cluster => ("cluster", consensus.cluster()),
            Scope::Service(service) => ("service", service.as_str()),
            Scope::Node(node) => ("node", name_of(*node).unwrap_or_default()),
        };
        page.put(names::PAUSED, &[&kind, &name], 1);
    }
    for hook in consensus.meters().hooks() {
        reader.read(|state| write_hook(page, state, &hook));
    }
    for (name, service) in reader.read(|state| state.services().clone()) {
        let healths: Vec<_> = reader.read(|state| {
            write_service(page, state, &service);
            let instances = state.instances(&name);
            instances
                .map(|instance| (instance.node, state.health(instance)))
                .collect()
        });
        let disks = hub.disks.of(&name);
        for (id, health) in healths {
            let Some(node) = name_of(id) else { continue };
            page.put(names::HEALTH, &[&name, &node, &health], 1);
            if let Some((free, total)) = disks
                .get(&id)
                .and_then(|disk| Some((disk.free?, disk.total)))
            {
                page.put(names::SPACE, &[&name, &node, &"free"], free);
                if let Some(used) = total.map(|total| total.saturating_sub(free)) {
                    page.put(names::SPACE, &[&name, &node, &"used"], used);
                }
            }
            consume_budget().await;
        }
        consume_budget().await;
    }
}

fn write_service(page: &mut Page, state: &State, service: &Service) {
    let name = &service.name;
    if let Policy::Primary(policy) = service.policy {
        page.put(names::REPLICAS_WANTED, &[name], policy.replicas);
        if !policy.stateless {
            page.put(names::MODE, &[name, &policy.mode], 1);
        }
        write_assignment(page, state, name);
        write_receipts(page, state, name);
    }
    if let Some(catalog) = state.catalog(name) {
        write_items(page, catalog, name);
    }
}

fn write_assignment(page: &mut Page, state: &State, name: &ServiceName) {
    let Some(assignment) = state.assignment(name) else {
        return;
    };
    page.put(names::EPOCH, &[name], assignment.epoch.0);
    page.put(names::LOSS, &[name], assignment.loss.0);
    page.put(names::ACKS, &[name], assignment.acks);
    let primary = assignment
        .primary
        .and_then(|primary| state.nodes().get(&primary.node));
    if let Some(node) = primary
        && let Some(instance) = state.instance(name, node.id)
    {
        page.put(names::PRIMARY, &[name, &node.name, &instance.endpoint], 1);
    }
}

fn write_receipts(page: &mut Page, state: &State, name: &ServiceName) {
    let open = state
        .receipts(name)
        .filter(|receipt| receipt.is_open())
        .count();
    page.put(names::UNREVIEWED, &[name], open);
    let Some(last) = state.receipts(name).next_back() else {
        return;
    };
    page.seconds(names::CHANGED, &[name], Duration::from_millis(last.stamp.0));
    if let Some(outage) = last.from.and(last.account.timeline.get(&Phase::Confirmed)) {
        page.seconds(names::LAST_OUTAGE, &[name], Duration::from_millis(outage.0));
    }
}

fn write_items(page: &mut Page, catalog: &Catalog, name: &ServiceName) {
    page.put(names::ITEMS, &[name], catalog.count());
    let mut short = BTreeMap::from([(0, 0), (1, 0)]);
    for (danger, items) in catalog.census() {
        if danger.missing.0 > 0 {
            *short.entry(danger.usable).or_insert(0) += items;
        }
    }
    for (fresh, items) in short {
        page.put(names::ITEMS_SHORT, &[name, &fresh], items);
    }
}

fn write_hook(page: &mut Page, state: &State, hook: &HookName) {
    let Some(delivery) = state.delivery(hook) else {
        return;
    };
    let queue = || state.history().range(delivery.upto.next()..);
    let oldest = queue().next().map(|(_, entry)| entry.stamp);
    let delay = oldest.map_or(0, |stamp| clock::wall().0.saturating_sub(stamp.0));
    page.put(names::HOOK_QUEUE, &[hook], queue().count());
    page.seconds(names::HOOK_DELAY, &[hook], Duration::from_millis(delay));
    page.put(names::HOOK_DROPPED, &[hook], delivery.dropped);
}
