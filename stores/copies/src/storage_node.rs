//! The driver: it decides whether its directory may serve, carries out the leader's orders, and looks for unknown data.
//!
//! All its work runs on threads of its own, at a lower priority. So bulk data never delay the agent's fences.

use crate::{
    Error, ErrorKind, Gateway, ItemKind, blocking, git,
    item::Id,
    link::{Ask, MESSAGE_BYTES_MAX, Peer, Step, StoredVersion, id_of},
    local_store::{LocalStore, Marker, WEEK, make_directory},
    lock, port, random,
    stream::{self, Reader},
};
use axum::body::Body;
use futures::StreamExt;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tenure_agent::driver::{
    Capacity, CopyDriver, Driver, DriverError, DriverFuture, InstanceAt, PresenceSender,
    PresenceWatch, SettingsError, settings,
};
use tenure_client::{Client, Consistency};
use tenure_core::{
    Attributes, CopyOrder, Era, Health, NodeName, Note, OrderKind, Presence, StoredCopy,
    agent::{Action, ActionResult, Observation, Observed},
    copies::{CopyState, ItemName},
};
use tenure_proto::file_lock::FileLock;
use tokio::{
    runtime::{Builder, Handle},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause between two looks while the directory does not serve.
const LOOK_SOON: Duration = Duration::from_millis(100);
/// A disk that takes longer for a look counts as failed.
const DISK_WITHIN: Duration = Duration::from_secs(30);
const SWEEP_EVERY: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    directory: PathBuf,
    /// Needed only if the instance's endpoint is not an address of this machine.
    listen: Option<SocketAddr>,
}

/// Whether the directory may serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Standing {
    /// No server has said whether the catalog knows this directory.
    Unknown,
    /// The directory tells the leader its id, and waits for the catalog to have it.
    Claimed(u64),
    /// The catalog knows the directory, and has lost nothing since.
    Bound(u64),
    /// The directory has data of another cluster, or of a time that the catalog has lost. It serves and deletes nothing.
    Foreign,
    Broken(Error),
}

impl Standing {
    /// Judges the directory by its marker, and by the directory id and the era of the catalog.
    fn judge(&self, marker: Option<Marker>, is_empty: bool, (known, era): (u64, Era)) -> Self {
        match marker.filter(|it| it.era == era) {
            Some(it) if it.id == known => Self::Bound(it.id),
            Some(it) if is_empty || *self == Self::Claimed(it.id) => Self::Claimed(it.id),
            Some(_) | None => Self::Foreign,
        }
    }
}

/// What the tasks of one storage node share.
pub(crate) struct StorageServer {
    pub(crate) local_store: LocalStore,
    pub(crate) gateway: Gateway,
    node: NodeName,
    /// Also keeps a look and an operator's word from overtaking each other.
    looking: tokio::sync::Mutex<()>,
    standing: Mutex<Standing>,
    pub(crate) suspects: Mutex<BTreeSet<ItemName>>,
    /// The items on the disk that the catalog does not place here, and since when. A restart begins their week anew.
    unknown: Mutex<BTreeMap<ItemName, Instant>>,
    /// One repack at a time is enough.
    pub(crate) repacking: Mutex<()>,
    /// When the next [spot check](Self::spot_check) may begin.
    next_check: Mutex<Instant>,
}

struct StorageNodeDriver {
    kind: ItemKind,
    at: InstanceAt,
    settings: Settings,
    run: u64,
    presence: PresenceSender,
    running: Arc<Running>,
    _stop: Option<DropGuard>,
}

/// The storage node and its runtime, or why there is none.
#[derive(Default)]
struct Running(OnceLock<Result<(Arc<StorageServer>, Handle), Error>>);

pub(crate) fn make(
    kind: ItemKind,
    at: InstanceAt,
    table: toml::Table,
) -> Result<Box<dyn Driver>, SettingsError> {
    let settings: Settings = settings::typed(table)?;
    if !settings.directory.is_absolute() {
        return Err(SettingsError(format!(
            "directory = {:?} is relative: give the whole path",
            settings.directory
        )));
    }
    Ok(Box::new(StorageNodeDriver {
        kind,
        at,
        settings,
        run: random().map_err(|why| SettingsError(why.to_string()))?,
        presence: PresenceSender::new(),
        running: Arc::default(),
        _stop: None,
    }))
}

impl Driver for StorageNodeDriver {
    fn attach(&mut self, client: &Client, node: &NodeName) {
        let (stop, running) = (CancellationToken::new(), self.running.clone());
        self._stop = Some(stop.clone().drop_guard());
        let (client, node, service) = (client.clone(), node.clone(), self.at.service.clone());
        let local_store = LocalStore::new(self.kind, self.settings.directory.clone());
        let listen = self
            .settings
            .listen
            .map_or(self.at.endpoint.to_string(), |it| it.to_string());
        let live = move || {
            // Linux applies this to the calling thread, and to the threads and programs that it starts.
            #[cfg(target_os = "linux")]
            let _same_priority = rustix::process::nice(5);
            let runtime = Builder::new_multi_thread()
                .enable_all()
                .max_blocking_threads(2_048)
                .build()?;
            let ended = runtime.block_on(async {
                let storage_node = Arc::new(StorageServer {
                    local_store,
                    gateway: Gateway::new(client.with_own_connections()?, service),
                    node,
                    looking: tokio::sync::Mutex::default(),
                    standing: Mutex::new(Standing::Unknown),
                    suspects: Mutex::default(),
                    unknown: Mutex::default(),
                    repacking: Mutex::default(),
                    next_check: Mutex::new(Instant::now()),
                });
                running
                    .0
                    .get_or_init(|| Ok((storage_node.clone(), Handle::current())));
                stop.run_until_cancelled(storage_node.live(&listen)).await;
                Ok(())
            });
            runtime.shutdown_background();
            ended
        };
        let running = self.running.clone();
        let thread = std::thread::Builder::new().name("tenure-storage-node".to_owned());
        if let Err(why) =
            thread.spawn(move || live().map_err(|why: Error| drop(running.0.set(Err(why)))))
        {
            self.running.0.get_or_init(|| Err(why.into()));
        }
        self.presence.say(Presence::Running);
    }

    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        let (health, note) = match self.running.0.get() {
            None => (Health::Starting, String::new()),
            Some(Err(why)) => (Health::Failing, why.to_string()),
            Some(Ok((storage_node, _))) => storage_node.health(),
        };
        let holds = [(ItemKind::ATTRIBUTE.to_owned(), self.kind.word().to_owned())];
        Box::pin(std::future::ready(Observation {
            presence: Presence::Running,
            run: self.run,
            health,
            role: Observed::Peer,
            note: Note::truncated(&note),
            attributes: Attributes::new(holds.into()).unwrap_or_default(),
            ..Observation::nothing()
        }))
    }

    fn act(&mut self, _: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        let why = "has no primary: its service must be of the kind copies";
        Box::pin(std::future::ready(Err(DriverError::Unsupported {
            driver: "files or git",
            why,
        })))
    }

    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        Some(self.running.clone())
    }

    fn presence(&mut self) -> PresenceWatch {
        self.presence.watch()
    }
}

impl Running {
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
        let Some(Ok((storage_node, runtime))) = self.0.get() else {
            return Err(failed("the storage node has not started".to_owned()));
        };
        let mut task = JoinSet::new();
        task.spawn_on(work(storage_node.clone()), runtime);
        let done = task.join_next().await.and_then(Result::ok);
        done.ok_or_else(|| failed("the storage node has stopped".to_owned()))?
            .map_err(|why| failed(why.to_string()))
    }
}

impl CopyDriver for Running {
    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, DriverError>> {
        Box::pin(self.run("an order", |storage_node| async move {
            let stored = storage_node.carry_out(order).await?;
            Ok(stored.map(|it| StoredCopy {
                version: it.id.version,
                checksum: it.id.checksum(),
                size: it.size,
            }))
        }))
    }

    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, DriverError>> {
        if self.0.get().is_none() {
            return Box::pin(std::future::ready(Ok(Capacity::default())));
        }
        Box::pin(self.run("measuring the directory", |storage_node| {
            blocking(move || {
                let disk = rustix::fs::statvfs(&storage_node.local_store.directory).ok();
                let bytes = disk.map(|it| {
                    (
                        it.f_bavail.saturating_mul(it.f_frsize),
                        it.f_blocks.saturating_mul(it.f_frsize),
                    )
                });
                let directory = match storage_node.standing() {
                    Standing::Claimed(id) | Standing::Bound(id) => id,
                    Standing::Unknown | Standing::Foreign | Standing::Broken(_) => 0,
                };
                Ok(Capacity {
                    directory,
                    bytes,
                    load: 0,
                })
            })
        }))
    }

    fn take_suspects(&self) -> Vec<ItemName> {
        let storage_node = self.0.get().and_then(|it| it.as_ref().ok());
        storage_node.map_or(Vec::new(), |it| {
            std::mem::take(&mut *lock(&it.0.suspects))
                .into_iter()
                .collect()
        })
    }
}

impl StorageServer {
    pub(crate) fn standing(&self) -> Standing {
        lock(&self.standing).clone()
    }

    fn health(&self) -> (Health, String) {
        let service = self.gateway.copies.service();
        match self.standing() {
            Standing::Unknown | Standing::Claimed(_) => (
                Health::Starting,
                format!("the catalog of {service} does not know its directory yet"),
            ),
            Standing::Broken(why) => (Health::Failing, why.to_string()),
            Standing::Foreign => (
                Health::Failing,
                format!(
                    "its directory has data that this catalog does not know: run `tenure copies rebuild --service {service}`, or give it an empty directory"
                ),
            ),
            Standing::Bound(_) => {
                let unknown = lock(&self.unknown);
                let first = unknown.keys().next().map(|first| {
                    format!("{} items on its disk are not in the catalog, and are deleted after a week; the first is {first}", unknown.len())
                });
                (Health::Healthy, first.unwrap_or_default())
            }
        }
    }

    /// Fails unless the directory belongs to the catalog. Reads also go on while no server has answered.
    pub(crate) fn check(&self, reads: bool) -> Result<(), Error> {
        match self.standing() {
            Standing::Bound(_) => Ok(()),
            Standing::Unknown if reads => Ok(()),
            Standing::Unknown | Standing::Claimed(_) | Standing::Foreign | Standing::Broken(_) => {
                Err(ErrorKind::Unavailable.of(self.health().1))
            }
        }
    }

    /// Runs work on the local store, on a thread that may block.
    pub(crate) async fn in_local_store<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&LocalStore) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let this = self.clone();
        blocking(move || work(&this.local_store)).await
    }

    fn turn(&self, to: Standing) {
        if std::mem::replace(&mut *lock(&self.standing), to.clone()) != to
            && self.health().0 == Health::Failing
        {
            tracing::warn!(directory = %self.local_store.directory.display(), why = self.health().1, "the storage node does not serve");
        }
    }

    async fn live(self: Arc<Self>, listen: &str) {
        let (_sole_user, incoming) = loop {
            match self.start(listen).await {
                Ok(started) => break started,
                Err(why) => self.turn(Standing::Broken(why)),
            }
            sleep(LOOK_EVERY).await;
        };
        self.turn(Standing::Unknown);
        let looks = async {
            loop {
                self.look(false).await;
                let is_near = matches!(self.standing(), Standing::Claimed(_));
                sleep(if is_near { LOOK_SOON } else { LOOK_EVERY }).await;
            }
        };
        let sweeps = async {
            loop {
                // The leader hears only a few doubts at a time.
                let swept = self.sweep().await;
                sleep(if swept == Ok(true) {
                    SWEEP_EVERY
                } else {
                    LOOK_EVERY
                })
                .await;
            }
        };
        tokio::join!(port::serve(self.clone(), incoming), looks, sweeps);
    }

    async fn start(
        self: &Arc<Self>,
        listen: &str,
    ) -> Result<(FileLock, tenure_proto::net::Incoming), Error> {
        // Only the first start makes the directory.
        let is_first = !self.local_store.directory.is_dir()
            && self.catalog().await.is_some_and(|it| it.0 == 0);
        let directory = self.in_local_store(move |local_store| {
            (local_store.kind == ItemKind::Git)
                .then(git::check_version)
                .transpose()?;
            is_first
                .then(|| make_directory(&local_store.directory))
                .transpose()?;
            local_store.is_empty()?;
            let directory = File::open(&local_store.directory)?;
            let taken = |_| {
                ErrorKind::Invalid.of(format!(
                    "another storage node uses {}: give each its own directory",
                    local_store.directory.display()
                ))
            };
            let locked = FileLock::acquire(directory).map_err(taken)?;
            local_store.tidy(true).map(|()| locked)
        });
        Ok((
            directory.await?,
            port::listen(listen, self.gateway.client.credentials()).await?,
        ))
    }

    /// The directory id that the catalog has for this node, and its era. None without a leader.
    async fn catalog(&self) -> Option<(u64, Era)> {
        let status = timeout(
            2 * LOOK_EVERY,
            self.gateway.copies.status(Consistency::Linearizable),
        )
        .await;
        status.ok().and_then(Result::ok).map(|it| {
            let own = it
                .storage_nodes
                .iter()
                .find(|it| it.name == self.node.as_str());
            lock(&self.gateway.node_list).own = own.map(|it| it.node);
            (own.map_or(0, |it| it.directory), it.header.revision.era())
        })
    }

    /// Reads the catalog and the directory, and judges them. `is_entered` is the operator's word that the catalog has the
    /// directory's items.
    pub(crate) async fn look(self: &Arc<Self>, is_entered: bool) {
        let _alone = self.looking.lock().await;
        let _stays = timeout(2 * LOOK_EVERY, self.gateway.refresh(Consistency::ANY_AGE)).await;
        let catalog = self.catalog().await;
        let before = self.standing();
        let others = self.gateway.kind();
        let judged = self.in_local_store(move |local_store| {
            if let Some(others) = others.filter(|it| *it != local_store.kind) {
                return Err(ErrorKind::Invalid.of(format!(
                    "the other storage nodes store {}: change its driver",
                    others.word()
                )));
            }
            let (mut marker, is_empty) = (local_store.marker()?, local_store.is_empty()?);
            if let Some((_, era)) = catalog
                && (is_empty || is_entered)
                && marker.is_none_or(|it| it.era != era)
            {
                marker = Some(local_store.mark(era)?);
            }
            marker.map(|_| local_store.probe()).transpose()?;
            Ok(match (catalog, before) {
                (Some(catalog), before) => before.judge(marker, is_empty || is_entered, catalog),
                (None, Standing::Broken(_)) => Standing::Unknown,
                (None, before) => before,
            })
        });
        tokio::pin!(judged);
        let judged = match timeout(DISK_WITHIN, &mut judged).await {
            Ok(judged) => judged,
            Err(_) => {
                self.turn(Standing::Broken(
                    ErrorKind::Unavailable.of("its disk does not answer"),
                ));
                judged.await
            }
        };
        self.turn(judged.unwrap_or_else(Standing::Broken));
    }

    /// Compares the versions on the disk with the catalog, and makes up for missed commits. Returns whether no fresh copy lacks.
    ///
    /// A fresh copy that the disk lacks is doubted: the leader cannot see that a disk was set back during a short restart.
    async fn sweep(self: &Arc<Self>) -> Result<bool, Error> {
        self.check(false)?;
        let mut is_sound = true;
        let all = self.in_local_store(|local_store| {
            local_store.tidy(false).and_then(|()| local_store.items())
        });
        let (mut unplaced, own, mut after) = (
            BTreeSet::from_iter(all.await?),
            lock(&self.gateway.node_list).own,
            None,
        );
        loop {
            let page = self
                .gateway
                .copies
                .list(after.as_ref(), 4_096, Consistency::Linearizable)
                .await?;
            after = page.items.last().map(|it| it.name.clone());
            let mut fresh = Vec::new();
            for item in page.items {
                let Some(copy) = item.copies.iter().find(|it| Some(it.node) == own) else {
                    continue;
                };
                unplaced.remove(&item.name);
                let is_fresh = matches!(copy.state, CopyState::InSync | CopyState::Leaving);
                fresh.extend(
                    Id::of(item.version, item.checksum)
                        .filter(|_| is_fresh)
                        .map(|id| (item.name, id)),
                );
            }
            let lacking = self.in_local_store(move |local_store| {
                fresh.retain(|(name, id)| {
                    local_store
                        .lock(name)
                        .and_then(|it| it.current(Some(*id)))
                        .is_err()
                });
                Ok(fresh)
            });
            let lacking = lacking.await?;
            is_sound &= lacking.is_empty();
            lock(&self.suspects).extend(lacking.into_iter().map(|it| it.0));
            if !page.more {
                break;
            }
        }
        self.note_unknown(unplaced).await.map(|()| is_sound)
    }

    /// Notes the items that the catalog does not place here, and deletes them after a week.
    async fn note_unknown(self: &Arc<Self>, unplaced: BTreeSet<ItemName>) -> Result<(), Error> {
        let (before, mut unknown) = (lock(&self.unknown).clone(), BTreeMap::new());
        for name in unplaced {
            let (since, item) = (
                before.get(&name).copied().unwrap_or_else(Instant::now),
                name.clone(),
            );
            let is_due = since.elapsed() >= WEEK && self.see_another_copy(&name).await.is_ok();
            self.check(false)?;
            let is_left = self.in_local_store(move |local_store| {
                let item = local_store.lock(&item)?;
                if is_due {
                    tracing::warn!(item = %item.name, "data that the catalog has not known for a week are deleted");
                    item.drop_up_to(u64::MAX)?;
                }
                Ok(!item.all()?.is_empty())
            });
            unknown.extend(is_left.await?.then_some((name, since)));
        }
        *lock(&self.unknown) = unknown;
        Ok(())
    }

    async fn carry_out(self: Arc<Self>, order: CopyOrder) -> Result<Option<StoredVersion>, Error> {
        self.check(false)?;
        let (name, version) = (order.item.clone(), order.version);
        if order.kind == OrderKind::Drop {
            self.see_another_copy(&name).await?;
            return self
                .in_local_store(move |local_store| local_store.lock(&name)?.drop_up_to(version))
                .await;
        }
        let id = match Id::of(version, order.checksum) {
            // An order to verify has no checksum, and the commit of this version may not have come.
            None => self
                .gateway
                .locate(&name)
                .await?
                .and_then(|it| it.id)
                .filter(|it| it.version == version),
            id => id,
        };
        if order.from.is_some() {
            self.yield_to_catalog(&name).await?;
        }
        let sound = self
            .in_local_store(move |local_store| local_store.verify(&name, version, id))
            .await?;
        match order.from.zip(id).filter(|_| sound.is_none()) {
            None => Ok(sound),
            Some((from, id)) => {
                let source = Peer {
                    node: from.node,
                    name: from.endpoint.to_string(),
                    endpoint: from.endpoint,
                };
                self.fetch(&order.item, id, &source).await.map(Some)
            }
        }
    }

    /// Promise 11: fails unless the item is removed, or another storage node has just read a sound copy. The catalog may count
    /// copies that are dead or rotten.
    async fn see_another_copy(&self, name: &ItemName) -> Result<(), Error> {
        let place = self.gateway.locate(name).await?;
        let Some((id, peers)) = place.and_then(|it| Some((it.id?, it.fresh))) else {
            return Ok(());
        };
        let (own, check) = (
            lock(&self.gateway.node_list).own,
            Ask::Item(name.clone(), Step::Check(id)),
        );
        for peer in peers.iter().filter(|it| Some(it.node) != own) {
            let checked = timeout(
                stream::IDLE_MAX,
                self.gateway.link.call::<()>(peer, &check, Body::empty()),
            );
            if matches!(checked.await, Ok(Ok(()))) {
                return Ok(());
            }
        }
        Err(ErrorKind::Unavailable.of(format!("no other storage node shows a sound copy, so {} keeps its own; `tenure copies accept` can take it", self.node)))
    }

    /// Sets a version aside that is above the catalog's. It is from another catalog, and would block every repair.
    async fn yield_to_catalog(self: &Arc<Self>, name: &ItemName) -> Result<(), Error> {
        let item = name.clone();
        let Some(had) = self
            .in_local_store(move |local_store| local_store.lock(&item)?.latest())
            .await?
        else {
            return Ok(());
        };
        // The disk is read first. So a write in between cannot make it seem ahead.
        let (known, item) = (
            self.gateway.locate(name).await?.and_then(|it| it.id),
            name.clone(),
        );
        match known.is_some_and(|it| it.version < had.id.version) {
            true => {
                self.in_local_store(move |local_store| local_store.lock(&item)?.set_aside())
                    .await
            }
            false => Ok(()),
        }
    }

    /// Verifies a repository that was just used, in at most a twentieth of the time. Git sends the bytes of a pack
    /// unchecked, so only its client would notice rot. Without this, clones would fail until the schedule comes round.
    pub(crate) fn spot_check(self: &Arc<Self>, name: ItemName) {
        let this = self.clone();
        tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            if let Some(mut next) = this.next_check.try_lock().ok().filter(|it| **it <= began) {
                if matches!(this.local_store.verify(&name, 0, None), Ok(None)) {
                    lock(&this.suspects).insert(name);
                }
                *next = began + 20 * began.elapsed();
            }
        });
    }

    /// Brings a repository that is behind up to a write's base. Without this, a busy one might never be fresh again.
    pub(crate) async fn catch_up(
        self: &Arc<Self>,
        name: &ItemName,
        write: crate::link::Write,
    ) -> Result<(), Error> {
        let peers = lock(&self.gateway.node_list).peers.clone();
        let source = peers.iter().find(|it| Some(it.node) == write.source);
        let (ItemKind::Git, Some(base), Some(source), item) =
            (self.local_store.kind, write.base, source, name.clone())
        else {
            return Ok(());
        };
        let current = self.in_local_store(move |local_store| {
            let item = local_store.lock(&item)?;
            item.commit(base)?;
            item.latest()
        });
        match current.await? {
            Some(it) if !it.id.covers(base) => self.fetch(name, base, source).await.map(drop),
            Some(_) | None => Ok(()),
        }
    }

    /// Gets the version `id`, or a later one, from another storage node.
    async fn fetch(
        self: &Arc<Self>,
        name: &ItemName,
        id: Id,
        source: &Peer,
    ) -> Result<StoredVersion, Error> {
        // A thread that reads a body goes on when its task is dropped. This ends the body then.
        let given_up = CancellationToken::new();
        let (_on_drop, write) = (given_up.clone().drop_guard(), random()?);
        // The agent reports progress while an order runs. So the leader would never end a fetch from a source that hangs.
        let ask = |step, body| async move {
            let ask = Ask::Item(name.clone(), step);
            let answer = timeout(stream::IDLE_MAX, self.gateway.link.ask(source, &ask, body)).await;
            answer.map_err(|_| {
                ErrorKind::Unavailable.of(format!("storage node {} does not answer", source.name))
            })?
        };
        let reader = |body: Body| {
            Reader::new(Body::from_stream(
                body.into_data_stream()
                    .take_until(given_up.clone().cancelled_owned()),
            ))
        };
        let answer = ask(Step::Read(id), Body::empty()).await?;
        let (id, item, work) = (id_of(&answer)?, name.clone(), Work(self.clone(), write));
        let (data, pack, base): (Box<dyn std::io::BufRead + Send>, _, _) =
            if self.local_store.kind == ItemKind::Git {
                let text = stream::whole(answer.into_body(), MESSAGE_BYTES_MAX).await?;
                let own = name.clone();
                let had = self.in_local_store(move |local_store| {
                    let item = local_store.lock(&own)?;
                    Ok(item
                        .current(None)
                        .and_then(|it| Ok((it.id, item.refs(it)?)))
                        .ok())
                });
                let had = had.await?;
                let tips = git::Refs::parse(&text)?
                    .all
                    .into_values()
                    .map(|it| it + "\n");
                let tips: String = tips
                    .chain(
                        had.iter()
                            .flat_map(|it| it.1.all.values())
                            .map(|it| format!("^{it}\n")),
                    )
                    .collect();
                let pack = ask(Step::Pack(id), tips.into()).await?;
                (
                    Box::new(std::io::Cursor::new(text)),
                    Some(reader(pack.into_body())),
                    had.map(|it| it.0),
                )
            } else {
                (Box::new(reader(answer.into_body())), None, None)
            };
        self.in_local_store(move |local_store| {
            let (_work, mut data) = (work, data);
            if local_store.receive(write, &mut data)? != id.sum {
                return Err(ErrorKind::Damaged.of("the fetched data differ from their checksum"));
            }
            pack.map(|it| local_store.receive_pack(&item, write, base, it))
                .transpose()?;
            local_store.lock(&item)?.install(write, id, base)
        })
        .await
    }
}

/// Deletes the directory of a fetch, however that ends.
struct Work(Arc<StorageServer>, u64);

impl Drop for Work {
    fn drop(&mut self) {
        // A later sweep tries again.
        let _stays = crate::local_store::delete(&self.0.local_store.work(self.1));
    }
}
