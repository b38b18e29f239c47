//! The driver: it starts a [`StorageServer`], and passes the agent's calls on to it.
//!
//! All its work runs on threads of its own, at a lower priority. So bulk data never delay the agent's fences.

use crate::{
    Error, Gateway, ItemKind, blocking,
    local_store::LocalStore,
    random,
    storage_node::{DirectoryState, HealthReport, StorageServer},
};
use serde::Deserialize;
use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};
use tenure_agent::driver::{
    Capacity, CopyDriver, Driver, DriverError, DriverFuture, InstanceAt, PresenceSender,
    PresenceWatch, SettingsError, settings,
};
use tenure_client::Client;
use tenure_core::{
    Attributes, CopyOrder, Health, NodeName, Note, Presence, ServiceName, StoredCopy,
    agent::{Action, ActionResult, Observation, Observed},
    copies::ItemName,
};
use tokio::{
    runtime::{Builder, Handle},
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    directory: PathBuf,
    /// Needed only if the instance's endpoint is not an address of this machine.
    listen: Option<SocketAddr>,
}

struct StorageNodeDriver {
    kind: ItemKind,
    at: InstanceAt,
    settings: Settings,
    run: u64,
    presence: PresenceSender,
    handle: Arc<ServerHandle>,
    _stop: Option<DropGuard>,
}

/// The agent's access to the storage node.
#[derive(Default)]
struct ServerHandle {
    /// The storage node and its runtime, or why there is none. Unset while it starts.
    started: OnceLock<Result<StartedServer, Error>>,
}

struct StartedServer {
    server: Arc<StorageServer>,
    runtime: Handle,
}

/// What the storage node's first thread needs.
struct ServerThread {
    local_store: LocalStore,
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
) -> Result<Box<dyn Driver>, SettingsError> {
    let settings: Settings = settings::typed(table)?;
    if !settings.directory.is_absolute() {
        return Err(SettingsError(format!(
            "`directory` must be an absolute path, but it is \"{}\"",
            settings.directory.display()
        )));
    }
    Ok(Box::new(StorageNodeDriver {
        kind,
        at,
        settings,
        run: random().map_err(|error| SettingsError(error.to_string()))?,
        presence: PresenceSender::new(),
        handle: Arc::default(),
        _stop: None,
    }))
}

impl ServerThread {
    /// Runs the storage node until `stop` is cancelled. Fails only if it cannot start.
    fn run(self, handle: &ServerHandle) -> Result<(), Error> {
        // Linux applies this to the calling thread, and to the threads and programs that it starts.
        #[cfg(target_os = "linux")]
        let _same_priority = rustix::process::nice(5);
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .max_blocking_threads(2_048)
            .build()?;
        let ended = runtime.block_on(async {
            let gateway = Gateway::new(self.client.with_own_connections()?, self.service);
            let server = Arc::new(StorageServer::new(self.local_store, gateway, self.node));
            let started = StartedServer {
                server: server.clone(),
                runtime: Handle::current(),
            };
            handle.started.get_or_init(|| Ok(started));
            self.stop
                .run_until_cancelled(server.run(&self.listen))
                .await;
            Ok(())
        });
        runtime.shutdown_background();
        ended
    }
}

impl Driver for StorageNodeDriver {
    fn attach(&mut self, client: &Client, node: &NodeName) {
        let stop = CancellationToken::new();
        self._stop = Some(stop.clone().drop_guard());
        let listen = match self.settings.listen {
            Some(address) => address.to_string(),
            None => self.at.endpoint.to_string(),
        };
        let thread = ServerThread {
            local_store: LocalStore::new(self.kind, self.settings.directory.clone()),
            client: client.clone(),
            service: self.at.service.clone(),
            node: node.clone(),
            listen,
            stop,
        };
        let handle = self.handle.clone();
        let builder = std::thread::Builder::new().name("tenure-storage-node".to_owned());
        let spawned = builder.spawn(move || {
            if let Err(error) = thread.run(&handle) {
                handle.started.get_or_init(|| Err(error));
            }
        });
        if let Err(error) = spawned {
            self.handle.started.get_or_init(|| Err(error.into()));
        }
        self.presence.say(Presence::Running);
    }

    fn observe(&mut self) -> DriverFuture<'_, Observation> {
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
        let attributes = [(ItemKind::ATTRIBUTE.to_owned(), self.kind.word().to_owned())];
        Box::pin(std::future::ready(Observation {
            presence: Presence::Running,
            run: self.run,
            health: report.health,
            role: Observed::Peer,
            note: Note::truncated(&report.note),
            attributes: Attributes::new(attributes.into()).unwrap_or_default(),
            ..Observation::nothing()
        }))
    }

    fn act(&mut self, _: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(std::future::ready(Err(DriverError::Unsupported {
            driver: "files or git",
            why: "has no primary, so it works only for a service with kind=copies",
        })))
    }

    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        Some(self.handle.clone())
    }

    fn presence(&mut self) -> PresenceWatch {
        self.presence.watch()
    }
}

impl ServerHandle {
    /// Runs work on the storage node's threads, until its end or until the future is dropped.
    async fn run<T: Send + 'static, F>(
        &self,
        what: &str,
        work: impl FnOnce(Arc<StorageServer>) -> F,
    ) -> Result<T, DriverError>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let failed = |why: String| DriverError::Local {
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
    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, DriverError>> {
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

    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, DriverError>> {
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
    let disk = rustix::fs::statvfs(&server.local_store.directory).ok();
    let bytes = disk.map(|disk| {
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        (free, total)
    });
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
