//! A change of primary on purpose, while all is well.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{Ops, declined, find_service};
use crate::{Error, FailoverOptions, names};
use serde::Serialize;
use tenure_core::health::Problem;
use tenure_core::records::{NodeRef, PinKind, Policy};
use tenure_core::state::RecordKind;
use tenure_core::values::{Epoch, Millis, Note, ServiceName};

/// How a rehearsal moves the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum RehearsalKind {
    /// The primary pauses its writes until its successor has all of them.
    Switchover,
    /// The leader fences the primary, as after a fault.
    Failover,
}

/// A rehearsal that may begin.
struct PreparedRehearsal {
    /// The result so far, with the forecast.
    view: RehearsalView,
    /// The replica that would take over.
    successor: NodeRef,
}

/// What a rehearsal has shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RehearsalView {
    pub service: ServiceName,
    pub from: String,
    pub to: String,
    pub epoch: Epoch,
    /// How long no primary served, by the receipt; null if the new primary has not confirmed.
    pub outage_ms: Option<Millis>,
    /// The longest time between two acknowledged writes of a prober; null without one.
    pub probed_ms: Option<Millis>,
    /// The least outage that the leader had predicted for the loss of the primary's node.
    pub forecast_least_ms: Option<Millis>,
    pub forecast_most_ms: Option<Millis>,
    /// The service's outage objective; null without one.
    pub objective_ms: Option<Millis>,
    /// Whether the service is whole again, and neither an outage nor the forecast is above the
    /// objective.
    pub passed: bool,
    /// All this in sentences.
    pub summary: Vec<String>,
}

impl RehearsalView {
    /// Adds what a prober has seen: the longest time between two acknowledged writes. None if no
    /// write was acknowledged after the move.
    pub fn probed(&mut self, gap: Option<Millis>) {
        self.probed_ms = gap;
        match gap {
            Some(gap) => self.measured("The longest wait between two test writes was", gap),
            None => self.fail("No test write succeeded on the new primary.".to_owned()),
        }
    }

    /// Adds a sentence that begins with `what` and goes on with the time.
    fn measured(&mut self, what: &str, outage: Millis) {
        match self.objective_ms.filter(|objective| outage > *objective) {
            Some(objective) => self.fail(format!(
                "{what} {outage}, which is above the objective of {objective}."
            )),
            None => self.summary.push(format!("{what} {outage}.")),
        }
    }

    fn fail(&mut self, why: String) {
        self.passed = false;
        self.summary.push(format!("FAILED: {why}"));
    }
}

impl Ops {
    /// Moves a service's primary to the replica that would take over, waits until the service is
    /// whole again, and compares the outage with the forecast and the objective. The primary stays
    /// on its new node.
    ///
    /// After a [`RehearsalKind::Failover`], this function marks the failover as reviewed if all
    /// went well. It never allows loss.
    ///
    /// [`Error::Refused`] if the cluster has any finding that is not about access or an objective,
    /// or the primary is pinned. Nothing has moved then. After any other error, look at the
    /// receipts before you repeat the call.
    pub async fn rehearse(
        &self,
        service: &str,
        kind: RehearsalKind,
    ) -> Result<RehearsalView, Error> {
        let service = &names::service(service)?;
        let PreparedRehearsal {
            mut view,
            successor,
        } = self.prepare(service).await?;
        let reason = Note::truncated("rehearsal");
        let moved = match kind {
            RehearsalKind::Switchover => self.switchover(service, Some(successor), reason).await?,
            RehearsalKind::Failover => {
                let options = FailoverOptions::default().with_reason(reason);
                self.failover(service, options).await?
            }
        };
        view.to = moved.primary;
        view.epoch = moved.epoch;
        let verb = match kind {
            RehearsalKind::Switchover => "switched",
            RehearsalKind::Failover => "failed",
        };
        let headline = format!(
            "{service} {verb} over from {} to {} (epoch {:#}).",
            view.from, view.to, view.epoch
        );
        view.summary.insert(0, headline);
        view.outage_ms = moved
            .receipt
            .and_then(|receipt| receipt.timeline.confirmed_ms);
        match view.outage_ms {
            Some(outage) => view.measured("According to the receipt, the outage lasted", outage),
            None => view.fail(format!(
                "The new primary {} has not reported that it takes writes. Run `tenure status` to see why.",
                view.to
            )),
        }
        if let Some(finding) = self.wait_for_recovery(service).await? {
            view.fail(format!("The service has not recovered. {}", finding.what));
        } else {
            // An open failover would restrain the next real one.
            self.review(service, Some(view.epoch)).await?;
        }
        Ok(view)
    }

    /// Checks that nothing is in doubt, and finds the successor.
    async fn prepare(&self, service: &ServiceName) -> Result<PreparedRehearsal, Error> {
        let not_now = |why: String| {
            declined(format!(
                "the rehearsal did not start, and nothing has moved. {why}"
            ))
        };
        let assignment = self.assignment(service).await?;
        let Some(primary) = assignment.primary else {
            return Err(not_now(format!("{service} has no primary.")));
        };
        let state = self
            .state(&[RecordKind::Service, RecordKind::Pin], &[])
            .await?;
        let forecasts = self.what_if_lost(&primary.node_id.into()).await?;
        for finding in self.status().await?.findings {
            let what = &finding.what.reason;
            if !matches!(what, Problem::Access(_) | Problem::ObjectiveMissed { .. }) {
                return Err(not_now(format!(
                    "It needs a healthy cluster. {}",
                    finding.what
                )));
            }
        }
        let pin = state.pins().get(&primary.node_id);
        if pin.is_some_and(|pin| pin.kind == PinKind::Up) {
            let node = &primary.node;
            return Err(not_now(format!(
                "The primary {node} is pinned up. To let it move, run `tenure node unpin {node}`."
            )));
        }
        let no_successor = || {
            not_now(format!(
                "No replica could take over. Run `tenure explain {service}` to see why."
            ))
        };
        let forecast = forecasts
            .into_iter()
            .find(|forecast| forecast.service == *service);
        let forecast = forecast.ok_or_else(no_successor)?;
        let successor = forecast.takes_over_id.ok_or_else(no_successor)?.into();
        let objective_ms = match find_service(&state, service)?.policy {
            Policy::Primary(policy) => Some(policy.outage_ms).filter(|objective| objective.0 > 0),
            Policy::Peers(_) | Policy::Copies(_) => None,
        };
        let objective = match objective_ms {
            Some(objective) => format!("The outage objective is {objective}."),
            None => "The service has no outage objective.".to_owned(),
        };
        let mut view = RehearsalView {
            service: service.clone(),
            from: primary.node,
            to: String::new(),
            epoch: assignment.epoch,
            outage_ms: None,
            probed_ms: None,
            forecast_least_ms: forecast.outage_least_ms.map(Millis),
            forecast_most_ms: forecast.outage_most_ms.map(Millis),
            objective_ms,
            passed: true,
            summary: vec![objective],
        };
        if let Some(most) = view.forecast_most_ms {
            view.measured(
                "The forecast for a lost node, including detection, is an outage of up to",
                most,
            );
        }
        Ok(PreparedRehearsal { view, successor })
    }
}
