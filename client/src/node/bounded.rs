//! Wraps the store of a program. It limits how long each call takes, and adds to the observations
//! what only the node knows.

use crate::clock;
use crate::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, Observation, Observed, Purpose, Reconciler,
    Repairs, Store, StoreError, StoreRequest, Upkeep, WriteAccess,
};
use std::time::Duration;
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::{BarrierKind, Health};
use tenure_core::values::{Endpoint, Millis, Moment, Note};
use tokio::time::{Instant, timeout};

const READ_WITHIN: Duration = Duration::from_secs(1);
const RUN_WITHIN: Duration = Duration::from_secs(5);

/// What the node learns about an instance when it joins.
#[derive(Debug, Clone, Copy)]
pub(super) enum Standing {
    /// The instance is one of the equals of a service of the kind `peers`.
    Peer,
    /// The instance can be primary. Until `ready_at`, the pledges of the node's earlier process may
    /// run, and the node refuses a promotion.
    Candidate { ready_at: Moment },
}

/// A program's store of any type, before the node has joined.
pub(super) type Unstarted = Box<dyn FnOnce(Standing) -> Reconciler + Send>;

pub(super) fn unstarted(store: impl Store) -> Unstarted {
    Box::new(|standing| {
        Reconciler::new(Bounded {
            store,
            standing,
            seen: Observation::nothing(),
            is_primary: false,
            failing_since: None,
        })
    })
}

struct Bounded<S> {
    store: S,
    standing: Standing,
    /// The latest observation.
    seen: Observation,
    /// Whether the instance was told to be primary, and was not fenced since.
    is_primary: bool,
    failing_since: Option<Instant>,
}

/// The facts of a store, or why there are none.
struct Reading<F> {
    began: Instant,
    facts: Result<F, StoreError>,
}

impl<S: Store> Bounded<S> {
    /// Observes the store without a report to the node.
    async fn glance(&mut self) -> Result<Observation, StoreError> {
        let facts = within(READ_WITHIN, self.store.read(Purpose::Observation)).await?;
        Ok(self.store.report(facts))
    }

    fn with_standing(&self, mut seen: Observation) -> Observation {
        match self.standing {
            Standing::Peer if seen.presence == Presence::Running => {
                seen.role = Observed::Peer;
                seen.writes = Writes::Unknown;
            }
            // Otherwise the leader would choose this instance, and the service would wait for it.
            Standing::Candidate { ready_at }
                if clock::now() < ready_at && seen.health == Health::Healthy =>
            {
                seen.health = Health::Starting;
            }
            Standing::Peer | Standing::Candidate { .. } => {}
        }
        // A store acknowledges a write only after enough replicas have it.
        seen.facts.barrier = BarrierKind::None;
        seen
    }
}

impl<S: Store> Store for Bounded<S> {
    type Facts = Reading<S::Facts>;
    type Step = S::Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Self::Facts, StoreError> {
        let began = Instant::now();
        match within(READ_WITHIN, self.store.read(purpose)).await {
            Err(error) if purpose != Purpose::Observation => Err(error),
            facts => Ok(Reading { began, facts }),
        }
    }

    fn plan(reading: &Self::Facts, goal: &Goal, attempt: &Attempt<S::Step>) -> Next<S::Step> {
        match &reading.facts {
            Ok(facts) => S::plan(facts, goal, attempt),
            Err(error) => Next::NotYet(error.to_string()),
        }
    }

    async fn run(
        &mut self,
        step: &S::Step,
        reading: &Self::Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let facts = reading.facts.as_ref().map_err(StoreError::clone)?;
        within(RUN_WITHIN, self.store.run(step, facts, access)).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        let fenced = within(RUN_WITHIN, self.store.fence(kind, access)).await;
        // A process that is gone obeys no fence, and needs none.
        if fenced.is_err() && self.glance().await?.presence == Presence::Exited {
            return Ok(FenceResult::ReadBack);
        }
        fenced
    }

    fn run_number(&self, reading: &Self::Facts) -> u64 {
        reading
            .facts
            .as_ref()
            .map_or(0, |facts| self.store.run_number(facts))
    }

    fn report(&mut self, reading: Self::Facts) -> Observation {
        self.seen = match reading.facts {
            Ok(facts) => {
                let seen = self.store.report(facts);
                self.with_standing(seen)
            }
            Err(why) => Observation {
                presence: Presence::Unknown,
                health: Health::Failing,
                role: Observed::Nothing,
                writes: Writes::Unknown,
                note: Note::truncated(&why.to_string()),
                stalled: Millis(0),
                ..self.seen.clone()
            },
        };
        let is_stalled = self.is_primary && self.seen.health == Health::Failing;
        self.failing_since = is_stalled.then(|| self.failing_since.unwrap_or(reading.began));
        if let Some(since) = self.failing_since {
            self.seen.stalled = self.seen.stalled.max(since.elapsed().into());
        }
        self.seen.clone()
    }

    fn repairs(reading: &Self::Facts, upkeep: Upkeep<'_>) -> Repairs<S::Step> {
        match &reading.facts {
            Ok(facts) => S::repairs(facts, upkeep),
            Err(_) => Vec::new().into(),
        }
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let answers = timeout(READ_WITHIN, self.store.answers(primary)).await;
        answers.unwrap_or(Ok(Some(false)))
    }

    async fn changed(&mut self) {
        self.store.changed().await;
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.is_primary = request.of_primary().is_some();
        within(RUN_WITHIN, self.store.accept(request)).await
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Self::Facts>, &StoreError>,
    ) {
        let outcome = outcome.map(|reading| reading?.facts.as_ref().ok());
        self.store.concluded(request, outcome);
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = |_| StoreError::Stalled {
        what: format!("the store did not answer within {}", Millis::from(limit)),
    };
    timeout(limit, call).await.map_err(late)?
}
