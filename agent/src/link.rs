//! Connects the runner to the servers, and adds the agent's own facts to each heartbeat.

use std::collections::BTreeMap;

use tenure_client::Sessions;
use tenure_client::member::RegistrationProblem;
use tenure_client::runner::Link;
use tenure_core::failover::{Fault, FaultKind, Grant, Heartbeat};
use tenure_core::records::{AgentFacts, Settings};
use tenure_core::values::{Endpoint, Note, ServiceName};
use tenure_host::disk_probe::DiskProbe;
use tokio::sync::watch;

/// More would crowd the other faults out of a heartbeat.
const UNREGISTERED_MAX: usize = 8;

/// The sessions with all servers, and what the agent adds to its drivers' reports.
pub(crate) struct Servers {
    pub(crate) sessions: Sessions,
    pub(crate) configured: BTreeMap<ServiceName, crate::config::ConfiguredFacts>,
    pub(crate) proxies: watch::Receiver<Vec<crate::ProxyReport>>,
    /// The address at which other agents ask for pledges.
    pub(crate) pledges: Option<Endpoint>,
    pub(crate) errors: Errors,
}

/// Where the agent's present errors come from.
pub(crate) struct Errors {
    /// Why configured services were left out at the start.
    pub(crate) left_out: Vec<String>,
    pub(crate) registration: watch::Receiver<Vec<RegistrationProblem>>,
    /// None in a simulation.
    pub(crate) disk: Option<DiskProbe>,
    pub(crate) audits: Vec<watch::Receiver<Vec<Fault>>>,
}

impl Servers {
    fn faults(&self) -> Vec<Fault> {
        let Errors {
            left_out,
            registration,
            disk,
            audits,
        } = &self.errors;
        let mut own = left_out.clone();
        let disk = disk.as_ref().and_then(DiskProbe::error);
        own.extend(disk.map(|why| {
            format!("the disk of its state_dir fails the test write ({why}), so it may be unable to take part in a failover. Repair the disk")
        }));
        own.extend(
            registration
                .borrow()
                .iter()
                .take(UNREGISTERED_MAX)
                .map(ToString::to_string),
        );
        let fault = |kind, why: String| Fault {
            kind,
            why: Note::truncated(&why),
        };
        let mut faults = Vec::from_iter(own.into_iter().map(|why| fault(FaultKind::Agent, why)));
        for session in self.sessions.session_states().now() {
            faults.extend(
                session
                    .error
                    .map(|why| fault(FaultKind::Server(session.api), why)),
            );
        }
        faults.extend(audits.iter().flat_map(|audit| audit.borrow().clone()));
        faults
    }
}

impl Link for Servers {
    /// Every heartbeat has the configured facts, also one before the first observation. Otherwise a
    /// restart would send clients past the published proxy, or let the leader replace a primary
    /// that only its agent can stop.
    fn beat(&self, mut beat: Heartbeat) {
        for (at, status) in beat.statuses.iter_mut().enumerate() {
            let facts = &mut status.report.facts;
            if let Some(configured) = self.configured.get(&status.service) {
                facts.published.clone_from(&configured.published);
                facts.barrier.clone_from(&configured.barrier);
                facts.needs_agent = configured.needs_agent;
                facts.is_database = configured.is_database;
            }
            // With thousands of instances, this would swell each heartbeat. But a proxy follows
            // only its own service, and needs the address to ask who has the data.
            if at == 0 || facts.is_database || facts.needs_agent {
                facts.agent = Some(AgentFacts {
                    version: Note::truncated(env!("CARGO_PKG_VERSION")),
                    feature_level: Settings::FEATURE_LEVEL_SUPPORTED,
                    pledges: self.pledges.clone(),
                });
            }
        }
        beat.self_tests.faults.extend(self.faults());
        beat.self_tests.proxies = self
            .proxies
            .borrow()
            .iter()
            .map(|report| report.status())
            .collect();
        self.sessions.heartbeat(beat);
    }

    async fn grant(&mut self) -> Option<Grant> {
        self.sessions.next().await
    }

    fn is_replaced(&self) -> bool {
        self.sessions.is_replaced()
    }
}
