//! Gives the proxies their orders in a switchover, and collects their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tenure_client::pledge::{GateOrder, GateReport, HELD_FOR};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A proxy that has asked nothing for this long is not waited for.
const PROXY_GONE_AFTER: Duration = HELD_FOR.saturating_mul(2);
/// The proxy process is not trusted, and must not fill the agent's memory.
const PROXIES_MAX: usize = 10_000;

/// All clones keep the same gates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gatekeeper(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    closure: watch::Sender<Closure>,
    /// The latest report of each proxy, and when it came.
    reports: watch::Sender<BTreeMap<u64, (GateReport, Instant)>>,
}

#[derive(Debug, Default)]
struct Closure {
    /// The latest order. It outlasts its switchover, so that no round gets a number twice.
    order: GateOrder,
    /// The proxies whose latest reports came before the sessions were listed for that order.
    current: BTreeSet<u64>,
    /// When the gates open by themselves. None while they are open.
    until: Option<Instant>,
}

impl Closure {
    fn is_closed(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    fn round(&self) -> u64 {
        match self.is_closed() {
            true => self.order.round,
            false => 0,
        }
    }
}

/// What the proxies have reported.
pub(super) struct Standing {
    /// Those that have obeyed the latest order.
    pub(super) current: BTreeSet<u64>,
    /// Whether all have, and are quiet.
    pub(super) is_quiet: bool,
}

impl Gatekeeper {
    /// Notes a proxy's report, and waits until there is another order for it.
    pub(crate) async fn hear(&self, report: GateReport) {
        self.0.reports.send_modify(|all| {
            if !all.contains_key(&report.proxy) {
                all.retain(|_, (_, at)| at.elapsed() < PROXY_GONE_AFTER);
            }
            if all.len() < PROXIES_MAX || all.contains_key(&report.proxy) {
                all.insert(report.proxy, (report, Instant::now()));
            }
        });
        let mut closure = self.0.closure.subscribe();
        while closure.borrow_and_update().round() == report.round {
            let until = closure.borrow().until.filter(|_| report.round != 0);
            tokio::select! {
                _ = closure.changed() => {}
                Some(()) = async { sleep_until(until?).await; Some(()) } => {}
            }
        }
    }

    /// The order for a proxy. None while the gates are open.
    pub(crate) fn order_for(&self, proxy: u64) -> Option<GateOrder> {
        let closure = self.0.closure.borrow();
        closure.is_closed().then(|| GateOrder {
            is_current: closure.current.contains(&proxy),
            ..closure.order.clone()
        })
    }

    /// Gives the next order, whose round this chooses.
    pub(super) fn announce(&self, order: GateOrder, current: BTreeSet<u64>, until: Instant) {
        self.0.closure.send_modify(|closure| {
            let round = closure.order.round + 1;
            *closure = Closure {
                order: GateOrder { round, ..order },
                current,
                until: Some(until),
            };
        });
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.closure.borrow().is_closed()
    }

    /// Keeps closed gates so until then. False if they are open.
    pub(super) fn prolong(&self, until: Instant) -> bool {
        self.0.closure.send_if_modified(|closure| {
            let is_closed = closure.is_closed();
            closure.until = is_closed.then_some(until);
            is_closed
        })
    }

    pub(super) fn prolong_to_at_least(&self, until: Instant) {
        let present = self.0.closure.borrow().until;
        self.prolong(present.map_or(until, |present| present.max(until)));
    }

    pub(super) fn open(&self) {
        self.0
            .closure
            .send_if_modified(|closure| closure.until.take().is_some());
    }

    /// The proxies that have asked lately.
    pub(super) fn proxies(&self) -> BTreeSet<u64> {
        let reports = self.0.reports.borrow();
        let recent = reports
            .iter()
            .filter(|(_, (_, at))| at.elapsed() < PROXY_GONE_AFTER);
        recent.map(|(proxy, _)| *proxy).collect()
    }

    /// Waits `within` this time until each of these proxies has obeyed the latest order.
    pub(super) async fn standing(&self, proxies: &BTreeSet<u64>, within: Duration) -> Standing {
        let round = self.0.closure.borrow().order.round;
        let obeyed = |all: &BTreeMap<u64, (GateReport, Instant)>| {
            let reports = all.values().map(|(report, _)| *report);
            Vec::from_iter(reports.filter(|report| report.round == round))
        };
        let has_all = |obeyed: &[GateReport]| {
            proxies.is_subset(&obeyed.iter().map(|report| report.proxy).collect())
        };
        let mut reports = self.0.reports.subscribe();
        let waiting = reports.wait_for(|all| has_all(&obeyed(all)));
        drop(tokio::time::timeout(within, waiting).await);
        let obeyed = obeyed(&self.0.reports.borrow());
        Standing {
            current: obeyed.iter().map(|report| report.proxy).collect(),
            is_quiet: has_all(&obeyed) && obeyed.iter().all(|report| report.is_quiet),
        }
    }
}
