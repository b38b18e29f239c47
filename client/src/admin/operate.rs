//! Requests to the leader: move a primary, explain a decision, change the servers or the settings
//! of failover.

use super::{Admin, types::some_server};
use crate::{
    Consistency, Error, Header,
    call::{self, Plan, Repeat, Route},
    discovery::{all_parsed, parsed, read_plan},
    names,
};
use tenure_core::failover::controller::Hearing;
use tenure_core::health::{Explanation, Forecast};
use tenure_core::records::{Automation, Discard, NodeRef, Receipt};
use tenure_core::state::{Command, Done, Filter, RecordKind, State};
use tenure_core::values::{Endpoint, Epoch, NodeId, Note, Revision, ServerId};
use tenure_proto::v1;

/// The result of a switchover or a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedPrimary {
    /// The node of the new primary.
    pub node: NodeId,
    /// The new epoch.
    pub epoch: Epoch,
    /// The evidence for the change, and the time of each step. None when the new primary has not
    /// confirmed in time. The change is committed even then, and the leader completes it.
    pub receipt: Option<Receipt>,
}

/// How to replace a failed primary.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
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

/// Whose data a reseed gives up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ReseedOptions {
    /// The one replica that copies all data again, from the present primary. With None, all other
    /// instances are given up.
    pub only: Option<NodeRef>,
    /// The caller guarantees that the old primary takes no more writes.
    pub fenced: bool,
    /// The reason, for the history.
    pub reason: Note,
}

impl Admin {
    /// Moves a working primary without losing a write. With `to` None, the leader chooses the node.
    /// Returns when the new primary has confirmed, or when the old one continues.
    ///
    /// # Errors
    /// [`Error::blocked`] says why the leader refused the switchover or rolled it back.
    /// [`Error::OutcomeUnknown`] when there was no answer: check [`Admin::receipts`] before you
    /// repeat the call. After all other errors the call had no effect, and [`Error::is_retryable`]
    /// says whether a retry may help.
    pub async fn switchover(
        &self,
        service: &str,
        to: Option<NodeRef>,
        reason: Note,
    ) -> Result<MovedPrimary, Error> {
        self.switchover_discarding(service, to, Discard::default(), reason)
            .await
    }

    /// As [`Admin::switchover`], with consent to lose these things, which no move can carry.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn switchover_discarding(
        &self,
        service: &str,
        to: Option<NodeRef>,
        discard: Discard,
        reason: Note,
    ) -> Result<MovedPrimary, Error> {
        let service = &names::service(service)?;
        let request = v1::SwitchoverRequest {
            service: service.as_str().to_owned(),
            to: to.as_ref().map(Into::into),
            reason: reason.as_str().to_owned(),
            actor: self.shared.options.actor.clone(),
            discard: discard.to_string(),
        };
        moved(call::ask(&self.shared, &self.change(), request).await?)
    }

    /// Restarts one instance of a database, and returns once its agent has begun. A primary
    /// restarts only if a setting needs that, and `discard` is what it may lose then.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn restart(
        &self,
        service: &str,
        node: &NodeRef,
        discard: Discard,
    ) -> Result<(), Error> {
        let request = v1::RestartRequest {
            service: names::service(service)?.as_str().to_owned(),
            node: Some(node.into()),
            discard: discard.to_string(),
            actor: self.shared.options.actor.clone(),
        };
        call::ask(&self.shared, &self.change(), request)
            .await
            .map(drop)
    }

    /// Has one replica compare all its data with the primary's, and returns once its agent has
    /// begun. The replica's report has the progress and the result.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn verify(&self, service: &str, node: &NodeRef) -> Result<(), Error> {
        let request = v1::VerifyDataRequest {
            service: names::service(service)?.as_str().to_owned(),
            node: Some(node.into()),
            actor: self.shared.options.actor.clone(),
        };
        call::ask(&self.shared, &self.change(), request)
            .await
            .map(drop)
    }

    /// Replaces a failed primary. Returns when the new primary has confirmed.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn failover(
        &self,
        service: &str,
        options: FailoverOptions,
    ) -> Result<MovedPrimary, Error> {
        let service = &names::service(service)?;
        let request = v1::FailoverRequest {
            service: service.as_str().to_owned(),
            to: options.to.as_ref().map(Into::into),
            accept_loss: options.accept_loss,
            fenced: options.fenced,
            reason: options.reason.as_str().to_owned(),
            actor: self.shared.options.actor.clone(),
            ..v1::FailoverRequest::default()
        };
        moved(call::ask(&self.shared, &self.change(), request).await?)
    }

    /// Keeps the data of the instance on `from`, and gives up all others. **Acknowledged writes
    /// that it lacks are lost**, whatever the policy says. Returns when it has confirmed as
    /// primary; the others copy its data afterwards.
    ///
    /// With [`ReseedOptions::only`], this returns without a receipt, once that replica's agent has
    /// noted the order.
    ///
    /// # Errors
    /// As for [`Admin::switchover`].
    pub async fn reseed(
        &self,
        service: &str,
        from: &NodeRef,
        options: ReseedOptions,
    ) -> Result<MovedPrimary, Error> {
        let service = &names::service(service)?;
        let request = v1::FailoverRequest {
            service: service.as_str().to_owned(),
            to: Some(from.into()),
            accept_loss: true,
            fenced: options.fenced,
            reason: options.reason.as_str().to_owned(),
            actor: self.shared.options.actor.clone(),
            reseed: true,
            only: options.only.as_ref().map(Into::into),
        };
        moved(call::ask(&self.shared, &self.change(), request).await?)
    }

    /// Returns what the leader does about a service, or why it does nothing.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the service does not exist; otherwise as for
    /// [`Admin::status`]. The call needs a leader. A retry is safe.
    pub async fn explain(&self, service: &str) -> Result<(Header, Explanation), Error> {
        let service = &names::service(service)?;
        let service = service.as_str().to_owned();
        let request = v1::ExplainRequest { service };
        let wire = call::ask(&self.shared, &self.question(), request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, parsed("explanation", Some(wire))?))
    }

    /// Predicts what the leader would decide for each affected service if a node were lost now. The
    /// leader answers with the function that makes the real decisions.
    ///
    /// # Errors
    /// As for [`Admin::explain`].
    pub async fn what_if_lost(&self, node: &NodeRef) -> Result<(Header, Vec<Forecast>), Error> {
        let (lost, zone) = (Some(node.into()), String::new());
        self.forecasts(v1::WhatIfRequest { lost, zone }).await
    }

    /// As [`Admin::what_if_lost`], for the loss of all nodes of a zone at once.
    ///
    /// # Errors
    /// As for [`Admin::explain`]. `NotFound` when no node is in the zone.
    pub async fn what_if_zone_lost(
        &self,
        zone: &tenure_core::values::Zone,
    ) -> Result<(Header, Vec<Forecast>), Error> {
        let (lost, zone) = (None, zone.to_string());
        self.forecasts(v1::WhatIfRequest { lost, zone }).await
    }

    async fn forecasts(
        &self,
        request: v1::WhatIfRequest,
    ) -> Result<(Header, Vec<Forecast>), Error> {
        let wire = call::ask(&self.shared, &self.question(), request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("forecasts", wire.forecasts)?))
    }

    /// Returns when the leader last heard each node. Nodes without an agent are left out.
    ///
    /// # Errors
    /// As for [`Admin::explain`].
    pub async fn hearing(&self) -> Result<(Header, Vec<Hearing>), Error> {
        self.hearing_of(None).await
    }

    /// With a node, the leader may leave the others out.
    pub(crate) async fn hearing_of(
        &self,
        node: Option<&NodeRef>,
    ) -> Result<(Header, Vec<Hearing>), Error> {
        let request = v1::HearingRequest {
            node: node.map(Into::into),
        };
        let wire = call::ask(&self.shared, &self.question(), request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("nodes", wire.nodes)?))
    }

    /// Returns the receipts of the latest changes of primary, newest first: of one service, or of
    /// all. `limit` is their maximum number; 0 means 20.
    ///
    /// # Errors
    /// As for [`Admin::status`].
    pub async fn receipts(
        &self,
        service: Option<&str>,
        limit: u32,
    ) -> Result<(Header, Vec<Receipt>), Error> {
        let service = service.map(names::service).transpose()?;
        let request = v1::ReceiptsRequest {
            service: service.map_or_else(String::new, |name| name.as_str().to_owned()),
            limit,
        };
        let plan = read_plan(&self.shared, Consistency::Linearizable);
        let wire = call::ask(&self.shared, &plan, request).await?;
        let header = Header::from_wire(wire.header)?;
        Ok((header, all_parsed("receipts", wire.receipts)?))
    }

    /// Returns the settings of automatic failover. Until an operator changes them, these are the
    /// defaults, with `modified` 0.
    ///
    /// # Errors
    /// As for [`Discovery::list`](crate::Discovery::list).
    pub async fn automation(&self, consistency: Consistency) -> Result<Automation, Error> {
        let filter = Filter {
            kinds: [RecordKind::Automation].into(),
            ..Filter::default()
        };
        let listed = crate::Discovery::new(self.shared.clone())
            .list(&filter, consistency)
            .await?;
        let mut state = State::default();
        listed
            .records
            .into_iter()
            .for_each(|record| state.put(record));
        Ok(**state.automation())
    }

    /// Changes the settings of automatic failover. `expected` is the `modified` of the old
    /// settings.
    ///
    /// # Errors
    /// As for [`Admin::execute`]. Rejected with `Invalid` and a sentence when settings contradict
    /// each other. Rejected with `Changed` when another change came first.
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

    /// The route and the timeouts of a query that only the leader can answer.
    fn question(&self) -> Plan {
        Plan {
            route: Route::Leader,
            repeat: Repeat::Harmless,
            deadline: self.shared.until(self.shared.options.deadline),
            attempt: self.shared.options.attempt,
        }
    }

    /// Adds a server. The server first is a learner, and becomes a voter once it has caught up.
    /// With `learner` it stays a learner. Returns whether it votes. The call lasts until the server
    /// has caught up.
    ///
    /// # Errors
    /// [`Error::Rejected`] when the id belonged to a removed server. [`Error::Refused`] with
    /// `Membership` when this change is not possible now. [`Error::OutcomeUnknown`] when there was
    /// no answer: check the status. A retry with the same addresses is safe.
    pub async fn add_server(
        &self,
        id: ServerId,
        raft: Endpoint,
        api: Endpoint,
        learner: bool,
    ) -> Result<bool, Error> {
        self.set_server(v1::AddServerRequest {
            id: id.0,
            raft: raft.as_str().to_owned(),
            api: api.as_str().to_owned(),
            learner,
            moved: false,
        })
        .await
    }

    /// Changes the addresses of a server. The server must already run at the new ones.
    ///
    /// # Errors
    /// As for [`Admin::add_server`].
    pub async fn move_server(
        &self,
        id: ServerId,
        raft: Endpoint,
        api: Endpoint,
    ) -> Result<(), Error> {
        let moved = self.set_server(v1::AddServerRequest {
            id: id.0,
            raft: raft.as_str().to_owned(),
            api: api.as_str().to_owned(),
            learner: false,
            moved: true,
        });
        moved.await.map(drop)
    }

    async fn set_server(&self, request: v1::AddServerRequest) -> Result<bool, Error> {
        let answer = call::ask(&self.shared, &self.change(), request).await;
        self.shared.servers_may_have_changed();
        Ok(answer?.voter)
    }

    /// Removes a server for good. Its id can never be used again.
    ///
    /// # Errors
    /// As for [`Admin::add_server`].
    pub async fn remove_server(&self, id: ServerId) -> Result<(), Error> {
        let request = v1::RemoveServerRequest { id: id.0 };
        let answer = call::ask(&self.shared, &self.change(), request).await;
        self.shared.servers_may_have_changed();
        answer.map(drop)
    }

    /// Hands leadership to a voter. With None, the leader chooses the voter with the most complete
    /// log. Returns the new leader.
    ///
    /// # Errors
    /// As for [`Admin::add_server`]; a retry is safe.
    pub async fn transfer_leader(&self, to: Option<ServerId>) -> Result<ServerId, Error> {
        let to = to.map_or(0, |id| id.0);
        let request = v1::TransferLeaderRequest { to };
        let wire = call::ask(&self.shared, &self.change(), request).await?;
        let leader = some_server(wire.leader)
            .ok_or_else(|| Error::unreadable("the new leader is missing"))?;
        match self.shared.servers.by_id(leader) {
            Some(server) => self.shared.leads(&server),
            None => self.shared.servers_may_have_changed(),
        }
        Ok(leader)
    }

    fn change(&self) -> Plan {
        Plan {
            route: Route::Leader,
            repeat: Repeat::Never,
            deadline: self.shared.until(self.shared.options.change_deadline),
            attempt: self.shared.options.change_deadline,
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

setters!(ReseedOptions {
    with_only => only: Option<NodeRef>,
    with_fenced => fenced: bool,
    with_reason => reason: Note,
});

setters!(FailoverOptions {
    with_to => to: Option<NodeRef>,
    with_accept_loss => accept_loss: bool,
    with_fenced => fenced: bool,
    with_reason => reason: Note,
});
