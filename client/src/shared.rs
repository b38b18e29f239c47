//! The state that all clones of a client share.

use crate::{
    Error, Options,
    backoff::Backoff,
    requests::Requests,
    rpc::Request,
    servers::{Server, Servers},
};
use parking_lot::Mutex;
use std::{
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tenure_core::records::{ServerRecord, ServerStatus};
use tenure_core::recovery::Allegiance;
use tenure_core::values::{Endpoint, NodeId, ServerId};
use tenure_proto::{net::Security, v1};
use tokio::sync::watch;
use tonic::Status;

/// Minimum time between two refreshes of the list of servers.
const REFRESH_EVERY_MS: u64 = 1_000;

/// How many introduced servers a client keeps.
const INTRODUCED_MAX: usize = 8;

/// The longest timeout. A longer one could overflow when it is added to the current time.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The state that all clones of a client share.
pub(crate) struct Shared {
    pub(crate) servers: Servers,
    pub(crate) options: Options,
    pub(crate) backoff: Backoff,
    pub(crate) requests: Requests,
    /// The node for which this client sends heartbeats, and what the latest one has said.
    pub(crate) heartbeat: Mutex<(NodeId, Allegiance)>,
    /// The servers that this client has heard of by other means than the cluster's own list.
    pub(crate) introduced: watch::Sender<Vec<Endpoint>>,
    outdated: AtomicBool,
    origin: Instant,
    /// The time of the next allowed refresh, in milliseconds after `origin`.
    refresh_after_ms: AtomicU64,
}

impl Shared {
    pub(crate) fn new(endpoints: &[Endpoint], options: Options) -> Result<Self, Error> {
        #[cfg(not(feature = "tls"))]
        let security = Some(Security::Plain);
        #[cfg(feature = "tls")]
        let security = options.credentials.as_ref().map(|credentials| {
            credentials.follow_file();
            credentials.tls_identity().to_servers()
        });
        Self::secured(endpoints, options, security.unwrap_or_default())
    }

    pub(crate) fn secured(
        endpoints: &[Endpoint],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        // A joining client has no right to list the servers. The server would log each attempt as a
        // refusal.
        let refresh_after_ms = match security {
            #[cfg(feature = "tls")]
            Security::Pinned(_) => u64::MAX,
            #[cfg(feature = "tls")]
            Security::Mutual(..) => 0,
            Security::Plain => 0,
        };
        // The seed only keeps clients from acting in step, so it need not be secret.
        let seed = RandomState::new().hash_one(());
        let start = usize::try_from(seed >> 33).unwrap_or(0);
        Ok(Self {
            servers: Servers::new(endpoints, &options, security, start),
            options,
            backoff: Backoff::new(seed),
            requests: Requests::default(),
            heartbeat: Mutex::default(),
            introduced: watch::Sender::default(),
            outdated: AtomicBool::new(false),
            origin: Instant::now(),
            refresh_after_ms: AtomicU64::new(refresh_after_ms),
        })
    }

    /// Adds a server that the known ones cannot name, because a restore has replaced them.
    pub(crate) fn introduce(&self, api: &Endpoint) {
        let known = self.servers.all();
        if !known.iter().any(|server| server.endpoint() == api) && known.len() < 4 * INTRODUCED_MAX
        {
            self.servers.learn(api, ServerId(0));
        }
        self.introduced.send_if_modified(|all| {
            let is_new = !all.contains(api);
            if is_new {
                all.insert(0, api.clone());
                all.truncate(INTRODUCED_MAX);
            }
            is_new
        });
    }

    /// The deadline of a call that starts now.
    pub(crate) fn until(&self, within: Duration) -> tokio::time::Instant {
        let now = tokio::time::Instant::now();
        now.checked_add(within.min(LONGEST)).unwrap_or(now)
    }

    /// Notes that a server answered. `is_leader` is set for calls that only the leader answers.
    pub(crate) fn answered(self: &Arc<Self>, server: &Arc<Server>, is_leader: bool) {
        server.trust();
        if is_leader {
            self.leads(server);
        }
        if self.outdated.load(Ordering::Relaxed) {
            self.refresh_soon();
        }
    }

    pub(crate) fn leads(&self, server: &Arc<Server>) {
        if self.servers.set_leader(server) {
            tracing::debug!(api = server.api(), "the leader has changed");
            self.servers_may_have_changed();
        }
    }

    pub(crate) fn servers_may_have_changed(&self) {
        self.outdated.store(true, Ordering::Relaxed);
    }

    fn refresh_soon(self: &Arc<Self>) {
        let now = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        let after = self.refresh_after_ms.load(Ordering::Relaxed);
        let next = now.saturating_add(REFRESH_EVERY_MS);
        let turn = || {
            let swap = self.refresh_after_ms.compare_exchange(
                after,
                next,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            swap.is_ok()
        };
        if now < after || !turn() {
            return;
        }
        self.outdated.store(false, Ordering::Relaxed);
        let shared = self.clone();
        tokio::spawn(async move {
            let server = shared.servers.next(None);
            if let Err(status) = shared.refresh(&server, shared.options.attempt).await {
                tracing::debug!(
                    api = server.api(),
                    why = status.message(),
                    "cannot refresh the list of servers"
                );
            }
        });
    }

    /// Asks one server for the list of all servers and for the leader.
    pub(crate) async fn refresh(
        &self,
        server: &Arc<Server>,
        within: Duration,
    ) -> Result<(), Status> {
        let asked = async {
            let named = named_servers(server).await?;
            if !named.is_empty() {
                self.servers.replace(&named);
            }
            let raft = v1::RaftStatusRequest {}.send(server).await?;
            Ok::<u64, Status>(raft.leader)
        };
        let leader = match tokio::time::timeout(within, asked).await {
            Ok(leader) => leader?,
            Err(_) => {
                return Err(Status::deadline_exceeded(
                    "the server did not answer in time",
                ));
            }
        };
        server.trust();
        if self.servers.leader().is_none()
            && let Some(leader) = self.servers.by_id(ServerId(leader))
            && !leader.is_avoided()
        {
            self.servers.set_leader(&leader);
        }
        Ok(())
    }
}

/// The admitted servers, from the state of one server. The state may be old.
async fn named_servers(server: &Server) -> Result<Vec<(ServerId, Endpoint)>, Status> {
    let request = v1::ListRequest {
        kinds: vec![v1::RecordKind::Server.into()],
        services: vec![],
        node: None,
        consistency: Some(v1::Consistency {
            local_max_age_ms: Some(u64::MAX),
        }),
    };
    let mut answers = server.discovery().list(request).await?.into_inner();
    let mut named = Vec::new();
    while let Some(part) = answers.message().await? {
        for record in part.records {
            let Some(v1::record::Kind::Server(wire)) = record.kind else {
                continue;
            };
            if let Ok(record) = ServerRecord::try_from(wire)
                && record.status == ServerStatus::Admitted
            {
                named.push((record.id, record.api));
            }
        }
    }
    Ok(named)
}
