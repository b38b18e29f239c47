//! Sends commands. The client resends a command until it gets an answer; the cluster applies it
//! once.

use super::Admin;
use crate::{
    Error,
    call::{self, Failure, Plan, Repeat, Route},
    names,
    requests::{Registration, Ticket},
    rpc::Request,
    shared::Shared,
};
use std::{sync::Arc, time::Duration};
use tenure_core::records::{Lifecycle, NodeRef, Policy, Report};
use tenure_core::state::{Command, Created, Done, RejectCode, RequestId};
use tenure_core::values::{Attributes, Endpoint, Epoch, Member, NodeId, Note, Revision};
use tenure_proto::v1;
use tokio::time::Instant;

impl Admin {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Makes a change. The change takes effect once, even if the client has to resend it.
    ///
    /// If you drop the future, the outcome is unknown.
    ///
    /// # Errors
    /// [`Error::Rejected`] says why the change was rejected: read the state again before you decide
    /// what to do. [`Error::OutcomeUnknown`] means that the command was sent, and then the deadline
    /// passed or the cluster dropped the client's registration. Check the state before you repeat
    /// the change. After all other errors the change had no effect, and [`Error::is_retryable`]
    /// says whether a retry may help.
    pub async fn execute(&self, command: Command) -> Result<Done, Error> {
        let wire = v1::Command::try_from(&command);
        let wire = wire.map_err(|why| Error::Invalid(why.to_string()))?;
        let shared = &self.shared;
        let began = Instant::now();
        let deadline = shared.until(shared.options.deadline);
        // The cluster may have dropped the registration before this request was sent. The second
        // round registers again.
        loop {
            let ticket = ticket(shared, began, deadline).await?;
            let request = || request(shared, Some(ticket.id()), wire.clone());
            let plan = plan(shared, Repeat::ById, deadline);
            let failure = match send(shared, &plan, request).await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            match after(shared, &ticket, failure) {
                Some(error) => return Err(error),
                None => drop(ticket),
            }
        }
    }

    /// Removes the registration from the cluster.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let Some(client) = shared.requests.take() else {
            return Ok(());
        };
        let command = v1::Command::try_from(&Command::CloseClient { client });
        let wire = command.map_err(|why| Error::Invalid(why.to_string()))?;
        let plan = plan(
            shared,
            Repeat::Harmless,
            shared.until(shared.options.deadline),
        );
        let sent = send(shared, &plan, || request(shared, None, wire.clone())).await;
        sent.map(drop).map_err(|failure| failure.error)
    }

    /// Adds a node with weight 100. Returns its id.
    ///
    /// # Errors
    /// As for [`Admin::execute`]; rejected with `AlreadyExists` when another node has the name.
    pub async fn add_node(&self, name: &str, zone: Option<&str>) -> Result<NodeId, Error> {
        let name = names::node(name)?;
        let zone = zone.map(names::zone).transpose()?;
        let labels = Attributes::default();
        let done = self
            .execute(Command::AddNode {
                name,
                zone,
                labels,
                weight: 100,
            })
            .await?;
        match done.created {
            Some(Created::Node(id)) => Ok(id),
            Some(Created::Client(_) | Created::Epoch(_)) | None => {
                Err(Error::unreadable("the id of the new node is missing"))
            }
        }
    }

    /// Changes the lifecycle of a node. `expected` is the node's `modified`.
    ///
    /// # Errors
    /// As for [`Admin::execute`]; rejected with `TransitionNotAllowed` or `Changed`.
    pub async fn set_lifecycle(
        &self,
        node: NodeRef,
        expected: Revision,
        to: Lifecycle,
        reason: Note,
    ) -> Result<Done, Error> {
        self.execute(Command::SetLifecycle {
            node,
            expected,
            to,
            reason,
            accept_loss: false,
        })
        .await
    }

    /// Adds a service.
    ///
    /// # Errors
    /// As for [`Admin::execute`]; rejected with `AlreadyExists` when the name is in use.
    pub async fn add_service(&self, name: &str, policy: Policy) -> Result<Done, Error> {
        let name = names::service(name)?;
        self.execute(Command::AddService { name, policy }).await
    }

    /// Adds an instance of a service on a node, with preference 100.
    ///
    /// # Errors
    /// As for [`Admin::execute`].
    pub async fn add_instance(
        &self,
        service: &str,
        node: NodeRef,
        endpoint: Endpoint,
    ) -> Result<Done, Error> {
        let service = names::service(service)?;
        self.execute(Command::AddInstance {
            service,
            node,
            endpoint,
            preference: 100,
        })
        .await
    }

    /// Reports the state of an instance. The report replaces the previous one.
    ///
    /// # Errors
    /// As for [`Admin::execute`]; rejected with `WrongIncarnation` when the node has joined again
    /// since.
    pub async fn report(
        &self,
        service: &str,
        member: Member,
        report: Report,
    ) -> Result<Done, Error> {
        let service = names::service(service)?;
        self.execute(Command::ReportInstance {
            service,
            member,
            expected: None,
            report,
        })
        .await
    }

    /// Sets the primary of a service by hand, without fencing the old one. `succeeds` is the
    /// current epoch. Returns the new epoch.
    ///
    /// # Errors
    /// As for [`Admin::execute`]. Rejected with `WrongEpoch` when another change came first.
    /// Rejected with `NotInSync` when acknowledged writes could be lost and `accept_loss` is false.
    /// Rejected with `KeptByAgents` when the service has agents and a primary.
    pub async fn set_primary(
        &self,
        service: &str,
        to: NodeRef,
        succeeds: Epoch,
        accept_loss: bool,
        reason: Note,
    ) -> Result<Epoch, Error> {
        let service = names::service(service)?;
        let command = Command::SetPrimary {
            service,
            to,
            succeeds,
            accept_loss,
            reason,
        };
        match self.execute(command).await?.created {
            Some(Created::Epoch(epoch)) => Ok(epoch),
            Some(Created::Client(_) | Created::Node(_)) | None => {
                Err(Error::unreadable("the new epoch is missing"))
            }
        }
    }
}

fn plan(shared: &Shared, repeat: Repeat, deadline: Instant) -> Plan {
    Plan {
        route: Route::Leader,
        repeat,
        deadline,
        attempt: shared.options.attempt,
    }
}

fn request(shared: &Shared, id: Option<RequestId>, command: v1::Command) -> v1::ExecuteRequest {
    v1::ExecuteRequest {
        request: id.map(Into::into),
        actor: shared.options.actor.clone(),
        command: Some(command),
    }
}

async fn send(
    shared: &Arc<Shared>,
    plan: &Plan,
    request: impl Fn() -> v1::ExecuteRequest,
) -> Result<Done, Failure> {
    let answer = call::call(shared, plan, |server| request().send(&server)).await?;
    Ok(answer.into())
}

/// Turns a failure into the caller's error. None when it is safe to resend the request with a new
/// id.
fn after(shared: &Shared, ticket: &Ticket, failure: Failure) -> Option<Error> {
    let Failure { error, sent_before } = failure;
    let code = match &error {
        Error::Rejected(reject) => Some(reject.code),
        Error::Refused { .. }
        | Error::Unreachable { .. }
        | Error::Deadline { .. }
        | Error::OutcomeUnknown { .. }
        | Error::Invalid(_) => None,
    };
    let is_forgotten = code == Some(RejectCode::UnknownClient);
    if is_forgotten {
        shared.requests.forget(ticket.client());
        if !sent_before {
            return None;
        }
    }
    if is_forgotten || code == Some(RejectCode::RequestSettled) {
        return Some(Error::OutcomeUnknown {
            last: format!("the cluster forgot this client after the request was sent ({error})"),
        });
    }
    Some(error)
}

/// Gets a ticket for a request. Registers the client first if needed.
async fn ticket(shared: &Arc<Shared>, began: Instant, deadline: Instant) -> Result<Ticket, Error> {
    let registration = match shared.requests.present() {
        Some(registration) => registration,
        None => register(shared, began, deadline).await?,
    };
    let place = tokio::time::timeout_at(deadline, registration.begin()).await;
    place.map_err(|_| too_late(began.elapsed(), "this client has too many open requests"))
}

fn too_late(after: Duration, why: &str) -> Error {
    Error::Deadline {
        after,
        last: why.to_owned(),
        leader: None,
    }
}

async fn register(
    shared: &Arc<Shared>,
    began: Instant,
    deadline: Instant,
) -> Result<Arc<Registration>, Error> {
    let turn = tokio::time::timeout_at(deadline, shared.requests.opening.lock()).await;
    let _turn = turn.map_err(|_| {
        too_late(
            began.elapsed(),
            "this client is still registering with the cluster",
        )
    })?;
    if let Some(registration) = shared.requests.present() {
        return Ok(registration);
    }
    let open = v1::Command::try_from(&Command::OpenClient);
    let open = open.map_err(|why| Error::Invalid(why.to_string()))?;
    let plan = plan(shared, Repeat::Harmless, deadline);
    let done = send(shared, &plan, || request(shared, None, open.clone())).await;
    match done.map_err(|failure| failure.error)?.created {
        Some(Created::Client(id)) => Ok(shared.requests.registered(id)),
        Some(Created::Node(_) | Created::Epoch(_)) | None => {
            Err(Error::unreadable("the id of this client is missing"))
        }
    }
}
