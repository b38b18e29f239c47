//! Connects the runner to the servers, and adds the agent's own facts to each heartbeat.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_client::Sessions;
use tenure_client::runner::Link;
use tenure_core::{AgentFacts, Endpoint, Grant, Heartbeat, Note, ServiceName, Settings};

/// The sessions with all servers, and what the agent adds to its drivers' reports.
pub(crate) struct Servers {
    pub(crate) sessions: Sessions,
    pub(crate) configured: BTreeMap<ServiceName, crate::config::ConfiguredFacts>,
    pub(crate) proxies: Vec<Arc<crate::proxy::Counters>>,
    /// The address at which other agents ask for pledges.
    pub(crate) pledges: Option<Endpoint>,
}

impl Link for Servers {
    /// Every heartbeat has the configured facts, also one before the first observation. Otherwise a restart would send
    /// clients past the published proxy, or let the leader replace a primary that only its agent can stop.
    fn beat(&self, mut beat: Heartbeat) {
        for status in &mut beat.statuses {
            let facts = &mut status.report.facts;
            if let Some(configured) = self.configured.get(&status.service) {
                facts.published.clone_from(&configured.published);
                facts.barrier.clone_from(&configured.barrier);
                facts.needs_agent = configured.needs_agent;
            }
            let mut proxies = self
                .proxies
                .iter()
                .filter(|it| it.service == status.service);
            if let Some(warning) = proxies.find_map(|it| it.warning()) {
                facts.warning = Some(Note::truncated(&warning));
            }
        }
        // One instance carries this for the node. With thousands, all of them would swell each heartbeat.
        if let Some(first) = beat.statuses.first_mut() {
            first.report.facts.agent = Some(AgentFacts {
                version: Note::truncated(env!("CARGO_PKG_VERSION")),
                feature_level: Settings::FEATURE_LEVEL_SUPPORTED,
                pledges: self.pledges.clone(),
            });
        }
        self.sessions.heartbeat(beat);
    }

    async fn grant(&mut self) -> Option<Grant> {
        self.sessions.next().await
    }
}
