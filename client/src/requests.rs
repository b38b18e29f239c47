//! Request ids. They let the servers recognize a retry, so that each request takes effect once.
//!
//! A client registers before its first write, and numbers its requests. The servers keep the
//! answers to a window of requests. A new request waits until it fits into the window. So the
//! answer to a request is kept as long as the client may retry it.

use parking_lot::Mutex;
use std::sync::Arc;
use tenure_core::state::RequestId;
use tenure_core::values::ClientId;
use tenure_core::values::limits::CLIENT_WINDOW_MAX;
use tokio::sync::Semaphore;

const WORDS: usize = CLIENT_WINDOW_MAX.div_ceil(64);

/// The current registration, if there is one.
#[derive(Default)]
pub(crate) struct Requests {
    present: Mutex<Option<Arc<Registration>>>,
    /// Locked during a registration. Several first writes at the same time would otherwise register
    /// several times.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

/// One registration of this client at the cluster.
pub(crate) struct Registration {
    client: ClientId,
    /// The free places in the window.
    places: Semaphore,
    window: Mutex<Window>,
}

/// The open requests: all from `lowest` up to, but not including, `next`, except those marked in
/// `settled`.
struct Window {
    lowest: u64,
    next: u64,
    settled: [u64; WORDS],
}

/// An open request. Dropping the ticket means that the client never resends the request.
pub(crate) struct Ticket {
    registration: Arc<Registration>,
    sequence: u64,
}

impl Requests {
    pub(crate) fn present(&self) -> Option<Arc<Registration>> {
        self.present.lock().clone()
    }

    pub(crate) fn registered(&self, client: ClientId) -> Arc<Registration> {
        let registration = Arc::new(Registration {
            client,
            places: Semaphore::new(CLIENT_WINDOW_MAX),
            window: Mutex::new(Window {
                lowest: 1,
                next: 1,
                settled: [0; WORDS],
            }),
        });
        *self.present.lock() = Some(registration.clone());
        registration
    }

    /// Forgets a registration that the cluster has dropped. The next request registers again.
    pub(crate) fn forget(&self, client: ClientId) {
        let mut present = self.present.lock();
        if present.as_ref().is_some_and(|now| now.client == client) {
            *present = None;
        }
    }

    /// Removes and returns the registration. The next request registers again.
    pub(crate) fn take(&self) -> Option<ClientId> {
        self.present.lock().take().map(|now| now.client)
    }
}

impl Registration {
    /// Waits for a place in the window, and numbers the next request.
    pub(crate) async fn begin(self: Arc<Self>) -> Ticket {
        let place = self.places.acquire().await;
        place.expect("the semaphore is never closed").forget();
        let mut window = self.window.lock();
        let sequence = window.next;
        window.next += 1;
        drop(window);
        Ticket {
            registration: self,
            sequence,
        }
    }
}

impl Ticket {
    /// The request id for the next attempt. The id also names the lowest open request, which may
    /// have grown since the last attempt. The servers drop their answers to all lower requests.
    pub(crate) fn id(&self) -> RequestId {
        RequestId {
            client: self.registration.client,
            sequence: self.sequence,
            first_incomplete: self.registration.window.lock().lowest,
        }
    }

    /// The id of the registration.
    pub(crate) fn client(&self) -> ClientId {
        self.registration.client
    }
}

impl Window {
    fn place(sequence: u64) -> (usize, u64) {
        let window = u64::try_from(CLIENT_WINDOW_MAX).unwrap_or(u64::MAX);
        let at = usize::try_from(sequence % window).unwrap_or(0);
        (at / 64, 1 << (at % 64))
    }

    /// Marks a request as settled. Returns the number of freed places.
    fn settle(&mut self, sequence: u64) -> usize {
        let (word, bit) = Self::place(sequence);
        self.settled[word] |= bit;
        let mut freed = 0;
        loop {
            let (word, bit) = Self::place(self.lowest);
            if self.lowest >= self.next || self.settled[word] & bit == 0 {
                return freed;
            }
            self.settled[word] &= !bit;
            self.lowest += 1;
            freed += 1;
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let freed = self.registration.window.lock().settle(self.sequence);
        self.registration.places.add_permits(freed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn begin(registration: &Arc<Registration>) -> Option<Ticket> {
        registration.clone().begin().now_or_never()
    }

    #[test]
    fn the_window_moves_with_the_oldest_request() {
        let requests = Requests::default();
        let registration = requests.registered(ClientId(9));
        let oldest = begin(&registration).unwrap();
        assert_eq!((oldest.id().sequence, oldest.id().first_incomplete), (1, 1));
        for sequence in 2..=512 {
            let ticket = begin(&registration).unwrap();
            assert_eq!(
                (ticket.id().sequence, ticket.id().first_incomplete),
                (sequence, 1)
            );
        }
        assert!(begin(&registration).is_none(), "the window is full");
        drop(oldest);
        let ticket = begin(&registration).unwrap();
        assert_eq!(
            (ticket.id().sequence, ticket.id().first_incomplete),
            (513, 513)
        );
        assert_eq!(ticket.id().sequence, 513);
        let held: Vec<_> = (0..511).map(|_| begin(&registration).unwrap()).collect();
        assert_eq!(held[510].id().first_incomplete, 513);
        assert!(begin(&registration).is_none());
    }

    #[test]
    fn no_request_is_further_ahead_than_the_window() {
        let requests = Requests::default();
        let registration = requests.registered(ClientId(9));
        let mut under_way = Vec::new();
        for round in 0..5_000_u64 {
            match begin(&registration) {
                Some(ticket) => {
                    let ahead = ticket.id().sequence - ticket.id().first_incomplete;
                    assert!(ahead < 512, "{ahead} ahead");
                    under_way.push(ticket);
                }
                None => drop(under_way.remove(0)),
            }
            if round % 3 == 0 && under_way.len() > 7 {
                let at = usize::try_from(round * 7_919).unwrap() % under_way.len();
                drop(under_way.swap_remove(at));
            }
        }
    }

    #[test]
    fn only_the_forgotten_registration_is_forgotten() {
        let requests = Requests::default();
        requests.registered(ClientId(1));
        requests.registered(ClientId(2));
        requests.forget(ClientId(1));
        assert!(requests.present().is_some());
        requests.forget(ClientId(2));
        assert!(requests.present().is_none());
    }
}
