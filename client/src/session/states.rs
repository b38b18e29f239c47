//! The state of a member's sessions, for other tasks to read.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tenure_core::values::{Endpoint, ServerId};
use tokio::{sync::watch, time::Instant};

/// For this long after a grant, the process assumes that the leader still accepts it as the member.
const GRANT_FRESH: Duration = Duration::from_secs(5);

/// The state of a member's sessions. Other tasks can read it while the member uses the sessions.
#[derive(Debug, Clone, Default)]
pub struct SessionStates {
    servers: Arc<Mutex<BTreeMap<Endpoint, SessionState>>>,
    granted_at: Arc<watch::Sender<Option<Instant>>>,
}

impl SessionStates {
    /// The current state of each session, in the order of the endpoints.
    #[must_use]
    pub fn now(&self) -> Vec<SessionState> {
        self.lock().values().cloned().collect()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<Endpoint, SessionState>> {
        self.servers.lock()
    }

    pub(super) fn granted(&self) {
        self.granted_at.send_replace(Some(Instant::now()));
    }

    /// Waits until this process has a recent grant from a leader.
    ///
    /// Servers refuse a second process that speaks for the same member. Such a process must not
    /// write to the log in the member's name, so wait for this first.
    pub async fn accepted(&self) {
        let mut granted = self.granted_at.subscribe();
        let lately = |at: &Option<Instant>| at.is_some_and(|at| at.elapsed() < GRANT_FRESH);
        // The sender lives as long as `self`.
        drop(granted.wait_for(lately).await);
    }
}

/// The state of the session with one server.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct SessionState {
    /// The address of the server.
    pub api: Endpoint,
    /// The id of the server while the session is open.
    pub server: Option<ServerId>,
    /// Why there is no session. None while the session is open.
    pub error: Option<String>,
    /// Whether the server has refused the session because another machine has replaced this one.
    pub is_replaced: bool,
}
