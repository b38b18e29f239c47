//! Moves primaries, explains the leader's decisions, and changes the settings of automatic failover.

use super::Admin;
use crate::{
    Consistency, Error, Header,
    call::{self, Plan, Repeat, Route},
    discovery::{all_parsed, parsed, read_plan},
};
use std::sync::Arc;
use tenure_core::{
    Automation, Command, Done, Epoch, Filter, NodeId, NodeRef, Note, Pause, Receipt, Record,
    RecordKind, Revision, Scope, ServiceName, Timestamp,
    controller::{Explanation, Forecast, Hearing},
};
use tenure_proto::v1;

/// The result of a switchover or a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedPrimary {
    /// The node of the new primary.
    pub node: NodeId,
    /// The new epoch.
    pub epoch: Epoch,
    /// The evidence for the change, and the time of each step. None when the new primary has not confirmed in
    /// time. The change is committed even then, and the leader completes it.
    pub receipt: Option<Receipt>,
}

/// How to replace a failed primary.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FailoverOptions {
    /// The node of the new primary. With None, the leader chooses.
    pub to: Option<NodeRef>,
    /// Allows the loss of acknowledged writes, as far as the policy allows it.
    pub accept_loss: bool,
    /// The caller guarantees that the old primary takes no more writes.
    pub fenced: bool,
    /// The reason, for the history.
    pub reason: Note,
}

impl Admin {
    /// Moves a working primary without losing a write. With `to` None, the leader chooses the node. Returns
    /// when the new primary has confirmed, or when the old one continues.
    ///
    /// # Errors
    /// [`Error::held`] says why the leader held the switchover or rolled it back. [`Error::OutcomeUnknown`]
    /// when there was no answer: check [`Admin::receipts`] before you repeat the call. After all other errors
    /// the call had no effect, and [`Error::is_retryable`] says whether a retry may help.
    pub async fn switchover(
        &self,
        service: &ServiceName,
        to: Option<NodeRef>,
        reason: Note,
    ) -> Result<MovedPrimary, Error> {
        let request = v1::SwitchoverRequest {
            service: service.as_str().to_owned(),
            to: to.as_ref().map(Into::into),
            reason: reason.as_str().to_owned(),
            actor: self.shared.options.actor.clone(),
        };
        moved(call::ask(&self.shared, &self.change(), request).await?)
    }

    /// Replaces a failed primary. Returns when the new primary has confirmed.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn failover(
        &self,
        service: &ServiceName,
        options: FailoverOptions,
    ) -> Result<MovedPrimary, Error> {
        let request = v1::FailoverRequest {
            service: service.as_str().to_owned(),
            to: options.to.as_ref().map(Into::into),
            accept_loss: options.accept_loss,
            fenced: options.fenced,
            reason: options.reason.as_str().to_owned(),
            actor: self.shared.options.actor.clone(),
        };
        moved(call::ask(&self.shared, &self.change(), request).await?)
    }

    /// Returns what the leader does about a service, or why it does nothing.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the service does not exist; otherwise as for
    /// [`Admin::status`]. The call needs a leader. A retry is safe.
    pub async fn explain(&self, service: &ServiceName) -> Result<(Header, Explanation), Error> {
        let service = service.as_str().to_owned();
        let request = v1::ExplainRequest { service };
        let wire = call::ask(&self.shared, &self.question(), request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, parsed("explanation", Some(wire))?))
    }

    /// Predicts what the leader would decide for each affected service if a node were lost now. The leader
    /// answers with the function that makes the real decisions.
    ///
    /// # Errors
    /// As for [`Admin::explain`].
    pub async fn what_if_lost(&self, node: &NodeRef) -> Result<(Header, Vec<Forecast>), Error> {
        let lost = Some(node.into());
        let request = v1::WhatIfRequest { lost };
        let wire = call::ask(&self.shared, &self.question(), request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("forecasts", wire.forecasts)?))
    }

    /// Returns when the leader last heard each node. Nodes without an agent are left out.
    ///
    /// # Errors
    /// As for [`Admin::explain`].
    pub async fn hearing(&self) -> Result<(Header, Vec<Hearing>), Error> {
        let wire = call::ask(&self.shared, &self.question(), v1::HearingRequest {}).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("nodes", wire.nodes)?))
    }

    /// Returns the receipts of the latest changes of primary, newest first: of one service, or of all.
    /// `limit` is their maximum number; 0 means 20.
    ///
    /// # Errors
    /// As for [`Admin::status`].
    pub async fn receipts(
        &self,
        service: Option<&ServiceName>,
        limit: u32,
    ) -> Result<(Header, Vec<Receipt>), Error> {
        let request = v1::ReceiptsRequest {
            service: service.map_or_else(String::new, |name| name.as_str().to_owned()),
            limit,
        };
        let plan = read_plan(&self.shared, Consistency::Linearizable);
        let wire = call::ask(&self.shared, &plan, request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("receipts", wire.receipts)?))
    }

    /// Returns the settings of automatic failover. Until an operator changes them, these are the defaults,
    /// with `modified` 0.
    ///
    /// # Errors
    /// As for [`Discovery::list`](crate::Discovery::list).
    pub async fn automation(&self, consistency: Consistency) -> Result<Automation, Error> {
        let records = self.records_of(RecordKind::Automation, consistency).await?;
        let set = records.into_iter().find_map(|record| match record {
            Record::Automation(set) => Some(*set),
            Record::Settings(_)
            | Record::Server(_)
            | Record::Node(_)
            | Record::Service(_)
            | Record::Assignment(_)
            | Record::Instance(_)
            | Record::Pin(_)
            | Record::History(_)
            | Record::Client(_)
            | Record::Pause(_)
            | Record::Receipt(_)
            | Record::Delivery(_)
            | Record::Holder(_)
            | Record::Access(_)
            | Record::Rebalance(_)
            | Record::Item(_) => None,
        });
        Ok(set.unwrap_or_default())
    }

    /// Changes the settings of automatic failover. `expected` is the `modified` of the old settings.
    ///
    /// # Errors
    /// As for [`Admin::execute`]. Rejected with `Invalid` and a sentence when settings contradict each other.
    /// Rejected with `Changed` when another change came first.
    pub async fn set_automation(
        &self,
        expected: Revision,
        automation: Automation,
    ) -> Result<Done, Error> {
        self.execute(Command::SetAutomation {
            expected,
            automation,
        })
        .await
    }

    /// Returns all pauses, in the order of their scopes.
    ///
    /// # Errors
    /// As for [`Discovery::list`](crate::Discovery::list).
    pub async fn pauses(&self, consistency: Consistency) -> Result<Vec<Arc<Pause>>, Error> {
        let records = self.records_of(RecordKind::Pause, consistency).await?;
        let pause = |record: Record| match record {
            Record::Pause(pause) => Some(pause),
            Record::Settings(_)
            | Record::Server(_)
            | Record::Node(_)
            | Record::Service(_)
            | Record::Assignment(_)
            | Record::Instance(_)
            | Record::Pin(_)
            | Record::History(_)
            | Record::Client(_)
            | Record::Automation(_)
            | Record::Receipt(_)
            | Record::Delivery(_)
            | Record::Holder(_)
            | Record::Access(_)
            | Record::Rebalance(_)
            | Record::Item(_) => None,
        };
        Ok(records.into_iter().filter_map(pause).collect())
    }

    /// Pauses automatic failover and repair for a service, a node, or the whole cluster. `expected` is the
    /// `modified` of the pause to replace, or None if there is none.
    ///
    /// # Errors
    /// As for [`Admin::execute`].
    pub async fn pause(
        &self,
        scope: Scope,
        expected: Option<Revision>,
        until: Option<Timestamp>,
        reason: Note,
    ) -> Result<Done, Error> {
        self.execute(Command::SetPause {
            scope,
            expected,
            until,
            reason,
        })
        .await
    }

    /// Ends a pause. `expected` is the `modified` of the pause.
    ///
    /// # Errors
    /// As for [`Admin::execute`].
    pub async fn resume(&self, scope: Scope, expected: Revision) -> Result<Done, Error> {
        self.execute(Command::RemovePause { scope, expected }).await
    }

    /// Acknowledges the failover that began an epoch. The leader may then fail the service over automatically
    /// again. A retry is safe.
    ///
    /// # Errors
    /// As for [`Admin::execute`]; rejected when the receipt does not exist or was dropped.
    pub async fn acknowledge(&self, service: ServiceName, epoch: Epoch) -> Result<Done, Error> {
        self.execute(Command::Acknowledge { service, epoch }).await
    }

    async fn records_of(
        &self,
        kind: RecordKind,
        consistency: Consistency,
    ) -> Result<Vec<Record>, Error> {
        let filter = Filter {
            kinds: [kind].into(),
            ..Filter::default()
        };
        let discovery = crate::Discovery::new(self.shared.clone());
        Ok(discovery.list(&filter, consistency).await?.records)
    }

    /// The route and the timeouts of a query that only the leader can answer.
    fn question(&self) -> Plan {
        Plan {
            route: Route::Leader,
            repeat: Repeat::Harmless,
            deadline: self.shared.until(self.shared.options.deadline),
            attempt: self.shared.options.attempt,
        }
    }
}

fn moved(wire: v1::MovedResponse) -> Result<MovedPrimary, Error> {
    let receipt = match wire.receipt {
        Some(receipt) => Some(parsed("receipt", Some(receipt))?),
        None => None,
    };
    Ok(MovedPrimary {
        node: NodeId(wire.node),
        epoch: Epoch(wire.epoch),
        receipt,
    })
}
