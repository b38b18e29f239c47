//! The answer to `GET /metrics`. A test compares the metrics with `docs/reference/metrics.md`.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::metrics::{counter::ConstCounter, gauge::ConstGauge};
use prometheus_client::registry::{Metric, Registry};
use tenure_core::failover::agent::WriteRight;
use tenure_core::values::ServiceName;

use super::CheckContext;
use crate::proxy::ProxyReport;
use tenure_client::clock;
use tenure_client::runner::{FENCE_CAUSES, RunnerState};

pub(super) use prometheus_text::CONTENT_TYPE;

/// The name of a metric, and its help.
type Name = (&'static str, &'static str);
type Series = (Vec<(&'static str, String)>, Box<dyn Metric>);

const BUILD: Name = (
    "agent_build_info",
    "Always 1; the labels have the program's version and the node's name.",
);
const JOINED: Name = ("agent_joined", "1 once the node has joined the cluster.");
const CONNECTED: Name = (
    "agent_server_connected",
    "1 while the agent has a session with the server at this address.",
);
const LEASE: Name = (
    "agent_lease_remaining_seconds",
    "How much longer the instance may take writes; 0 if it may not.",
);
const PLEDGED: Name = (
    "agent_pledged",
    "1 while the primary takes writes only on the pledges of its replicas.",
);
const FENCES: Name = (
    "agent_fences_total",
    "Fences started, by reason (switchover, lease_expired, deposed or not_primary).",
);
const PROBE: Name = (
    "agent_probe_duration_seconds",
    "Histogram of the agent's test writes to a primary.",
);
const OPEN: Name = (
    "proxy_connections",
    "Open connections of a proxy, including those that wait for an instance.",
);
const ACCEPTED: Name = (
    "proxy_accepted_total",
    "Connections that the proxy accepted.",
);
const REFUSED: Name = (
    "proxy_refused_total",
    "Connections that were refused because the proxy had reached connections_max.",
);
const MOVED: Name = (
    "proxy_moved_total",
    "Connections that the proxy kept open while it replaced the one to their instance.",
);
const CUT: Name = (
    "proxy_cut_total",
    "Connections that were reset because their instance lost its role or its health.",
);
const TIMED_OUT: Name = (
    "proxy_timed_out_total",
    "Connections that timed out waiting for an instance.",
);
const UNCONFIRMED: Name = (
    "proxy_unconfirmed_total",
    "Connections that were reset because the replicas did not acknowledge a write in time.",
);
const WAITS: Name = (
    "proxy_wait_seconds",
    "Histogram of how long connections waited for an instance.",
);

/// The samples of one scrape.
#[derive(Debug, Default)]
struct Page(BTreeMap<Name, Vec<Series>>);

/// A scrape of thousands of services could delay a fence, because the agent has one thread. So the
/// scrape yields after each service, and another thread formats the text.
pub(super) async fn scrape(context: &CheckContext) -> Option<String> {
    let (mut page, joined) = (Page::default(), context.joined.get());
    let version = env!("CARGO_PKG_VERSION");
    page.put(
        BUILD,
        &[("version", &version), ("node", &context.node)],
        flag(true),
    );
    page.put(JOINED, &[], flag(joined.is_some()));
    context
        .proxies
        .borrow()
        .iter()
        .for_each(|report| page.put_proxy(report));
    if let Some(joined) = joined {
        for session in joined.session_states.now() {
            page.put(
                CONNECTED,
                &[("server", &session.api)],
                flag(session.server.is_some()),
            );
        }
        let services: Vec<ServiceName> = joined.shared.lock().seen.keys().cloned().collect();
        for service in &services {
            page.put_service(&joined.shared.lock(), service);
            if let Some(times) = joined.probes.get(service) {
                page.put(PROBE, &[("service", service)], times.clone());
            }
            tokio::task::yield_now().await;
        }
    }
    let text = tokio::task::spawn_blocking(|| {
        let (mut registry, mut text) = (Registry::with_prefix("tenure"), String::new());
        registry.register_collector(Box::new(page));
        prometheus_text::encode(&mut text, &registry).map(|()| text)
    });
    text.await.ok()?.ok()
}

fn flag(holds: bool) -> ConstGauge {
    ConstGauge::new(holds.into())
}

impl Page {
    fn put(&mut self, name: Name, labels: &[(&'static str, &dyn Display)], sample: impl Metric) {
        let labels = labels.iter().map(|(key, value)| (*key, value.to_string()));
        let series = self.0.entry(name).or_default();
        series.push((labels.collect(), Box::new(sample)));
    }

    fn put_proxy(&mut self, proxy: &ProxyReport) {
        let of: [(_, &dyn Display); 2] = [("service", &proxy.service), ("listen", &proxy.listen)];
        let proxy = &proxy.counters;
        self.put(OPEN, &of, ConstGauge::new(proxy.connections));
        self.put(WAITS, &of, proxy.waits.clone());
        for (name, count) in [
            (ACCEPTED, proxy.accepted),
            (REFUSED, proxy.refused),
            (MOVED, proxy.moved),
            (CUT, proxy.cut),
            (TIMED_OUT, proxy.timed_out),
            (UNCONFIRMED, proxy.unconfirmed),
        ] {
            self.put(name, &of, ConstCounter::new(count));
        }
    }

    fn put_service(&mut self, inner: &RunnerState, service: &ServiceName) {
        let (left, pledged) = match inner.machine.standing(service, clock::now()) {
            WriteRight::Leased(left) => (left.0, false),
            WriteRight::Pledged(left) => (left.0, true),
            WriteRight::Expired | WriteRight::Deposed | WriteRight::Idle => (0, false),
        };
        let of = ("service", service as &dyn Display);
        self.put(LEASE, &[of], ConstGauge::new(left as f64 / 1_000.0));
        self.put(PLEDGED, &[of], flag(pledged));
        for cause in FENCE_CAUSES {
            let count = *inner.fences.get(&(service.clone(), cause)).unwrap_or(&0);
            self.put(FENCES, &[of, ("cause", &cause)], ConstCounter::new(count));
        }
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for ((name, help), series) in &self.0 {
            let (name, kind) = (name.trim_end_matches("_total"), series[0].1.metric_type());
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (labels, sample) in series {
                sample.encode(family.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}
