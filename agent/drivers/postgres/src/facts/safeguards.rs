//! What keeps a server from confirming a commit that no standby has, and what is left without it.

use std::collections::BTreeSet;

use serde::Deserialize;
use tenure_agent::driver::ShownPorts;
use tenure_core::values::grammar;

/// How many names a message has room for.
const NAMED_MAX: usize = 3;

#[derive(Debug, Deserialize)]
pub(crate) struct Safeguards {
    pub(crate) is_primary: bool,
    /// Whether `synchronous_standby_names` is set.
    pub(crate) commits_wait: bool,
    pub(crate) config_file: String,
    /// Whether a new session gets the guard.
    pub(crate) loads_guard: bool,
    pub(crate) has_guard_files: bool,
    /// Whether `config_file` includes the file that loads the guard.
    pub(crate) has_guard_line: bool,
    /// Where the operator sets `session_preload_libraries`, which overrides that file.
    pub(crate) other_preload: Option<String>,
    /// A role or a database whose own `session_preload_libraries` does the same.
    pub(crate) exempted: Option<String>,
    pub(crate) has_durable_proxy: bool,
    pub(crate) has_barrier_account: bool,
    pub(crate) subscriptions: Vec<Subscription>,
}

impl Safeguards {
    /// Why the agent cannot make the server load the guard.
    pub(crate) fn obstacle(&self, guard_dir: Option<&str>) -> Option<String> {
        match (guard_dir, &self.other_preload) {
            (None, _) => Some("the setting `guard` is false".to_owned()),
            (Some(directory), _) if !self.has_guard_files => {
                Some(format!("it is not in {directory}"))
            }
            (Some(_), Some(place)) => Some(format!("{place} sets session_preload_libraries")),
            (Some(_), None) => None,
        }
    }

    /// What displaces the guard with no proxy in its place. A look at the sessions would miss the
    /// short ones.
    pub(crate) fn displaced_by(&self) -> Option<&String> {
        let server = self.other_preload.as_ref().filter(|_| !self.loads_guard);
        let is_open = (self.has_guard_files || self.has_guard_line) && !self.has_durable_proxy;
        server.or(self.exempted.as_ref()).filter(|_| is_open)
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) id: u32,
    pub(crate) name: String,
    /// Its `synchronous_commit`, in lower case.
    pub(crate) commit: String,
    /// The value that the agent has replaced.
    pub(crate) former: Option<String>,
}

impl Subscription {
    /// Otherwise it tells its publisher of rows that only the primary has, and never gets them
    /// again.
    pub(crate) fn waits(&self) -> bool {
        ["on", "true", "yes", "1", "remote_apply"].contains(&self.commit.as_str())
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Sessions {
    /// Every session from before this time was past its login.
    pub(crate) covered_until: String,
    pub(crate) unguarded: Vec<ClientSession>,
    barriers: Vec<BarrierSession>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ClientSession {
    pid: u32,
    user: String,
    /// None for a Unix socket.
    address: Option<String>,
    port: Option<u16>,
    /// Whether a proxy may not have shown its port yet.
    is_new: bool,
}

/// The session of a durable proxy's barriers.
#[derive(Debug, Deserialize)]
struct BarrierSession {
    address: String,
    port: u16,
    /// Empty if the proxy or the server does not show them.
    ports: String,
}

impl BarrierSession {
    fn may_cover(&self, session: &ClientSession) -> bool {
        let shown = ShownPorts::parse(&self.ports).zip(session.port);
        session.address.as_ref() == Some(&self.address)
            && (session.is_new
                || shown.is_none_or(|(shown, port)| shown.may_cover(self.port, port)))
    }
}

impl Sessions {
    /// Names those that neither the guard nor a durable proxy protects.
    pub(crate) fn unprotected(&self) -> Option<String> {
        let is_direct = |session: &&ClientSession| {
            let mut barriers = self.barriers.iter();
            !barriers.any(|barrier| barrier.may_cover(session))
        };
        let all = Vec::from_iter(self.unguarded.iter().filter(is_direct));
        let client = |session: &&ClientSession| {
            let address = session.address.as_deref().unwrap_or("local");
            format!("{}@{address}", session.user)
        };
        let clients = BTreeSet::from_iter(all.iter().map(client));
        Some(format!(
            "{} of {}, such as pid {}",
            grammar::counted(all.len(), "session"),
            grammar::listed(&Vec::from_iter(clients.into_iter().take(NAMED_MAX))),
            all.first()?.pid
        ))
    }
}
