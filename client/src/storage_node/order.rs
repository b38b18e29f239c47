//! An order that the process carries out.

use super::book::{OrderBook, OrderName, Taken, name};
use std::sync::Arc;
use tenure_core::copies::{CopyOrder, OrderProgress, StoredCopy};
use tenure_core::values::limits::ORDER_WHY_BYTES_MAX;
use tokio::sync::watch;

/// An order for a storage node. Report the outcome with [`Order::stored`], [`Order::missing`] or
/// [`Order::failed`]. Dropping the order reports a failure.
///
/// Discard fetched data unless they have the version and the checksum of the order. Report them
/// only after they are durable. If the node already has a later version than the order names, keep
/// that copy.
#[derive(Debug)]
pub struct Order {
    what: CopyOrder,
    serial: u64,
    book: Arc<OrderBook>,
    wanted: watch::Receiver<bool>,
    is_reported: bool,
}

impl OrderBook {
    /// Waits for the next order, and takes it. Only one task may call this at a time. You may drop
    /// the future and call again.
    pub async fn next(this: &Arc<Self>) -> Order {
        let Taken {
            what,
            serial,
            wanted,
        } = this.take_next().await;
        Order {
            what,
            serial,
            book: this.clone(),
            wanted,
            is_reported: false,
        }
    }
}

impl Order {
    /// The content of the order.
    #[must_use]
    pub fn what(&self) -> &CopyOrder {
        &self.what
    }

    /// Reports the number of bytes that were moved so far.
    pub fn moved(&self, bytes: u64) {
        let moved = OrderProgress::Moved(bytes);
        self.book.tell(&self.name(), self.serial, moved);
    }

    /// Reports success. `copy` is the copy that the node now has durably. Its checksum must come
    /// from the data on disk.
    pub fn stored(self, copy: StoredCopy) {
        self.finish(OrderProgress::Stored(copy));
    }

    /// Reports that the node has no copy. For a drop order, this means success. For a verify order,
    /// it means that the copy is missing.
    pub fn missing(self) {
        self.finish(OrderProgress::Missing);
    }

    /// Reports a failure and its reason. The cluster orders the work again, maybe from another
    /// source.
    pub fn failed(self, why: impl std::fmt::Display) {
        self.finish(OrderProgress::Failed(sentence(&why.to_string())));
    }

    /// Whether the cluster still wants the order.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        *self.wanted.borrow()
    }

    /// Waits until the cluster withdraws the order. The process may then stop the work, or finish
    /// it.
    pub async fn given_up(&self) {
        let mut wanted = self.wanted.clone();
        // The sender is gone when the order was removed from the book, so the order is withdrawn
        // too.
        let _gone = wanted.wait_for(|wanted| !wanted).await;
    }

    fn finish(mut self, outcome: OrderProgress) {
        self.is_reported = true;
        self.book.tell(&self.name(), self.serial, outcome);
    }

    fn name(&self) -> OrderName {
        name(&self.what)
    }
}

impl Drop for Order {
    fn drop(&mut self) {
        if !self.is_reported {
            let why = "the storage node abandoned the work without reporting a result".to_owned();
            let failed = OrderProgress::Failed(why);
            self.book.tell(&self.name(), self.serial, failed);
        }
    }
}

/// Shortens a reason so that it fits into a heartbeat.
fn sentence(why: &str) -> String {
    let mut short: String = why.chars().filter(|c| !c.is_control()).collect();
    while short.len() > ORDER_WHY_BYTES_MAX {
        short.pop();
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_truncated_at_a_character_boundary() {
        assert_eq!(sentence("no\nsuch file"), "nosuch file");
        assert_eq!(sentence(&"é".repeat(400)), "é".repeat(256));
    }
}
