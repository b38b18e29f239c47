//! The next order for an instance. A new order replaces one that has not begun.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};

use tenure_core::agent::Action;
use tenure_core::{Epoch, Moment};
use tokio::sync::Notify;

use crate::lock;

/// An order for a driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Order {
    /// Identifies the order in [`InstanceEvent::Done`](super::InstanceEvent::Done).
    pub(crate) action: u64,
    pub(crate) what: Action,
    /// The service's epoch as the agent knows it, for the log.
    pub(crate) epoch: Epoch,
    /// The order must not begin at or after this time, because the lease that allows it has expired by then.
    pub(crate) until: Option<Moment>,
    /// The process that the order is for. 0 means any process.
    pub(crate) run: u64,
}

impl Order {
    pub(super) fn is_fence(&self) -> bool {
        matches!(self.what, Action::Fence { .. })
    }

    /// Returns a function that says whether another order interrupts this order.
    pub(super) fn gives_way(&self) -> fn(&Order) -> bool {
        if self.is_fence() {
            |_| false
        } else if matches!(self.what, Action::Probe { .. }) {
            |_| true
        } else {
            Order::is_fence
        }
    }
}

/// Holds the next order, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    waiting: Mutex<Option<Order>>,
    put: Notify,
    /// Whether the node is in maintenance, by the latest grant.
    in_maintenance: AtomicBool,
}

impl Slot {
    fn waiting(&self) -> MutexGuard<'_, Option<Order>> {
        lock(&self.waiting)
    }

    pub(crate) fn set_maintenance(&self, in_maintenance: bool) {
        self.in_maintenance.store(in_maintenance, Relaxed);
    }

    pub(super) fn is_in_maintenance(&self) -> bool {
        self.in_maintenance.load(Relaxed)
    }

    /// Sets the next order. It replaces one that has not begun.
    pub(crate) fn put(&self, order: Order) {
        *self.waiting() = Some(order);
        self.put.notify_one();
    }

    /// Waits for an order, and takes it. May be cancelled and called again. Only one task may wait at a time.
    pub(super) async fn take(&self) -> Order {
        self.take_if(|_| true).await
    }

    /// Waits for a wanted order, and takes it. Leaves any other order in place.
    pub(super) async fn take_if(&self, wanted: impl Fn(&Order) -> bool) -> Order {
        loop {
            let put = self.put.notified();
            if let Some(order) = self.waiting().take_if(|order| wanted(order)) {
                return order;
            }
            put.await;
        }
    }
}
