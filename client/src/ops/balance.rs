//! Where primaries crowd, and the switchovers that spread them.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{FindingView, LOOK_EVERY, MovedView, OF_SERVICES, Ops, declined, node_name};
use crate::Error;
use serde::Serialize;
use std::collections::BTreeMap;
use tenure_core::health::{Problem, Severity};
use tenure_core::records::{NodeRef, Subject};
use tenure_core::state::RecordKind;
use tenure_core::values::{NodeId, Note, ServiceName};
use tokio::time::{Instant, sleep};

/// The primaries of each node, and how to spread them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BalanceView {
    /// The nodes that have an instance of a service with a primary.
    pub nodes: Vec<LoadView>,
    /// The switchovers, in order. Empty when no allowed move would help.
    pub moves: Vec<MoveView>,
    /// The findings that keep primaries where they are.
    pub blocked: Vec<String>,
}

/// The primaries on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LoadView {
    pub node: String,
    pub weight: u32,
    pub primaries: Vec<ServiceName>,
}

/// One planned switchover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MoveView {
    pub service: ServiceName,
    pub from: String,
    pub to: String,
    pub to_id: NodeId,
}

/// Whether a finding is a reason not to move a service's primary by choice.
fn forbids_move(finding: &FindingView, service: &ServiceName) -> bool {
    let subject = &finding.subject.reason;
    let is_shared = matches!(subject, Subject::Servers | Subject::Server(_));
    // Advice can last for months, and a switchover does not depend on it.
    let is_advice = matches!(
        finding.what.reason,
        Problem::InstanceWarns { .. } | Problem::ObjectiveMissed { .. }
    );
    (*subject == service.into() && !is_advice)
        || (is_shared && finding.severity > Severity::Warning)
}

impl Ops {
    /// Shows where the primaries are, and plans switchovers that spread them by the nodes' weights.
    /// This changes nothing. No move goes against a pin, a pause or a preference, and a service
    /// with a finding stays as it is.
    pub async fn balance(&self) -> Result<BalanceView, Error> {
        let kinds = [OF_SERVICES, &[RecordKind::Pin, RecordKind::Pause]].concat();
        let (status, state) = tokio::try_join!(self.status(), self.state(&kinds, &[]))?;
        let names = state.services().keys();
        let assignments: Vec<_> = names.filter_map(|name| state.assignment(name)).collect();

        let mut primaries_by_node = BTreeMap::<NodeId, Vec<ServiceName>>::new();
        for assignment in &assignments {
            for instance in state.instances(&assignment.service) {
                let primaries = primaries_by_node.entry(instance.node).or_default();
                if assignment
                    .primary
                    .is_some_and(|primary| primary.node == instance.node)
                {
                    primaries.push(assignment.service.clone());
                }
            }
        }
        let mut nodes = Vec::new();
        for (node, primaries) in primaries_by_node {
            nodes.push(LoadView {
                node: node_name(&state, node),
                weight: state.nodes().get(&node).map_or(0, |record| record.weight),
                primaries,
            });
        }

        let may_move = |service: &ServiceName| {
            !status
                .findings
                .iter()
                .any(|finding| forbids_move(finding, service))
        };
        let mut moves = Vec::new();
        for planned in tenure_core::failover::balance(&state, may_move) {
            moves.push(MoveView {
                service: planned.service,
                from: node_name(&state, planned.from),
                to: node_name(&state, planned.to),
                to_id: planned.to,
            });
        }

        let mut blocked = Vec::new();
        for finding in &status.findings {
            if assignments
                .iter()
                .any(|assignment| forbids_move(finding, &assignment.service))
            {
                blocked.push(finding.what.to_string());
            }
        }
        Ok(BalanceView {
            nodes,
            moves,
            blocked,
        })
    }

    /// Plans anew, carries out the first switchover, and waits until its service would survive a
    /// fault again. None if no move is left. [`Error::Refused`] also if the primary has moved, and
    /// its service has not recovered in time.
    pub async fn balance_step(&self) -> Result<Option<MovedView>, Error> {
        let Some(next) = self.balance().await?.moves.into_iter().next() else {
            return Ok(None);
        };
        let to = NodeRef::Id(next.to_id);
        let reason = Note::truncated("balance");
        let moved = self.switchover(&next.service, Some(to), reason).await?;
        match self.wait_for_recovery(&next.service).await? {
            None => Ok(Some(moved)),
            Some(finding) => Err(declined(format!(
                "the primary of {} has moved to {}, but the service has not recovered, so no other primary was \
                 moved after it. {}",
                next.service, next.to, finding.what
            ))),
        }
    }

    /// Waits until a service is well after a move. Returns the worst finding that is left at the
    /// client's deadline.
    pub(super) async fn wait_for_recovery(
        &self,
        service: &ServiceName,
    ) -> Result<Option<FindingView>, Error> {
        let until = Instant::now() + self.client.shared().options.change_deadline;
        loop {
            let findings = self.client.admin().findings(service).await?.into_iter();
            // Only an operator ends that finding, so waiting would not help.
            let open =
                findings.filter(|finding| !matches!(finding.what, Problem::FailedOver { .. }));
            let remaining = open
                .map(FindingView::from)
                .find(|finding| forbids_move(finding, service));
            if remaining.is_none() || Instant::now() >= until {
                return Ok(remaining);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
