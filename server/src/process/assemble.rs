//! Builds the parts of a server and starts their tasks.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config as RaftConfig, SnapshotPolicy};
use tenure_proto::net::{Acceptor, Listener};
use tenure_storage::{Checkpoints, DataDirectory, DirectoryHistory, OpenError, Storage};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::StartError;
use super::limiter::{ConnectionLimiter, Limit, limited};
use super::threads::Threads;
use crate::config::ServerConfig;
use crate::consensus::{Consensus, duties, sharing, space};
use crate::control::Control;
use crate::error::Peer;
use crate::formation;
use crate::hub::HeartbeatHub;
use crate::meters::Meters;
use crate::raft::{Links, Network, Peers, Raft, RollbackGuard, Service, positions, relay};

/// How a server has ended. None while it runs.
pub(super) type Ended = Option<Result<(), String>>;

/// What a server has open on disk.
pub(super) struct Opened {
    pub(super) directory: DataDirectory,
    pub(super) store: Storage,
    pub(super) past: DirectoryHistory,
}

/// The parts that run on the runtime of consensus.
pub(super) struct Parts {
    pub(super) consensus: Consensus,
    pub(super) control: Control,
    pub(super) control_thread: Threads,
    pub(super) hub: Arc<HeartbeatHub>,
    pub(super) checkpoints: Checkpoints,
    pub(super) ended: watch::Sender<Ended>,
}

pub(super) async fn assemble(
    config: ServerConfig,
    own: Peer,
    Opened {
        directory,
        store,
        past,
    }: Opened,
    listener: Listener,
) -> Result<Parts, StartError> {
    let (id, directory_id) = (config.server.0, directory.directory_id());
    let listener = adopt(listener)?;
    let known = Arc::new(RollbackGuard::new(directory_id, store.log.reader(), past));
    let servers = config.servers.iter();
    let listed = servers.map(|server| (server.id.0, server.raft.clone()));
    let access = super::secure::access(&config, &own.api, &store.reader).await?;
    let acceptor = access.as_ref().map(|access| access.raft_acceptor());
    let peers = Peers::new(
        config.cluster.clone(),
        id,
        directory_id,
        store.reader.clone(),
        config.timing.election_max,
        known,
        listed.collect(),
    );
    let links = Links::new(peers.secured(access, config.is_exposed()));
    let peers = links.peers.clone();
    let hub = HeartbeatHub::new(config.server);
    let meters = Meters::new(store.log.reader());
    let settings = Arc::new(raft_config(&config)?);
    let network = Network::new(links.clone());
    let raft = Raft::new(id, settings, network, store.log, store.machine)
        .await
        .map_err(|error| StartError::Consensus(error.to_string()))?;
    peers.attach(raft.clone());
    let service = Service::new(peers.clone(), raft.clone(), store.inbox, hub.clone());
    tokio::spawn(serve_raft(service, listener, acceptor));
    let end = watch::Sender::new(None);
    let ended = end.clone();
    tokio::spawn(watch_end(raft.clone(), end.clone()));
    tokio::spawn(positions(links.clone(), raft.clone()));
    tokio::spawn(watch_past(directory, peers, end.clone()));
    let consensus = Consensus::new(
        config.cluster.clone(),
        raft.clone(),
        store.reader,
        meters,
        links.clone(),
        tokio::runtime::Handle::current(),
    );
    start_upkeep(&consensus, config.keeping.log_keep_entries);
    let leadership = consensus.leadership();
    tokio::spawn(relay(raft.clone(), links.clone(), hub.clone(), leadership));
    // Followers refuse to vote for this long after each append of a leader.
    let raft_lease = config.timing.election_max;
    let control_thread = Threads::new("control", id, 1)?;
    let (control, task) = Control::start(&consensus, &hub, raft_lease, &control_thread.handle());
    tokio::spawn(watch_control(task, end.clone()));
    tokio::spawn(async move {
        let mark = config.formed_file();
        let servers = founders(config, &own);
        if let Err(why) =
            formation::form_once(id, directory_id, &servers, &raft, &links, mark).await
        {
            tracing::error!(server = id, "{why}");
            end.send_replace(Some(Err(why)));
        }
    });
    Ok(Parts {
        consensus,
        control,
        control_thread,
        hub,
        checkpoints: store.checkpoints,
        ended,
    })
}

/// Starts the tasks that need only consensus, and end with it.
fn start_upkeep(consensus: &Consensus, log_keep_entries: u64) {
    tokio::spawn(duties::run(consensus.clone()));
    tokio::spawn(sharing::run(consensus.clone()));
    tokio::spawn(crate::consensus::purge::run(
        consensus.clone(),
        log_keep_entries,
    ));
    tokio::spawn(space::keep(consensus.clone()));
}

/// The servers that form the cluster, with the advertised addresses of this one. A server that
/// joins forms none.
fn founders(config: ServerConfig, own: &Peer) -> Vec<Peer> {
    if config.join {
        return Vec::new();
    }
    let mut servers = config.servers;
    for peer in &mut servers {
        if peer.id == own.id {
            *peer = own.clone();
        }
    }
    servers
}

/// Moves a listener to the current runtime.
fn adopt(listener: Listener) -> Result<Listener, StartError> {
    listener
        .adopt()
        .map_err(|error| StartError::Consensus(error.to_string()))
}

fn raft_config(config: &ServerConfig) -> Result<RaftConfig, StartError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let keeping = config.keeping;
    let heartbeat = millis(config.timing.heartbeat);
    RaftConfig {
        cluster_name: config.cluster.clone(),
        heartbeat_interval: heartbeat,
        // Under load, acknowledged appends replace heartbeats. Half of the interval keeps the last
        // acknowledgement by a quorum younger than about one and a half intervals.
        heartbeat_min_interval: Some(heartbeat.div_ceil(2)),
        election_timeout_min: millis(config.timing.election_min),
        election_timeout_max: millis(config.timing.election_max),
        install_snapshot_timeout: 10_000,
        max_payload_entries: 1_024,
        replication_lag_threshold: keeping.checkpoint_entries + keeping.log_keep_entries,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(keeping.checkpoint_entries),
        // `consensus/purge.rs` purges the log instead.
        max_in_snapshot_log_to_keep: u64::MAX,
        broadcast_submitted_on_append: Some(true),
        enable_pre_vote: Some(true),
        // A restarted leader does not know what the others promised meanwhile. So it must be
        // elected again.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        backoff: Some("10ms 20ms ...500ms".to_owned()),
        ..RaftConfig::default()
    }
    .validate()
    .map_err(|error| StartError::Consensus(error.to_string()))
}

async fn serve_raft(service: Service, listener: Listener, acceptor: Option<Acceptor>) {
    let served = tonic::transport::Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(8 << 20)
        .initial_connection_window_size(32 << 20)
        .http2_keepalive_interval(Some(Duration::from_secs(1)))
        .http2_keepalive_timeout(Some(Duration::from_secs(2)))
        .add_service(service.into_server())
        .serve_with_incoming(limited(
            listener.incoming().through(acceptor),
            ConnectionLimiter::new(Limit::raft()),
        ))
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the Raft port has failed, so other servers cannot connect. Restart this server");
    }
}

pub(super) async fn serve_api(
    routes: tonic::service::Routes,
    listener: Listener,
    acceptor: Option<Acceptor>,
    limiter: ConnectionLimiter,
    stop: CancellationToken,
) {
    let listener = match adopt(listener) {
        Ok(listener) => listener,
        Err(error) => {
            return tracing::error!(%error, "the API port has failed, so agents and clients cannot \
         connect. Restart this server");
        }
    };
    let served = tonic::transport::Server::builder()
        .accept_http1(true)
        // Pings only free the connections of lost machines. More of them would cost a large
        // deployment half a core.
        .http2_keepalive_interval(Some(Duration::from_secs(90)))
        .http2_keepalive_timeout(Some(Duration::from_secs(10)))
        .add_routes(routes)
        .serve_with_incoming_shutdown(
            limited(listener.incoming().through(acceptor), limiter),
            stop.cancelled_owned(),
        )
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the API port has failed, so agents and clients cannot connect. Restart this \
         server");
    }
}

/// Ends the server when the driver of the controller has crashed. Without the driver no member gets
/// a grant.
async fn watch_control(task: JoinHandle<()>, end: watch::Sender<Ended>) {
    if let Err(error) = task.await
        && error.is_panic()
    {
        let failed = Err(format!("the failover controller crashed: {error}"));
        end.send_modify(|ended| {
            ended.get_or_insert(failed);
        });
    }
}

/// Ends the server when another server has seen a log position that this data directory does not
/// contain.
async fn watch_past(directory: DataDirectory, peers: Arc<Peers>, end: watch::Sender<Ended>) {
    let why = peers.rollback.outdated().await;
    let (path, server) = (directory.path().to_owned(), peers.id());
    peers.closing.cancel();
    end.send_replace(Some(Err(
        OpenError::Outdated { path, server, why }.to_string()
    )));
}

/// Reports how the Raft core has ended.
async fn watch_end(raft: Raft, end: watch::Sender<Ended>) {
    // The full metrics would wake this task at every message. The server metrics seldom change, and
    // their channel closes when the Raft core ends.
    let mut seldom = raft.server_metrics();
    while seldom.changed().await.is_ok() {}
    let mut metrics = raft.metrics();
    loop {
        let state = metrics.borrow_and_update().running_state.clone();
        if let Err(error) = state {
            let result = match &error {
                openraft::errors::Fatal::Stopped => Ok(()),
                openraft::errors::Fatal::StorageError(_) | openraft::errors::Fatal::Panicked => {
                    Err(format!("Raft has stopped: {error}"))
                }
            };
            end.send_if_modified(|ended| {
                let first = ended.is_none();
                ended.get_or_insert(result);
                first
            });
            return;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
