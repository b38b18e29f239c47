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
use tenure_client::Client;
use tenure_core::failover::ProxyStatus;
use tenure_core::records::InstanceRole;
use tenure_core::values::{Endpoint, Millis, Note, ServiceName, buckets};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::ProxyRequest;
use crate::config::ProxyConfig;

/// How long a proxy must fail before that is reported. Clients wait through a shorter failure.
pub(super) const REPORTED_AFTER: Duration = Duration::from_millis(1_500);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long after its agent a proxy may find the servers again.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(3);
/// Each key is an entry in the log, and may not be what a proxy lacks.
const NEW_KEY_EVERY: Duration = Duration::from_secs(10);
/// The proxy process is not trusted, and the servers end a session whose heartbeat is too large.
const UNREACHABLE_MAX: usize = 16;
/// The version of this program.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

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
    /// Whether its process has a credentials file.
    #[serde(default)]
    pub(crate) has_key: bool,
    /// Whether it has had no news from the servers for some seconds.
    #[serde(default)]
    pub(crate) is_cut_off: bool,
    /// The version of its process. None in a report that the agent has made up for it.
    #[serde(default = "last_unstated_version")]
    pub(crate) version: Option<String>,
}

/// The only version that runs beside this one, and does not state its own.
fn last_unstated_version() -> Option<String> {
    Some("0.3.0".to_owned())
}

/// After a rollback the proxies may be newer than their agent, which does no harm.
fn is_older(version: &str, than: &str) -> bool {
    let [version, than] = [version, than].map(semver::Version::parse);
    matches!((version, than), (Ok(version), Ok(than)) if version < than)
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
            has_key: false,
            is_cut_off: false,
            version: None,
        }
    }

    /// The agent passes on no report of a proxy that its own file does not describe.
    fn is_of(&self, config: &ProxyConfig) -> bool {
        self.listen == config.listen && self.service == config.service && self.role == config.role
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.counters.connections
    }

    pub(crate) fn status(&self) -> ProxyStatus {
        let version = self.version.as_deref();
        ProxyStatus {
            service: self.service.clone(),
            role: self.role,
            listen: Note::truncated(&self.listen),
            confirmed: self.confirmed_ms,
            error: self.error.as_deref().map(Note::truncated),
            unreachable: Vec::from_iter(self.unreachable.iter().take(UNREACHABLE_MAX).cloned()),
            is_cut_off: self.is_cut_off,
            version: version.map(Note::truncated),
            is_outdated: version.is_some_and(|version| is_older(version, VERSION)),
        }
    }
}

/// What the agent does for a proxy process that does not reach the servers.
struct Guide {
    proxy_dir: PathBuf,
    client: Client,
    /// Since when the agent has heard a leader, while a proxy was cut off.
    cut_off_since: Option<Instant>,
    key_given_at: Option<Instant>,
}

impl Guide {
    /// Gives the process the agent's servers, and a new key if that is not enough. Returns whether
    /// the servers are not to blame for a proxy that is cut off.
    async fn help(&mut self, running: &[ProxyReport]) -> bool {
        let cut_off = running.iter().find(|report| report.is_cut_off);
        let Some(report) = cut_off.filter(|_| self.client.hears_leader()) else {
            self.cut_off_since = None;
            return false;
        };
        let servers = self
            .client
            .servers()
            .into_iter()
            .filter_map(|server| Endpoint::new(&server.api).ok());
        let _asked_again = ProxyRequest::Servers(servers.collect())
            .send(&self.proxy_dir)
            .await;
        let has_lasted =
            self.cut_off_since.get_or_insert(Instant::now()).elapsed() >= FOLLOWS_WITHIN;
        let is_due = self
            .key_given_at
            .is_none_or(|at| at.elapsed() >= NEW_KEY_EVERY);
        if self.client.credentials().is_some() && is_due && (has_lasted || !report.has_key) {
            self.give_key().await;
        }
        has_lasted
    }

    async fn give_key(&mut self) {
        match self.client.access().key_for_proxies().await {
            Ok(text) => {
                self.key_given_at = Some(Instant::now());
                let _reported_as_cut_off = ProxyRequest::Key(text).send(&self.proxy_dir).await;
            }
            Err(why) => {
                if !why.is_retryable() && !why.may_have_happened() {
                    self.key_given_at = Some(Instant::now());
                }
                tracing::warn!(%why, "cannot get a key for the proxies; the agent keeps trying");
            }
        }
    }
}

/// Has the proxy process read the agent's file again, and then publishes a report for each of the
/// `configured` proxies.
pub(crate) async fn follow_reports(
    proxy_dir: PathBuf,
    client: Client,
    configured: Vec<ProxyConfig>,
    publish: watch::Sender<Vec<ProxyReport>>,
) {
    let _reads_it_when_it_starts = ProxyRequest::Reload.send(&proxy_dir).await;
    let mut complete_at = Instant::now();
    let mut guide = Guide {
        proxy_dir: proxy_dir.clone(),
        client,
        cut_off_since: None,
        key_given_at: None,
    };
    while !configured.is_empty() {
        let (mut running, why) = match ProxyRequest::Report.send(&proxy_dir).await {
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
        if !guide.help(&running).await {
            running
                .iter_mut()
                .for_each(|report| report.is_cut_off = false);
        }
        let find = |config: &ProxyConfig| running.iter().find(|report| report.is_of(config));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_report_of_the_proxy_process_makes_a_heartbeat_invalid() {
        let long = "x".repeat(100_000);
        let report = ProxyReport {
            listen: long.clone(),
            error: Some(long.clone()),
            version: Some(long),
            unreachable: vec![Endpoint::new("10.0.0.1:6379").expect("an address"); 5_000],
            service: ServiceName::new("cache").expect("a name"),
            role: InstanceRole::Primary,
            counters: Counters::default(),
            confirmed_ms: None,
            has_key: true,
            is_cut_off: false,
        };
        let sent = tenure_proto::v1::ProxyStatus::from(&report.status());
        ProxyStatus::try_from(sent).expect("accepted by a server");
    }

    #[test]
    fn a_proxy_is_outdated_if_it_is_older_than_its_agent_or_states_no_version() {
        let status = |more: &str| {
            let text = format!(
                r#"{{"listen":"a:1","service":"db","role":"primary","confirmed_ms":1,"error":null,"unreachable":[]{more}}}"#
            );
            let report: ProxyReport = serde_json::from_str(&text).expect("a report");
            let status = report.status();
            (status.version.map(String::from), status.is_outdated)
        };
        assert_eq!(status(""), (Some("0.3.0".to_owned()), true));
        assert_eq!(status(r#","version":null"#), (None, false));
        for (version, is_outdated) in [("0.3.1", true), (VERSION, false), ("100.0.0", false)] {
            let stated = status(&format!(r#","version":"{version}""#));
            assert_eq!(stated, (Some(version.to_owned()), is_outdated));
        }
    }
}
