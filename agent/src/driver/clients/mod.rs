//! Makes a switchover fall between the transactions of the applications.
//!
//! The primary's agent first pauses the poolers (`pooler.rs`). It then closes the gates of the
//! proxies, which it reaches through their open questions (`gatekeeper.rs`), and lets only those
//! requests pass that an open transaction needs (`drain.rs`). The proxies do not read the protocol,
//! so this works with TLS too. None of this protects a write: the fence does that.

mod drain;
mod gatekeeper;
mod pooler;

use std::time::Duration;

use tenure_client::store::{Aspect, Goal, Observation, StoreError, StoreRequest, warn};
use tenure_core::failover::store::PrimaryGoal;
use tenure_core::values::{Endpoint, Note};
use tokio::time::Instant;

pub use drain::{OpenSession, SessionList, SessionState};
pub(crate) use gatekeeper::Gatekeeper;
pub use pooler::{Pooler, PoolerPrograms, Poolers};

/// The part of a pause for which the agent waits for transactions. The rest is for the switchover.
const WAITING_SHARE: u32 = 4;
/// One session that is idle in its transaction keeps all others waiting for this long at most.
const DRAINS_WITHIN: Duration = Duration::from_secs(1);
/// The time that the proxies get even after a pooler has used it all.
const DRAINS_AT_LEAST: Duration = Duration::from_millis(150);
/// The time for a successor to take over, or for a cancelled switchover to be undone.
const FENCE_ENDS_WITHIN: Duration = Duration::from_secs(3);
/// How long the leader must have doubted the primary before a replica resumes the poolers. The
/// shutdown in a switchover causes a short doubt too.
const DOUBTED_FOR: Duration = Duration::from_secs(3);
/// A doubt has ended if the leader has asked for no probe for this long.
const DOUBT_ENDS_AFTER: Duration = Duration::from_secs(2);

/// The applications' ways to one instance.
#[derive(Default)]
pub struct Clients {
    pub(crate) gatekeeper: Gatekeeper,
    /// The poolers that the operator has named.
    pub poolers: Poolers,
    in_the_way: Option<Note>,
    /// Whether the instance has been told to be anything but primary since its last promotion.
    has_followed: bool,
    /// Whether it has been fenced since that promotion.
    is_fenced: bool,
    /// When the leader began to ask whether the primary answers, and when it asked last.
    doubt: Option<(Instant, Instant)>,
}

impl Clients {
    /// Holds the applications back for `lasting` at most, and gives their transactions a part of
    /// that time to end. A repetition only prolongs the hold.
    ///
    /// # Errors
    /// [`StoreError::UnderWay`] once, if some transactions have not ended. The next observation
    /// names them, which the leader must hear before it goes on.
    pub async fn hold(
        &mut self,
        lasting: Duration,
        sessions: &mut impl SessionList,
    ) -> Result<(), StoreError> {
        let (began, allowed) = (Instant::now(), lasting / WAITING_SHARE);
        self.poolers.resume_at(began + lasting);
        if self.gatekeeper.prolong(began + lasting) {
            return Ok(());
        }
        self.poolers.pause(allowed).await;
        let within = allowed.saturating_sub(began.elapsed());
        let within = within.clamp(DRAINS_AT_LEAST, DRAINS_WITHIN);
        let left = drain::drain(&self.gatekeeper, sessions, within, began + lasting).await;
        let left = left.unwrap_or_else(|why| {
            tracing::warn!(%why, "cannot list the open transactions, so this switchover may break some off");
            Vec::new()
        });
        self.in_the_way = drain::named(&left).map(|named| Note::truncated(&named));
        match &self.in_the_way {
            None => Ok(()),
            Some(named) => Err(StoreError::UnderWay {
                what: format!("the agent has waited in vain for {named}"),
            }),
        }
    }

    /// Whether the applications are held back for a switchover.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.gatekeeper.is_closed()
    }

    /// Hears of a request before it begins, while it still has the log's name for the primary.
    pub(crate) fn hear(&mut self, request: &StoreRequest, own: &Endpoint) {
        match request {
            StoreRequest::Reach { goal, aspect } => self.hear_goal(goal, *aspect, own),
            StoreRequest::Probe(_) => self.hear_doubt(Instant::now()),
            StoreRequest::Fence(_) => self.hear_fence(Instant::now()),
            StoreRequest::Rebuild(_) | StoreRequest::Restart | StoreRequest::Verify => {}
        }
    }

    /// If the hold ended before the fence does, its transactions would begin at a read-only server.
    fn hear_fence(&mut self, now: Instant) {
        self.poolers.primary = None;
        if !std::mem::replace(&mut self.is_fenced, true) {
            self.gatekeeper.prolong_to_at_least(now + FENCE_ENDS_WITHIN);
        }
    }

    fn hear_goal(&mut self, goal: &Goal, aspect: Aspect, own: &Endpoint) {
        match goal {
            Goal::Primary(_) => self.poolers.primary = Some(own.clone()),
            Goal::Replica { primary, .. } if aspect == Aspect::Role => {
                self.poolers.primary = Some(primary.clone());
                self.has_followed = true;
                self.release();
            }
            Goal::Replica { .. } => {}
            Goal::Idle => (self.poolers.primary, self.has_followed) = (None, true),
        }
    }

    /// The primary's agent may have died with the poolers paused, and no failover may follow.
    fn hear_doubt(&mut self, now: Instant) {
        let going_on = self
            .doubt
            .filter(|(_, last)| now - *last < DOUBT_ENDS_AFTER);
        let (since, last) = going_on.unwrap_or((now, now));
        self.doubt = Some((since, now));
        if last - since < DOUBTED_FOR && now - since >= DOUBTED_FOR {
            self.poolers.resume_at(now);
            self.poolers.tend();
        }
    }

    /// Hears that a request was fulfilled.
    pub(crate) fn fulfilled(&mut self, request: &StoreRequest) {
        let takes_writes = |(goal, aspect): (&PrimaryGoal, Aspect)| {
            let ends_hold = aspect == Aspect::Role || (aspect == Aspect::Pause && !self.is_fenced);
            goal.pause.is_none() && ends_hold
        };
        if !request.of_primary().is_some_and(takes_writes) {
            return;
        }
        self.is_fenced = false;
        // The former primary's agent may have died with the poolers paused.
        if std::mem::take(&mut self.has_followed) {
            self.poolers.resume_at(Instant::now());
        }
        self.release();
    }

    fn release(&mut self) {
        self.gatekeeper.open();
        self.poolers.resume_now();
    }

    /// Adds to an observation the sessions that were in the way, and what fails at the poolers.
    pub fn report(&mut self, seen: &mut Observation) {
        self.poolers.tend();
        warn(seen, self.poolers.failure());
        self.in_the_way.take_if(|_| !self.gatekeeper.is_closed());
        seen.facts.in_the_way.clone_from(&self.in_the_way);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fence_keeps_the_clients_back_for_longer_but_holds_none_by_itself() {
        let (mut clients, now) = (Clients::default(), Instant::now());
        clients.hear_fence(now);
        assert!(!clients.is_holding());

        let (mut clients, lasting) = (Clients::default(), Duration::from_secs(1));
        tokio::time::pause();
        let until = Instant::now() + lasting;
        clients
            .gatekeeper
            .announce(Default::default(), Default::default(), until);
        clients.hear_fence(Instant::now());
        tokio::time::advance(2 * lasting).await;
        assert!(clients.is_holding());
        tokio::time::advance(FENCE_ENDS_WITHIN).await;
        assert!(!clients.is_holding());
    }
}
