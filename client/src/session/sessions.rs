//! The sessions of a member: one with each current server.

use super::{
    connection::{Outgoing, SessionTask},
    route::Route,
    states::{SessionState, SessionStates},
};
use crate::{Client, Options, Watch, WatchEvent, servers::Server, shared::Shared};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::records::ServerStatus;
use tenure_core::state::{Event, Filter, Key, Record, RecordKind};
use tenure_core::values::{Endpoint, Era, Member, NodeId, ServerId};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
};

/// Maximum number of waiting grants from all servers. Beyond it, the streams of the servers wait.
const GRANTS_MAX: usize = 64;

/// Delay before the servers are watched again after an error.
const WATCH_AGAIN: Duration = Duration::from_secs(1);

/// The sessions of a member: one with each server of its cluster, each on its own connection.
///
/// Heartbeats go to every server. A session that ends is reopened after 10 ms to 500 ms. Sessions
/// follow the list of servers when it changes. Dropping this value ends all sessions.
#[derive(Debug)]
pub struct Sessions {
    client: Client,
    node: NodeId,
    beats: watch::Sender<Option<Outgoing>>,
    route: Arc<Mutex<Route>>,
    grants: mpsc::Receiver<Grant>,
    session_states: SessionStates,
    /// Dropping the tasks ends all sessions.
    _tasks: JoinSet<()>,
}

impl Sessions {
    /// Opens a session with every known server, and later with new ones. Returns at once. Call it
    /// within a runtime.
    ///
    /// `session` identifies this run of the agent, also in its heartbeats. It must be larger than
    /// that of every earlier run. `cluster` is the id of the cluster: servers of another cluster
    /// refuse the session. Empty accepts any cluster.
    #[must_use]
    pub fn start(client: &Client, member: Member, session: u64, cluster: &str) -> Self {
        let (beats, to_send) = watch::channel(None);
        let (grant, grants) = mpsc::channel(GRANTS_MAX);
        let session_states = SessionStates::default();
        let route = Arc::<Mutex<Route>>::default();
        let attending = SessionTask {
            route: route.clone(),
            connections: Arc::default(),
            shared: client.shared().clone(),
            member,
            session,
            cluster: cluster.to_owned(),
            beats: to_send,
            grants: grant,
            session_states: session_states.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { Group::new(attending).run().await });
        Self {
            client: client.clone(),
            node: member.node,
            beats,
            route,
            grants,
            session_states,
            _tasks: tasks,
        }
    }

    /// Sends a heartbeat to every server, without waiting. A slow server only gets the latest
    /// heartbeat. A new session starts with the latest one too.
    ///
    /// A peer with an interval above 1 s sends most heartbeats to the leader alone, while the
    /// leader answers each one.
    pub fn heartbeat(&self, beat: Heartbeat) {
        *self.client.shared().heartbeat.lock() = (self.node, beat.allegiance());
        let only = self.route.lock().only(&beat, tokio::time::Instant::now());
        self.beats.send_replace(Some((Arc::new(beat), only)));
    }

    /// Waits for the next grant from any server. None when the runtime is shutting down. You may
    /// drop the future and call again; no grant is lost.
    pub async fn next(&mut self) -> Option<Grant> {
        self.grants.recv().await
    }

    /// Whether a server has refused its latest session because an admin has given this node to
    /// another machine. The node must then stop its primaries.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        let sessions = self.session_states.lock();
        sessions.values().any(|session| session.is_replaced)
    }

    /// The state of the sessions, which other tasks can read too.
    #[must_use]
    pub fn session_states(&self) -> SessionStates {
        self.session_states.clone()
    }
}

/// The open sessions, and the servers that the cluster names.
struct Group {
    attending: SessionTask,
    sessions: JoinSet<()>,
    held: BTreeMap<Endpoint, AbortHandle>,
    named: BTreeMap<ServerId, Endpoint>,
    /// The era of the log that has named them.
    era: Era,
    /// Whether the sessions were last made to match that list.
    is_settled: bool,
}

impl Group {
    fn new(attending: SessionTask) -> Self {
        Self {
            attending,
            sessions: JoinSet::new(),
            held: BTreeMap::new(),
            named: BTreeMap::new(),
            era: Era(0),
            is_settled: false,
        }
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.attending.shared
    }

    /// Keeps a session with every server open, until the future is dropped. Starts with the servers
    /// that the client knows, until the cluster names all.
    async fn run(&mut self) {
        self.attend(&self.shared().servers.all());
        let filter = Filter {
            kinds: [RecordKind::Server].into(),
            services: BTreeSet::new(),
        };
        // A further connection for each of 10,000 peers would cost each server 100 MB. So a peer
        // waits for its sessions, and watches over one of their connections.
        let is_peer = self.shared().options.keepalive >= Options::KEEPALIVE_SLOW;
        let over = is_peer.then(|| self.attending.connections.clone());
        if is_peer {
            let _no_leader =
                tokio::time::timeout(WATCH_AGAIN, self.attending.session_states.accepted()).await;
        }
        let mut introduced = self.shared().introduced.subscribe();
        introduced.mark_changed();
        loop {
            let mut watch = Watch::new(self.shared().clone(), &filter)
                .unhurried()
                .over(over.clone());
            let error = loop {
                tokio::select! {
                    event = watch.next() => match event {
                        Ok(event) => self.take(event),
                        Err(error) => break error,
                    },
                    Ok(()) = introduced.changed() => {
                        let more = introduced.borrow_and_update().clone();
                        self.attend_also(more);
                    }
                }
            };
            tracing::warn!(%error, "cannot watch the list of servers; retrying");
            self.attend_also(introduced.borrow_and_update().clone());
            tokio::time::sleep(WATCH_AGAIN).await;
        }
    }

    fn take(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Snapshot { records, revision } => {
                self.named.clear();
                self.era = revision.era();
                for record in records {
                    self.name(record);
                }
            }
            WatchEvent::Changes { events, .. } => {
                for Event { key, after } in events {
                    match (key, after) {
                        (_, Some(record)) => self.name(record),
                        (Key::Server(id), None) => drop(self.named.remove(&id)),
                        (_, None) => {}
                    }
                }
            }
            // The agent may have begun to follow this log since the list came.
            WatchEvent::Progress { .. } if !self.is_settled => {}
            WatchEvent::Progress { .. }
            | WatchEvent::Compacted { .. }
            | WatchEvent::Interrupted { .. } => return,
        }
        if self.named.is_empty() {
            return;
        }
        // R2: a restore that this agent does not follow must not cut it off from its leader.
        let (_, allegiance) = *self.shared().heartbeat.lock();
        self.is_settled = allegiance.mark.revision.era() == self.era;
        if !self.is_settled {
            return self.attend_also(Vec::from_iter(self.named.values().cloned()));
        }
        let named: Vec<(ServerId, Endpoint)> = self.named.clone().into_iter().collect();
        let shared = self.shared().clone();
        shared.servers.replace(&named);
        // If one of them calls again, that is news again.
        shared.introduced.send_if_modified(|all| {
            all.clear();
            false
        });
        let servers = named.iter().filter_map(|(id, _)| shared.servers.by_id(*id));
        self.attend(&Vec::from_iter(servers));
    }

    /// Opens sessions with these servers, and keeps all others.
    fn attend_also(&mut self, more: Vec<Endpoint>) {
        let all = BTreeSet::from_iter(self.held.keys().cloned().chain(more));
        let servers = Vec::from_iter(all.iter().map(|api| self.shared().servers.visit(api)));
        self.attend(&servers);
    }

    fn name(&mut self, record: Record) {
        let Record::Server(server) = record else {
            return;
        };
        match server.status {
            ServerStatus::Admitted => self.named.insert(server.id, server.api.clone()),
            ServerStatus::Retired => self.named.remove(&server.id),
        };
    }

    /// Opens sessions with these servers, and ends all others.
    fn attend(&mut self, servers: &[Arc<Server>]) {
        let session_states = self.attending.session_states.clone();
        let mut attended = session_states.lock();
        let is_wanted = |api: &Endpoint| servers.iter().any(|server| server.endpoint() == api);
        attended.retain(|api, _| is_wanted(api));
        self.attending
            .connections
            .lock()
            .retain(|api, _| is_wanted(api));
        self.held.retain(|api, session| {
            let wanted = is_wanted(api);
            if !wanted {
                session.abort();
            }
            wanted
        });
        for server in servers {
            let api = server.endpoint().clone();
            if self.held.contains_key(&api) {
                continue;
            }
            let now = SessionState {
                api: api.clone(),
                server: None,
                error: Some("not connected yet".to_owned()),
                is_replaced: false,
            };
            attended.insert(api.clone(), now);
            let session = self.attending.clone().attend(server.clone());
            self.held.insert(api, self.sessions.spawn(session));
        }
        while self.sessions.try_join_next().is_some() {}
    }
}
