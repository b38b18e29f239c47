//! Holds a proxy's connections back while the primary's agent prepares a switchover.
//! `driver/clients/drain.rs` has the agent's half.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};

use parking_lot::Mutex;
use tenure_client::pledge::{GateOrder, GateReport};
use tenure_core::values::Endpoint;
use tokio::time::Instant;

use super::passage::{Listed, Passage};

/// The gate of one proxy.
#[derive(Default)]
pub(super) struct Gate {
    /// None for a proxy that takes no part, because it does not lead to the primary.
    id: Option<u64>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The latest report for each instance to which the gate is closed.
    closed: BTreeMap<Endpoint, GateReport>,
    connections: BTreeMap<u64, Arc<Connection>>,
    entered: u64,
}

struct Connection {
    target: Endpoint,
    /// The port by which the database knows it.
    port: u16,
    /// With the task of a request that is held back.
    state: Mutex<(Passage, Option<Waker>)>,
}

/// One connection's place at the gate.
pub(super) struct Pass {
    gate: Arc<Gate>,
    number: u64,
    connection: Arc<Connection>,
}

impl Gate {
    pub(super) fn new(id: Option<u64>) -> Self {
        Self {
            id,
            inner: Mutex::default(),
        }
    }

    pub(super) fn is_closed(&self, target: &Endpoint) -> bool {
        self.inner.lock().closed.contains_key(target)
    }

    /// None while the gate is closed.
    pub(super) fn enter(self: &Arc<Self>, target: &Endpoint, port: u16) -> Option<Pass> {
        let mut inner = self.inner.lock();
        if inner.closed.contains_key(target) {
            return None;
        }
        let connection = Arc::new(Connection {
            target: target.clone(),
            port,
            state: Mutex::new((Passage::new(Instant::now()), None)),
        });
        inner.entered += 1;
        let number = inner.entered;
        inner.connections.insert(number, connection.clone());
        Some(Pass {
            gate: self.clone(),
            number,
            connection,
        })
    }

    /// What the agent of this instance is to hear.
    pub(super) fn report(&self, target: &Endpoint) -> Option<GateReport> {
        let open = GateReport {
            proxy: self.id?,
            ..GateReport::default()
        };
        Some(
            self.inner
                .lock()
                .closed
                .get(target)
                .copied()
                .unwrap_or(open),
        )
    }

    /// Takes in that agent's answer. Without an order the gate opens, so that no client waits for
    /// an agent that has died.
    pub(super) fn obey(&self, target: &Endpoint, order: Option<&GateOrder>) {
        let mut inner = self.inner.lock();
        let obeyed = inner.closed.get(target).map(|report| report.round);
        if order.map(|order| order.round) == obeyed {
            return;
        }
        let (now, mut is_quiet) = (Instant::now(), true);
        for connection in inner
            .connections
            .values()
            .filter(|one| one.target == *target)
        {
            let (passage, waker) = &mut *connection.state.lock();
            match order {
                Some(order) => {
                    is_quiet &= passage.obey(listed(order, connection.port), order.is_last, now)
                }
                None => passage.open(),
            }
            if let Some(waker) = waker.take_if(|_| passage.would_admit(now)) {
                waker.wake();
            }
        }
        match order.zip(self.id) {
            Some((&GateOrder { round, .. }, proxy)) => {
                let report = GateReport {
                    proxy,
                    round,
                    is_quiet,
                };
                inner.closed.insert(target.clone(), report)
            }
            None => inner.closed.remove(target),
        };
    }
}

fn listed(order: &GateOrder, port: u16) -> Listed {
    if !order.is_current {
        Listed::Unknown
    } else if order.waiting.contains(&port) {
        // Two proxies may use the same port. A request too many does less harm than one too few.
        Listed::Waiting
    } else if order.running.contains(&port) {
        Listed::Running
    } else {
        Listed::Idle
    }
}

impl Pass {
    /// Whether requests may go to the instance now. If not, the task is woken once they may.
    pub(super) fn admits(&self, context: &Context<'_>) -> bool {
        let (passage, waker) = &mut *self.connection.state.lock();
        let admits = passage.admit(Instant::now());
        *waker = (!admits).then(|| context.waker().clone());
        admits
    }

    /// Notes that the instance has sent something.
    pub(super) fn replied(&self) {
        self.connection.state.lock().0.replied();
    }

    /// Notes that the client has all that the instance has sent.
    pub(super) fn delivered(&self) {
        self.connection.state.lock().0.delivered(Instant::now);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.gate.inner.lock().connections.remove(&self.number);
    }
}
