//! Keeps the two watches of a pair at different servers.

use crate::{
    servers::{Server, is_same},
    shared::Shared,
};
use parking_lot::Mutex;
use std::sync::Arc;

/// The place of a watch in a pair. The two watches use different servers if possible.
#[derive(Clone)]
pub(super) struct PairSlot {
    servers: Arc<Mutex<[Option<Arc<Server>>; 2]>>,
    own: usize,
}

impl PairSlot {
    pub(super) fn two() -> (Self, Self) {
        let servers = Arc::new(Mutex::new([None, None]));
        let slot = |own| Self {
            servers: servers.clone(),
            own,
        };
        (slot(0), slot(1))
    }

    /// Chooses the next server for this watch.
    pub(super) fn choose(
        &self,
        shared: &Shared,
        turn: usize,
        last: Option<&Arc<Server>>,
    ) -> Arc<Server> {
        let mut servers = self.servers.lock();
        let other = servers[1 - self.own].clone();
        let server = shared.servers.next_beside(turn, last, other.as_ref());
        servers[self.own] = Some(server.clone());
        server
    }

    /// Whether both watches use the same server.
    pub(super) fn is_crowded(&self) -> bool {
        let servers = self.servers.lock();
        match &servers[self.own] {
            Some(own) => is_same(servers[1 - self.own].as_ref(), own),
            None => false,
        }
    }
}
