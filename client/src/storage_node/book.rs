//! A storage node's open orders, and what it must still report to the leader.

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use tenure_core::copies::{
    CopyOrder, ItemName, OrderKind, OrderProgress, OrderReport, StorageNodeStatus,
};
use tenure_core::records::Health;
use tenure_core::values::Note;
use tokio::sync::{Notify, watch};

/// Most bad copies that a heartbeat names. One is enough to have the leader verify all copies of
/// the node.
const SUSPECTS_MAX: usize = 8;

/// The identity of an order. It stays the same when the leader changes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OrderName {
    kind: OrderKind,
    item: ItemName,
    version: u64,
}

pub(super) fn name(order: &CopyOrder) -> OrderName {
    OrderName {
        kind: order.kind,
        item: order.item.clone(),
        version: order.version,
    }
}

/// An attempt at an order that the process has taken from the book.
pub(super) struct Taken {
    pub(super) what: CopyOrder,
    pub(super) serial: u64,
    pub(super) wanted: watch::Receiver<bool>,
}

/// A storage node's open orders, and what it must still report to the leader.
///
/// The session task shares the book with the tasks that carry out the orders. A
/// [`StorageNode`](crate::StorageNode) has its own book. An agent that keeps the sessions for
/// another process must create one.
#[derive(Debug)]
pub struct OrderBook {
    state: Mutex<BookState>,
    /// Notified when there is a new order.
    ordered: Notify,
    /// Notified when there is an urgent report for the servers.
    changed: Notify,
}

#[derive(Debug)]
struct BookState {
    orders: BTreeMap<OrderName, Entry>,
    /// The orders that the process has not taken yet, oldest first.
    waiting: VecDeque<(OrderName, u64)>,
    next_serial: u64,
    /// Copies that the process has found bad, oldest first. Each stays until an order names its
    /// item.
    suspects: VecDeque<ItemName>,
    status: StorageNodeStatus,
    health: Health,
    note: Note,
    /// Whether a report has changed since the last call of [`OrderBook::news`].
    news: bool,
}

#[derive(Debug)]
struct Entry {
    order: CopyOrder,
    /// Distinguishes attempts at the same order.
    serial: u64,
    progress: OrderProgress,
    is_taken: bool,
    wanted: watch::Sender<bool>,
}

impl Entry {
    fn is_over(&self) -> bool {
        match self.progress {
            OrderProgress::Stored(_) | OrderProgress::Missing | OrderProgress::Failed(_) => true,
            OrderProgress::Waiting | OrderProgress::Moved(_) => false,
        }
    }

    /// Whether `order` needs a new attempt, although this entry has an order with the same
    /// identity.
    fn is_another(&self, order: &CopyOrder) -> bool {
        match self.progress {
            OrderProgress::Waiting | OrderProgress::Failed(_) => self.order != *order,
            OrderProgress::Stored(_) | OrderProgress::Missing => {
                self.order.checksum != order.checksum
            }
            OrderProgress::Moved(_) => false,
        }
    }
}

impl OrderBook {
    /// A book without orders. `directory` identifies the data of the storage node; 0 means unknown.
    #[must_use]
    pub fn new(directory: u64) -> Self {
        let status = StorageNodeStatus {
            directory,
            ..StorageNodeStatus::default()
        };
        Self {
            state: Mutex::new(BookState {
                orders: BTreeMap::new(),
                waiting: VecDeque::new(),
                next_serial: 1,
                suspects: VecDeque::new(),
                status,
                health: Health::Healthy,
                note: Note::default(),
                news: true,
            }),
            ordered: Notify::new(),
            changed: Notify::new(),
        }
    }

    /// Waits until an order is waiting, and marks it as taken.
    pub(super) async fn take_next(&self) -> Taken {
        loop {
            let ordered = self.ordered.notified();
            if let Some(order) = self.take_waiting() {
                return order;
            }
            ordered.await;
        }
    }

    fn take_waiting(&self) -> Option<Taken> {
        let mut state = self.state.lock();
        while let Some((name, serial)) = state.waiting.pop_front() {
            let Some(entry) = state.orders.get_mut(&name) else {
                continue;
            };
            if entry.serial != serial || entry.is_taken {
                continue;
            }
            entry.is_taken = true;
            entry.progress = OrderProgress::Moved(0);
            let order = Taken {
                what: entry.order.clone(),
                serial,
                wanted: entry.wanted.subscribe(),
            };
            state.news = true;
            return Some(order);
        }
        None
    }

    /// Replaces all orders by those of a grant. A grant always contains the complete list.
    pub fn take(&self, orders: Vec<CopyOrder>) {
        let mut state = self.state.lock();
        state
            .suspects
            .retain(|item| orders.iter().all(|order| order.item != *item));
        let wanted: BTreeMap<OrderName, CopyOrder> = orders
            .into_iter()
            .map(|order| (name(&order), order))
            .collect();
        state.orders.retain(|name, entry| {
            let stays = wanted.contains_key(name);
            entry
                .wanted
                .send_if_modified(|is| std::mem::replace(is, stays) != stays);
            stays
        });
        for (name, order) in wanted {
            let known = state.orders.get(&name);
            if known.is_some_and(|known| !known.is_another(&order)) {
                continue;
            }
            let serial = state.next_serial;
            state.next_serial = serial.saturating_add(1);
            let entry = Entry {
                order,
                serial,
                progress: OrderProgress::Waiting,
                is_taken: false,
                wanted: watch::Sender::new(true),
            };
            state.orders.insert(name.clone(), entry);
            state.waiting.push_back((name, serial));
        }
        let BookState {
            orders, waiting, ..
        } = &mut *state;
        waiting.retain(|(name, serial)| {
            orders
                .get(name)
                .is_some_and(|entry| entry.serial == *serial)
        });
        state.news = true;
        drop(state);
        self.ordered.notify_one();
    }

    /// Records the progress of an attempt. Ignores it if the order was withdrawn or replaced.
    pub(super) fn tell(&self, name: &OrderName, serial: u64, progress: OrderProgress) {
        let mut state = self.state.lock();
        let Some(entry) = state.orders.get_mut(name) else {
            return;
        };
        if entry.serial != serial || entry.is_over() {
            return;
        }
        entry.progress = progress;
        let is_over = entry.is_over();
        state.news = true;
        drop(state);
        if is_over {
            self.changed.notify_one();
        }
    }

    /// Asks the leader to order a verification of this node's copy.
    pub fn suspect(&self, item: &ItemName) {
        let mut state = self.state.lock();
        state.suspects.retain(|suspect| suspect != item);
        state.suspects.push_back(item.clone());
        if state.suspects.len() > SUSPECTS_MAX {
            state.suspects.pop_front();
        }
        state.news = true;
        drop(state);
        self.changed.notify_one();
    }

    /// Sets the number that identifies the data: see [`OrderBook::new`].
    pub fn set_directory(&self, directory: u64) {
        let mut state = self.state.lock();
        state.status.directory = directory;
        state.news = true;
    }

    /// Reports the free and the total space for copies, in bytes.
    pub fn set_space(&self, free: u64, total: u64) {
        let mut state = self.state.lock();
        state.status.free = Some(free);
        state.status.total = Some(total);
        state.news = true;
    }

    /// Reports the load of the storage node, in thousandths of its capacity.
    pub fn set_load(&self, permille: u32) {
        let mut state = self.state.lock();
        state.status.load = permille;
        state.news = true;
    }

    pub(super) fn health(&self) -> (Health, Note) {
        let state = self.state.lock();
        (state.health, state.note.clone())
    }

    pub(super) fn set_health(&self, health: Health, note: Note) {
        let mut state = self.state.lock();
        state.health = health;
        state.note = note;
        state.news = true;
        drop(state);
        self.changed.notify_one();
    }

    /// Waits until there is a report that the servers should get at once.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The report about the storage node and its orders. None if nothing has changed since the last
    /// call.
    pub fn news(&self) -> Option<StorageNodeStatus> {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.news) {
            return None;
        }
        let report = |(name, entry): (&OrderName, &Entry)| OrderReport {
            kind: name.kind,
            item: name.item.clone(),
            version: name.version,
            progress: entry.progress.clone(),
        };
        // No order has version 0, so the leader takes this report as a suspect copy.
        let suspect = |item: &ItemName| OrderReport {
            kind: OrderKind::Verify,
            item: item.clone(),
            version: 0,
            progress: OrderProgress::Missing,
        };
        let reports = state
            .orders
            .iter()
            .map(report)
            .chain(state.suspects.iter().map(suspect));
        let status = StorageNodeStatus {
            orders: reports.collect(),
            ..state.status.clone()
        };
        Some(status)
    }
}

#[cfg(test)]
mod tests;
