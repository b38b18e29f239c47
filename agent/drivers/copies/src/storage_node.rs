//! A storage node: it decides whether its directory may serve, carries out the leader's orders, and
//! looks for unknown data.
//!
//! A storage directory is marked with a random id and with the era of its catalog, and it serves
//! only while the catalog has both. An empty directory registers itself. Any other directory waits
//! for `tenure copies rebuild`, which enters the highest version of each item on the disks into the
//! catalog (`Accept`). The first write in an era jumps above all earlier versions, so a disk that
//! returns late cannot roll anything back.
//!
//! Before a storage node drops its copy of an item that still exists, it has another storage node
//! read an intact copy.

mod base;
mod fetch;
mod hooks;
mod orders;
mod push;
mod reach;
mod salvage;
mod sweep;

use crate::{
    Error, ErrorKind, Gateway, ItemKind, blocking,
    disk::make_directory,
    git,
    local_store::{DirectoryMarker, LocalStore},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    sync::Arc,
    time::Duration,
};
use sweep::SweepOutcome;
use tenure_client::Consistency;
use tenure_core::copies::ItemName;
use tenure_core::records::Health;
use tenure_core::values::grammar::{agreeing, counted};
use tenure_core::values::{Era, Millis, NodeName};
use tenure_host::file_lock::FileLock;
use tokio::time::{Instant, sleep, timeout};

pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause between two checks while the directory waits for the catalog to have its id.
const CHECK_SOON: Duration = Duration::from_millis(100);
/// How long a check waits for each answer of the servers.
const SERVERS_WITHIN: Duration = Duration::from_secs(2);
/// A disk that takes longer for a check counts as failed.
const DISK_WITHIN: Duration = Duration::from_secs(30);
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Whether the directory may serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DirectoryState {
    /// No server has said whether the catalog knows this directory.
    Unknown,
    /// The directory tells the leader its id, and waits for the catalog to have it.
    Claimed(u64),
    /// The catalog knows the directory, and has lost nothing since.
    Bound(u64),
    /// The directory has data of another cluster, or of a time that the catalog has lost. It serves
    /// and deletes nothing.
    Foreign,
    Broken(Error),
}

/// Whether a request changes anything on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// When a directory that the catalog does not know may be bound to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding {
    IfEmpty,
    /// The operator has entered the directory's items into the catalog.
    EvenWithData,
}

/// What the catalog says about this storage node.
#[derive(Debug, Clone, Copy)]
struct CatalogEntry {
    /// 0 if the catalog knows no directory of this node.
    directory_id: u64,
    era: Era,
}

pub(crate) struct HealthReport {
    pub(crate) health: Health,
    pub(crate) note: String,
}

/// What the tasks of one storage node share.
pub(crate) struct StorageServer {
    pub(crate) local_store: LocalStore,
    pub(crate) gateway: Gateway,
    node: NodeName,
    /// Also keeps a regular check and an operator's rebuild from overtaking each other.
    checking_directory: tokio::sync::Mutex<()>,
    directory_state: Mutex<DirectoryState>,
    pub(crate) suspects: Mutex<BTreeSet<ItemName>>,
    /// The items on the disk that the catalog does not place here, and since when. A restart begins
    /// their week anew.
    unknown_items: Mutex<BTreeMap<ItemName, Instant>>,
    verified_bases: base::VerifiedBases,
    hooks: hooks::Hooks,
    /// Why the next storage node cannot be reached. None if it can.
    unreached: Mutex<Option<String>>,
    /// When the repositories that could not be [salvaged](Self::salvage) may be tried again.
    next_salvage: Mutex<BTreeMap<ItemName, Instant>>,
    /// When the next [spot check](Self::spot_check) may begin.
    next_spot_check: Mutex<Instant>,
}

impl StorageServer {
    pub(crate) fn new(
        local_store: LocalStore,
        gateway: Gateway,
        node: NodeName,
        operator_hooks: git::OperatorHooks,
    ) -> Self {
        Self {
            local_store,
            gateway,
            node,
            checking_directory: tokio::sync::Mutex::default(),
            directory_state: Mutex::new(DirectoryState::Unknown),
            suspects: Mutex::default(),
            unknown_items: Mutex::default(),
            verified_bases: base::VerifiedBases::default(),
            hooks: hooks::Hooks::new(operator_hooks),
            unreached: Mutex::default(),
            next_salvage: Mutex::default(),
            next_spot_check: Mutex::new(Instant::now()),
        }
    }

    pub(crate) fn directory_state(&self) -> DirectoryState {
        self.directory_state.lock().clone()
    }

    pub(crate) fn set_directory_state(&self, state: DirectoryState) {
        let before = std::mem::replace(&mut *self.directory_state.lock(), state.clone());
        if before == state {
            return;
        }
        let report = self.health();
        if report.health == Health::Failing {
            tracing::warn!(directory = %self.local_store.directory.display(), why = report.note, "this storage node \
                cannot read or write its copies. Check its data directory and its disk");
        }
    }

    pub(crate) fn health(&self) -> HealthReport {
        let service = self.gateway.copies.service();
        match self.directory_state() {
            DirectoryState::Unknown | DirectoryState::Claimed(_) => HealthReport {
                health: Health::Starting,
                note: format!(
                    "the data directory is not registered in the catalog of {service} yet. The agent does that by \
                     itself once it reaches Tenure's leader"
                ),
            },
            DirectoryState::Broken(error) => HealthReport {
                health: Health::Failing,
                note: error.to_string(),
            },
            DirectoryState::Foreign => HealthReport {
                health: Health::Failing,
                note: format!(
                    "the data directory is not in use, because it has data that the catalog does not know, such as after a \
                     restore. To keep the data, run `tenure copies rebuild --service {service}`. To start without \
                     them, configure an empty directory"
                ),
            },
            DirectoryState::Bound(_) => match self.unreached.lock().clone() {
                Some(note) => HealthReport {
                    health: Health::Degraded,
                    note,
                },
                None => HealthReport {
                    health: Health::Healthy,
                    note: self.unknown_items_note(),
                },
            },
        }
    }

    /// Empty if the catalog places all items of the disk here.
    fn unknown_items_note(&self) -> String {
        let unknown = self.unknown_items.lock();
        let Some(first) = unknown.keys().next() else {
            return String::new();
        };
        format!(
            "the disk has {} that the catalog does not assign to this node, and Tenure will delete {} there after a week. The first is {first}",
            counted(unknown.len(), "item"),
            agreeing(unknown.len(), "it", "them")
        )
    }

    /// Fails unless the directory belongs to the catalog. Reads also go on while no server has
    /// answered.
    pub(crate) fn ensure_usable(&self, access: Access) -> Result<(), Error> {
        match self.directory_state() {
            DirectoryState::Bound(_) => Ok(()),
            DirectoryState::Unknown if access == Access::Read => Ok(()),
            DirectoryState::Broken(error) => Err(error.with_kind(ErrorKind::Unavailable)),
            DirectoryState::Unknown | DirectoryState::Claimed(_) | DirectoryState::Foreign => {
                Err(ErrorKind::Unavailable.error(self.health().note))
            }
        }
    }

    /// Asks the leader to have this node's copy verified.
    pub(crate) fn suspect(&self, name: ItemName) {
        self.suspects.lock().insert(name);
    }

    /// Runs work on the local store, on a thread that may block.
    pub(crate) async fn in_local_store<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&LocalStore) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let server = self.clone();
        blocking(move || work(&server.local_store)).await
    }

    /// Like [`StorageServer::in_local_store`], with the sole access to one item.
    pub(crate) async fn with_item<T: Send + 'static>(
        self: &Arc<Self>,
        name: &ItemName,
        work: impl FnOnce(&crate::local_store::LockedItem<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let name = name.clone();
        self.in_local_store(move |local_store| work(&local_store.lock(&name)?))
            .await
    }

    pub(crate) async fn check_forever(self: &Arc<Self>) {
        loop {
            self.check_directory(Binding::IfEmpty).await;
            let is_claimed = matches!(self.directory_state(), DirectoryState::Claimed(_));
            sleep(if is_claimed { CHECK_SOON } else { CHECK_EVERY }).await;
        }
    }

    pub(crate) async fn sweep_forever(self: &Arc<Self>) {
        loop {
            let pause = match self.sweep().await {
                Ok(SweepOutcome::Complete) => SWEEP_EVERY,
                // The leader gets only a few suspects at a time.
                Ok(SweepOutcome::CopiesMissing) | Err(_) => CHECK_EVERY,
            };
            sleep(pause).await;
        }
    }

    /// Takes the sole access to the data directory.
    pub(crate) async fn open_directory(self: &Arc<Self>) -> Result<FileLock, Error> {
        // Only the first start makes the directory.
        let is_first_start = !self.local_store.directory.is_dir()
            && self
                .catalog_entry()
                .await
                .is_some_and(|entry| entry.directory_id == 0);
        let server = self.clone();
        self.in_local_store(move |local_store| {
            if local_store.kind == ItemKind::Git {
                git::check_version()?;
            }
            if is_first_start {
                make_directory(&local_store.directory)?;
            }
            let lock = lock_directory(local_store)?;
            server.hooks.note_interrupted(local_store);
            // At a start, every upload is dead.
            local_store.clean_up(Duration::ZERO)?;
            Ok(lock)
        })
        .await
    }

    /// None without a leader. This also tells the gateway which storage node is its own.
    async fn catalog_entry(&self) -> Option<CatalogEntry> {
        let status = self.gateway.copies.status(Consistency::Linearizable);
        let Ok(Ok(status)) = timeout(SERVERS_WITHIN, status).await else {
            return None;
        };
        let own = status
            .storage_nodes
            .iter()
            .find(|node| node.name == self.node.as_str());
        self.gateway.node_list.lock().own = own.map(|own| own.node);
        Some(CatalogEntry {
            directory_id: own.map_or(0, |own| own.directory),
            era: status.header.revision.era(),
        })
    }

    /// Reads the catalog and the directory, and updates the [`DirectoryState`].
    pub(crate) async fn check_directory(self: &Arc<Self>, binding: Binding) {
        let _alone = self.checking_directory.lock().await;
        // After a failure, the gateway keeps its earlier list of storage nodes.
        let _refreshed = timeout(SERVERS_WITHIN, self.gateway.refresh(Consistency::ANY_AGE)).await;
        let catalog = self.catalog_entry().await;
        let before = self.directory_state();
        let service_kind = self.gateway.kind();
        let service = self.gateway.copies.service().clone();
        let server = self.clone();
        let check = self.in_local_store(move |local_store| {
            server.hooks.check_files();
            if let Some(service_kind) = service_kind
                && service_kind != local_store.kind
            {
                return Err(ErrorKind::Invalid.error(format!(
                    "the driver stores {}, but most storage nodes of the service store {}. Change `driver` in the agent's configuration file", local_store.kind.word(), service_kind.word()
                )));
            }
            next_state(local_store, &service, before, catalog, binding)
        });
        tokio::pin!(check);
        let checked = match timeout(DISK_WITHIN, &mut check).await {
            Ok(checked) => checked,
            Err(_) => {
                let error = ErrorKind::Unavailable.error(format!(
                    "the disk of the data directory has not responded within {}",
                    Millis::from(DISK_WITHIN)
                ));
                self.set_directory_state(DirectoryState::Broken(error));
                check.await
            }
        };
        self.set_directory_state(checked.unwrap_or_else(DirectoryState::Broken));
    }

    /// Verifies a repository that was just used, in at most a twentieth of the time. Git sends the
    /// bytes of a pack unchecked, so only its client would notice rot. Without this, clones would
    /// fail until the schedule comes round.
    pub(crate) fn spot_check(self: &Arc<Self>, name: ItemName) {
        let server = self.clone();
        tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            let Some(mut next_check) = server.next_spot_check.try_lock() else {
                return;
            };
            if began < *next_check {
                return;
            }
            if matches!(server.local_store.verify(&name, 0, None), Ok(None)) {
                server.suspect(name);
            }
            *next_check = began + 20 * began.elapsed();
        });
    }
}

/// Takes the sole use of the directory. Blocks.
fn lock_directory(local_store: &LocalStore) -> Result<FileLock, Error> {
    // This fails if the directory is gone.
    local_store.is_empty()?;
    let directory = File::open(&local_store.directory)?;
    FileLock::acquire(directory).map_err(|source| {
        let message = format!(
            "the data directory {} cannot be locked, probably because another storage node uses it. Give each storage node its own directory",
            local_store.directory.display()
        );
        ErrorKind::Invalid.error(message).with_source(source)
    })
}

/// Judges the directory by its marker and by the catalog. Writes a new marker if the directory may
/// be bound. Blocks.
fn next_state(
    local_store: &LocalStore,
    service: &tenure_core::values::ServiceName,
    before: DirectoryState,
    catalog: Option<CatalogEntry>,
    binding: Binding,
) -> Result<DirectoryState, Error> {
    // A rebuild would hand that service's items to the users of this one.
    if let Some(owner) = local_store.service()?.filter(|owner| owner != service) {
        return Err(ErrorKind::Invalid.error(format!(
            "the data directory {} belongs to the service {owner}. Check which disk is mounted there. If you have \
             renamed the service, put the new name into .tenure/service in that directory",
            local_store.directory.display()
        )));
    }
    let mut marker = local_store.marker()?;
    let may_bind = local_store.is_empty()? || binding == Binding::EvenWithData;
    if let Some(catalog) = catalog
        && may_bind
        && marker.is_none_or(|marker| marker.era != catalog.era)
    {
        local_store.write_service(service)?;
        marker = Some(local_store.write_marker(catalog.era)?);
    }
    if marker.is_some() {
        local_store.probe()?;
    }
    let Some(catalog) = catalog else {
        let was_broken = matches!(before, DirectoryState::Broken(_));
        return Ok(if was_broken {
            DirectoryState::Unknown
        } else {
            before
        });
    };
    let Some(DirectoryMarker { id, .. }) = marker.filter(|marker| marker.era == catalog.era) else {
        return Ok(DirectoryState::Foreign);
    };
    if id == catalog.directory_id {
        Ok(DirectoryState::Bound(id))
    } else if may_bind || before == DirectoryState::Claimed(id) {
        Ok(DirectoryState::Claimed(id))
    } else {
        Ok(DirectoryState::Foreign)
    }
}
