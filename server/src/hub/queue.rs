//! A queue for one reader that keeps the latest value under each key.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Values that wait for one reader, the latest for each key. A closed queue drops new values.
pub(crate) struct CoalescingQueue<K, V> {
    waiting: Mutex<Waiting<K, V>>,
    bell: Notify,
}

struct Waiting<K, V> {
    open: bool,
    urgent: bool,
    values: BTreeMap<K, V>,
}

impl<K: Ord, V> CoalescingQueue<K, V> {
    fn new(open: bool) -> Self {
        Self {
            waiting: Mutex::new(Waiting {
                open,
                urgent: false,
                values: BTreeMap::new(),
            }),
            bell: Notify::new(),
        }
    }

    /// A closed queue.
    pub(crate) fn closed() -> Self {
        Self::new(false)
    }

    /// An open queue.
    pub(crate) fn opened() -> Self {
        Self::new(true)
    }

    /// Accepts values from now on.
    pub(crate) fn open(&self) {
        self.waiting.lock().open = true;
    }

    /// Drops all waiting values, and every new one from now on.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.open = false;
        waiting.urgent = false;
        waiting.values.clear();
        self.bell.notify_one();
    }

    /// Adds a value if the queue is open. Replaces an earlier value with the same key.
    pub(crate) fn insert(&self, key: K, value: V) {
        self.insert_with(key, true, || value);
    }

    /// Like `insert`, but makes the value only if the queue is open, and returns whether it is. A
    /// value that is not urgent does not wake the reader.
    pub(crate) fn insert_with(&self, key: K, urgent: bool, value: impl FnOnce() -> V) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.open {
            waiting.values.insert(key, value());
            if urgent {
                waiting.urgent = true;
                self.bell.notify_one();
            }
        }
        waiting.open
    }

    /// Takes all waiting values, in the order of their keys.
    pub(crate) fn take(&self) -> BTreeMap<K, V> {
        let mut waiting = self.waiting.lock();
        waiting.urgent = false;
        std::mem::take(&mut waiting.values)
    }

    /// Waits for an urgent value (true) or for the queue to close (false). Only one reader may call
    /// this.
    pub(crate) async fn ready(&self) -> bool {
        loop {
            {
                let waiting = self.waiting.lock();
                if !waiting.open {
                    return false;
                }
                if waiting.urgent {
                    return true;
                }
            }
            self.bell.notified().await;
        }
    }
}
