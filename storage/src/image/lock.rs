//! Keeps the readers of one checkpoint and the writer of the next one apart.
//!
//! A pin freezes the rows at the checkpoint at which it was taken. The writer waits until there are
//! no pins. A new pin is refused only while a writer writes, not while it waits. So one slow
//! transfer does not delay the snapshot of a second follower.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct Inside {
    pins: usize,
    writing: bool,
}

impl Inside {
    fn is_busy(&self) -> bool {
        self.writing || self.pins > 0
    }
}

#[derive(Debug, Default)]
struct Shared {
    inside: Mutex<Inside>,
    changed: Condvar,
    freed: Notify,
}

/// Controls access to the rows.
#[derive(Debug, Clone, Default)]
pub struct ImageLock(Arc<Shared>);

impl ImageLock {
    /// Pins the rows. Returns `None` while a writer writes.
    pub fn try_pin(&self) -> Option<ReadGuard> {
        let mut inside = self.0.inside.lock();
        if inside.writing {
            return None;
        }
        inside.pins += 1;
        Some(ReadGuard(self.clone()))
    }

    /// Pins the rows. Blocks the thread while a writer writes.
    pub fn pin(&self) -> ReadGuard {
        let writing = |inside: &mut Inside| inside.writing;
        let mut inside = self.0.inside.lock();
        self.0.changed.wait_while(&mut inside, writing);
        inside.pins += 1;
        ReadGuard(self.clone())
    }

    /// Waits until there is neither a pin nor a writer. Does not block the thread.
    pub async fn is_free(&self) {
        loop {
            let mut freed = std::pin::pin!(self.0.freed.notified());
            freed.as_mut().enable();
            if !self.0.inside.lock().is_busy() {
                return;
            }
            freed.await;
        }
    }

    /// The right to change rows, as soon as there is no pin and no other writer. Blocks the thread.
    pub fn write(&self) -> Writing {
        let mut inside = self.0.inside.lock();
        self.0
            .changed
            .wait_while(&mut inside, |inside| inside.is_busy());
        inside.writing = true;
        Writing(self.clone())
    }
}

/// A reader's guard. The rows do not change while it exists.
#[derive(Debug)]
pub struct ReadGuard(ImageLock);

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.0.0.inside.lock().pins -= 1;
        self.0.0.changed.notify_all();
        self.0.0.freed.notify_waiters();
    }
}

/// The writer's guard. While it exists, only its storage node may change the rows.
#[derive(Debug)]
pub struct Writing(ImageLock);

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.0.inside.lock().writing = false;
        self.0.0.changed.notify_all();
        self.0.0.freed.notify_waiters();
    }
}
