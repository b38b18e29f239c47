//! A change of primary on purpose, while all is well.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{Ops, declined, find_service};
use crate::{Error, FailoverOptions};
use schemars::JsonSchema;
use serde::Serialize;
use tenure_core::{
    Epoch, Millis, NodeRef, Note, PinKind, Policy, Problem, RecordKind, ServiceName,
};

/// What a rehearsal has shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct RehearsalView {
    pub service: ServiceName,
    pub from: String,
    pub to: String,
    pub epoch: Epoch,
    /// How long no primary served, by the receipt; null if the new primary has not confirmed.
    pub outage_ms: Option<Millis>,
    /// The longest time between two confirmed writes of a prober; null without one.
    pub probed_ms: Option<Millis>,
    /// The least outage that the leader had predicted for the loss of the primary's node.
    pub forecast_least_ms: Option<Millis>,
    pub forecast_most_ms: Option<Millis>,
    /// The service's outage objective; null without one.
    pub objective_ms: Option<Millis>,
    /// Whether the service is whole again, and neither an outage nor the forecast is above the objective.
    pub passed: bool,
    /// All this in sentences.
    pub summary: Vec<String>,
}

impl RehearsalView {
    /// Adds what a prober has seen: the longest time between two confirmed writes. None if no write was confirmed
    /// after the move.
    pub fn probed(&mut self, gap: Option<Millis>) {
        self.probed_ms = gap;
        match gap {
            Some(gap) => self.measured("the prober's longest wait for a confirmed write", gap),
            None => self.fail("the prober could not write at the new primary".to_owned()),
        }
    }

    fn measured(&mut self, what: &str, outage: Millis) {
        match self.objective_ms.filter(|it| outage > *it) {
            Some(objective) => self.fail(format!(
                "{what}: {outage}, above the objective of {objective}"
            )),
            None => self.summary.push(format!("{what}: {outage}")),
        }
    }

    fn fail(&mut self, why: String) {
        self.passed = false;
        self.summary.push(format!("FAILED: {why}"));
    }
}

impl Ops {
    /// Moves a service's primary to the replica that would take over, waits until the service is whole again, and
    /// compares the outage with the forecast and the objective. The primary stays on its new node.
    ///
    /// The move is a switchover. With `failover` the leader fences the primary, as after a fault, and this function
    /// acknowledges that failover if all went well. It never allows loss.
    ///
    /// [`Error::Refused`] if the cluster has any finding that is not about access, or the primary is pinned. Nothing has
    /// moved then. After any other error, look at the receipts before you repeat the call.
    pub async fn rehearse(
        &self,
        service: &ServiceName,
        failover: bool,
    ) -> Result<RehearsalView, Error> {
        let (mut view, to) = self.prepare(service).await?;
        let reason = Note::truncated("rehearsal");
        let moved = match failover {
            true => {
                self.failover(service, FailoverOptions::default().with_reason(reason))
                    .await?
            }
            false => self.switchover(service, Some(to), reason).await?,
        };
        (view.to, view.epoch) = (moved.primary, moved.epoch);
        let how = if failover { "failed" } else { "switched" };
        view.summary.insert(
            0,
            format!(
                "{service} {how} over from {} to {}, epoch {}",
                view.from, view.to, view.epoch
            ),
        );
        view.outage_ms = moved.receipt.and_then(|it| it.timeline.confirmed_ms);
        match view.outage_ms {
            Some(outage) => view.measured("the outage by the receipt", outage),
            None => view.fail(format!("{} has not confirmed that it serves", view.to)),
        }
        match self.recovered(service).await? {
            Some(left) => view.fail(format!("the service has not recovered: {}", left.what)),
            // An open failover would restrain the next real one.
            None => drop(self.acknowledge(service, Some(view.epoch)).await?),
        }
        Ok(view)
    }

    /// Checks that nothing is in doubt. Returns the view with the forecast, and the successor.
    async fn prepare(&self, service: &ServiceName) -> Result<(RehearsalView, NodeRef), Error> {
        let not_now = |why: String| declined(format!("no rehearsal, and nothing has moved: {why}"));
        let now = self.assignment(service).await?;
        let primary = now
            .primary
            .ok_or_else(|| not_now(format!("{service} has no primary")))?;
        let kinds = [RecordKind::Service, RecordKind::Pin];
        let (state, forecasts) = (
            self.state(&kinds, &[]).await?,
            self.what_if_lost(&primary.node_id.into()).await?,
        );
        let findings = self.status().await?.findings;
        if let Some(suspect) = findings
            .iter()
            .find(|it| !matches!(it.what.reason, Problem::Access(_)))
        {
            return Err(not_now(suspect.what.to_string()));
        }
        if state
            .pins()
            .get(&primary.node_id)
            .is_some_and(|it| it.kind == PinKind::Up)
        {
            return Err(not_now(format!("{} is pinned up", primary.node)));
        }
        let forecast = forecasts.into_iter().find(|it| it.service == *service);
        let Some((to, forecast)) = forecast.and_then(|it| Some((it.takes_over_id?, it))) else {
            return Err(not_now(format!(
                "no replica could take over; `tenure explain {service}` says why"
            )));
        };
        let objective_ms = match find_service(&state, service)?.policy {
            Policy::Primary(policy) => Some(policy.outage_ms).filter(|it| it.0 > 0),
            Policy::Peers(_) | Policy::Copies(_) => None,
        };
        let mut view = RehearsalView {
            service: service.clone(),
            from: primary.node,
            to: String::new(),
            epoch: now.epoch,
            outage_ms: None,
            probed_ms: None,
            forecast_least_ms: forecast.outage_least_ms.map(Millis),
            forecast_most_ms: forecast.outage_most_ms.map(Millis),
            objective_ms,
            passed: true,
            summary: vec![
                objective_ms.map_or("the service has no objective".to_owned(), |it| {
                    format!("the objective: {it}")
                }),
            ],
        };
        if let Some(most) = view.forecast_most_ms {
            view.measured(
                "the forecast for a lost node, with the time to notice it",
                most,
            );
        }
        Ok((view, to.into()))
    }
}
