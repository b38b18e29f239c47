//! Items and their copies in the model. Clients write to nodes and report which nodes they reached.
//! Nodes carry out orders. The checks compare the catalog with the real files.

mod checks;
mod clients;
mod damage;

use super::{Place, World};
use crate::store::Process;
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::copies::{
    Catalog, Checksum, CopiesCommand, CopyOrder, CopyState, Item, ItemName, OrderKind,
    OrderProgress, OrderReport, RebalanceStep, Removing, Reported, Stage, StorageNodeStatus,
    StoredCopy,
};
use tenure_core::failover::agent::AgentInput;
use tenure_core::state::Outcome;
use tenure_core::values::{Moment, NodeId};

/// How many items there are.
const ITEMS: u64 = 12;

type Files = BTreeMap<ItemName, BTreeMap<u64, Checksum>>;
type OrderKey = (OrderKind, ItemName, u64);

/// A node's files and orders.
#[derive(Clone, Default)]
pub struct LocalStore {
    /// Identifies the disk.
    pub directory: u64,
    /// The files on the disk. The node keeps all versions of an item until one version is settled.
    pub files: Files,
    orders: Vec<CopyOrder>,
    reports: BTreeMap<OrderKey, OrderProgress>,
    /// Fetches that have read their data, and when each stores them.
    fetching: BTreeMap<OrderKey, (Checksum, Moment)>,
    /// The files at the latest snapshot of the disk.
    snapshot: Files,
}

/// A write that has reached nodes but is not reported to the cluster yet.
#[derive(Clone)]
struct Pending {
    report: Reported,
    due: Moment,
}

/// All state of the items in a world.
#[derive(Clone, Default)]
pub struct Items {
    /// The index of the service. None in a world without items.
    pub service: Option<usize>,
    /// The files and orders of each node, node 1 first.
    pub local_stores: Vec<LocalStore>,
    pending: Vec<Pending>,
    /// The latest acknowledged version of each item.
    acked: BTreeMap<ItemName, (u64, Checksum)>,
    /// The items whose copies were all lost with their disks.
    lost: BTreeSet<ItemName>,
    /// The versions that a node has lost without anybody's knowledge.
    damaged: BTreeSet<(ItemName, u64, NodeId)>,
    /// The highest version that was ever acknowledged under each name.
    highest: BTreeMap<ItemName, u64>,
    /// Removals that have succeeded. Their clients may repeat them at any time.
    removed: Vec<Removing>,
    /// Versions that another client may have used for an unreported write.
    used: BTreeMap<ItemName, u64>,
    /// Clients have stopped writing items.
    pub at_rest: bool,
    next: u64,
}

impl Items {
    pub fn set_up(&mut self, service: usize, nodes: usize) {
        self.service = Some(service);
        for _ in 0..nodes {
            let directory = self.number();
            self.local_stores.push(LocalStore {
                directory,
                ..LocalStore::default()
            });
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn local_store(&mut self, node: u64) -> &mut LocalStore {
        &mut self.local_stores[usize::try_from(node).expect("in range") - 1]
    }
}

impl LocalStore {
    /// Stores a version. Returns false if that version has other data here, unless `force` is set.
    fn keep(&mut self, item: &ItemName, version: u64, sum: Checksum, force: bool) -> bool {
        let versions = self.files.entry(item.clone()).or_default();
        match versions.get(&version) {
            Some(there) if *there != sum && !force => false,
            Some(_) | None => {
                versions.insert(version, sum);
                true
            }
        }
    }

    fn let_go(&mut self, item: &ItemName, goes: impl Fn(u64) -> bool) {
        if let Some(versions) = self.files.get_mut(item) {
            versions.retain(|version, _| !goes(*version));
            if versions.is_empty() {
                self.files.remove(item);
            }
        }
    }

    fn has(&self, item: &ItemName, version: u64) -> Option<Checksum> {
        self.files.get(item)?.get(&version).copied()
    }

    /// The given version of an item, or else its latest version.
    fn stored(&self, item: &ItemName, version: u64) -> Option<StoredCopy> {
        let versions = self.files.get(item)?;
        let found = versions.get_key_value(&version);
        let (version, sum) = found.or_else(|| versions.last_key_value())?;
        Some(StoredCopy {
            version: *version,
            checksum: Some(*sum),
            size: 1,
        })
    }
}

fn name(number: u64) -> ItemName {
    ItemName::new(&format!("item-{number}")).expect("a valid value")
}

fn key(order: &CopyOrder) -> OrderKey {
    (order.kind, order.item.clone(), order.version)
}

impl World {
    fn catalog(&self) -> Option<&Catalog> {
        self.state.catalog(&self.services[self.items.service?])
    }

    /// Whether the process that holds copies answers on a node.
    fn holds(&self, node: u64) -> bool {
        let Some(service) = self.items.service else {
            return false;
        };
        let store = self.store_of(node, service);
        self.runs(node) && store.is_some_and(|store| store.process == Process::Running)
    }

    pub fn kill_storage_node(&mut self, node: u64) {
        if let Some(service) = self.items.service {
            self.kill_store_of(node, service);
            self.forget_orders(node);
        }
    }

    /// Starts the storage node, unless its machine is off.
    pub fn start_storage_node(&mut self, node: u64) {
        let Some(service) = self.items.service else {
            return;
        };
        let store = self.store_of(node, service);
        let gone = store.is_some_and(|store| store.process == Process::Gone);
        if gone && self.node(node).kept.is_some() {
            self.restart_store_of(node, service);
        }
    }

    /// An operator controls the rebalance.
    pub fn rebalance(&mut self, step: RebalanceStep) {
        let _ = self.ask(CopiesCommand::Rebalance(step));
    }

    /// An operator removes all copies from a node. The cluster rejects this if a copy is still
    /// needed.
    pub fn empty_storage_node(&mut self, node: u64) {
        let node = NodeId(node);
        let accept_loss = false;
        let outcome = self.ask(CopiesCommand::Empty { node, accept_loss });
        if matches!(outcome, Some(Outcome::Rejected(_))) {
            self.count("copies needed");
        }
    }

    /// Passes a storage node's report to its agent.
    pub(super) fn say_stored(&mut self, node: u64) {
        let Some(service) = self.items.service.filter(|_| self.holds(node)) else {
            return;
        };
        let service = self.services[service].clone();
        let local_store = self.items.local_store(node);
        let report = |order: &CopyOrder| {
            let progress = local_store.reports.get(&key(order)).cloned();
            OrderReport {
                kind: order.kind,
                item: order.item.clone(),
                version: order.version,
                progress: progress.unwrap_or(OrderProgress::Waiting),
            }
        };
        let store = StorageNodeStatus {
            directory: local_store.directory,
            orders: local_store.orders.iter().map(report).collect(),
            ..StorageNodeStatus::default()
        };
        self.tell_agent(
            node,
            AgentInput::Stored {
                service,
                storage_node: store,
            },
        );
    }

    /// Replaces a storage node's orders. The storage node abandons orders that are no longer
    /// listed.
    pub(super) fn ordered(&mut self, node: u64, orders: Vec<CopyOrder>) {
        let keys: BTreeSet<OrderKey> = orders.iter().map(key).collect();
        self.check_orders(node, &orders);
        let local_store = self.items.local_store(node);
        local_store.orders = orders;
        local_store.reports.retain(|key, _| keys.contains(key));
        local_store.fetching.retain(|key, _| keys.contains(key));
    }

    /// A restarted storage node keeps its files but forgets its orders.
    pub(super) fn forget_orders(&mut self, node: u64) {
        if self.items.service.is_none() {
            return;
        }
        let local_store = self.items.local_store(node);
        local_store.orders.clear();
        local_store.reports.clear();
        local_store.fetching.clear();
    }

    /// Replaces a node's disk. Items with no other copy are lost.
    pub(super) fn wipe_items(&mut self, node: u64) {
        if self.items.service.is_none() {
            return;
        }
        // This disk is no excuse for an item whose last copy was dropped earlier.
        let mut kept_before = self.written();
        kept_before.retain(|item| self.is_kept(item));

        let directory = self.items.number();
        let local_store = self.items.local_store(node);
        (
            local_store.directory,
            local_store.files,
            local_store.snapshot,
        ) = (directory, Files::default(), Files::default());
        // A writer cannot name a disk that the catalog has not heard of.
        for Pending { report, .. } in &mut self.items.pending {
            let named = std::iter::zip(report.storage_nodes.clone(), report.directories.clone());
            (report.storage_nodes, report.directories) =
                named.filter(|copy| *copy != (NodeId(node), 0)).unzip();
        }
        self.forget_orders(node);
        let gone: Vec<ItemName> = self
            .written()
            .into_iter()
            .filter(|item| {
                !self.exists(item) || (kept_before.contains(item) && !self.is_kept(item))
            })
            .map(|item| item.name)
            .collect();
        self.items.lost.extend(gone);
    }

    fn written(&self) -> Vec<Item> {
        let all = self.catalog().into_iter().flat_map(Catalog::all_stored);
        all.filter(|item| item.stage == Stage::Written).collect()
    }

    /// Whether any node has the current data of an item.
    fn exists(&self, item: &Item) -> bool {
        let has =
            |local_store: &LocalStore| local_store.has(&item.name, item.version) == item.checksum;
        self.items.local_stores.iter().any(has)
    }

    /// Whether a node has the current data of an item, other than in a copy that is dropped
    /// already. The order to delete such a copy may be on its way, and cannot be taken back.
    fn is_kept(&self, item: &Item) -> bool {
        let mut local_stores = self.node_ids().zip(&self.items.local_stores);
        local_stores.any(|(node, local_store)| {
            local_store.has(&item.name, item.version) == item.checksum
                && !item.copies.contains(&(NodeId(node), CopyState::Dropping))
        })
    }

    pub(super) fn items_go_on(&mut self) {
        if self.items.service.is_none() {
            return;
        }
        for node in self.node_ids() {
            if self.holds(node) && self.dice.percent(30) {
                self.carry_out_orders(node);
            }
        }
        self.report_what_is_due();
        if self.writing && !self.items.at_rest && self.dice.percent(6) {
            self.write_item();
            self.maybe_damage();
        }
        self.check_items();
    }

    fn carry_out_orders(&mut self, node: u64) {
        let (now, local_store) = (self.now, self.items.local_store(node));
        let open = |order: &&CopyOrder| match local_store.fetching.get(&key(order)) {
            Some((_, due)) => *due <= now,
            None => !local_store.reports.contains_key(&key(order)),
        };
        let Some(order) = local_store.orders.iter().find(open).cloned() else {
            return;
        };
        let progress = match order.kind {
            OrderKind::Fetch => self.fetch(node, &order),
            OrderKind::Drop => {
                self.count("copy deleted");
                let local_store = self.items.local_store(node);
                local_store.let_go(&order.item, |version| version <= order.version);
                let later = local_store.stored(&order.item, order.version);
                later.map_or(OrderProgress::Missing, OrderProgress::Stored)
            }
            OrderKind::Verify => {
                let stored = self
                    .items
                    .local_store(node)
                    .stored(&order.item, order.version);
                stored.map_or(OrderProgress::Missing, OrderProgress::Stored)
            }
        };
        self.items
            .local_store(node)
            .reports
            .insert(key(&order), progress);
        self.say_stored(node);
    }

    fn fetch(&mut self, node: u64, order: &CopyOrder) -> OrderProgress {
        if let Some((sum, _)) = self.items.local_store(node).fetching.remove(&key(order)) {
            self.count("slow fetch ended");
            return self.store_fetched(node, order, sum);
        }
        let Some(from) = order.from.as_ref().map(|from| from.node.0) else {
            return OrderProgress::Failed("from nobody".to_owned());
        };
        let talk = self.net.talk(Place::Node(from), Place::Node(node));
        if !talk || !self.holds(from) || self.dice.percent(5) {
            self.count("fetch failed");
            return OrderProgress::Failed("no answer".to_owned());
        }
        let found = self.items.local_store(from).has(&order.item, order.version);
        let Some(sum) = found.filter(|_| found == order.checksum) else {
            self.count("fetch failed");
            return OrderProgress::Failed("it has other data".to_owned());
        };
        if self.dice.percent(20) {
            let due = self
                .now
                .after(tenure_core::values::Millis(self.dice.below(3_000)));
            self.items
                .local_store(node)
                .fetching
                .insert(key(order), (sum, due));
            return OrderProgress::Moved(1);
        }
        self.store_fetched(node, order, sum)
    }

    fn store_fetched(&mut self, node: u64, order: &CopyOrder, sum: Checksum) -> OrderProgress {
        self.count("copy fetched");
        let local_store = self.items.local_store(node);
        local_store.keep(&order.item, order.version, sum, true);
        local_store.let_go(&order.item, |version| version < order.version);
        OrderProgress::Stored(StoredCopy {
            version: order.version,
            checksum: Some(sum),
            size: 1,
        })
    }
}
