//! The host of a shell in the agent.

use tenure_client::store::StoreError;
use tenure_core::failover::store::StoreRequest;
use tenure_core::values::{Millis, Moment};
use tokio::time::Instant;

use super::{DriverMemory, Host, Shell};
use crate::driver::process::Supervisor;
use crate::driver::{Journal, Notes};

/// The real clock, the journal with the notes `N`, and the supervisor of the instance's process.
pub struct Machine<N> {
    /// The origin of the memory's time.
    began: Instant,
    journal: Journal<N>,
    supervisor: Supervisor,
}

impl<N: Notes> Host<N> for Machine<N> {
    fn now(&self) -> Moment {
        Moment(u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn save(&mut self, notes: &N) {
        if self.journal.notes() != notes {
            self.journal.note(|saved| saved.clone_from(notes));
        }
    }

    fn stalled(&mut self) -> Millis {
        self.supervisor.probe().status().stalled
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.supervisor.accept(request).await
    }

    fn fulfilled(&mut self, request: &StoreRequest) {
        self.supervisor.fulfilled(request);
    }
}

impl<M: DriverMemory> Shell<M> {
    /// The shell of a memory that was made from the notes of this journal.
    pub fn new(memory: M, journal: Journal<M::Notes>, mut supervisor: Supervisor) -> Self {
        supervisor.managed = memory.is_managed();
        let machine = Machine {
            began: Instant::now(),
            journal,
            supervisor,
        };
        Self::on(machine, memory)
    }

    /// The supervisor of the instance's process.
    pub fn supervisor(&mut self) -> &mut Supervisor {
        &mut self.host.supervisor
    }

    /// Waits until the memory's notes are on disk.
    ///
    /// # Errors
    /// [`StoreError::Local`]. A retry is safe.
    pub fn flush(&mut self) -> impl Future<Output = Result<(), StoreError>> + Send + use<M> {
        self.host.journal.flush()
    }
}
