//! Counts the writes that a former primary has refused, which shows that clients have come back.

use tenure_agent::driver::former_primary::{OldClients, OldClientsAction};
use tenure_client::clock;

use crate::commands;
use crate::connection::connections::Connections;

/// Reads the number of `READONLY` errors from `INFO errorstats`.
pub(crate) fn refused_writes(info: &str) -> u64 {
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("errorstat_READONLY:count="));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Whether the clients must be disconnected now. The next observation retries a failed count.
pub(crate) async fn must_leave(clients: &mut OldClients, connections: &mut Connections) -> bool {
    if clients.next(clock::now()) == OldClientsAction::CountRefusals {
        let query = commands::info("errorstats");
        let answers = connections.query_after_steps(&query).await;
        if let Ok(Ok(stats)) = answers.map(|answers| answers.text(0)) {
            clients.counted(refused_writes(&stats), clock::now());
        }
    }
    clients.next(clock::now()) == OldClientsAction::Disconnect
}
