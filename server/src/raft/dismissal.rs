//! Stops the servers that a restore has replaced.
//!
//! Agents ignore such servers. But two of them are a quorum, and would give old answers to clients for ever. So a restored
//! server keeps telling each removed server of the restore.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::{ServerStatus, State, Timestamp};
use tenure_storage::StateReader;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Links;

const TELL_EVERY: Duration = Duration::from_secs(1);
/// How long a heartbeat shows that its agent still follows this server.
const LOYAL_FOR: Duration = Duration::from_secs(3);

/// Tells the removed servers of the restore. Runs until its future is dropped.
pub(crate) async fn dismiss_old_servers(links: Arc<Links>, reader: StateReader) {
    loop {
        sleep(TELL_EVERY).await;
        let old = reader.read_aside(old_servers);
        join_all(old.iter().map(|(id, address)| links.hello(*id, address))).await;
    }
}

fn old_servers(state: &State) -> Vec<(u64, String)> {
    let all = || {
        state
            .servers()
            .values()
            .filter(|_| state.settings().restored.is_some())
    };
    let is_reused =
        |address| all().any(|it| it.status == ServerStatus::Admitted && it.raft == address);
    let old = all().filter(|it| it.status == ServerStatus::Retired && !is_reused(it.raft.clone()));
    old.map(|it| (it.id.0, it.raft.to_string())).collect()
}

/// Decides whether this server was replaced.
#[derive(Debug, Default)]
pub(crate) struct Dismissal {
    /// The earliest restore that an agent has named lately, and when.
    followed: Mutex<Option<(Timestamp, Instant)>>,
    by: watch::Sender<Option<(u64, Timestamp)>>,
}

impl Dismissal {
    /// Notes the latest restore that an agent has heard of.
    pub(crate) fn hear(&self, restored: Timestamp) {
        let mut followed = self.followed.lock();
        if followed.is_none_or(|(known, at)| restored <= known || at.elapsed() > LOYAL_FOR) {
            *followed = Some((restored, Instant::now()));
        }
    }

    /// Takes the word of server `by`, unless an agent contradicts it. So a stolen key cannot stop a cluster that is in use.
    pub(crate) fn record(&self, by: u64, restored: Timestamp) {
        if !self
            .followed
            .lock()
            .is_some_and(|(known, at)| known < restored && at.elapsed() <= LOYAL_FOR)
        {
            self.by.send_replace(Some((by, restored)));
        }
    }

    /// Waits until this server must stop. Returns the reason.
    pub(crate) async fn reason(&self) -> String {
        let (by, restored) = self
            .by
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|it| *it)
            .unwrap_or_default();
        format!(
            "the cluster was restored on server {by} at {restored}, which has replaced this server. To use \
             this machine again, remove its server.toml and its data directory, and join with a new join \
             token"
        )
    }
}
