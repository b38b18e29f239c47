//! The ledgers of copies as part of the state. Instances and nodes say which nodes may hold copies.
//! Items, and other facts about a holder, are records of their own.

use super::State;
use crate::copies::{HolderRecord, ItemName, ItemRecord, Ledger, Rebalance, TooFew};
use crate::{Lifecycle, NodeId, Policy, Record, Service, ServiceName};
use std::sync::Arc;

impl State {
    /// The items and copies of a service that stores copies.
    #[must_use]
    pub fn ledger(&self, service: &ServiceName) -> Option<&Ledger> {
        self.ledgers.get(service).map(Arc::as_ref)
    }

    /// All ledgers by service.
    pub fn ledgers(&self) -> impl Iterator<Item = (&ServiceName, &Ledger)> {
        let ledgers = self.ledgers.iter();
        ledgers.map(|(service, ledger)| (service, ledger.as_ref()))
    }

    /// The running or paused rebalance of a service.
    #[must_use]
    pub fn rebalance(&self, service: &ServiceName) -> Option<&Arc<Rebalance>> {
        self.rebalances.get(service)
    }

    /// The ledger of a service, for changes. A server holds no other reference to the ledger, so `Arc::make_mut` does
    /// not clone it.
    pub(crate) fn ledger_mut(&mut self, service: &ServiceName) -> Option<&mut Ledger> {
        self.ledgers.get_mut(service).map(Arc::make_mut)
    }

    pub(super) fn item(&self, service: &ServiceName, name: &ItemName) -> Option<Record> {
        let item = self.ledger(service)?.stored(name)?;
        let service = service.clone();
        Some(Record::Item(Arc::new(ItemRecord { service, item })))
    }

    pub(super) fn holder(&self, service: &ServiceName, node: NodeId) -> Option<Record> {
        let holder = self.ledger(service)?.holder(node)?;
        let (lost, folder) = (holder.is_lost(), holder.folder());
        let record = HolderRecord {
            service: service.clone(),
            node,
            lost,
            folder,
        };
        (lost || folder != 0).then(|| Record::Holder(Arc::new(record)))
    }

    /// Records of stores, rebalances and items, in key order.
    pub(super) fn copies_records(&self) -> impl Iterator<Item = Record> {
        let holders = self.ledgers.iter().flat_map(|(service, ledger)| {
            let nodes = ledger.holders().map(crate::copies::Holder::node);
            nodes.filter_map(|node| self.holder(service, node))
        });
        let rebalances = self.rebalances.values().cloned().map(Record::Rebalance);
        let items = self.ledgers.iter().flat_map(|(service, ledger)| {
            let record = |item| {
                let service = service.clone();
                Record::Item(Arc::new(ItemRecord { service, item }))
            };
            ledger.all_stored().map(record)
        });
        holders.chain(rebalances).chain(items)
    }

    pub(super) fn put_service(&mut self, service: Arc<Service>) {
        if let Policy::Copies(policy) = service.policy {
            match self.ledger_mut(&service.name) {
                Some(ledger) if *ledger.policy() == policy => {}
                Some(ledger) => ledger.set_policy(policy),
                None => {
                    let ledger = Arc::new(Ledger::new(policy));
                    self.ledgers.insert(service.name.clone(), ledger);
                }
            }
        }
        self.services.insert(service.name.clone(), service);
    }

    pub(super) fn delete_service(&mut self, service: &ServiceName) {
        self.services.remove(service);
        self.ledgers.remove(service);
    }

    pub(super) fn put_holder(&mut self, record: &HolderRecord) {
        let Some(ledger) = self.ledger_mut(&record.service) else {
            return;
        };
        // These calls cannot fail: `apply` and the stored image ensure that the record's node is a store.
        drop(ledger.set_folder(record.node, record.folder));
        drop(if record.lost {
            ledger.lose(record.node)
        } else {
            ledger.regain(record.node)
        });
    }

    pub(super) fn delete_holder(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(ledger) = self.ledger_mut(service) {
            drop(ledger.set_folder(node, 0));
            drop(ledger.regain(node));
        }
    }

    pub(super) fn put_item(&mut self, record: &ItemRecord) {
        if let Some(ledger) = self.ledger_mut(&record.service) {
            ledger.forget(&record.item.name);
            drop(ledger.restore(&record.item));
        }
    }

    pub(super) fn delete_item(&mut self, service: &ServiceName, name: &ItemName) {
        if let Some(ledger) = self.ledger_mut(service) {
            ledger.forget(name);
        }
    }

    /// Adds a node as a store, because it has an instance of the service.
    pub(super) fn add_holder(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(ledger) = self.ledger_mut(service)
            && ledger.holder(node).is_none()
        {
            drop(ledger.add_node(node, None, 0));
            self.sync_holder(service, node);
        }
    }

    pub(super) fn remove_holder(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(ledger) = self.ledger_mut(service) {
            drop(ledger.remove_node(node, TooFew::AcceptLoss));
        }
    }

    /// Copies the zone, the weight and the lifecycle of a node to its stores.
    pub(super) fn sync_holders(&mut self, node: NodeId) {
        let services: Vec<ServiceName> = self.services_on(node).cloned().collect();
        for service in services {
            self.sync_holder(&service, node);
        }
    }

    fn sync_holder(&mut self, service: &ServiceName, node: NodeId) {
        let Some(record) = self.nodes.get(&node).cloned() else {
            return;
        };
        let Some(holder) = self.ledger(service).and_then(|ledger| ledger.holder(node)) else {
            return;
        };
        let weight = match record.lifecycle {
            Lifecycle::Active | Lifecycle::Draining => record.weight,
            Lifecycle::Joining | Lifecycle::Maintenance | Lifecycle::Removed => 0,
        };
        let drains = record.lifecycle == Lifecycle::Draining;
        let stands = (holder.zone(), holder.weight()) == (record.zone.as_ref(), weight);
        let turns = holder.is_draining() != drains;
        let Some(ledger) = self.ledger_mut(service).filter(|_| !stands || turns) else {
            return;
        };
        if !stands {
            drop(ledger.set_node(node, record.zone.clone(), weight));
        }
        if turns {
            drop(if drains {
                ledger.drain(node, TooFew::AcceptLoss)
            } else {
                ledger.stop_drain(node)
            });
        }
    }
}
