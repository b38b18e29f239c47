//! The page and the JSON API. A server serves them on its API port, `tenure ui` on a loopback port.
//!
//! A route of `/v1` runs a command of this program, and answers with what `--json` prints. So nothing is described
//! twice. All commands run on one thread. Otherwise many open pages could delay the agents' heartbeats.

mod answer;
mod feed;
mod files;
mod guard;
mod openapi;
mod outlook;
mod routes;
mod rows;
pub(super) mod ui;
mod worker;

use crate::{
    args::Global,
    exit::{Failure, Why},
};
use axum::{
    body::to_bytes,
    extract::Request,
    http::{Method, StatusCode},
    response::Response,
};
use futures::future::BoxFuture;
use guard::Guard;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tenure_server::{Config, HttpCaller, Web};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use worker::Job;

/// The most requests that may wait for an answer. Open streams do not count. One identity may use half of the slots.
const WAITING_MAX: usize = 512;
/// The limits of a request's body. A topology of some ten thousand instances fits.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_WITHIN: Duration = Duration::from_secs(10);

/// Checks requests, serves the files of the page, and hands all else to the worker.
#[derive(Clone)]
pub(super) struct Front {
    guard: Arc<Guard>,
    waiting: Arc<Semaphore>,
    /// The request slots that each identity has left. Strangers count as one identity.
    shares: Arc<Mutex<BTreeMap<Option<String>, Arc<Semaphore>>>>,
    jobs: mpsc::UnboundedSender<Job>,
}

impl Front {
    /// Builds the HTTP front end of a server. It uses the server's own login.
    pub(super) fn of_server(config: &Config, mut global: Global) -> Result<Self, Failure> {
        global.login = Some(config.login_file());
        Self::start(Guard::new(config.page_hosts(), None), global)
    }

    fn start(guard: Guard, global: Global) -> Result<Self, Failure> {
        Ok(Self {
            guard: Arc::new(guard),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            shares: Arc::default(),
            jobs: worker::start(global)?,
        })
    }

    /// `visitor` is None for `tenure ui`, which has the login of its own user.
    async fn serve(self, visitor: Option<HttpCaller>, request: Request) -> Response {
        let answered = self.pass(visitor, request).await;
        guard::harden(answered.unwrap_or_else(|why| answer::failure(&why)))
    }

    /// Takes a slot for one request. Without a limit per identity, one caller could take all slots and lock operators
    /// out.
    fn place(&self, visitor: Option<&HttpCaller>) -> Option<[OwnedSemaphorePermit; 2]> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let share = shares.entry(visitor.and_then(|it| it.name.clone()));
        let share = share.or_insert_with(|| Arc::new(Semaphore::new(WAITING_MAX / 2)));
        let take = |places: &Arc<Semaphore>| places.clone().try_acquire_owned().ok();
        Some([take(share)?, take(&self.waiting)?])
    }

    async fn pass(
        &self,
        visitor: Option<HttpCaller>,
        request: Request,
    ) -> Result<Response, Failure> {
        let (head, body) = request.into_parts();
        let is_read = [Method::GET, Method::HEAD].contains(&head.method);
        let file = files::find(head.uri.path()).filter(|_| is_read);
        if let Err(why) = self.guard.check(&head, file.is_some()) {
            return Ok(answer::refusal(StatusCode::FORBIDDEN, why));
        }
        if let Some(file) = file {
            return Ok(file);
        }
        let place = self.place(visitor.as_ref()).ok_or_else(answer::busy)?;
        let bytes_max = if is_read { 0 } else { BODY_BYTES_MAX };
        let Ok(Ok(body)) = tokio::time::timeout(BODY_WITHIN, to_bytes(body, bytes_max)).await
        else {
            return Err(Failure::invalid(format!(
                "the body must have at most {bytes_max} bytes, and arrive within {BODY_WITHIN:?}"
            )));
        };
        let (reply, answer) = oneshot::channel();
        let job = Job {
            visitor,
            head,
            body,
            reply,
            _place: place,
        };
        // If the worker has ended, this drops `reply`.
        drop(self.jobs.send(job));
        let ended = |_| Failure::new(Why::OutcomeUnknown, "the request got no answer");
        answer.await.map_err(ended)
    }
}

impl Web for Front {
    fn refuse(&self, why: &str, for_now: bool) -> Response {
        let kind = if for_now {
            Why::Unreachable
        } else {
            Why::Denied
        };
        guard::harden(answer::failure(&Failure::new(kind, why)))
    }

    fn answer(&self, visitor: HttpCaller, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(self.clone().serve(Some(visitor), request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_cannot_take_all_places() {
        let front = Front {
            guard: Arc::new(Guard::new(Default::default(), None)),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            shares: Arc::default(),
            jobs: mpsc::unbounded_channel().0,
        };
        let place = |name: &str| {
            front.place(Some(&HttpCaller {
                api: ([127, 0, 0, 1], 1).into(),
                user_agent: None,
                key: None,
                name: Some(name.to_owned()),
            }))
        };
        let taken: Vec<_> = std::iter::from_fn(|| place("node db-1")).collect();
        assert!(place("login ann").is_some());
        drop(taken);
        assert!(place("node db-1").is_some());
    }
}
