//! Holds back a fenced primary's refusal of a write.
//!
//! The fence comes some milliseconds before the proxy learns that the role has moved. Most clients
//! pass a refusal to the application, but reconnect after a reset. So the proxy delays the refusal
//! until it learns of the move. The proxy changes no byte, so data that only look like a refusal
//! are merely late.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::values::Epoch;
use tokio::time::Instant;

/// How long the proxy delays a refusal at most. This equals the default time budget of a
/// switchover.
const DELAYED_FOR: Duration = Duration::from_secs(1);
/// The proxy delays refusals at most once in this time for each epoch. Otherwise it would slow down
/// a primary that keeps refusing.
const ONCE_IN: Duration = Duration::from_secs(60);

/// Whether an answer begins with a refusal of Redis, or with error 1290 of MariaDB or MySQL.
pub(super) fn is_refusal(answer: &[u8]) -> bool {
    answer.starts_with(b"-READONLY ")
        || answer.starts_with(b"-NOREPLICAS ")
        || answer.get(3..13) == Some(b"\x01\xff\x0a\x05#HY000")
}

/// When the proxy last began to delay refusals, and in which epoch. All connections of a proxy
/// share this value.
#[derive(Default)]
pub(super) struct RefusalDelay(Mutex<Option<(Epoch, Instant)>>);

impl RefusalDelay {
    /// The time until which the proxy holds a refusal that arrives now. None if the refusal passes
    /// at once.
    pub(super) fn until(&self, epoch: Epoch, now: Instant) -> Option<Instant> {
        let mut latest = self.0.lock();
        latest.take_if(|(of, began)| *of != epoch || now >= *began + ONCE_IN);
        let (_, began) = *latest.get_or_insert((epoch, now));
        Some(began + DELAYED_FOR).filter(|until| now < *until)
    }
}
