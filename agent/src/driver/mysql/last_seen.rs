//! Reports a server that the agent cannot observe, from the last successful observation.

use std::time::Duration;

use tenure_core::Presence;
use tenure_core::agent::{Action, ActionResult, Observation};

use super::super::store::{by_address, warn};
use super::{DriverError, Mysql};

/// How long a server may be silent while its process is busy. One long statement does not silence a
/// server, because its statements run side by side. So a silent, busy server is short of CPU.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

impl Mysql {
    /// Observes the instance, and remembers the result in case later observations fail.
    pub(super) async fn observe_instance(&mut self) -> Observation {
        let mut seen = self.look().await;
        let conn = self.watching.as_ref();
        let process = conn.and_then(|conn| conn.id);
        let _busy = self.supervisor.saw(&seen, process);
        if seen.health.serves() && seen.presence == Presence::Running {
            if self.tls_check.begin(self.settings.tls.as_ref()) {
                self.tls_check
                    .connected(self.connector.certificate_days().await);
            }
            warn(&mut seen, self.tls_check.said());
        }
        if self.supervisor.managed && seen.presence == Presence::Running {
            let ended = self.end_old_clients().await;
            warn(&mut seen, ended.err().map(|why| why.to_string()));
            self.keep_room().await;
            warn(&mut seen, self.connector.room().said());
        }
        seen
    }

    async fn keep_room(&mut self) {
        if !self.connector.room().is_due() {
            return;
        }
        // If this is cancelled, the connection is dropped. So no later query gets a late answer.
        if let Some(mut conn) = self.watching.take() {
            let within = self.settings.answer_within;
            if self.connector.make_room(&mut conn, within).await.is_some() {
                self.watching = Some(conn);
            }
        }
    }

    pub(super) async fn perform(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        let action = match self.settings.tls {
            // The certificate may contain the name and not the address.
            Some(_) => action,
            None => by_address(action, self.settings.connect_within).await,
        };
        let done = self.carry_out(action.clone()).await;
        if done.is_ok() {
            self.supervisor.action_succeeded(&action);
        }
        done
    }
}
