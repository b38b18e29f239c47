//! Raises `max_connections` while few connections are left for replicas and the agent.

use std::sync::MutexGuard;
use std::time::Duration;

use super::connection::{Connection, Connector};
use tenure_agent::driver::store::lock;
use tenure_agent::driver::store::{ConnectionLimit, LimitAction};

const LOOK: &str = "SHOW GLOBAL STATUS LIKE 'Threads_connected'; SELECT @@max_connections AS most";

impl Connector {
    /// Raises the limit when it is nearly reached.
    ///
    /// An account with the right CONNECTION ADMIN gets one connection beyond the limit. So an agent can do
    /// this even if clients hold all the others when it starts.
    pub(crate) async fn make_room(&self, conn: &mut Connection, within: Duration) -> Option<()> {
        let answers = conn.ask(LOOK, within).await.ok()?;
        let find = |column| answers.iter().flatten().find_map(|row| row.number(column));
        let (taken, mut limit) = (find("value")?, find("most")?);
        let needed = self.room().needs(taken, limit);
        if let LimitAction::Raise(to) = needed {
            let text = format!("SET GLOBAL max_connections = {to}");
            if conn.ask(&text, within).await.is_ok() {
                self.room().raised(limit, to);
                limit = to;
            }
        }
        self.room().looked("max_connections", taken, limit);
        Some(())
    }

    pub(crate) fn room(&self) -> MutexGuard<'_, ConnectionLimit> {
        lock(&self.limit)
    }
}
