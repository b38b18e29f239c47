//! Raises `max_connections` while few connections are left for replicas and the agent.

use std::sync::MutexGuard;
use std::time::Duration;

use super::super::store::{Needed, Room};
use super::line::{Dial, Line};
use crate::lock;

const LOOK: &str = "SHOW GLOBAL STATUS LIKE 'Threads_connected'; SELECT @@max_connections AS most";

impl Dial {
    /// Raises the limit when it is nearly reached.
    ///
    /// An account with the right CONNECTION ADMIN gets one connection beyond the limit. So an agent can do
    /// this even if clients hold all the others when it starts.
    pub(super) async fn make_room(&self, line: &mut Line, within: Duration) -> Option<()> {
        let answers = line.ask(LOOK, within).await.ok()?;
        let find = |column| answers.iter().flatten().find_map(|row| row.number(column));
        let (taken, mut limit) = (find("value")?, find("most")?);
        let needed = self.room().needs(taken, limit);
        if let Needed::Raise(to) = needed {
            let text = format!("SET GLOBAL max_connections = {to}");
            if line.ask(&text, within).await.is_ok() {
                self.room().raised(limit, to);
                limit = to;
            }
        }
        self.room().looked("max_connections", taken, limit);
        Some(())
    }

    pub(super) fn room(&self) -> MutexGuard<'_, Room> {
        lock(&self.limit)
    }
}
