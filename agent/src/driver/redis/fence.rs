//! Fences an instance: makes it refuse every write in any state, and checks that it does.

use std::time::Duration;

use redis::Pipeline;
use tenure_core::agent::ActionResult;
use tokio::time::{Instant, sleep};

use super::super::store::FenceFailure;
use super::answer::Answers;
use super::info::Replication;
use super::roles::replication;
use super::{DriverError, FENCED, NOWHERE, Redis, StoreError};

/// The pause before the agent retries a fence.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The pause after the agent has told a script to end.
const SCRIPT_ENDS: Duration = Duration::from_millis(2);

/// The commands of a fence. The last two are sent only outside a switchover.
pub(super) const FENCE_WORDS: &[&str] = &[
    "CONFIG SET replica-read-only",
    "CONFIG SET min-replicas-max-lag",
    "CONFIG SET min-replicas-to-write",
    "REPLICAOF nowhere, or CLIENT UNPAUSE in a handover",
    "CONFIG GET min-replicas-to-write",
    "INFO replication",
    "CLIENT KILL TYPE replica",
    "CLIENT UNPAUSE",
];
const SET: usize = 4;
const INFO: usize = 5;

impl Redis {
    /// The commands that fence the instance.
    ///
    /// Outside a switchover, the instance becomes a replica of nowhere. It refuses writes with the error that
    /// clients know from any failover. It accepts no replicas, and disconnects clients that wait for an
    /// acknowledgement. If an operator makes it a primary by hand, it still refuses writes.
    ///
    /// In a switchover (`orderly`), the instance refuses writes as a primary without replicas does. Redis
    /// tells writers that were held back at once that it did nothing. Clients that wait for an
    /// acknowledgement of an earlier write still get it, because the replicas stay attached. Redis asks
    /// replicas for acknowledgements only while it is not paused, so the fence ends the pause.
    pub(super) fn fencing(&self, orderly: bool) -> Pipeline {
        let mut pipe = Pipeline::new();
        let set = ["SET", "replica-read-only", "yes"];
        pipe.cmd("CONFIG").arg(&set);
        self.add_acks(&mut pipe, FENCED);
        if orderly {
            pipe.cmd("CLIENT").arg("UNPAUSE");
        } else {
            pipe.cmd("REPLICAOF").arg(NOWHERE.0).arg(NOWHERE.1);
        }
        pipe.cmd("CONFIG").arg("GET").arg("min-replicas-to-write");
        pipe.cmd("INFO").arg("replication");
        if !orderly {
            pipe.cmd("CLIENT").arg("KILL").arg("TYPE").arg("replica");
            pipe.cmd("CLIENT").arg("UNPAUSE");
        }
        pipe
    }

    /// Fences the instance, and proves it by the settings that the instance shows afterwards.
    pub(super) async fn fence(&mut self, orderly: bool) -> Result<ActionResult, DriverError> {
        self.supervisor.probe().turn(None);
        (self.permits, self.acks) = (None, None);
        let mut told = self.fence_by_command(orderly).await;
        if orderly && told.is_ok() {
            // After the pause, the primary asks its replicas for the acknowledgements that clients wait for.
            // This request moves its position. If a replica has the request and the successor does not, the
            // replica needs a resync. So the agent reads the position once more, after the request.
            told = self.fence_by_command(orderly).await;
        }
        let failed = match told {
            Ok(own) => return Ok(ActionResult::At(own.position(self.was_primary()))),
            Err(FenceFailure::Gone) => return Ok(ActionResult::At(None)),
            Err(FenceFailure::Error(error)) => error,
        };
        self.supervisor.last_resort(failed, false).await?;
        Ok(ActionResult::At(None))
    }

    async fn fence_by_command(&mut self, orderly: bool) -> Result<Replication, FenceFailure> {
        let pipe = self.fencing(orderly);
        let until = Instant::now() + self.settings.fence_within;
        // The open connection may be dead without an error. So one attempt gets only half of the time.
        let half = self.settings.fence_within / 2;
        loop {
            let answers = match self.acting.ask(&self.connector, &pipe, half).await {
                Ok(values) => Answers::new(FENCE_WORDS, values),
                Err(StoreError::Refused) => return Err(FenceFailure::Gone),
                Err(trouble) if Instant::now() >= until => {
                    let error = trouble.about(&self.connector.endpoint, "the fence");
                    return Err(FenceFailure::Error(error));
                }
                Err(trouble) => {
                    if !matches!(trouble, StoreError::Timeout(_)) {
                        sleep(LOOK_EVERY).await;
                    }
                    continue;
                }
            };
            if answers.has("BUSY") && Instant::now() < until {
                self.end_scripts(half).await;
                continue;
            }
            return self.proven(&answers).map_err(FenceFailure::Error);
        }
    }

    /// Checks the instance's answers to a fence. Returns its replication state.
    pub(super) fn proven(&mut self, answers: &Answers) -> Result<Replication, DriverError> {
        // An instance that still loads its data takes no writes. It also refuses to become a replica, which
        // does no harm.
        if !answers.has("LOADING") {
            answers.all_done()?;
        }
        let set = answers.parameter(SET)?;
        if set != FENCED {
            return Err(DriverError::Refused {
                what: "CONFIG SET min-replicas-to-write".to_owned(),
                answer: format!("the value is {set} afterwards, not {FENCED}"),
            });
        }
        self.supervisor.fence_due = false;
        replication(answers, INFO)
    }

    /// Ends running scripts, because Redis obeys no other command while one runs. A script that has written
    /// already cannot be ended.
    async fn end_scripts(&mut self, within: Duration) {
        let mut pipe = Pipeline::new();
        pipe.cmd("SCRIPT").arg("KILL");
        pipe.cmd("FUNCTION").arg("KILL");
        // The answer to the next attempt shows whether this has worked.
        let _ = self.acting.ask(&self.connector, &pipe, within).await;
        sleep(SCRIPT_ENDS).await;
    }
}
