//! Raises `max_connections` while few connections are left for replicas and the agent.

use std::time::Duration;

use tenure_agent::driver::store::LimitAction;

use crate::connection::{Connection, Connector};
use crate::sql;

impl Connector {
    /// Raises the limit when it is nearly reached.
    ///
    /// An account with the right CONNECTION ADMIN gets one connection beyond the limit. So an agent can do
    /// this even if clients hold all the others when it starts.
    pub(crate) async fn make_room(&self, conn: &mut Connection, within: Duration) -> Option<()> {
        let answers = conn.query(&sql::connection_use(), within).await.ok()?;
        let find = |column| answers.iter().flatten().find_map(|row| row.number(column));
        let taken = find("value")?;
        let mut limit = find("most")?;
        let needed = self.limit.lock().needs(taken, limit);
        if let LimitAction::Raise(to) = needed {
            if conn
                .execute(&sql::set_max_connections(to), within)
                .await
                .is_ok()
            {
                self.limit.lock().raised(limit, to);
                limit = to;
            }
        }
        self.limit.lock().looked("max_connections", taken, limit);
        Some(())
    }
}
