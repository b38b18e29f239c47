//! The driver: it starts a [`StorageServer`], and passes the agent's calls on to it.
//!
//! All its work runs on threads of its own, at a lower priority. So bulk data never delay the
//! agent's fences.

use crate::{
    Error, Gateway, ItemKind, blocking,
    git::{HOOKS_ATTRIBUTE, OperatorHooks, is_executable},
    local_store::LocalStore,
    random,
    storage_node::{DirectoryState, HealthReport, StorageServer},
};
use serde::Deserialize;
use std::{
    convert::Infallible,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};
use tenure_agent::driver::{
    Capacity, CopyDriver, Driver, DriverFuture, InstanceAt, SettingsError, settings,
};
use tenure_client::Client;
use tenure_client::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, Observation, Observed, Purpose, Reconciler, Store,
    StoreError, StoreRequest, WriteAccess,
};
use tenure_core::access::NAMES_ATTRIBUTE;
use tenure_core::copies::{CopyOrder, ItemName, StoredCopy};
use tenure_core::failover::Presence;
use tenure_core::records::{Health, InstanceFacts};
use tenure_core::values::limits::ATTRIBUTE_VALUE_BYTES_MAX;
use tenure_core::values::{Attributes, NodeName, Note, ServiceName};
use tokio::{
    runtime::{Builder, Handle},
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How many further names a certificate may have for one service.
const NAMES_MAX: usize = 12;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    directory: PathBuf,
    /// Needed only if the instance's endpoint is not an address of this machine.
    listen: Option<SocketAddr>,
    /// How long a removed item can be restored.
    keep_trash: Option<tenure_core::values::Period>,
    /// A program that can refuse a push.
    pre_receive: Option<PathBuf>,
    /// A program that runs after each push.
    post_receive: Option<PathBuf>,
    /// Further host names and addresses at which clients reach this node, such as a balancer's.
    #[serde(default)]
    names: Vec<String>,
}

impl Settings {
    fn hooks(&self) -> OperatorHooks {
        OperatorHooks {
            pre_receive: self.pre_receive.clone(),
            post_receive: self.post_receive.clone(),
        }
    }

    fn check_names(&self) -> Result<(), SettingsError> {
        let is_invalid = |name: &&String| tenure_identity::canonical_host(name).is_none();
        if let Some(name) = self.names.iter().find(is_invalid) {
            return Err(SettingsError(format!(
                "`names` must list host names or IP addresses without a port, but it has {name:?}"
            )));
        }
        if self.names.len() > NAMES_MAX || self.names.join(" ").len() > ATTRIBUTE_VALUE_BYTES_MAX {
            return Err(SettingsError(format!(
                "`names` may list at most {NAMES_MAX} names, with {ATTRIBUTE_VALUE_BYTES_MAX} bytes in all"
            )));
        }
        Ok(())
    }

    /// What the other storage nodes and the leader need to know.
    fn attributes(&self, kind: ItemKind) -> Attributes {
        let hooks = Vec::from_iter(self.hooks().all().map(|(key, _)| key));
        let all = [
            (ItemKind::ATTRIBUTE, kind.word().to_owned()),
            (HOOKS_ATTRIBUTE, hooks.join(" ")),
            (NAMES_ATTRIBUTE, self.names.join(" ")),
        ];
        let set = all.into_iter().filter(|(_, value)| !value.is_empty());
        Attributes::new(set.map(|(key, value)| (key.to_owned(), value)).collect())
            .unwrap_or_default()
    }

    /// A mistyped hook would otherwise show only when every push fails.
    fn check_hooks(&self, kind: ItemKind) -> Result<(), SettingsError> {
        for (key, path) in self.hooks().all() {
            if kind != ItemKind::Git {
                return Err(SettingsError(format!("`{key}` is only for the driver git")));
            }
            if !(path.is_absolute() && is_executable(path)) {
                return Err(SettingsError(format!(
                    "`{key}` must be the absolute path of an executable file, but it is \"{}\"",
                    path.display()
                )));
            }
        }
        Ok(())
    }
}

/// The storage node as an instance without a role. Dropping this stops it.
struct StorageNodeStore {
    run: u64,
    handle: Arc<ServerHandle>,
    _stop: DropGuard,
}

/// The agent's access to the storage node.
struct ServerHandle {
    kind: ItemKind,
    at: InstanceAt,
    settings: Settings,
    stop: CancellationToken,
    /// The storage node and its runtime, or why there is none. Unset while it starts.
    started: Arc<Started>,
}

type Started = OnceLock<Result<StartedServer, Error>>;

struct StartedServer {
    server: Arc<StorageServer>,
    runtime: Handle,
}

/// What the storage node's first thread needs.
struct ServerThread {
    local_store: LocalStore,
    operator_hooks: OperatorHooks,
    client: Client,
    service: ServiceName,
    node: NodeName,
    listen: String,
    stop: CancellationToken,
}

pub(crate) fn make(
    kind: ItemKind,
    at: InstanceAt,
    table: toml::Table,
) -> Result<Driver, SettingsError> {
    let settings: Settings = settings::typed(table)?;
    if !settings.directory.is_absolute() {
        return Err(SettingsError(format!(
            "`directory` must be an absolute path, but it is \"{}\"",
            settings.directory.display()
        )));
    }
    settings.check_hooks(kind)?;
    settings.check_names()?;
    let handle = Arc::new(ServerHandle {
        kind,
        at,
        settings,
        stop: CancellationToken::new(),
        started: Arc::default(),
    });
    let store = StorageNodeStore {
        run: random().map_err(|error| SettingsError(error.to_string()))?,
        _stop: handle.stop.clone().drop_guard(),
        handle: handle.clone(),
    };
    Ok(Driver {
        copies: Some(handle),
        ..Reconciler::new(store).into()
    })
}

impl ServerThread {
    /// Runs the storage node until `stop` is cancelled. Fails only if it cannot start.
    fn run(self, outcome: &Started) -> Result<(), Error> {
        // Linux applies this to the calling thread, and to the threads and programs that it starts.
        #[cfg(target_os = "linux")]
        let _same_priority = rustix::process::nice(5);
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .max_blocking_threads(2_048)
            .build()?;
        let ended = runtime.block_on(async {
            let gateway = Gateway::new(self.client.with_own_connections()?, self.service);
            let server = Arc::new(StorageServer::new(
                self.local_store,
                gateway,
                self.node,
                self.operator_hooks,
            ));
            let started = StartedServer {
                server: server.clone(),
                runtime: Handle::current(),
            };
            outcome.get_or_init(|| Ok(started));
            self.stop
                .run_until_cancelled(server.run(&self.listen))
                .await;
            Ok(())
        });
        runtime.shutdown_background();
        ended
    }
}

impl StorageNodeStore {
    fn observation(&self) -> Observation {
        let report = match self.handle.started.get() {
            None => HealthReport {
                health: Health::Starting,
                note: String::new(),
            },
            Some(Err(error)) => HealthReport {
                health: Health::Failing,
                note: error.to_string(),
            },
            Some(Ok(started)) => started.server.health(),
        };
        let started = self.handle.started.get();
        let warning = started.and_then(|started| started.as_ref().ok()?.server.hook_warning());
        Observation {
            presence: Presence::Running,
            run: self.run,
            health: report.health,
            role: Observed::Peer,
            note: Note::truncated(&report.note),
            attributes: self.handle.settings.attributes(self.handle.kind),
            facts: InstanceFacts {
                is_gateway: true,
                warning: warning.as_deref().map(Note::truncated),
                ..InstanceFacts::default()
            },
            ..Observation::nothing()
        }
    }
}

const NO_ROLE: StoreError = StoreError::Unsupported {
    driver: "files or git",
    why: "has no primary, so it works only for a service with kind=copies",
};

impl Store for StorageNodeStore {
    type Facts = Observation;
    type Step = Infallible;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Observation, StoreError> {
        Ok(self.observation())
    }

    fn plan(_: &Observation, _: &Goal, _: &Attempt<Infallible>) -> Next<Infallible> {
        Next::Blocked(NO_ROLE.to_string())
    }

    async fn run(
        &mut self,
        step: &Infallible,
        _: &Observation,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        match *step {}
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        Err(NO_ROLE)
    }

    fn run_number(&self, facts: &Observation) -> u64 {
        facts.run
    }

    fn report(&mut self, facts: Observation) -> Observation {
        facts
    }

    async fn accept(&mut self, _: &mut StoreRequest) -> Result<(), StoreError> {
        Err(NO_ROLE)
    }
}

impl ServerHandle {
    /// Runs work on the storage node's threads, until its end or until the future is dropped.
    async fn run<T: Send + 'static, F>(
        &self,
        what: &str,
        work: impl FnOnce(Arc<StorageServer>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let failed = |why: String| StoreError::Local {
            what: what.to_owned(),
            why,
        };
        let Some(Ok(started)) = self.started.get() else {
            return Err(failed("the storage node has not started".to_owned()));
        };
        let mut task = JoinSet::new();
        task.spawn_on(work(started.server.clone()), &started.runtime);
        match task.join_next().await {
            Some(Ok(result)) => result.map_err(|error| failed(error.to_string())),
            Some(Err(_)) | None => Err(failed("the storage node has stopped".to_owned())),
        }
    }
}

impl CopyDriver for ServerHandle {
    fn attach(&self, client: &Client, node: &NodeName) {
        let listen = match self.settings.listen {
            Some(address) => address.to_string(),
            None => self.at.endpoint.to_string(),
        };
        let mut local_store = LocalStore::new(self.kind, self.settings.directory.clone());
        if let Some(period) = self.settings.keep_trash {
            local_store.keep_trash = period.into();
        }
        let thread = ServerThread {
            local_store,
            operator_hooks: self.settings.hooks(),
            client: client.clone(),
            service: self.at.service.clone(),
            node: node.clone(),
            listen,
            stop: self.stop.clone(),
        };
        let started = self.started.clone();
        let builder = std::thread::Builder::new().name("tenure-storage-node".to_owned());
        let spawned = builder.spawn(move || {
            if let Err(error) = thread.run(&started) {
                started.get_or_init(|| Err(error));
            }
        });
        if let Err(error) = spawned {
            self.started.get_or_init(|| Err(error.into()));
        }
    }

    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, StoreError>> {
        Box::pin(self.run(
            "cannot fetch, verify or delete a copy",
            |server| async move {
                let stored = server.carry_out(order).await?;
                Ok(stored.map(|stored| StoredCopy {
                    version: stored.id.version,
                    checksum: stored.id.checksum(),
                    size: stored.size,
                }))
            },
        ))
    }

    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, StoreError>> {
        if self.started.get().is_none() {
            return Box::pin(std::future::ready(Ok(Capacity::default())));
        }
        Box::pin(self.run("cannot measure the free disk space", |server| {
            blocking(move || Ok(capacity_of(&server)))
        }))
    }

    fn take_suspects(&self) -> Vec<ItemName> {
        let Some(Ok(started)) = self.started.get() else {
            return Vec::new();
        };
        let suspects = std::mem::take(&mut *started.server.suspects.lock());
        suspects.into_iter().collect()
    }
}

/// Blocks.
fn capacity_of(server: &StorageServer) -> Capacity {
    let bytes = server.local_store.space();
    let directory = match server.directory_state() {
        DirectoryState::Claimed(id) | DirectoryState::Bound(id) => id,
        DirectoryState::Unknown | DirectoryState::Foreign | DirectoryState::Broken(_) => 0,
    };
    Capacity {
        directory,
        bytes,
        load: 0,
    }
}
