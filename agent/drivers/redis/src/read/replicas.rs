//! Notices that the replicas for which a new primary's writers wait have attached. Redis has no
//! event for that, and `WAIT` gets no acknowledgements during a pause. So the agent polls.

use std::time::Duration;

use tenure_agent::driver::shell::DriverMemory as _;

use crate::Redis;
use crate::commands;
use crate::facts::Pause;

/// The shortest pause between two polls. It grows with the wait.
const POLL_EVERY: Duration = Duration::from_micros(200);
/// The runtime's timers cannot be shorter than this, and may take twice as long.
const TIMER_TICK: Duration = Duration::from_millis(1);

impl Redis {
    /// Returns when an observation may end the writers' pause, and never if there is none. May be
    /// cancelled.
    pub(crate) async fn await_replicas(&mut self) {
        loop {
            let paused = self.shell.memory().pause(self.shell.now());
            let Some(paused) = paused.filter(|paused| paused.pause.waits_for_replicas()) else {
                return std::future::pending().await;
            };
            // An adoption needs the repairs of each observation to get its replicas.
            if paused.pause == Pause::Adoption || paused.is_overdue() {
                return tokio::time::sleep(paused.lasted / 8).await;
            }
            sleep_precisely((paused.lasted / 32).max(POLL_EVERY)).await;
            if self.lacks_replicas().await != Some(true) {
                return;
            }
        }
    }

    async fn lacks_replicas(&mut self) -> Option<bool> {
        let (_, acks) = self.shell.memory().notes().as_primary()?;
        let replies = self
            .connections
            .peek(&commands::info("replication"))
            .await?;
        Some(!replies.replication(0).ok()?.has_replicas(acks))
    }
}

async fn sleep_precisely(pause: Duration) {
    if pause >= TIMER_TICK {
        return tokio::time::sleep(pause).await;
    }
    let _fails_at_shutdown = tokio::task::spawn_blocking(move || std::thread::sleep(pause)).await;
}
