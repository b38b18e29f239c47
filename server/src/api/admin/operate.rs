//! Operators' requests to the leader: commit a command, move a primary, explain a decision, list
//! receipts.

use super::Service;
use crate::api::{command, parse, refusal};
use crate::caller::Author;
use crate::caller::Caller;
use crate::control::ControlError;
use std::{sync::Arc, time::Duration};
use tenure_core::failover::controller::{Moved, OperatorRequest};
use tenure_core::records::{Phase, Receipt};
use tenure_core::state::{Ask, Command, Done, RequestId, State};
use tenure_core::values::{Epoch, ServiceName, Zone};
use tenure_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Extra time for a change of primary, on top of what the cluster's settings allow. It covers
/// proposals and one or two surveys.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for the new primary to confirm. After that the answer has no receipt.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// Receipts in an answer: the default and the maximum.
const RECEIPTS_DEFAULT: usize = 20;
const RECEIPTS_MAX: usize = 10_000;

/// The operator's name and reason, as the history and the receipt show them.
fn said(actor: &str, reason: String) -> String {
    match (actor.is_empty(), reason.is_empty()) {
        (true, _) => reason,
        (false, true) => format!("requested by {actor}"),
        (false, false) => format!("{actor}: {reason}"),
    }
}

/// Describes a command that leaves no entry in the history, for the audit log. None for any other
/// command.
fn without_history(command: &Command) -> Option<String> {
    if let Command::Review { service, epoch } = command {
        return Some(format!(
            "review the failover of {service} in epoch {epoch:#}"
        ));
    }
    if let Command::SetInSync {
        service,
        epoch,
        in_sync,
        ..
    } = command
    {
        let ids = tenure_core::values::grammar::join(&Vec::from_iter(in_sync), ", ");
        return Some(format!(
            "set the in-sync nodes of {service} in epoch {epoch:#} to the node ids {ids}"
        ));
    }
    None
}

impl Service {
    /// Commits the command of a request.
    pub(super) async fn commit(
        &self,
        author: Author,
        request: v1::ExecuteRequest,
    ) -> Result<Done, Status> {
        let wanted = request
            .command
            .ok_or_else(|| refusal::invalid("command: is missing"))?;
        let command = Command::try_from(wanted).map_err(refusal::invalid)?;
        self.admit(&author, &command).await?;
        if let Err(why) = self.consensus.check_level(&command) {
            refusal::unless_leading(&self.consensus)?;
            command::permit(&self.consensus, &author, &command)?;
            return Err(refusal::invalid(why));
        }
        let id = request.request.map(RequestId::try_from).transpose();
        let id = id.map_err(|error| refusal::invalid(error.within("request")))?;
        if let Some(request) = without_history(&command)
            && author.by.is_some()
        {
            command::permit(&self.consensus, &author, &command)?;
            tracing::info!(target: "audit", "{} asks to {request}", author.actor);
        }
        let outcome = command::commit(&self.consensus, "command", id, &author, command).await?;
        let done = outcome.into_result();
        done.map_err(|reject| refusal::rejected(&reject))
    }

    pub(super) async fn switch_over(
        &self,
        author: Author,
        request: v1::SwitchoverRequest,
    ) -> Result<v1::MovedResponse, Status> {
        let reason = said(author.actor.as_str(), request.reason);
        let request = OperatorRequest::try_from(v1::SwitchoverRequest { reason, ..request });
        self.move_primary(author, request.map_err(refusal::invalid)?)
            .await
    }

    pub(super) async fn restart_instance(
        &self,
        author: Author,
        request: v1::RestartRequest,
    ) -> Result<v1::MovedResponse, Status> {
        let request = OperatorRequest::try_from(request).map_err(refusal::invalid)?;
        if let OperatorRequest::Restart { service, node, .. } = &request {
            tracing::info!(target: "audit", "{} asks to restart {service} on {node}", author.actor);
        }
        self.move_primary(author, request).await
    }

    pub(super) async fn verify_replica(
        &self,
        author: Author,
        request: v1::VerifyDataRequest,
    ) -> Result<v1::MovedResponse, Status> {
        let request = OperatorRequest::try_from(request).map_err(refusal::invalid)?;
        if let OperatorRequest::Verify { service, node } = &request {
            tracing::info!(target: "audit", "{} asks to verify {service} on {node}", author.actor);
        }
        self.move_primary(author, request).await
    }

    pub(super) async fn fail_over(
        &self,
        author: Author,
        request: v1::FailoverRequest,
    ) -> Result<v1::MovedResponse, Status> {
        let reason = said(author.actor.as_str(), request.reason);
        let request = OperatorRequest::try_from(v1::FailoverRequest { reason, ..request });
        self.move_primary(author, request.map_err(refusal::invalid)?)
            .await
    }

    fn answered<T>(&self, answer: Result<T, ControlError>) -> Result<T, Status> {
        answer.map_err(|why| refusal::control(&self.consensus, why))
    }

    async fn move_primary(
        &self,
        author: Author,
        request: OperatorRequest,
    ) -> Result<v1::MovedResponse, Status> {
        let service = request.service().clone();
        let keeps_epoch = matches!(
            request,
            OperatorRequest::Rebuild { .. }
                | OperatorRequest::Restart { .. }
                | OperatorRequest::Verify { .. }
        );
        let reader = self.consensus.reader();
        let allowed = reader.read(|state| {
            let automation = state.automation();
            let clusters = automation.longest_lease();
            let assignment = state.assignment(&service);
            let lease = assignment.map_or(clusters, |now| now.lease_limit.longest(clusters));
            let lease = lease.plus(lease);
            let usual = lease.plus(automation.survey).plus(automation.switchover);
            match state.services().get(&service).map(|service| service.policy) {
                Some(tenure_core::records::Policy::Primary(primary)) if primary.stateless => {
                    usual.plus(primary.stop_timeout())
                }
                Some(tenure_core::records::Policy::Primary(primary)) => {
                    usual.plus(primary.switchover_ms)
                }
                Some(_) | None => usual,
            }
        });
        let within = TIME_LIMIT + Duration::from_millis(allowed.0);
        let answer = self.answered(self.control.ask(request, author.actor, within).await)?;
        let Moved { to, epoch } = answer.map_err(|blocker| refusal::blocked(&blocker))?;
        let receipt = match keeps_epoch {
            true => None,
            false => self.confirmed(&service, epoch).await,
        };
        Ok(v1::MovedResponse {
            node: to.0,
            epoch: epoch.0,
            receipt: receipt.map(|receipt| receipt.as_ref().into()),
        })
    }

    /// Waits until the new primary has confirmed, and returns the receipt of the change. None when
    /// that takes too long.
    async fn confirmed(&self, service: &ServiceName, epoch: Epoch) -> Option<Arc<Receipt>> {
        let reader = self.consensus.reader();
        let until = Instant::now() + CONFIRMED_WITHIN;
        let mut progress = reader.progress();
        loop {
            let receipt = reader.read(|state| state.receipt(service, epoch).cloned());
            let complete =
                |receipt: &Arc<Receipt>| receipt.account.timeline.contains_key(&Phase::Confirmed);
            if let Some(receipt) = receipt.filter(complete) {
                return Some(receipt);
            }
            timeout_at(until, progress.changed()).await.ok()?.ok()?;
        }
    }

    pub(super) async fn explanation(
        &self,
        request: v1::ExplainRequest,
    ) -> Result<v1::ExplainResponse, Status> {
        let service = parse::service(&request.service)?;
        refusal::unless_leading(&self.consensus)?;
        let known = |state: &State| state.services().contains_key(&service);
        let (_, known) = self.reads.read(None, known).await?;
        if !known {
            return Err(refusal::not_found(format!("there is no service {service}")));
        }
        let (revision, explanation) = self.answered(self.control.explain(service).await)?;
        Ok(v1::ExplainResponse {
            header: Some(self.reads.header(revision.0, Duration::ZERO)),
            ..(&explanation).into()
        })
    }

    pub(super) async fn forecast(
        &self,
        caller: &Caller,
        request: v1::WhatIfRequest,
    ) -> Result<v1::WhatIfResponse, Status> {
        let allow = |ask| match caller.is_anonymous {
            true => Ok(()),
            false => refusal::unless_allowed(&self.consensus, caller, ask, "a forecast"),
        };
        refusal::unless_leading(&self.consensus)?;
        let lost = if request.zone.is_empty() {
            let lost = parse::node("lost", request.lost)?;
            let find = |state: &State| state.find_node(&lost).map(|node| node.id);
            let (_, found) = self.reads.read(None, find).await?;
            allow(found.map_or(Ask::Inspect, Ask::Forecast))?;
            [found.ok_or_else(|| refusal::not_found(format!("there is no node {lost}")))?].into()
        } else {
            allow(Ask::Inspect)?;
            let zone = Zone::new(&request.zone).map_err(refusal::invalid)?;
            let (_, found) = self
                .reads
                .read(None, |state| state.zones().remove(&zone))
                .await?;
            found.ok_or_else(|| refusal::not_found(format!("no node is in zone {zone}")))?
        };
        let (revision, forecasts) = self.answered(self.control.what_if_lost(lost).await)?;
        Ok(v1::WhatIfResponse {
            header: Some(self.reads.header(revision.0, Duration::ZERO)),
            forecasts: forecasts.iter().map(Into::into).collect(),
        })
    }

    /// Reports which nodes' heartbeats reach the leader.
    pub(super) async fn heard_nodes(
        &self,
        request: v1::HearingRequest,
    ) -> Result<v1::HearingResponse, Status> {
        refusal::unless_leading(&self.consensus)?;
        let heard = match request.node {
            None => self.control.hearing().await,
            node => {
                self.control
                    .hearing_of(crate::api::parse::node("node", node)?)
                    .await
            }
        };
        let (revision, nodes) = self.answered(heard)?;
        Ok(v1::HearingResponse {
            header: Some(self.reads.header(revision.0, Duration::ZERO)),
            nodes: nodes.iter().map(Into::into).collect(),
        })
    }

    /// Refuses a command with which a second agent would take over a node whose own agent is still
    /// heard.
    async fn admit(&self, author: &Author, command: &Command) -> Result<(), Status> {
        if !matches!(command, Command::JoinNode { .. } | Command::Batch(_)) {
            return Ok(());
        }
        refusal::unless_leading(&self.consensus)?;
        // The controller records each attempt, even a forbidden one. So check the rights first.
        command::permit(&self.consensus, author, command)?;
        let admitted = self.answered(self.control.admit(command.clone()).await)?;
        admitted.map_err(|reject| refusal::rejected(&reject))
    }

    pub(super) async fn latest_receipts(
        &self,
        request: v1::ReceiptsRequest,
    ) -> Result<v1::ReceiptsResponse, Status> {
        let service = parse::optional(&request.service, parse::service)?;
        let limit = parse::limit(request.limit, RECEIPTS_DEFAULT, RECEIPTS_MAX);
        let latest = |state: &State| latest(state, service.as_ref(), limit);
        let (header, receipts) = self.reads.read(None, latest).await?;
        Ok(v1::ReceiptsResponse {
            header: Some(header),
            receipts: receipts
                .iter()
                .map(|receipt| receipt.as_ref().into())
                .collect(),
        })
    }
}

/// Receipts of one service or of all, newest first. Within one service they are sorted by epoch,
/// otherwise by the wall clocks of the leaders that wrote them.
fn latest(state: &State, service: Option<&ServiceName>, limit: usize) -> Vec<Arc<Receipt>> {
    let newest = |name| state.receipts(name).rev().take(limit).cloned();
    let mut receipts: Vec<Arc<Receipt>> = match service {
        Some(name) => newest(name).collect(),
        None => state.services().keys().flat_map(newest).collect(),
    };
    if service.is_none() {
        receipts.sort_by_key(|receipt| std::cmp::Reverse((receipt.stamp, receipt.epoch)));
    }
    receipts.truncate(limit);
    receipts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_says_who_gave_it() {
        let all = [("", "why"), ("ada", ""), ("ada", "why"), ("", "")];
        let all = all.map(|(actor, reason)| said(actor, reason.to_owned()));
        assert_eq!(all, ["why", "requested by ada", "ada: why", ""]);
    }
}
