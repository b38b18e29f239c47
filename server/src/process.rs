//! One server: start, serve, and shut down cleanly.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_proto::net::{self, Listener};
use tenure_storage::{
    Checkpoints, DataDirectory, DirectoryHistory, DirectoryOwner, ImageProbe, LogOptions,
    OpenError, Storage, StorageError, StorageOptions, accept_directory, work,
};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::api::{self, http::Web};
use crate::config::ServerConfig;
use crate::consensus::Consensus;
use crate::control::{Control, ControlError};
use crate::error::Peer;

mod assemble;
mod limiter;
mod out;
mod ports;
mod reload;
mod secure;
mod threads;

use assemble::{Ended, Opened, Parts, assemble, serve_api};
use reload::InEffect;
use threads::Threads;

/// Threads for consensus alone. Its tasks take turns, so a second thread only doubles the context
/// switches.
const RAFT_THREADS: usize = 1;
/// Threads for the API. Each server has its own, so that none of its tasks outlives it.
const API_THREADS: usize = 2;
/// Time limit for the leadership transfer during a shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the last checkpoint during a shutdown. Without it the next start reads more of
/// the log.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for open requests during a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a server did not start. Correct the cause before a retry, unless an address was only briefly
/// in use.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory could not be opened.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// The contents of the data directory could not be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The server cannot listen on an address.
    #[error("cannot listen on {what}.listen = {address}: {why}")]
    Listen {
        /// The port's table in the configuration.
        what: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's answer.
        why: String,
    },
    /// The server's identity is missing or damaged.
    #[error("{0}")]
    Access(String),
    /// An operator has finalized an upgrade to this feature level, and this program is older.
    #[error(
        "this version of Tenure is too old for the cluster, whose upgrade to feature level {0} was finalized. \
         Install the newer version again"
    )]
    Finalized(u32),
    /// The server was removed or superseded, for this reason.
    #[error(
        "this server is no longer part of the cluster, because {0}. Its data directory is unchanged. Run `tenure status` \
         on another machine, and see \"A server is out\" in docs/guides/disaster-recovery.md"
    )]
    Out(String),
    /// Consensus did not start.
    #[error("Raft did not start: {0}")]
    Consensus(String),
}

/// How to start a server.
pub struct Server;

impl Server {
    /// Accepts a data directory although it is a copy. The server must not run.
    ///
    /// # Errors
    /// [`StartError::Directory`]; a retry is safe.
    pub fn accept_directory(config: &ServerConfig) -> Result<(), StartError> {
        let identity = DirectoryOwner {
            cluster: config.cluster.clone(),
            server: config.server.0,
        };
        // Opening the directory locks it, and checks that it belongs to this server.
        let directory = DataDirectory::open(&config.data_dir, identity)?;
        Ok(accept_directory(directory.path())?)
    }

    /// Checks that the server was not removed or superseded, as far as its data directory says.
    ///
    /// # Errors
    /// [`StartError::Out`]; a retry does not help.
    pub fn check_not_out(config: &ServerConfig) -> Result<(), StartError> {
        out::check(&config.data_dir)
    }

    /// Opens the data directory, joins the group and serves. Returns once the ports are open. A new
    /// cluster forms afterwards.
    ///
    /// # Errors
    /// [`StartError`] says what is wrong and what to do. The server does not run then.
    pub fn start(config: ServerConfig) -> BoxFuture<'static, Result<Running, StartError>> {
        Box::pin(Server::run(config, None))
    }

    /// As [`Server::start`]. `web` answers the HTTP requests that the server does not know.
    pub fn start_with(
        config: ServerConfig,
        web: Arc<dyn Web>,
    ) -> BoxFuture<'static, Result<Running, StartError>> {
        Box::pin(Server::run(config, Some(web)))
    }

    async fn run(config: ServerConfig, web: Option<Arc<dyn Web>>) -> Result<Running, StartError> {
        let started = crate::clock::wall();
        let opened = open(&config).await?;
        let raft_listener = listen("raft", config.raft.listen).await?;
        let api_listener = listen("api", config.api.listen).await?;
        let addresses = Addresses {
            raft: bound("raft", &raft_listener, config.raft.listen)?,
            api: bound("api", &api_listener, config.api.listen)?,
        };
        let own = advertised(&config, addresses);
        let id = config.server.0;
        let raft_threads = Threads::new("raft", id, RAFT_THREADS)?;
        let api_threads = Threads::new("api", id, API_THREADS)?;
        let directory = opened.directory.clone();
        let parts = assemble(config.clone(), own, opened, raft_listener);
        let parts = raft_threads.handle().spawn(parts).await;
        let parts = parts.unwrap_or_else(|error| Err(StartError::Consensus(error.to_string())))?;
        let in_effect = InEffect::start(
            config.clone(),
            parts.consensus.clone(),
            api_threads.handle(),
            started,
        );
        let in_effect = Arc::new(Mutex::new(in_effect));
        let stop_api = CancellationToken::new();
        let web = web.map(|web| (web, addresses.api));
        let (api, ports) = start_api(
            &in_effect,
            &parts,
            web,
            api_listener,
            stop_api.clone(),
            &api_threads,
        )
        .await?;
        tracing::info!(
            server = id,
            cluster = config.cluster,
            raft = %addresses.raft,
            api = %addresses.api,
            "started"
        );
        Ok(Running {
            addresses,
            in_effect,
            control: parts.control,
            consensus: parts.consensus,
            checkpoints: parts.checkpoints,
            ended: parts.ended.subscribe(),
            control_thread: parts.control_thread,
            stop_api: stop_api.drop_guard(),
            api,
            api_threads,
            ports,
            raft_threads,
            _directory: directory,
        })
    }
}

/// Serves the API on its own threads. Tasks that its handlers start run there too.
/// Also opens the optional ports, and returns the task that keeps them.
async fn start_api(
    in_effect: &Arc<Mutex<InEffect>>,
    parts: &Parts,
    web: api::http::Mounted,
    listener: Listener,
    stop: CancellationToken,
    threads: &Threads,
) -> Result<(JoinHandle<()>, JoinHandle<()>), StartError> {
    let consensus = parts.consensus.clone();
    let (control, hub) = (parts.control.clone(), parts.hub.clone());
    let acceptor = consensus.access().map(|access| access.api_acceptor());
    let config = in_effect.lock().config.clone();
    let (handle, backups) = (threads.handle(), in_effect.lock().backups.subscribe());
    let api = handle
        .spawn(api::routes(
            consensus,
            control,
            hub,
            web,
            backups,
            config.is_isolated,
        ))
        .await
        .map_err(|error| StartError::Consensus(error.to_string()))?
        .map_err(|error| StartError::Consensus(error.to_string()))?;
    let limiter = limiter::ConnectionLimiter::new(limiter::Limit::api());
    let mut ports = ports::Ports::new(&api.listings, &limiter.open);
    if let Some((_, error)) = ports.set(&config).await.into_iter().next() {
        return Err(error);
    }
    let (consensus, end) = (parts.consensus.clone(), parts.ended.clone());
    handle.spawn(out::stop_when_out(
        api.standing.clone(),
        consensus,
        config.data_dir,
        end,
    ));
    Ok((
        handle.spawn(serve_api(api.routes, listener, acceptor, limiter, stop)),
        handle.spawn(reload::follow(in_effect.clone(), ports, api.standing)),
    ))
}

#[derive(Debug, Clone, Copy)]
struct Addresses {
    raft: SocketAddr,
    api: SocketAddr,
}

async fn open(config: &ServerConfig) -> Result<Opened, StartError> {
    let config = config.clone();
    let opened = work::blocking(move || {
        let identity = DirectoryOwner {
            cluster: config.cluster.clone(),
            server: config.server.0,
        };
        let directory = DataDirectory::open(&config.data_dir, identity)?;
        out::check(directory.path())?;
        let mut past = DirectoryHistory::open(&directory)?;
        let probe = config
            .probe
            .map_or(ImageProbe::None, |program| ImageProbe::Command {
                program,
                args: vec!["probe-image".into()],
            });
        let options = StorageOptions {
            probe,
            events_max: config.keeping.events_max,
            log: LogOptions {
                // In a simulation a separate thread would write at random moments of the simulated
                // time.
                on_thread: !net::is_simulated(),
                ..LogOptions::default()
            },
        };
        let store = Storage::open(&directory, options)?;
        let level = store.reader.read(|state| state.settings().feature_level);
        if level > tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED {
            return Err(StartError::Finalized(level));
        }
        past.begin(store.log.reader().durable_batch())?;
        Ok(Opened {
            directory,
            store,
            past,
        })
    });
    opened
        .await
        .unwrap_or_else(|error| Err(StartError::Consensus(error.to_string())))
}

async fn listen(what: &'static str, address: SocketAddr) -> Result<Listener, StartError> {
    Listener::bind(address)
        .await
        .map_err(|error| StartError::Listen {
            what,
            address,
            why: error.to_string(),
        })
}

fn bound(
    what: &'static str,
    listener: &Listener,
    address: SocketAddr,
) -> Result<SocketAddr, StartError> {
    listener.local_addr().map_err(|error| StartError::Listen {
        what,
        address,
        why: error.to_string(),
    })
}

fn advertised(config: &ServerConfig, bound: Addresses) -> Peer {
    let or_bound = |configured: &Option<String>, bound: SocketAddr| {
        configured.clone().unwrap_or_else(|| bound.to_string())
    };
    Peer {
        id: config.server,
        raft: or_bound(&config.raft.advertise, bound.raft),
        api: or_bound(&config.api.advertise, bound.api),
    }
}

/// A running server. Call [`Running::shutdown`] to stop it cleanly. Dropping it stops it at once,
/// like a crash.
pub struct Running {
    addresses: Addresses,
    in_effect: Arc<Mutex<InEffect>>,
    control: Control,
    consensus: Consensus,
    checkpoints: Checkpoints,
    ended: watch::Receiver<Ended>,
    /// Lets the API finish its open requests when it is dropped.
    stop_api: DropGuard,
    api: JoinHandle<()>,
    api_threads: Threads,
    /// Ends once it has closed the optional ports.
    ports: JoinHandle<()>,
    control_thread: Threads,
    raft_threads: Threads,
    /// Holds the directory's lock. Dropped last, so that no other process opens the directory while
    /// this server uses it.
    _directory: DataDirectory,
}

impl Running {
    /// Where the API listens.
    pub fn api_addr(&self) -> SocketAddr {
        self.addresses.api
    }

    /// Where other servers reach this one.
    pub fn raft_addr(&self) -> SocketAddr {
        self.addresses.raft
    }

    /// This server's part in consensus.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Takes the hooks, the traces and the backups of another configuration. Returns each key that
    /// differs, with whether it is in effect now. The others need a restart.
    pub fn reload(&mut self, config: ServerConfig) -> Vec<(&'static str, bool)> {
        self.in_effect.lock().reload(config)
    }

    /// Whether the loop that grants leases answers within two seconds. This needs neither a leader
    /// nor a quorum.
    pub async fn is_alive(&self) -> bool {
        let answer = self.control.query(|_, _, _, _| Some(())).await;
        !matches!(
            answer,
            Err(ControlError::TimedOut(_) | ControlError::Overloaded)
        )
    }

    /// Waits until the server stops by itself.
    ///
    /// # Errors
    /// A sentence that says why the server cannot go on, and what to do.
    pub async fn wait(&self) -> Result<(), String> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            Err(_) => Ok(()),
        }
    }

    /// Hands leadership over, finishes open requests, writes a checkpoint and stops. Each step has
    /// a time limit, so the shutdown always ends.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.end())
    }

    async fn end(self) {
        let Running {
            consensus,
            checkpoints,
            stop_api,
            mut api,
            api_threads,
            ports,
            control_thread,
            raft_threads,
            _directory,
            ..
        } = self;
        let id = consensus.id();
        if consensus.leads() {
            hand_over(&consensus).await;
        }
        consensus.close();
        drop(stop_api);
        let _closed = timeout(DRAIN_TIMEOUT, ports).await;
        if timeout(DRAIN_TIMEOUT, &mut api).await.is_err() {
            api.abort();
        }
        api_threads.end(DRAIN_TIMEOUT).await;
        control_thread.end(DRAIN_TIMEOUT).await;
        let peers = &consensus.links().peers;
        peers.closing.cancel();
        peers.rollback.keep().await;
        if let Err(error) = consensus.stop_core().await {
            tracing::warn!(server = %id, error, "Raft did not stop cleanly");
        }
        match timeout(CHECKPOINT_TIMEOUT, checkpoints.make()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => {
                tracing::warn!(server = %id, %error, "could not write a checkpoint at shutdown; the next start \
             will replay the Raft log instead")
            }
            Err(_) => {
                tracing::warn!(server = %id, "the checkpoint at shutdown took too long; the next start \
             will replay the Raft log instead")
            }
        }
        raft_threads.end(DRAIN_TIMEOUT).await;
        tracing::info!(server = %id, "stopped");
    }
}

async fn hand_over(consensus: &Consensus) {
    let id = consensus.id();
    match timeout(HAND_OVER_TIMEOUT, consensus.transfer_leader(None)).await {
        Ok(Ok(to)) => tracing::info!(server = %id, %to, "handed leadership over"),
        Ok(Err(error)) => {
            tracing::info!(server = %id, %error, "could not hand leadership over; stopping anyway")
        }
        Err(_) => {
            tracing::warn!(server = %id, "no other server took over as leader in time; stopping anyway")
        }
    }
}
