//! Reports a server that the agent cannot observe, from the last successful observation.

use std::time::Duration;

use tenure_core::Presence;
use tenure_core::agent::{Action, ActionResult, Observation};

use super::super::store::{MARK, by_address, warn};
use super::connection::ask;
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
        if seen.presence == Presence::Running {
            self.check_readiness().await;
            self.supervisor.readiness.report(&mut seen);
        }
        seen
    }

    async fn check_readiness(&mut self) {
        if !self.supervisor.readiness.begin() {
            return;
        }
        let (within, is_managed) = (self.settings.answer_within, self.supervisor.managed);
        let text = match is_managed {
            true => {
                format!("SELECT IF(IS_FREE_LOCK('{MARK}'), GET_LOCK('{MARK}', 0), 1) AS marked")
            }
            false => format!("SELECT IS_FREE_LOCK('{MARK}') = 0 AS taken"),
        };
        if let Ok(answers) = ask(&mut self.watching, &self.connector, &text, within).await {
            self.supervisor.readiness.is_taken =
                answers.iter().flatten().any(|row| row.is_on("taken"));
        }
        match self.connector.conn().await {
            Ok(conn) => {
                self.supervisor.readiness.unfit = None;
                // The server logs a connection that ends without a goodbye.
                let _ = tokio::time::timeout(within, conn.disconnect()).await;
            }
            Err(trouble) => self.supervisor.readiness.not_connected(&trouble),
        }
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
        self.supervisor.readiness.allows()?;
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
