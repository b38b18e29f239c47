//! Takes over a primary that already serves, with replicas that an operator has attached by another account.
//! Its writers must notice no more than a pause.
//!
//! These replicas do not acknowledge. Suppose that commits waited for replicas at once. A waiting commit
//! could still reach such a replica. When the replica attaches again, it already has the commit, and never
//! acknowledges it. So this commit would wait forever, and all commits behind it too.
//!
//! Therefore commits begin to wait while the agent holds writes back. The agent lets writes in when the first
//! replica acknowledges. Until then only the primary counts as having any data.

use std::time::Duration;

use tokio::time::Instant;

use super::dialect::Dialect;
use super::semisync::SemiSync;
use super::{DriverError, Mysql};

/// How long commits of an adopted primary succeed without replicas, if the leader does not name the replicas.
const ALONE_FOR: Duration = Duration::from_secs(10);
/// How long the agent holds writes back until a replica acknowledges. Commits would wait for that replica anyway.
const HELD_FOR: Duration = Duration::from_secs(5);

/// A primary that the agent is taking over.
#[derive(Debug)]
pub(super) struct Adoption {
    acks: u32,
    since: Instant,
    /// Whether commits already wait for replicas.
    waits: bool,
}

impl Adoption {
    pub(super) fn begin(acks: u32) -> Self {
        Self {
            acks,
            since: Instant::now(),
            waits: false,
        }
    }
}

impl Mysql {
    /// Whether no agent has yet made the commits of this primary wait for replicas.
    pub(super) fn is_adopted(&self, acks: u32) -> bool {
        let is_begun = self.adoption.as_ref().is_some_and(|it| !it.waits);
        acks > 0 && (self.assigned.is_none() || is_begun)
    }

    /// Makes commits wait for replicas, while no write is running. Does nothing if they already wait.
    pub(super) async fn waits_for_replicas(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        let Some(adoption) = self.adoption.as_ref().filter(|adoption| !adoption.waits) else {
            return Ok(());
        };
        let semi = dialect.semi_sync(adoption.acks);
        let is_over = adoption.since.elapsed() >= ALONE_FOR;
        match self.hold_writes(HELD_FOR).await {
            Err(error) if !is_over => return Err(error),
            // Without the pause a commit may get stuck. That is better than commits that never wait.
            Ok(()) | Err(_) => {}
        }
        self.send_to_same_process("making commits wait for replicas", &semi)
            .await?;
        if let Some(adoption) = &mut self.adoption {
            adoption.waits = true;
        }
        Ok(())
    }

    /// Lets writes in again when a replica acknowledges. True if commits need not wait yet.
    pub(super) async fn adopted(&mut self, dialect: Dialect, semi: &SemiSync) -> bool {
        let Some(adoption) = &self.adoption else {
            return false;
        };
        let (waits, elapsed) = (adoption.waits, adoption.since.elapsed());
        if !waits && elapsed < ALONE_FOR {
            return true;
        }
        if !waits && self.waits_for_replicas(dialect).await.is_err() {
            return false;
        }
        if semi.clients > 0
            || self
                .supervisor
                .quiesced_until
                .is_none_or(|it| Instant::now() >= it)
        {
            self.adoption = None;
            // If this fails, the lock still ends with its connection.
            let _ = self.resume().await;
        }
        true
    }
}
