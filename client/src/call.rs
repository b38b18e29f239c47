//! One call: tries one server after another until a deadline.

use crate::{
    Error, Refusal, ServerAddress,
    classify::{Classified, classify},
    rpc::Request,
    servers::Server,
    shared::Shared,
};
use std::{collections::BTreeSet, future::Future, sync::Arc, time::Duration};
use tenure_core::values::Endpoint;
use tokio::time::Instant;
use tonic::Status;

/// The servers that may answer a call.
#[derive(Clone)]
pub(crate) enum Route {
    /// Only the leader. The first attempt goes to the last known leader, the next to the leader
    /// that an answer names.
    Leader,
    /// The known leader, or else any server.
    Read,
    /// Any server, in turn.
    Any,
    /// Only this server.
    One(Arc<Server>),
}

/// Whether the client may send a call twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Yes: a repetition does no harm.
    Harmless,
    /// Yes: the servers recognize a repetition. But without an answer, the outcome is unknown.
    ById,
    /// No: the client resends the call only if it certainly had no effect.
    Never,
}

/// The route, the retry rule and the timeouts of one call.
pub(crate) struct Plan {
    pub(crate) route: Route,
    pub(crate) repeat: Repeat,
    pub(crate) deadline: Instant,
    /// Timeout of the attempt at one server.
    pub(crate) attempt: Duration,
}

/// A failed call. `sent_before` is set if an attempt before the last one may have reached a server.
pub(crate) struct Failure {
    pub(crate) error: Error,
    pub(crate) sent_before: bool,
}

enum Next {
    Stop(Error),
    Now,
    Pause,
}

struct Run<'a> {
    shared: &'a Arc<Shared>,
    plan: &'a Plan,
    began: Instant,
    last_asked: Option<Arc<Server>>,
    /// The text of the latest error. If a server refused the call, `refused` holds the refusal.
    last: String,
    refused: Option<Error>,
    leader: Option<ServerAddress>,
    /// Number of attempts since the last pause.
    attempts: usize,
    pauses: u32,
    failures: usize,
    /// Whether any server gave any answer.
    answered: bool,
    may_have_arrived: bool,
    tried: BTreeSet<String>,
}

/// Sends a request until a server answers.
pub(crate) async fn ask<R: Request>(
    shared: &Arc<Shared>,
    plan: &Plan,
    request: R,
) -> Result<R::Answer, Error> {
    let answer = call(shared, plan, |server| request.clone().send(&server)).await;
    answer.map_err(|failure| failure.error)
}

/// The answer to a request that may have been sent more than once.
pub(crate) struct Resent<T> {
    pub(crate) answer: T,
    /// Whether an earlier attempt may have reached a server. The answer does not say what that
    /// attempt did.
    pub(crate) sent_before: bool,
}

/// As [`ask`], for a change without a request id.
pub(crate) async fn ask_without_id<R: Request>(
    shared: &Arc<Shared>,
    plan: &Plan,
    request: R,
) -> Result<Resent<R::Answer>, Error> {
    let answer = attempts(shared, plan, |server| request.clone().send(&server)).await;
    answer.map_err(|failure| failure.error)
}

/// Makes a call. `send` makes one attempt at the given server.
pub(crate) async fn call<T, F>(
    shared: &Arc<Shared>,
    plan: &Plan,
    send: impl FnMut(Arc<Server>) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Status>>,
{
    attempts(shared, plan, send).await.map(|sent| sent.answer)
}

async fn attempts<T, F>(
    shared: &Arc<Shared>,
    plan: &Plan,
    mut send: impl FnMut(Arc<Server>) -> F,
) -> Result<Resent<T>, Failure>
where
    F: Future<Output = Result<T, Status>>,
{
    let mut run = Run::new(shared, plan);
    loop {
        let server = run.pick();
        let until = plan.deadline.min(shared.until(plan.attempt));
        let classified = match tokio::time::timeout_at(until, send(server.clone())).await {
            Ok(Ok(answer)) => {
                shared.answered(&server, matches!(plan.route, Route::Leader));
                let sent_before = run.may_have_arrived;
                return Ok(Resent {
                    answer,
                    sent_before,
                });
            }
            Ok(Err(status)) => classify(&status),
            Err(_) => run.no_answer(&server, until),
        };
        let sent_before = run.may_have_arrived;
        let mut next = run.after(&server, classified);
        if matches!(next, Next::Pause) {
            next = run.pause().await;
        }
        if let Next::Stop(error) = next {
            return Err(Failure { error, sent_before });
        }
        run.last_asked = Some(server);
    }
}

impl<'a> Run<'a> {
    fn new(shared: &'a Arc<Shared>, plan: &'a Plan) -> Self {
        Self {
            shared,
            plan,
            began: Instant::now(),
            last_asked: None,
            last: String::new(),
            refused: None,
            leader: None,
            attempts: 0,
            pauses: 0,
            failures: 0,
            answered: false,
            may_have_arrived: false,
            tried: BTreeSet::new(),
        }
    }

    fn pick(&self) -> Arc<Server> {
        let servers = &self.shared.servers;
        match &self.plan.route {
            Route::One(server) => server.clone(),
            Route::Any => servers.next(self.last_asked.as_ref()),
            Route::Leader | Route::Read => {
                let leader = servers.usable_leader();
                leader.unwrap_or_else(|| servers.next(self.last_asked.as_ref()))
            }
        }
    }

    /// Classifies a timeout. If the call's deadline cut the attempt short, the server may be
    /// healthy. The client then does not avoid the server, and reports the previous error instead.
    fn no_answer(&self, server: &Arc<Server>, until: Instant) -> Classified {
        let is_cut_short = until == self.plan.deadline;
        if !is_cut_short {
            server.avoid(true);
        }
        let why = if is_cut_short && !self.last.is_empty() {
            self.last.clone()
        } else {
            format!("the server at {} does not answer", server.api())
        };
        Classified::Broken { sent: true, why }
    }

    fn after(&mut self, server: &Arc<Server>, classified: Classified) -> Next {
        self.attempts += 1;
        self.failures += 1;
        match classified {
            // Promise 6: an earlier attempt may have taken effect before the caller lost its
            // rights.
            Classified::Final(Error::Refused {
                reason: Refusal::NotAllowed | Refusal::UnknownCaller,
                detail: last,
                ..
            }) if self.may_have_arrived && self.plan.repeat != Repeat::Harmless => {
                Next::Stop(Error::OutcomeUnknown { last })
            }
            Classified::Final(error) => Next::Stop(error),
            Classified::Elsewhere(leader, why) => {
                self.answered = true;
                self.shared.servers.not_leader(server);
                self.last = why;
                let next = self.follow(server, &leader);
                self.leader = Some(leader);
                next
            }
            Classified::NotNow(error) => self.after_refusal(server, error),
            Classified::Broken { sent, why } => self.after_silence(server, sent, why),
        }
    }

    fn after_refusal(&mut self, server: &Arc<Server>, error: Error) -> Next {
        self.answered = true;
        self.last = error.to_string();
        if let Some(leader) = error.leader_hint() {
            self.leader = Some(leader.clone());
        }
        let reason = match &error {
            Error::Refused { reason, .. } => Some(*reason),
            Error::Rejected(_)
            | Error::Unreachable { .. }
            | Error::Deadline { .. }
            | Error::OutcomeUnknown { .. }
            | Error::Invalid(_) => None,
        };
        let is_stale = matches!(reason, Some(Refusal::TooStale { .. }));
        if is_stale && self.failures >= self.shared.servers.count() {
            return Next::Stop(error);
        }
        self.refused = Some(error);
        if !is_stale && reason.is_some() && reason != Some(Refusal::Overloaded) {
            self.shared.servers.not_leader(server);
        }
        self.again(is_stale || reason == Some(Refusal::ShuttingDown))
    }

    fn after_silence(&mut self, server: &Arc<Server>, sent: bool, why: String) -> Next {
        if !server.is_avoided() {
            server.avoid(false);
        }
        self.shared.servers.not_leader(server);
        self.shared.servers_may_have_changed();
        self.tried.insert(server.api().to_owned());
        self.may_have_arrived |= sent;
        self.answered |= sent;
        self.refused = None;
        self.last.clone_from(&why);
        if sent && self.plan.repeat == Repeat::Never {
            return Next::Stop(Error::OutcomeUnknown { last: why });
        }
        self.again(true)
    }

    /// Goes to the leader that an answer named. If that leader has just failed to answer, the call
    /// pauses instead: the other servers have not noticed the failure yet.
    fn follow(&self, asked: &Arc<Server>, named: &ServerAddress) -> Next {
        let Ok(api) = Endpoint::new(&named.api) else {
            return Next::Pause;
        };
        let leader = self.shared.servers.learn(&api, named.id);
        if leader.is_avoided() || Arc::ptr_eq(&leader, asked) {
            return Next::Pause;
        }
        self.shared.leads(&leader);
        if self.attempts > 2 {
            Next::Pause
        } else {
            Next::Now
        }
    }

    /// Decides when to retry. The call retries at once until it has asked every server since its
    /// last pause.
    fn again(&self, elsewhere_may_help: bool) -> Next {
        if matches!(self.plan.route, Route::One(_)) {
            return if self.failures < 2 {
                Next::Pause
            } else {
                Next::Stop(self.give_up())
            };
        }
        if elsewhere_may_help && self.attempts < self.shared.servers.count() {
            Next::Now
        } else {
            Next::Pause
        }
    }

    /// Pauses, but for no longer than until the leader is known.
    async fn pause(&mut self) -> Next {
        let backoff = &self.shared.backoff;
        let pausing = backoff.begin();
        let now = Instant::now();
        let until = now + backoff.pause(self.pauses);
        self.pauses += 1;
        self.attempts = 0;
        if until >= self.plan.deadline {
            return Next::Stop(self.give_up());
        }
        let follows = matches!(self.plan.route, Route::Leader | Route::Read);
        let mut changes = self.shared.servers.leader_changes();
        let is_known = changes.borrow_and_update().is_some();
        if !follows {
            tokio::time::sleep_until(until).await;
        } else if is_known {
            tokio::time::sleep_until(until.min(now + backoff.short())).await;
        } else {
            let known = changes.wait_for(Option::is_some);
            let _paused = tokio::time::timeout_at(until, known).await;
        }
        drop(pausing);
        Next::Now
    }

    /// An error of the transport names no server, so it would not tell where a firewall drops the
    /// packets.
    fn last_with_addresses(&self) -> String {
        let silent = self.tried.iter().map(String::as_str);
        let unnamed = Vec::from_iter(silent.filter(|address| !self.last.contains(address)));
        if self.refused.is_some() || unnamed.is_empty() {
            return self.last.clone();
        }
        format!("{}; no answer from {}", self.last, unnamed.join(", "))
    }

    fn give_up(&self) -> Error {
        let last = self.last.clone();
        if self.may_have_arrived && self.plan.repeat != Repeat::Harmless {
            return Error::OutcomeUnknown { last };
        }
        if !self.answered {
            let tried = self.tried.iter().cloned().collect();
            return Error::Unreachable { tried, last };
        }
        match (&self.plan.route, &self.refused) {
            (Route::One(_), Some(refused)) => refused.clone(),
            (Route::One(_), None) => Error::Refused {
                reason: Refusal::Other,
                detail: last,
                leader: None,
                blocker: None,
                denied: None,
            },
            (Route::Leader | Route::Read | Route::Any, _) => Error::Deadline {
                after: self.began.elapsed(),
                last: self.last_with_addresses(),
                leader: self.leader.clone(),
            },
        }
    }
}
