//! What the proxy process tells the agent, which passes it on in heartbeats, `/status` and
//! `/metrics`.
//!
//! The two processes may be of different versions, because an upgrade leaves the proxy process
//! running.

use std::path::PathBuf;
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use serde::{Deserialize, Serialize};
use tenure_core::{Endpoint, InstanceRole, Millis, Note, ProxyStatus, ServiceName, buckets};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::ProxyRequest;
use crate::config::ProxyConfig;

/// How long a proxy must fail before that is reported. Clients wait through a shorter failure.
pub(super) const REPORTED_AFTER: Duration = Duration::from_millis(1_500);
const ASK_EVERY: Duration = Duration::from_millis(250);

/// The state of one proxy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ProxyReport {
    /// The address or the path at which it listens.
    pub listen: String,
    /// The service to which it leads.
    pub service: ServiceName,
    pub(crate) role: InstanceRole,
    #[serde(flatten)]
    pub(crate) counters: Counters,
    /// The age of its latest successful test.
    pub(crate) confirmed_ms: Option<Millis>,
    pub(crate) error: Option<String>,
    pub(crate) unreachable: Vec<Endpoint>,
}

/// The counters of one proxy since it started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Counters {
    /// The open connections, including those that wait.
    pub(crate) connections: u64,
    pub(crate) accepted: u64,
    /// Connections beyond `connections_max`.
    pub(crate) refused: u64,
    /// Connections that were reset because their instance lost its role or its health.
    pub(crate) cut: u64,
    /// Connections that were kept while the one to their instance was replaced.
    pub(crate) moved: u64,
    pub(crate) waits: Waits,
    /// Connections that timed out while they waited for an instance.
    pub(crate) timed_out: u64,
    /// Connections that were reset because no barrier covered an answer.
    pub(crate) unconfirmed: u64,
}

/// A histogram of how long connections had to wait for an instance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Waits {
    seconds: f64,
    /// Each upper bound in seconds, with the number of waits between it and the bound before.
    buckets: Vec<(f64, u64)>,
}

impl Default for Waits {
    fn default() -> Self {
        let bounds = buckets::outage()
            .map(|bound| bound.as_secs_f64())
            .chain([f64::MAX]);
        Self {
            seconds: 0.0,
            buckets: bounds.map(|bound| (bound, 0)).collect(),
        }
    }
}

impl Waits {
    pub(super) fn observe(&mut self, wait: Duration) {
        self.seconds += wait.as_secs_f64();
        if let Some((_, count)) = self
            .buckets
            .iter_mut()
            .find(|bucket| wait.as_secs_f64() <= bucket.0)
        {
            *count += 1;
        }
    }
}

impl EncodeMetric for Waits {
    fn encode(&self, mut encoder: MetricEncoder) -> std::fmt::Result {
        let count = self.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(self.seconds, count, &self.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

impl ProxyReport {
    pub(crate) fn new(config: &ProxyConfig) -> Self {
        Self {
            listen: config.listen.clone(),
            service: config.service.clone(),
            role: config.role,
            counters: Counters::default(),
            confirmed_ms: None,
            error: None,
            unreachable: Vec::new(),
        }
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.counters.connections
    }

    pub(crate) fn status(&self) -> ProxyStatus {
        ProxyStatus {
            service: self.service.clone(),
            role: self.role,
            listen: Note::truncated(&self.listen),
            confirmed: self.confirmed_ms,
            error: self.error.as_deref().map(Note::truncated),
            unreachable: self.unreachable.clone(),
        }
    }
}

/// Has the proxy process read the agent's file again, and then publishes a report for each of the
/// `configured` proxies.
pub(crate) async fn follow_reports(
    state_dir: PathBuf,
    configured: Vec<ProxyConfig>,
    publish: watch::Sender<Vec<ProxyReport>>,
) {
    let _reads_it_when_it_starts = ProxyRequest::Reload.send(&state_dir).await;
    let mut complete_at = Instant::now();
    while !configured.is_empty() {
        let (running, why) = match ProxyRequest::Report.send(&state_dir).await {
            Ok(running) => (
                running,
                "the proxy process has not started it. See the log of tenure-proxy".to_owned(),
            ),
            Err(why) => (
                Vec::new(),
                format!(
                    "the proxy process does not respond ({why}). Start the unit tenure-proxy, or see its log"
                ),
            ),
        };
        let find = |config: &ProxyConfig| {
            running
                .iter()
                .find(|report| report.listen == config.listen && report.service == config.service)
        };
        if configured.iter().all(|config| find(config).is_some()) {
            complete_at = Instant::now();
        }
        let missing = |config| ProxyReport {
            error: (complete_at.elapsed() >= REPORTED_AFTER).then(|| why.clone()),
            ..ProxyReport::new(config)
        };
        let reports = configured
            .iter()
            .map(|config| find(config).cloned().unwrap_or_else(|| missing(config)));
        publish.send_replace(reports.collect());
        sleep(ASK_EVERY).await;
    }
}
