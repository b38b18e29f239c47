//! Decides when the agent of a former primary disconnects its clients.
//!
//! Some clients ask for the primary only when they connect, so their writes would be refused for
//! ever. The fence leaves their connections open, because they would reconnect before a new primary
//! exists. And a client that has cached the address comes back at once.
//!
//! # Invariants
//!
//! 1. Clients are disconnected only at a former primary whose successor is known, and never after
//!    the instance was promoted again.
//! 2. They are disconnected at once, and again when cached addresses have expired.
//! 3. If the store counts the writes that it refuses, they are also disconnected whenever that
//!    count has changed, for one minute. The count is read at most once a second.
//! 4. A disconnection stays due until it has succeeded.

use tenure_core::values::{Epoch, Millis, Moment};

/// How long a client's pool may still reconnect by a cached address. Java caches one for 30 s.
const CACHES_LAST: Millis = Millis(35_000);
const WATCHED_FOR: Millis = Millis(60_000);
const COUNT_EVERY: Millis = Millis(1_000);

/// What the driver must do about the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldClientsAction {
    /// Nothing.
    Leave,
    /// Read how many writes the store has refused, and pass that to [`OldClients::counted`].
    CountRefusals,
    /// Disconnect all clients, and then call [`OldClients::disconnected`].
    Disconnect,
}

/// The clients of an instance that may be a former primary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OldClients(Option<Watch>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Watch {
    successor: Epoch,
    since: Moment,
    /// When the clients must be disconnected next.
    due: Option<Moment>,
    /// None before the first disconnection, and if the store has no such count.
    refusals: Option<Refusals>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Refusals {
    count: u64,
    read_at: Moment,
}

impl OldClients {
    /// Notes that the instance was primary, and is told to follow the primary of this epoch.
    /// Repeating that changes nothing.
    pub fn replaced_in(&mut self, successor: Epoch, now: Moment) {
        self.0.take_if(|watch| watch.successor != successor);
        self.0.get_or_insert(Watch {
            successor,
            since: now,
            due: Some(now),
            refusals: None,
        });
    }

    /// Notes that the instance is primary, so that its clients are in the right place.
    pub fn promoted(&mut self) {
        self.0 = None;
    }

    /// What the driver must do at this moment.
    #[must_use]
    pub fn next(&self, now: Moment) -> OldClientsAction {
        let Some(watch) = &self.0 else {
            return OldClientsAction::Leave;
        };
        let is_stale = |refusals: Refusals| now.since(refusals.read_at) >= COUNT_EVERY;
        if watch.due.is_some_and(|due| now >= due) {
            OldClientsAction::Disconnect
        } else if watch.refusals.is_some_and(is_stale) && now.since(watch.since) < WATCHED_FOR {
            OldClientsAction::CountRefusals
        } else {
            OldClientsAction::Leave
        }
    }

    /// Takes the store's count of the writes that it has refused.
    pub fn counted(&mut self, count: u64, now: Moment) {
        if let Some(watch) = &mut self.0
            && let Some(refusals) = &mut watch.refusals
        {
            refusals.read_at = now;
            if refusals.count != count {
                watch.due = Some(now);
            }
        }
    }

    /// Notes that the clients were disconnected. `refusals` is the store's count right after that,
    /// or None if the store has no such count.
    pub fn disconnected(&mut self, refusals: Option<u64>, now: Moment) {
        if let Some(watch) = &mut self.0 {
            watch.due = Some(watch.since.after(CACHES_LAST)).filter(|expiry| now < *expiry);
            watch.refusals = refusals.map(|count| Refusals {
                count,
                read_at: now,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Moment {
        Moment(0).after(Millis(second * 1_000))
    }

    /// The seconds of two minutes in which the clients are disconnected. The store refuses a write
    /// in each of the given seconds, if it counts those.
    fn disconnections(refused_at: Option<&[u64]>) -> Vec<u64> {
        let mut clients = OldClients::default();
        let mut seconds = Vec::new();
        for second in 0..120 {
            let now = at(second);
            let count = refused_at.map(|all| all.partition_point(|at| *at <= second) as u64);
            clients.replaced_in(Epoch(2), now);
            if clients.next(now) == OldClientsAction::CountRefusals {
                clients.counted(count.unwrap(), now);
            }
            if clients.next(now) == OldClientsAction::Disconnect {
                clients.disconnected(count, now);
                seconds.push(second);
            }
            assert_eq!(clients.next(now), OldClientsAction::Leave, "{second}");
        }
        seconds
    }

    #[test]
    fn an_idle_client_with_a_cached_address_is_disconnected_from_every_store() {
        assert_eq!(disconnections(None), [0, 35]);
        assert_eq!(disconnections(Some(&[])), [0, 35]);
    }

    #[test]
    fn refused_writes_disconnect_the_clients_for_one_minute() {
        assert_eq!(disconnections(Some(&[3, 59, 60])), [0, 3, 35, 59]);
    }

    #[test]
    fn a_disconnection_is_due_until_it_succeeds_or_the_instance_is_promoted() {
        let mut clients = OldClients::default();
        assert_eq!(clients.next(at(0)), OldClientsAction::Leave);
        clients.replaced_in(Epoch(2), at(0));
        assert_eq!(clients.next(at(500)), OldClientsAction::Disconnect);
        clients.disconnected(None, at(500));
        assert_eq!(clients.next(at(501)), OldClientsAction::Leave);
        clients.replaced_in(Epoch(3), at(502));
        assert_eq!(clients.next(at(502)), OldClientsAction::Disconnect);
        clients.promoted();
        assert_eq!(clients.next(at(540)), OldClientsAction::Leave);
    }
}
