//! A store that obeys every request, and that a test can make hang or change.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tenure_client::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, PresenceSender, Proof, Purpose, Store, StoreError,
    StoreRequest, WriteAccess,
};
use tenure_core::failover::Presence;
use tenure_core::failover::agent::PersistentService;
use tenure_core::failover::store::{Observation, Observed, in_one_step};
use tenure_core::records::Health;
use tenure_core::values::{HistoryId, NodeId, Position, ServiceName};

use crate::state::{Directory, StateFile};

pub(super) const BOOT: &str = "boot";

pub(super) fn service() -> ServiceName {
    ServiceName::new("store").unwrap()
}

/// The requests that the store got, and its behaviour.
pub(super) struct Inner {
    pub(super) seen: Observation,
    pub(super) requests: Vec<StoreRequest>,
    pub(super) kept_when_promoted: Option<PersistentService>,
    pub(super) steps_hang: bool,
    pub(super) looks_hang: bool,
}

#[derive(Clone)]
pub(super) struct FakeStore {
    inner: Arc<Mutex<Inner>>,
    pub(super) teller: PresenceSender,
    pub(super) directory: Arc<Directory>,
}

impl FakeStore {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        let store = Self {
            inner: Arc::new(Mutex::new(Inner {
                seen: Observation {
                    presence: Presence::Running,
                    run: 1,
                    health: Health::Healthy,
                    role: Observed::Fenced,
                    position: Position::at(HistoryId::new("h").expect("a short name"), 7),
                    ..Observation::nothing()
                },
                requests: Vec::new(),
                kept_when_promoted: None,
                steps_hang: false,
                looks_hang: false,
            })),
            teller: PresenceSender::new(),
            directory,
        };
        store.teller.say(Presence::Running);
        store
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// The state that the agent has saved so far.
pub(super) fn kept(directory: &Directory) -> Option<PersistentService> {
    let (_, kept) = StateFile::open(directory, BOOT, NodeId(1), &[]).unwrap();
    kept?.services.get(&service()).copied()
}

impl Store for FakeStore {
    type Facts = Observation;
    type Step = Goal;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Observation, StoreError> {
        if purpose == Purpose::Observation && self.lock().looks_hang {
            std::future::pending::<()>().await;
        }
        Ok(self.lock().seen.clone())
    }

    fn plan(facts: &Observation, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        in_one_step(goal, attempt, facts.role, Proof::at(facts.position.clone()))
    }

    async fn run(
        &mut self,
        goal: &Goal,
        _: &Observation,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        if self.lock().steps_hang {
            std::future::pending::<()>().await;
        }
        self.lock().seen.role = match goal {
            Goal::Primary(_) => Observed::Writable,
            Goal::Replica { .. } => Observed::Following { linked: true },
            Goal::Idle => panic!("no test detaches the store"),
        };
        Ok(())
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        let mut inner = self.lock();
        inner.seen.role = Observed::Fenced;
        Ok(FenceResult::At(inner.seen.position.clone()))
    }

    fn run_number(&self, facts: &Observation) -> u64 {
        facts.run
    }

    fn report(&mut self, facts: Observation) -> Observation {
        facts
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        let mut inner = self.lock();
        if request.promotion().is_some() {
            inner.kept_when_promoted = kept(&self.directory);
        }
        inner.requests.push(request.clone());
        Ok(())
    }
}
