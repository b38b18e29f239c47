//! Puts the error of a request that keeps failing into the instance's report. Otherwise only the
//! agent's log would have the cause, and `tenure status` only its symptom.

use std::time::Duration;

use tenure_core::failover::store::{Aspect, Goal, Observation, Observed, StoreRequest};
use tenure_core::values::{Note, ServiceName};
use tokio::time::Instant;

use crate::store::{StoreError, describe};

/// Requests fail for a moment in each failover.
const REPORTED_AFTER: Duration = Duration::from_secs(1);
/// A request that was not repeated for this long is no longer wanted.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Failures(Option<Failure>);

struct Failure {
    request: StoreRequest,
    intention: String,
    why: String,
    since: Instant,
    latest: Instant,
}

impl Failures {
    pub(super) fn note(
        &mut self,
        service: &ServiceName,
        request: &StoreRequest,
        error: Option<&StoreError>,
    ) {
        if matches!(request, StoreRequest::Probe(_)) {
            return;
        }
        let takes_role = is_attach(request) || request.promotion().is_some();
        let earlier = self
            .0
            .take_if(|failure| takes_role || failure.request == *request);
        if let Some(error) = error {
            let now = Instant::now();
            self.0 = Some(Failure {
                request: request.clone(),
                intention: describe::intention(service, request),
                why: error.to_string(),
                since: earlier.map_or(now, |failure| failure.since),
                latest: now,
            });
        }
    }

    pub(super) fn report(&mut self, seen: &mut Observation) {
        // The leader makes a replica that cannot attach idle, and lets it try again only much
        // later.
        let is_unlinked = seen.role != Observed::Following { linked: true };
        self.0.take_if(|failure| {
            failure.latest.elapsed() > FORGOTTEN_AFTER
                && !(is_attach(&failure.request) && is_unlinked)
        });
        let is_news = |failure: &&Failure| {
            failure.latest - failure.since >= REPORTED_AFTER
                && !seen.note.as_str().contains(&failure.why)
        };
        let Some(Failure { intention, why, .. }) = self.0.as_ref().filter(is_news) else {
            return;
        };
        let mut warning = format!("it cannot {intention} ({why})");
        if let Some(other) = &seen.facts.warning {
            warning = format!("{warning}; {other}");
        }
        seen.facts.warning = Some(Note::truncated(&warning));
    }
}

fn is_attach(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Reach {
            goal: Goal::Replica { .. },
            aspect: Aspect::Role
        }
    )
}
