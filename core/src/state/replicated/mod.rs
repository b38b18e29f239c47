//! The replicated state: all records, and what is derived from them.

mod eras;
mod levels;
mod machines;
mod subjects;

use crate::access::Registry;
use crate::copies::{Catalog, ItemName, ItemRecord, Rebalance, StorageNodeRecord, TooFew};
use crate::records::{
    Assignment, Automation, Delivery, HistoryEntry, Instance, Lifecycle, NodeRecord, NodeRef,
    Pause, Pin, Policy, Receipt, Scope, ServerRecord, Service, Settings,
};
use crate::state::{ClientRecord, Key, Record};
use crate::values::{
    ClientId, Epoch, HookName, LogIndex, NodeId, NodeName, Revision, ServerId, ServiceName,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Everything that the cluster has agreed on.
///
/// Records are shared ([`Arc`]): a reader clones what it needs under a short lock and keeps it.
/// The names and back references are derived from the records by [`State::put`] and
/// [`State::delete`] and are never stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    pub(crate) applied: LogIndex,
    pub(crate) revision: Revision,
    pub(crate) settings: Arc<Settings>,
    pub(crate) servers: BTreeMap<ServerId, Arc<ServerRecord>>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<NodeRecord>>,
    pub(crate) services: BTreeMap<ServiceName, Arc<Service>>,
    pub(crate) assignments: BTreeMap<ServiceName, Arc<Assignment>>,
    pub(crate) instances: BTreeMap<ServiceName, BTreeMap<NodeId, Arc<Instance>>>,
    pub(crate) pins: BTreeMap<NodeId, Arc<Pin>>,
    pub(crate) history: BTreeMap<Revision, Arc<HistoryEntry>>,
    pub(crate) deliveries: BTreeMap<crate::values::HookName, Arc<crate::records::Delivery>>,
    pub(crate) clients: BTreeMap<ClientId, Arc<ClientRecord>>,
    pub(crate) automation: Arc<Automation>,
    pub(crate) pauses: BTreeMap<Scope, Arc<Pause>>,
    pub(crate) receipts: BTreeMap<ServiceName, BTreeMap<Epoch, Arc<Receipt>>>,
    pub(crate) catalogs: BTreeMap<ServiceName, Arc<Catalog>>,
    pub(crate) rebalances: BTreeMap<ServiceName, Arc<Rebalance>>,
    pub(crate) access: Registry,
    pub(crate) derived: Derived,
}

/// The data that are derived from the records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Derived {
    pub(crate) node_names: BTreeMap<NodeName, NodeId>,
    pub(crate) services_on: BTreeMap<NodeId, BTreeSet<ServiceName>>,
    pub(crate) instance_count: usize,
    /// The present nodes that have a proxy to each service.
    pub(crate) proxying: BTreeMap<ServiceName, BTreeSet<NodeId>>,
    /// The instances at each endpoint.
    pub(crate) endpoints: BTreeMap<crate::values::Endpoint, BTreeSet<(ServiceName, NodeId)>>,
    /// The entries of the history that are not about access.
    pub(crate) routine_history: BTreeSet<Revision>,
    /// The same entries, by what they are about.
    pub(crate) topics: BTreeMap<crate::records::Topic, BTreeSet<Revision>>,
    pub(crate) clients_by_activity: BTreeSet<(LogIndex, ClientId)>,
}

impl State {
    /// Index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Index of the last applied entry that changed visible state.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The cluster's settings.
    #[must_use]
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// Servers by id, retired ones included.
    #[must_use]
    pub fn servers(&self) -> &BTreeMap<ServerId, Arc<ServerRecord>> {
        &self.servers
    }

    /// Nodes by id, removed ones included.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, Arc<NodeRecord>> {
        &self.nodes
    }

    /// Services by name.
    #[must_use]
    pub fn services(&self) -> &BTreeMap<ServiceName, Arc<Service>> {
        &self.services
    }

    /// Instances of a service by node.
    pub fn instances(&self, service: &ServiceName) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances
            .get(service)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The instance of a service on a node.
    #[must_use]
    pub fn instance(&self, service: &ServiceName, node: NodeId) -> Option<&Arc<Instance>> {
        self.instances.get(service)?.get(&node)
    }

    /// Whether agents manage a service. An instance reports a role, or the log has an identity or a
    /// receipt from them. Such agents may be silent now while their primary lives on pledges, and
    /// none reports a role during a survey.
    #[must_use]
    pub fn is_kept_by_agents(&self, service: &ServiceName) -> bool {
        let mut instances = self.instances(service);
        let speaks = instances.any(|instance| instance.report.role.is_some());
        let assignment = self.assignment(service);
        let names_data = assignment.is_some_and(|assignment| !assignment.identities.is_empty());
        speaks || names_data || self.receipts(service).next().is_some()
    }

    /// How many instances there are of all services.
    #[must_use]
    pub fn instance_count(&self) -> usize {
        self.derived.instance_count
    }

    /// The assignment of a service with a primary.
    #[must_use]
    pub fn assignment(&self, service: &ServiceName) -> Option<&Arc<Assignment>> {
        self.assignments.get(service)
    }

    /// Pins by node.
    #[must_use]
    pub fn pins(&self) -> &BTreeMap<NodeId, Arc<Pin>> {
        &self.pins
    }

    /// History by revision, oldest first.
    #[must_use]
    pub fn history(&self) -> &BTreeMap<Revision, Arc<HistoryEntry>> {
        &self.history
    }

    /// Registrations of clients.
    #[must_use]
    pub fn clients(&self) -> &BTreeMap<ClientId, Arc<ClientRecord>> {
        &self.clients
    }

    /// The automation settings.
    #[must_use]
    pub fn automation(&self) -> &Arc<Automation> {
        &self.automation
    }

    /// Pauses by scope.
    #[must_use]
    pub fn pauses(&self) -> &BTreeMap<Scope, Arc<Pause>> {
        &self.pauses
    }

    /// The longest lease that any leader may have granted to a primary on this node, or to one for
    /// which the node may pledge.
    #[must_use]
    pub fn longest_lease_on(&self, node: NodeId) -> crate::values::Millis {
        let assignments = self
            .services_on(node)
            .filter_map(|name| self.assignment(name));
        let own = assignments.map(|assignment| assignment.lease_limit.own);
        own.fold(self.automation.longest_lease(), Ord::max)
    }

    /// Whether an operator has ordered this service to leave.
    #[must_use]
    pub fn is_leaving(&self, service: &ServiceName) -> bool {
        let pause = self.pauses.get(&Scope::Service(service.clone()));
        pause.is_some_and(|pause| pause.leaving().is_some())
    }

    /// Receipts of a service, oldest first.
    pub fn receipts(
        &self,
        service: &ServiceName,
    ) -> impl DoubleEndedIterator<Item = &Arc<Receipt>> {
        self.receipts
            .get(service)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The receipt of the change of primary that began an epoch.
    #[must_use]
    pub fn receipt(&self, service: &ServiceName, epoch: Epoch) -> Option<&Arc<Receipt>> {
        self.receipts.get(service)?.get(&epoch)
    }

    /// Services with an instance on a node.
    pub fn services_on(&self, node: NodeId) -> impl Iterator<Item = &ServiceName> {
        self.derived.services_on.get(&node).into_iter().flatten()
    }

    /// The present nodes that have a proxy to a service.
    pub fn proxying(&self, service: &ServiceName) -> impl Iterator<Item = NodeId> {
        let nodes = self.derived.proxying.get(service);
        nodes.into_iter().flatten().copied()
    }

    /// The present node with this id or name. A removed node is found only by its id.
    #[must_use]
    pub fn find_node(&self, node: &NodeRef) -> Option<&Arc<NodeRecord>> {
        match node {
            NodeRef::Id(id) => self.nodes.get(id),
            NodeRef::Name(name) => self.nodes.get(self.derived.node_names.get(name)?),
        }
    }

    /// The record under a key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Record> {
        match key {
            Key::Settings => Some(Record::Settings(self.settings.clone())),
            Key::Server(id) => self.servers.get(id).cloned().map(Record::Server),
            Key::Node(id) => self.nodes.get(id).cloned().map(Record::Node),
            Key::Service(name) => self.services.get(name).cloned().map(Record::Service),
            Key::Assignment(name) => self.assignments.get(name).cloned().map(Record::Assignment),
            Key::Instance(service, node) => {
                self.instance(service, *node).cloned().map(Record::Instance)
            }
            Key::Pin(node) => self.pins.get(node).cloned().map(Record::Pin),
            Key::History(revision) => self.history.get(revision).cloned().map(Record::History),
            Key::Delivery(hook) => self.deliveries.get(hook).cloned().map(Record::Delivery),
            Key::Client(id) => self.clients.get(id).cloned().map(Record::Client),
            Key::Automation => self.set_automation().map(Record::Automation),
            Key::Pause(scope) => self.pauses.get(scope).cloned().map(Record::Pause),
            Key::Receipt(service, epoch) => {
                self.receipt(service, *epoch).cloned().map(Record::Receipt)
            }
            Key::StorageNode(service, node) => self.storage_node(service, *node),
            Key::Rebalance(service) => self.rebalance(service).cloned().map(Record::Rebalance),
            Key::Item(service, name) => self.item(service, name),
            Key::Floor(service) => self.floor(service),
            Key::Access(key) => self.access.get(key).map(Record::Access),
        }
    }

    /// Sets a record as it is, to load what `apply` made on this or another server. `apply` itself
    /// uses a change that can be rolled back.
    pub fn put(&mut self, record: Record) {
        match record {
            Record::Settings(settings) => self.settings = settings,
            Record::Server(server) => drop(self.servers.insert(server.id, server)),
            Record::Node(node) => self.put_node(node),
            Record::Service(service) => self.put_service(service),
            Record::Assignment(assignment) => {
                drop(
                    self.assignments
                        .insert(assignment.service.clone(), assignment),
                );
            }
            Record::Instance(instance) => self.put_instance(instance),
            Record::Pin(pin) => drop(self.pins.insert(pin.node, pin)),
            Record::History(entry) => self.put_history(entry),
            Record::Delivery(one) => drop(self.deliveries.insert(one.hook.clone(), one)),
            Record::Client(client) => self.put_client(client),
            Record::Automation(automation) => self.automation = automation,
            Record::Pause(pause) => drop(self.pauses.insert(pause.scope.clone(), pause)),
            Record::Receipt(receipt) => {
                let of_service = self.receipts.entry(receipt.service.clone()).or_default();
                drop(of_service.insert(receipt.epoch, receipt));
            }
            Record::StorageNode(storage_node) => self.put_storage_node(&storage_node),
            Record::Rebalance(one) => drop(self.rebalances.insert(one.service.clone(), one)),
            Record::Item(item) => self.put_item(&item),
            Record::Floor(floor) => self.set_floor(&floor.service, floor.version),
            Record::Access(record) => self.access.put(record),
        }
    }

    /// Deletes a record. Settings are not deleted but return to their defaults.
    pub fn delete(&mut self, key: &Key) {
        match key {
            Key::Settings => self.settings = Arc::default(),
            Key::Server(id) => drop(self.servers.remove(id)),
            Key::Node(id) => self.delete_node(*id),
            Key::Service(name) => self.delete_service(name),
            Key::Assignment(name) => drop(self.assignments.remove(name)),
            Key::Instance(service, node) => self.delete_instance(service, *node),
            Key::Pin(node) => drop(self.pins.remove(node)),
            Key::History(revision) => self.delete_history(*revision),
            Key::Delivery(hook) => drop(self.deliveries.remove(hook)),
            Key::Client(id) => self.delete_client(*id),
            Key::Automation => self.automation = Arc::default(),
            Key::Pause(scope) => drop(self.pauses.remove(scope)),
            Key::Receipt(service, epoch) => self.delete_receipt(service, *epoch),
            Key::StorageNode(service, node) => self.delete_storage_node(service, *node),
            Key::Rebalance(service) => drop(self.rebalances.remove(service)),
            Key::Item(service, name) => self.delete_item(service, name),
            Key::Floor(service) => self.set_floor(service, 0),
            Key::Access(key) => self.access.delete(key),
        }
    }

    /// Continues from a stored image. Sets the log index and the revision of its records.
    pub fn resume_at(&mut self, applied: LogIndex, revision: Revision) {
        self.applied = applied;
        self.revision = revision;
    }

    /// Notes an entry that carries no command (a new leader's first, or a change of the servers).
    pub fn skip(&mut self, index: LogIndex) {
        assert!(
            index > self.applied,
            "entry {index} comes after {}",
            self.applied
        );
        self.applied = index;
    }

    /// Every record, in key order.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        std::iter::once(Record::Settings(self.settings.clone()))
            .chain(self.servers.values().cloned().map(Record::Server))
            .chain(self.nodes.values().cloned().map(Record::Node))
            .chain(self.services.values().cloned().map(Record::Service))
            .chain(self.assignments.values().cloned().map(Record::Assignment))
            .chain(
                self.instances
                    .values()
                    .flat_map(BTreeMap::values)
                    .cloned()
                    .map(Record::Instance),
            )
            .chain(self.pins.values().cloned().map(Record::Pin))
            .chain(self.history.values().cloned().map(Record::History))
            .chain(self.clients.values().cloned().map(Record::Client))
            .chain(self.set_automation().map(Record::Automation))
            .chain(self.pauses.values().cloned().map(Record::Pause))
            .chain(
                self.receipts
                    .values()
                    .flat_map(BTreeMap::values)
                    .cloned()
                    .map(Record::Receipt),
            )
            .chain(self.copies_records())
            .chain(self.access.records().map(Record::Access))
            .chain(self.deliveries.values().cloned().map(Record::Delivery))
            .chain(
                self.catalogs
                    .keys()
                    .filter_map(|service| self.floor(service)),
            )
    }

    /// The automation settings, if they were ever set.
    pub(crate) fn set_automation(&self) -> Option<Arc<Automation>> {
        (self.automation.modified > Revision(0)).then(|| self.automation.clone())
    }

    fn delete_receipt(&mut self, service: &ServiceName, epoch: Epoch) {
        let Some(of_service) = self.receipts.get_mut(service) else {
            return;
        };
        of_service.remove(&epoch);
        if of_service.is_empty() {
            self.receipts.remove(service);
        }
    }

    /// The id that the next node gets. Removed nodes stay known, so it was never used.
    pub(crate) fn next_node(&self) -> NodeId {
        let last = self.nodes.last_key_value().map_or(0, |(id, _)| id.0);
        NodeId(last.max(self.era().node_floor().0)).next()
    }

    fn put_history(&mut self, entry: Arc<HistoryEntry>) {
        self.delete_history(entry.revision);
        if !entry.what.is_about_access() {
            self.derived.routine_history.insert(entry.revision);
            self.derived
                .topics
                .entry(entry.what.topic())
                .or_default()
                .insert(entry.revision);
        }
        self.history.insert(entry.revision, entry);
    }

    fn delete_history(&mut self, revision: Revision) {
        self.derived.routine_history.remove(&revision);
        if let Some(topic) = self
            .history
            .remove(&revision)
            .map(|entry| entry.what.topic())
            && let Some(entries) = self.derived.topics.get_mut(&topic)
        {
            entries.remove(&revision);
            if entries.is_empty() {
                self.derived.topics.remove(&topic);
            }
        }
    }

    fn put_node(&mut self, node: Arc<NodeRecord>) {
        self.delete_node(node.id);
        if node.is_present() {
            self.derived.node_names.insert(node.name.clone(), node.id);
            for proxy in node.proxies.iter().flatten() {
                let nodes = self.derived.proxying.entry(proxy.service.clone());
                nodes.or_default().insert(node.id);
            }
        }
        let id = node.id;
        self.nodes.insert(id, node);
        self.sync_storage_nodes(id);
    }

    fn delete_node(&mut self, id: NodeId) {
        let Some(old) = self.nodes.remove(&id) else {
            return;
        };
        // Another node may have the name now. A roll-back restores records in key order. So the old
        // owner of the name can return while the new one is still here.
        if self.derived.node_names.get(&old.name) == Some(&id) {
            self.derived.node_names.remove(&old.name);
        }
        for proxy in old.proxies.iter().flatten() {
            if let Some(nodes) = self.derived.proxying.get_mut(&proxy.service) {
                nodes.remove(&id);
                if nodes.is_empty() {
                    self.derived.proxying.remove(&proxy.service);
                }
            }
        }
    }

    fn put_instance(&mut self, instance: Arc<Instance>) {
        let (service, node) = (instance.service.clone(), instance.node);
        if self
            .instance(&service, node)
            .is_none_or(|known| known.endpoint != instance.endpoint)
        {
            self.forget_endpoint(&service, node);
            let there = self.derived.endpoints.entry(instance.endpoint.clone());
            there.or_default().insert((service.clone(), node));
        }
        let of_service = self.instances.entry(service.clone()).or_default();
        if of_service.insert(node, instance).is_none() {
            self.derived.instance_count = self.derived.instance_count.saturating_add(1);
            let services = self.derived.services_on.entry(node).or_default();
            services.insert(service.clone());
            self.add_storage_node(&service, node);
        }
    }

    fn forget_endpoint(&mut self, service: &ServiceName, node: NodeId) {
        let Some(endpoint) = self
            .instance(service, node)
            .map(|instance| instance.endpoint.clone())
        else {
            return;
        };
        let there = self.derived.endpoints.entry(endpoint.clone()).or_default();
        there.remove(&(service.clone(), node));
        if there.is_empty() {
            self.derived.endpoints.remove(&endpoint);
        }
    }

    fn delete_instance(&mut self, service: &ServiceName, node: NodeId) {
        self.forget_endpoint(service, node);
        let Some(of_service) = self.instances.get_mut(service) else {
            return;
        };
        if of_service.remove(&node).is_none() {
            return;
        }
        if of_service.is_empty() {
            self.instances.remove(service);
        }
        self.remove_storage_node(service, node);
        self.derived.instance_count = self.derived.instance_count.saturating_sub(1);
        if let Some(services) = self.derived.services_on.get_mut(&node) {
            services.remove(service);
            if services.is_empty() {
                self.derived.services_on.remove(&node);
            }
        }
    }

    fn put_client(&mut self, client: Arc<ClientRecord>) {
        self.delete_client(client.id);
        self.derived
            .clients_by_activity
            .insert((client.last_active, client.id));
        self.clients.insert(client.id, client);
    }

    fn delete_client(&mut self, id: ClientId) {
        if let Some(old) = self.clients.remove(&id) {
            self.derived
                .clients_by_activity
                .remove(&(old.last_active, id));
        }
    }

    /// The items and copies of a service that stores copies.
    #[must_use]
    pub fn catalog(&self, service: &ServiceName) -> Option<&Catalog> {
        self.catalogs.get(service).map(Arc::as_ref)
    }

    /// All catalogs by service.
    pub fn catalogs(&self) -> impl Iterator<Item = (&ServiceName, &Catalog)> {
        let catalogs = self.catalogs.iter();
        catalogs.map(|(service, catalog)| (service, catalog.as_ref()))
    }

    /// The running or paused rebalance of a service.
    #[must_use]
    pub fn rebalance(&self, service: &ServiceName) -> Option<&Arc<Rebalance>> {
        self.rebalances.get(service)
    }

    /// The catalog of a service, for changes. A server holds no other reference to the catalog, so
    /// `Arc::make_mut` does not clone it.
    pub(crate) fn catalog_mut(&mut self, service: &ServiceName) -> Option<&mut Catalog> {
        self.catalogs.get_mut(service).map(Arc::make_mut)
    }

    fn item(&self, service: &ServiceName, name: &ItemName) -> Option<Record> {
        let item = self.catalog(service)?.stored(name)?;
        let service = service.clone();
        Some(Record::Item(Arc::new(ItemRecord { service, item })))
    }

    fn floor(&self, service: &ServiceName) -> Option<Record> {
        let (version, service) = (self.catalog(service)?.floor, service.clone());
        (version > 0).then(|| Record::Floor(Arc::new(crate::copies::Floor { service, version })))
    }

    fn set_floor(&mut self, service: &ServiceName, version: u64) {
        if let Some(catalog) = self.catalog_mut(service) {
            catalog.floor = version;
        }
    }

    fn storage_node(&self, service: &ServiceName, node: NodeId) -> Option<Record> {
        let storage_node = self.catalog(service)?.storage_node(node)?;
        let (lost, directory) = (storage_node.is_lost(), storage_node.directory());
        let record = StorageNodeRecord {
            service: service.clone(),
            node,
            lost,
            directory,
        };
        (lost || directory != 0).then(|| Record::StorageNode(Arc::new(record)))
    }

    /// Records of stores, rebalances and items, in key order.
    fn copies_records(&self) -> impl Iterator<Item = Record> {
        let storage_nodes = self.catalogs.iter().flat_map(|(service, catalog)| {
            let nodes = catalog
                .storage_nodes()
                .map(crate::copies::StorageNodeState::node);
            nodes.filter_map(|node| self.storage_node(service, node))
        });
        let rebalances = self.rebalances.values().cloned().map(Record::Rebalance);
        let items = self.catalogs.iter().flat_map(|(service, catalog)| {
            let record = |item| {
                let service = service.clone();
                Record::Item(Arc::new(ItemRecord { service, item }))
            };
            catalog.all_stored().map(record)
        });
        storage_nodes.chain(rebalances).chain(items)
    }

    fn put_service(&mut self, service: Arc<Service>) {
        if let Policy::Copies(policy) = service.policy {
            match self.catalog_mut(&service.name) {
                Some(catalog) if *catalog.policy() == policy => {}
                Some(catalog) => catalog.set_policy(policy),
                None => {
                    let catalog = Arc::new(Catalog::new(policy));
                    self.catalogs.insert(service.name.clone(), catalog);
                }
            }
        }
        self.services.insert(service.name.clone(), service);
    }

    fn delete_service(&mut self, service: &ServiceName) {
        self.services.remove(service);
        self.catalogs.remove(service);
    }

    fn put_storage_node(&mut self, record: &StorageNodeRecord) {
        let Some(catalog) = self.catalog_mut(&record.service) else {
            return;
        };
        // These calls cannot fail: `apply` and the stored image ensure that the record's node is a
        // store.
        drop(catalog.set_directory(record.node, record.directory));
        drop(if record.lost {
            catalog.lose(record.node)
        } else {
            catalog.regain(record.node)
        });
    }

    fn delete_storage_node(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(catalog) = self.catalog_mut(service) {
            drop(catalog.set_directory(node, 0));
            drop(catalog.regain(node));
        }
    }

    fn put_item(&mut self, record: &ItemRecord) {
        if let Some(catalog) = self.catalog_mut(&record.service) {
            catalog.forget(&record.item.name);
            drop(catalog.restore(&record.item));
        }
    }

    fn delete_item(&mut self, service: &ServiceName, name: &ItemName) {
        if let Some(catalog) = self.catalog_mut(service) {
            catalog.forget(name);
        }
    }

    /// Adds a node as a store, because it has an instance of the service.
    fn add_storage_node(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(catalog) = self.catalog_mut(service)
            && catalog.storage_node(node).is_none()
        {
            drop(catalog.add_node(node, None, 0));
            self.sync_storage_node(service, node);
        }
    }

    fn remove_storage_node(&mut self, service: &ServiceName, node: NodeId) {
        if let Some(catalog) = self.catalog_mut(service) {
            drop(catalog.remove_node(node, TooFew::AcceptLoss));
        }
    }

    /// Copies the zone, the weight and the lifecycle of a node to its stores.
    fn sync_storage_nodes(&mut self, node: NodeId) {
        let services: Vec<ServiceName> = self.services_on(node).cloned().collect();
        for service in services {
            self.sync_storage_node(&service, node);
        }
    }

    fn sync_storage_node(&mut self, service: &ServiceName, node: NodeId) {
        let Some(record) = self.nodes.get(&node).cloned() else {
            return;
        };
        let Some(storage_node) = self
            .catalog(service)
            .and_then(|catalog| catalog.storage_node(node))
        else {
            return;
        };
        let weight = match record.lifecycle {
            Lifecycle::Active
            | Lifecycle::Draining
            | Lifecycle::Patching
            | Lifecycle::Returning => record.weight,
            Lifecycle::Joining | Lifecycle::Maintenance | Lifecycle::Removed => 0,
        };
        let drains = record.lifecycle == Lifecycle::Draining;
        let stands = (storage_node.zone(), storage_node.weight()) == (record.zone.as_ref(), weight);
        let turns = storage_node.is_draining() != drains;
        let Some(catalog) = self.catalog_mut(service).filter(|_| !stands || turns) else {
            return;
        };
        if !stands {
            drop(catalog.set_node(node, record.zone.clone(), weight));
        }
        if turns {
            drop(if drains {
                catalog.drain(node, TooFew::AcceptLoss)
            } else {
                catalog.stop_drain(node)
            });
        }
    }

    /// A hook's cursor in the history. None before a leader has run the hook.
    #[must_use]
    pub fn delivery(&self, hook: &HookName) -> Option<&Arc<Delivery>> {
        self.deliveries.get(hook)
    }

    /// CAs, identities and join tokens.
    #[must_use]
    pub fn access(&self) -> &Registry {
        &self.access
    }
}
