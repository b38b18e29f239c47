//! What the runner leaves for the task of an instance. A new order replaces one that has not begun.

use parking_lot::Mutex;
use tenure_core::failover::agent::WriteRight;
use tenure_core::failover::store::{Goal, Maintenance, StoreRequest};
use tenure_core::recovery::Ballot;
use tenure_core::values::Epoch;
use tokio::sync::Notify;

use crate::store::Validity;

/// A request, with what the task must check before it begins.
#[derive(Debug, Clone)]
pub(super) struct Order {
    /// Identifies the request in its conclusion.
    pub(super) id: u64,
    pub(super) request: StoreRequest,
    /// The service's epoch as the node knows it, for the log.
    pub(super) epoch: Epoch,
    /// The instance's right to take writes when the order was given, for the log.
    pub(super) write_right: WriteRight,
    /// The lease, if the instance should be primary and has one.
    pub(super) lease: Option<Validity>,
    /// The process that the order is for. None means any process.
    pub(super) only_run: Option<u64>,
}

impl Order {
    pub(super) fn is_fence(&self) -> bool {
        self.request.is_fence()
    }

    /// Returns a function that says whether another order interrupts this order.
    pub(super) fn gives_way(&self) -> fn(&Order) -> bool {
        match self.request {
            StoreRequest::Fence(_) => |_| false,
            StoreRequest::Probe(_) => |_| true,
            StoreRequest::Reach { .. }
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => Order::is_fence,
        }
    }
}

/// What the latest grant says about an instance, for the time between orders.
#[derive(Debug, Clone, Default)]
pub(super) struct Directions {
    /// The log whose leader made the grant.
    pub(super) ballot: Option<Ballot>,
    pub(super) maintenance: Maintenance,
    pub(super) goal: Option<Goal>,
}

/// Holds the next order, if there is one. Only one task may wait at a slot.
#[derive(Debug, Default)]
pub(super) struct Slot {
    waiting: Mutex<Option<Order>>,
    put: Notify,
    directions: Mutex<Directions>,
    closed: Notify,
}

impl Slot {
    pub(super) fn direct(&self, ballot: Ballot, maintenance: Maintenance, goal: Option<&Goal>) {
        let mut directions = self.directions.lock();
        directions.ballot = Some(ballot);
        directions.maintenance = maintenance;
        if directions.goal.as_ref() != goal {
            directions.goal = goal.cloned();
        }
    }

    pub(super) fn directions(&self) -> Directions {
        self.directions.lock().clone()
    }

    /// Sets the next order. It replaces one that has not begun.
    pub(super) fn put(&self, order: Order) {
        *self.waiting.lock() = Some(order);
        self.put.notify_one();
    }

    /// Waits for an order, and takes it. May be cancelled and called again.
    pub(super) async fn take(&self) -> Order {
        self.take_if(|_| true).await
    }

    /// Waits for a wanted order, and takes it. Leaves any other order in place.
    pub(super) async fn take_if(&self, wanted: impl Fn(&Order) -> bool) -> Order {
        loop {
            let put = self.put.notified();
            if let Some(order) = self.waiting.lock().take_if(|order| wanted(order)) {
                return order;
            }
            put.await;
        }
    }

    /// Tells the task to stop its instance for good. It takes no further order.
    pub(super) fn close(&self) {
        self.closed.notify_one();
    }

    pub(super) async fn closed(&self) {
        self.closed.notified().await;
    }
}
