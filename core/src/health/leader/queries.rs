//! The questions that a server can put to its controller. None of them changes anything.

use crate::failover::controller::heard::Heard;
use crate::failover::controller::leader::LeaderState;
use crate::failover::controller::service::{ServiceState, View};
use crate::failover::controller::{Context, Controller};
use crate::failover::decision::Blocker;
use crate::health::Finding;
use crate::health::leader::explanation::Explanation;
use crate::health::leader::forecast::{Forecast, ServiceForecast};
use crate::health::leader::primary::ServiceHealth;
use crate::health::leader::{nodes, proxies, summary};
use crate::health::summary::ServiceSummary;
use crate::state::State;
use crate::values::{Moment, NodeId, ServiceName, Timestamp};
use std::collections::BTreeSet;

impl Controller {
    /// Explains what the leader does about a service, or why it does nothing. None when this server
    /// does not lead.
    #[must_use]
    pub fn explain(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        service: &ServiceName,
    ) -> Option<Explanation> {
        let ctx = self.context(now, wall, state);
        let leader = self.leader.as_ref()?;
        let explained = read(leader, ctx, service, ServiceState::explain);
        let service = service.clone();
        Some(explained.unwrap_or(Explanation {
            decision: Err(Blocker::NotThatKind { service }),
            facts: Vec::new(),
        }))
    }

    /// The health of a service of any kind: whether it serves now, and whether it would survive the
    /// next fault. None when this server does not lead, or when the service does not exist.
    #[must_use]
    pub fn health(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        service: &ServiceName,
    ) -> Option<ServiceHealth> {
        let (ctx, leader) = (self.context(now, wall, state), self.leader.as_ref()?);
        let mut health =
            read(leader, ctx, service, ServiceState::health).unwrap_or_else(|| ServiceHealth {
                findings: proxies::findings(ctx, &leader.cluster, service),
                replicas: Vec::new(),
            });
        health
            .findings
            .extend(Heard::of(ctx, &leader.cluster, service)?.findings());
        Some(health)
    }

    /// The [health](Self::health) of a service and its summary, both from the same evidence.
    #[must_use]
    pub fn summarized_health(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        service: &ServiceName,
    ) -> Option<(ServiceHealth, ServiceSummary)> {
        let (ctx, leader) = (self.context(now, wall, state), self.leader.as_ref()?);
        let health = self.health(now, wall, state, service)?;
        let succession = read(leader, ctx, service, ServiceState::succession);
        let summary = summary::of(ctx, &leader.cluster, service, &health, succession)?;
        Some((health, summary))
    }

    /// What is wrong with the nodes and their agents. `answering` has the API addresses of the
    /// servers that are up. None when this server does not lead.
    #[must_use]
    pub fn node_findings(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        answering: &[String],
    ) -> Option<Vec<Finding>> {
        let (ctx, cluster) = (
            self.context(now, wall, state),
            &self.leader.as_ref()?.cluster,
        );
        let heard = cluster.hearing(ctx);
        let unheard = heard.iter().flat_map(|hearing| hearing.findings(state));
        Some(
            unheard
                .chain(
                    cluster
                        .witnesses
                        .findings(ctx, cluster.lease.confirmed_at()),
                )
                .chain(cluster.old_agents.findings(ctx))
                .chain(nodes::of_agents(ctx, cluster, answering))
                .collect(),
        )
    }

    /// The nodes with proxies, by the version of their proxy process, which may be unknown. None
    /// when this server does not lead.
    #[must_use]
    pub fn proxy_versions(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
    ) -> Option<std::collections::BTreeMap<Option<crate::values::Note>, Vec<NodeId>>> {
        let (ctx, leader) = (self.context(now, wall, state), self.leader.as_ref()?);
        Some(proxies::versions(ctx, &leader.cluster))
    }

    /// Forecasts the decision for each service that would lose its primary with these nodes, or a
    /// replica that its writes need. The function that decides on real failovers also makes the
    /// forecast. None when this server does not lead.
    #[must_use]
    pub fn what_if_lost(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        lost: &BTreeSet<NodeId>,
    ) -> Option<Vec<Forecast>> {
        let ctx = self.context(now, wall, state);
        let leader = self.leader.as_ref()?;
        let forecast = |service| {
            read(leader, ctx, service, |state, view| {
                state.forecast(view, lost)
            })?
        };
        let affected = BTreeSet::from_iter(lost.iter().flat_map(|node| state.services_on(*node)));
        Some(affected.into_iter().filter_map(forecast).collect())
    }

    /// What monitoring needs to know about one service. The cost does not grow with the other
    /// services. None when this server does not lead, or when the service's kind has no primary.
    #[must_use]
    pub fn service_forecast(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        service: &ServiceName,
    ) -> Option<ServiceForecast> {
        let ctx = self.context(now, wall, state);
        read(
            self.leader.as_ref()?,
            ctx,
            service,
            ServiceState::service_forecast,
        )
    }
}

/// Queries a service's state machine. None if the service's kind has no primary.
fn read<T>(
    leader: &LeaderState,
    ctx: Context<'_>,
    service: &ServiceName,
    question: impl FnOnce(&ServiceState, &View<'_>) -> T,
) -> Option<T> {
    let view = View::of(ctx, &leader.cluster, service)?;
    let state = leader.services.get(service);
    Some(question(state.unwrap_or(&ServiceState::default()), &view))
}
