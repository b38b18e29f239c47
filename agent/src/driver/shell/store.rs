//! Lets the reconciler drive a database through its shell.

use tenure_client::store::{FenceResult, Purpose, Reconciler, Store, StoreError, WriteAccess};
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Endpoint, Epoch};

use super::{Database, DriverMemory, FactsOf, Machine, StepOf};
use crate::driver::{Driver, JournalIntents};

/// A database as a [`Store`].
pub struct Driven<D> {
    database: D,
    /// The memory's run number after the latest reading.
    run: u64,
}

impl<D> Driven<D> {
    /// The store of this database.
    pub fn new(database: D) -> Self {
        Self { database, run: 0 }
    }
}

/// Makes the driver of a database. `intents` is the other part of its shell's journal.
pub fn driver<M, D>(mut database: D, intents: JournalIntents<M::Notes>) -> Driver
where
    M: DriverMemory,
    D: Database<Memory = M, Host = Machine<M::Notes>> + Send + 'static,
{
    let shell = database.shell();
    let run = shell.memory().reported_run();
    let presence = shell.supervisor().presence();
    let probe_times = Some(shell.supervisor().probe_times());
    let ties = shell.supervisor().ties();
    Driver {
        ties,
        reconciler: Reconciler::new(Driven::new(database))
            .after_run(run)
            .with_log(intents)
            .with_presence(presence),
        copies: None,
        probe_times,
    }
}

impl<D> Store for Driven<D>
where
    D: Database<Host: Send> + Send + 'static,
{
    type Facts = FactsOf<D>;
    type Step = StepOf<D>;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Self::Facts, StoreError> {
        let facts = self.database.read(purpose).await?;
        self.run = self.database.shell().memory().run_number();
        Ok(facts)
    }

    fn plan(facts: &Self::Facts, goal: &Goal, attempt: &Attempt<Self::Step>) -> Next<Self::Step> {
        D::Memory::plan(facts, goal, attempt)
    }

    async fn run(
        &mut self,
        step: &Self::Step,
        facts: &Self::Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        super::run(&mut self.database, step, facts, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        super::fence(&mut self.database, kind, access).await
    }

    fn run_number(&self, _: &Self::Facts) -> u64 {
        self.run
    }

    fn report(&mut self, facts: Self::Facts) -> Observation {
        let mut seen = super::report(&mut self.database, &facts);
        seen.facts.run = Some(seen.run).filter(|run| *run != 0);
        seen
    }

    fn repairs(facts: &Self::Facts, upkeep: Upkeep<'_>) -> Repairs<Self::Step> {
        D::Memory::repairs(facts, upkeep)
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        Ok(Some(self.database.answers(primary).await))
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        super::rebuild(&mut self.database, epoch)
    }

    async fn restart(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        self.database.restart(access).await
    }

    fn verify(&mut self) -> Result<(), StoreError> {
        self.database.verify()
    }

    fn chosen(&mut self) {
        self.database.chosen();
    }

    fn maintained(&mut self) {
        self.database.maintained();
    }

    async fn changed(&mut self) {
        self.database.changed().await;
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        super::accept(&mut self.database, request).await
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Self::Facts>, &StoreError>,
    ) {
        super::conclude(&mut self.database, request, outcome);
    }
}
