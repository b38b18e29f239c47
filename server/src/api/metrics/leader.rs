//! The metrics that only the leader's controller knows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::copies::OrderKind;
use tenure_core::failover::controller::Controller;
use tenure_core::failover::decision::{Blocker, Replica, ReplicaState};
use tenure_core::health::story::Story;
use tenure_core::health::{Finding, Problem, ServiceForecast, Severity};
use tenure_core::records::{ServiceKind, Subject};
use tenure_core::values::ServiceName;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::api::admin::HealthRounds;
use crate::consensus::Consensus;
use crate::control::{Control, ControlError};
use crate::meters::{Page, names};

/// Scrapes reuse the answers for this multiple of the time that they took. So frequent scrapes add
/// little work.
const REUSE_FACTOR: u32 = 20;
/// After this long, a scrape asks again in any case.
const REUSE_MAX: Duration = Duration::from_secs(5);
/// A busy controller must not fail the scrape. After this long, the scrape takes the previous
/// answers.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
/// No scrape takes older answers. Prometheus scrapes once a minute by default.
const AGE_MAX: Duration = Duration::from_secs(90);

const ORDERS: [(&str, OrderKind); 3] = [
    ("fetch", OrderKind::Fetch),
    ("drop", OrderKind::Drop),
    ("verify", OrderKind::Verify),
];

/// The controller's answers about all services.
struct Answers {
    page: Page,
    term: u64,
    began: Instant,
    took: Duration,
}

pub(super) struct View {
    asker: Asker,
    asking: Option<JoinHandle<Option<Answers>>>,
    latest: Option<Answers>,
}

#[derive(Clone)]
struct Asker {
    consensus: Consensus,
    control: Control,
    health_rounds: Arc<HealthRounds>,
}

impl View {
    pub(super) fn new(
        consensus: Consensus,
        control: Control,
        health_rounds: Arc<HealthRounds>,
    ) -> View {
        View {
            asker: Asker {
                consensus,
                control,
                health_rounds,
            },
            asking: None,
            latest: None,
        }
    }

    /// An empty page if this server does not lead, or if its controller does not answer.
    pub(super) async fn page(&mut self) -> Page {
        let Some(term) = self
            .asker
            .consensus
            .leader_status()
            .map(|status| status.term)
        else {
            return Page::default();
        };
        if self.asking.as_ref().is_some_and(JoinHandle::is_finished) {
            self.collect().await;
        }
        self.latest
            .take_if(|answers| answers.term != term || answers.began.elapsed() > AGE_MAX);
        let is_due = |answers: &Answers| {
            answers.began.elapsed() >= (answers.took * REUSE_FACTOR).min(REUSE_MAX)
        };
        if self.asking.is_none() && self.latest.as_ref().is_none_or(is_due) {
            self.asking = Some(tokio::spawn(self.asker.clone().answers(term)));
        }
        let _late = timeout(ANSWERED_WITHIN, self.collect()).await;
        let latest = self.latest.as_ref();
        latest
            .map(|answers| answers.page.clone())
            .unwrap_or_default()
    }

    async fn collect(&mut self) {
        if let Some(asking) = &mut self.asking {
            self.latest = asking.await.ok().flatten();
            self.asking = None;
        }
    }
}

impl Asker {
    async fn answers(self, term: u64) -> Option<Answers> {
        let began = Instant::now();
        // The health waits for servers that hang. So it comes first, and the rest is not older than
        // it must be.
        let stories = self.health_rounds.stories().await.ok()?;
        let asked = Instant::now();
        let (mut page, took) = (self.ask().await.ok()?, asked.elapsed());
        let services = self
            .consensus
            .reader()
            .read(|state| state.services().clone());
        write_causes(&mut page, &stories);
        let findings = stories
            .into_iter()
            .flat_map(|story| [story.cause].into_iter().chain(story.consequences));
        write_health(&mut page, services.keys(), &Vec::from_iter(findings));
        Some(Answers {
            page,
            term,
            began,
            took,
        })
    }

    async fn ask(&self) -> Result<Page, ControlError> {
        let mut page = Page::default();
        self.nodes(&mut page).await?;
        let services = self
            .consensus
            .reader()
            .read(|state| state.services().clone());
        let of_kind = |kind: ServiceKind| -> Vec<ServiceName> {
            let services = services.values().filter(|service| service.kind() == kind);
            services.map(|service| service.name.clone()).collect()
        };
        let primaries = of_kind(ServiceKind::Primary);
        let forecasts = self
            .control
            .query_each(&primaries, Controller::service_forecast)
            .await?;
        for (service, forecast) in primaries.iter().zip(forecasts) {
            if let Some(forecast) = forecast {
                write_forecast(&mut page, service, &forecast);
            }
        }
        for service in of_kind(ServiceKind::Copies) {
            let asked = service.clone();
            let counts = self.control.query(move |controller, _, _, _| {
                Some(ORDERS.map(|(name, kind)| (name, controller.copy_orders(&asked, kind))))
            });
            for (kind, count) in counts.await?.1 {
                page.put(names::ORDERS, &[&service, &kind], count);
            }
        }
        Ok(page)
    }

    async fn nodes(&self, page: &mut Page) -> Result<(), ControlError> {
        let (_, heard) = self.control.hearing().await?;
        let reader = self.consensus.reader();
        let (nodes, automation) =
            reader.read(|state| (state.nodes().clone(), **state.automation()));
        let longest = automation.slow_lease.max(automation.fast_lease);
        for hearing in heard {
            // The leader never declares a node lost while it is in maintenance. So a long silence
            // counts as down too.
            let down = hearing.lost || hearing.silent > longest;
            // A new leader knows nothing about a node before it has listened for a lease.
            if let Some(node) = nodes.get(&hearing.node).filter(|_| down || hearing.known) {
                page.put(names::NODE_UP, &[&node.name], !down);
            }
        }
        Ok(())
    }
}

fn write_causes(page: &mut Page, stories: &[Story]) {
    let mut counts = BTreeMap::<_, u64>::new();
    for Story {
        severity, cause, ..
    } in stories
    {
        let level = severity.to_string().to_lowercase();
        let node = cause
            .what
            .node()
            .map(ToString::to_string)
            .unwrap_or_default();
        *counts
            .entry((level, &cause.subject, node, cause.what.runbook()))
            .or_default() += 1;
    }
    for ((level, subject, node, code), count) in counts {
        page.put(names::CAUSES, &[&level, subject, &node, &code], count);
    }
}

fn write_health<'a>(
    page: &mut Page,
    services: impl Iterator<Item = &'a ServiceName>,
    findings: &[Finding],
) {
    page.put(names::STATUS, &[], Severity::worst(findings).code());
    let (mut worst, mut counts) = (BTreeMap::new(), BTreeMap::<_, u64>::new());
    for Finding {
        severity,
        subject,
        what,
    } in findings
    {
        let worst = worst.entry(subject).or_insert(*severity);
        *worst = (*severity).max(*worst);
        let code = what.runbook();
        *counts
            .entry((severity.to_string().to_lowercase(), subject, code))
            .or_default() += 1;
    }
    for ((severity, subject, code), count) in counts {
        page.put(names::FINDINGS, &[&severity, subject, &code], count);
    }
    let is_blind = findings
        .iter()
        .any(|finding| finding.what == Problem::Incomplete);
    let otherwise = if is_blind {
        Severity::Unknown
    } else {
        Severity::Ok
    };
    for service in services {
        let severity = worst
            .get(&Subject::from(service))
            .map_or(otherwise, |severity| otherwise.max(*severity));
        page.put(names::SERVICE_STATUS, &[service], severity.code());
    }
}

fn write_forecast(page: &mut Page, service: &ServiceName, forecast: &ServiceForecast) {
    page.put(
        names::FAILOVER_READY,
        &[service],
        forecast.successor.is_ok(),
    );
    if let Some(code) = forecast.successor.as_ref().err().and_then(Blocker::runbook) {
        page.put(names::FAILOVER_BLOCKED, &[service, &code], 1);
    }
    if let Some(code) = forecast.blocked.as_ref().and_then(Blocker::runbook) {
        page.put(names::BLOCKED, &[service, &code], 1);
    }
    write_replicas(page, service, &forecast.replicas);
    for (node, behind) in &forecast.behind {
        page.put(names::BEHIND, &[service, node], *behind);
    }
}

fn write_replicas(page: &mut Page, service: &ServiceName, replicas: &[Replica]) {
    let count = |state| {
        replicas
            .iter()
            .filter(|replica| replica.state == state)
            .count()
    };
    let (in_sync, syncing) = (count(ReplicaState::InSync), count(ReplicaState::Syncing));
    let out = replicas.len() - in_sync - syncing;
    for (state, count) in [("in_sync", in_sync), ("syncing", syncing), ("out", out)] {
        page.put(names::REPLICAS, &[service, &state], count);
    }
    for Replica { node, lag, .. } in replicas {
        for (stage, lag) in [("received", lag.received), ("applied", lag.applied)] {
            if let Some(lag) = lag {
                page.seconds(
                    names::REPLICA_LAG,
                    &[service, node, &stage],
                    Duration::from_millis(lag.0),
                );
            }
        }
    }
}
