//! Sends commands. The client resends a command until it gets an answer; the cluster applies it once.

use super::Admin;
use crate::{
    Error,
    call::{self, Failure, Plan, Repeat, Route},
    requests::{Registration, Ticket},
    rpc::Request,
    shared::Shared,
};
use std::{sync::Arc, time::Duration};
use tenure_core::{Command, Created, Done, RejectCode, RequestId};
use tenure_proto::v1;
use tokio::time::Instant;

impl Admin {
    /// Makes a change. The change takes effect once, even if the client has to resend it.
    ///
    /// If you drop the future, the outcome is unknown.
    ///
    /// # Errors
    /// [`Error::Rejected`] says why the change was rejected: read the state again before you decide what to
    /// do. [`Error::OutcomeUnknown`] means that the command was sent, and then the deadline passed or the
    /// cluster dropped the client's registration. Check the state before you repeat the change. After all
    /// other errors the change had no effect, and [`Error::is_retryable`] says whether a retry may help.
    pub async fn execute(&self, command: Command) -> Result<Done, Error> {
        let wire = v1::Command::try_from(&command);
        let wire = wire.map_err(|why| Error::Invalid(why.to_string()))?;
        let shared = &self.shared;
        let began = Instant::now();
        let deadline = shared.until(shared.options.deadline);
        // The cluster may have dropped the registration before this request was sent. The second round
        // registers again.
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

/// Turns a failure into the caller's error. None when it is safe to resend the request with a new id.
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
            last: format!(
                "the cluster dropped the client's registration after the request: {error}"
            ),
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
    let _turn = turn.map_err(|_| too_late(began.elapsed(), "the client is not registered yet"))?;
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
            Err(Error::unreadable("it names no registration"))
        }
    }
}
