//! Presents one modelled instance to the shell as its [`Database`].

use std::future::ready;

use futures::FutureExt as _;
use tenure_agent::driver::shell::{self, Database, DriverMemory, Shell, Tasks};
use tenure_client::store::{FenceResult, Purpose, StoreError, WriteAccess};
use tenure_core::failover::store::{FenceKind, Observation, RequestError, StoreRequest};
use tenure_core::values::Endpoint;
use tenure_world::world::World;
use tenure_world::world::model::{Answer, At};

use crate::{Facts, ModelledDatabase, SimulatedHost, Step};

/// One instance, for the time of one call.
pub(crate) struct Visit<'a, D> {
    model: &'a mut D,
    world: &'a mut World,
    at: At,
    /// What becomes of the answer to a step or a fence.
    answer: Answer,
}

impl<'a, D: ModelledDatabase> Visit<'a, D> {
    pub(crate) fn new(model: &'a mut D, world: &'a mut World, at: At) -> Self {
        let now = world.now;
        let stalled = world.store_at(at).stalled(now);
        let mut visit = Self {
            model,
            world,
            at,
            answer: Answer::Arrives,
        };
        let host = visit.shell().host_mut();
        (host.now, host.stalled) = (now, stalled);
        visit
    }

    pub(crate) fn with(self, answer: Answer) -> Self {
        Self { answer, ..self }
    }

    fn driver(&mut self) -> &mut D::Driver {
        let driver = self.model.driver_on(self.at.node);
        driver.expect("the world calls only a node with an instance")
    }

    fn deliver<T>(&self, result: Result<T, RequestError>) -> Result<T, StoreError> {
        match self.answer {
            Answer::Arrives => result.map_err(|error| store_error(&error)),
            Answer::IsLost => Err(no_answer()),
        }
    }
}

/// The result of a call of the shell, which never waits here.
pub(crate) fn at_once<T>(call: impl Future<Output = T>) -> T {
    call.now_or_never().expect("a model answers at once")
}

/// Fences an instance through its shell, as a step that is a fence must.
pub fn fence<D: ModelledDatabase>(model: &mut D, world: &mut World, at: At, kind: FenceKind) {
    let mut visit = Visit::new(model, world, at);
    let access = WriteAccess::for_operator();
    let fenced = at_once(shell::fence(&mut visit, kind, &access));
    assert!(matches!(fenced, Ok(FenceResult::At(_))), "{fenced:?}");
}

pub(crate) fn no_answer() -> StoreError {
    StoreError::timed_out("the agent's request", std::time::Duration::ZERO)
}

/// An error that the real driver could have given, and that means the same to the agent.
pub(crate) fn store_error(error: &RequestError) -> StoreError {
    let what = error.why().to_string();
    match error {
        RequestError::Refused(_) => StoreError::Refused {
            what: "the agent's request".to_owned(),
            answer: what,
        },
        RequestError::Unknown(_) => StoreError::Stalled { what },
        RequestError::NotYet(_) => StoreError::UnderWay { what },
    }
}

impl<D: ModelledDatabase> Tasks for Visit<'_, D> {
    type Memory = D::Memory;
    type Host = SimulatedHost;

    fn shell(&mut self) -> &mut Shell<D::Memory, SimulatedHost> {
        self.driver().shell()
    }

    fn carry_out(&mut self, effects: <D::Memory as DriverMemory>::Effects) {
        self.driver().carry_out(effects);
    }
}

impl<D: ModelledDatabase> Database for Visit<'_, D> {
    fn read(
        &mut self,
        purpose: Purpose<'_>,
    ) -> impl Future<Output = Result<Facts<D>, StoreError>> + Send {
        let read = self.model.read(self.world, self.at, purpose);
        ready(read.map_err(|error| store_error(&error)))
    }

    fn prepare(
        &mut self,
        step: &Step<D>,
        facts: &Facts<D>,
        _: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        let prepared = self.model.prepare(self.world, self.at, step, facts);
        ready(prepared.map_err(|error| store_error(&error)))
    }

    fn take(
        &mut self,
        step: &Step<D>,
        facts: &Facts<D>,
        commands: <D::Memory as DriverMemory>::Commands,
        _: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        let taken = self.model.take(self.world, self.at, step, facts, commands);
        ready(self.deliver(taken))
    }

    fn fence(
        &mut self,
        order: <D::Memory as DriverMemory>::FenceOrder,
        _: &WriteAccess,
    ) -> impl Future<Output = Result<<D::Memory as DriverMemory>::Fenced, StoreError>> + Send {
        let fenced = self.model.fence(self.world, self.at, order);
        ready(self.deliver(Ok(fenced)))
    }

    fn complete(&mut self, facts: &Facts<D>, seen: &mut Observation) {
        self.model.complete(self.world, self.at, facts, seen);
        self.shell().host_mut().saw(seen);
    }

    fn answers(&mut self, primary: &Endpoint) -> impl Future<Output = bool> + Send {
        ready(self.world.sees(self.at, primary))
    }

    fn restart(&mut self, _: &WriteAccess) -> impl Future<Output = Result<(), StoreError>> + Send {
        let why = "no operator of the simulation orders a restart".to_owned();
        ready(Err(StoreError::Blocked(why)))
    }

    fn concluded(&mut self, request: &StoreRequest, error: Option<&StoreError>) {
        self.model.concluded(self.world, self.at, request, error);
    }
}
