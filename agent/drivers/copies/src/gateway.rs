//! Reads and writes items across their storage nodes. Each storage node has a gateway for its
//! callers.
//!
//! The command line has one too. It does an operator's repairs itself, and leaves ordinary reads
//! and writes to a storage node.

mod front;
mod local;
mod read;
mod stragglers;
mod write;

pub(crate) use front::{ON_BEHALF_HEADER, REFS_PATH, SESSION_HEADER};
pub use local::{Adopted, Adoption, Fetched};

use crate::{
    Error, ErrorKind, ItemKind,
    git::HOOKS_ATTRIBUTE,
    item::VersionId,
    peer::{Peer, PeerClient, PeerRequest},
};
use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    cmp::Ordering,
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tenure_client::{
    Client, Consistency, Copies,
    copies::{ItemRefusal, Located, Locations, PlaceItem},
};
use tenure_core::copies::ItemName;
use tenure_core::records::{Instance, Policy};
use tenure_core::values::{NodeId, ServiceName};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

/// How long a storage node may be silent while another one can take its place.
const SPARE_WITHIN: Duration = Duration::from_secs(2);
/// How long a storage node may be silent if none can.
pub(crate) const NEEDED_WITHIN: Duration = Duration::from_secs(20);
/// The least time that the other storage nodes get once enough have answered.
const STRAGGLERS_WITHIN: Duration = Duration::from_millis(500);

/// The items of one service. Clones share their connections.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) client: Client,
    pub(crate) copies: Copies,
    pub(crate) peer_client: Arc<PeerClient>,
    pub(crate) node_list: Arc<Mutex<NodeList>>,
    lacks_leader: Arc<AtomicBool>,
    stragglers: Arc<stragglers::Stragglers>,
}

/// What the servers last said about the service. Reads use it while no server answers.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeList {
    kind: Option<ItemKind>,
    write_min: usize,
    pub(crate) peers: Vec<Peer>,
    /// Those that are healthy, and in touch with the leader.
    serving: Vec<NodeId>,
    /// For each kind of operator's hook, a storage node that has one.
    pub(crate) hooks: BTreeMap<String, String>,
    /// The storage node in this process.
    pub(crate) own: Option<NodeId>,
}

/// The storage nodes of a service, for a later [`Gateway::from_known_nodes`]. Its serialized form
/// may change in any version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct KnownNodes {
    service: ServiceName,
    kind: Option<ItemKind>,
    peers: Vec<Peer>,
}

/// What an item must be like for a write or a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The last writer wins.
    Any,
    /// It has no data.
    Absent,
    /// It has data.
    Present,
    /// It has this version.
    Version(u64),
}

/// A version that the catalog has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Written {
    /// The name of the item.
    pub item: ItemName,
    /// It grows with each write.
    pub version: u64,
    /// The hash of the file, or of the repository's refs and their log, as `b3sum --length 24`
    /// prints it.
    pub checksum: String,
    /// The size of one copy.
    pub bytes: u64,
    /// How many storage nodes are known to have it.
    pub copies: usize,
}

impl Written {
    pub(crate) fn new(name: &ItemName, id: VersionId, bytes: u64, copies: usize) -> Self {
        Self {
            item: name.clone(),
            version: id.version,
            checksum: id.hash(),
            bytes,
            copies,
        }
    }
}

/// Where an item is, and where its next write goes.
pub(crate) struct Placement {
    pub(crate) located: Located,
    /// None if the item has no data.
    pub(crate) id: Option<VersionId>,
    pub(crate) next_version: u64,
    pub(crate) fresh: Vec<Peer>,
    writable: Vec<Peer>,
}

impl Placement {
    /// The placement of the first item of an answer. None if there is no such item.
    fn of_first(found: &Locations) -> Result<Option<Self>, Error> {
        let located = match found.items.first() {
            Some(Ok(located)) => located.clone(),
            Some(Err(ItemRefusal::NoSuchItem(_))) | None => return Ok(None),
            Some(Err(refusal)) => return Err(ErrorKind::Unavailable.caused_by(refusal.clone())),
        };
        let peer = |node: &NodeId| {
            let at = found.storage_nodes.get(node)?;
            let name = match &at.name {
                Some(name) => name.to_string(),
                None => format!("id:{node}"),
            };
            Some(Peer {
                node: *node,
                name,
                endpoint: at.endpoint.clone()?,
            })
        };
        // A disk that was away during a restore may have versions that the catalog has lost.
        let era_start = found.header.revision.era().first_revision().0;
        Ok(Some(Self {
            id: VersionId::of(located.version, located.checksum),
            next_version: located.version.max(era_start).saturating_add(1),
            fresh: located.fresh.iter().filter_map(peer).collect(),
            writable: located.writable.iter().filter_map(peer).collect(),
            located,
        }))
    }

    fn has_data(&self) -> bool {
        self.located.checksum.is_some()
    }
}

/// The answer of one storage node.
pub(crate) struct Reply<T> {
    pub(crate) peer: Peer,
    pub(crate) value: T,
}

type PendingReplies<T> = JoinSet<Result<Reply<T>, Error>>;

/// The result of a request to several storage nodes.
pub(crate) struct Gathered<T> {
    pub(crate) replies: Vec<Reply<T>>,
    /// The most telling error of those that have not replied.
    pub(crate) error: Option<Error>,
    /// Whether one of them was still at work.
    timed_out: bool,
}

impl Gateway {
    pub(crate) fn new(client: Client, service: ServiceName) -> Self {
        Self {
            copies: Copies::new(&client, service),
            peer_client: Arc::new(PeerClient::new(client.credentials().cloned())),
            client,
            node_list: Arc::default(),
            lacks_leader: Arc::default(),
            stragglers: Arc::default(),
        }
    }

    /// Opens a service whose storage nodes have the driver `files` or `git`. This needs no quorum.
    ///
    /// # Errors
    /// No server answers, or the service keeps no copies. A retry is safe.
    pub async fn open(client: &Client, service: ServiceName) -> Result<Self, Error> {
        let gateway = Self::new(client.clone(), service);
        gateway.refresh(Consistency::ANY_AGE).await?;
        Ok(gateway)
    }

    /// Opens a service without asking a server. This is enough for [`Gateway::get`],
    /// [`Gateway::log`] and a fetch by [`Gateway::serve_ssh`].
    ///
    /// # Errors
    /// None of the storage nodes answers and admits the caller. A retry is safe.
    pub async fn from_known_nodes(client: &Client, known: KnownNodes) -> Result<Self, Error> {
        let gateway = Self::new(client.clone(), known.service);
        *gateway.node_list.lock() = NodeList {
            kind: known.kind,
            peers: known.peers,
            ..NodeList::default()
        };
        gateway.front().await?;
        Ok(gateway)
    }

    /// What the servers have last said about the storage nodes.
    #[must_use]
    pub fn known_nodes(&self) -> KnownNodes {
        let list = self.node_list.lock();
        KnownNodes {
            service: self.copies.service().clone(),
            kind: list.kind,
            peers: list.peers.clone(),
        }
    }

    pub(crate) async fn refresh(&self, consistency: Consistency) -> Result<(), Error> {
        let service = self.copies.service();
        let resolved = self
            .client
            .discovery()
            .resolve(service, consistency)
            .await?;
        let Policy::Copies(policy) = resolved.service.policy else {
            return Err(ErrorKind::Invalid.error(format!(
                "{service} stores no items, because it is not a service with kind=copies"
            )));
        };
        let peer = |instance: &Instance| {
            let node = resolved
                .nodes
                .iter()
                .find(|node| node.id == instance.node)?;
            Some(Peer {
                node: instance.node,
                name: node.name.to_string(),
                endpoint: instance.endpoint.clone(),
            })
        };
        let nodes_with = |kind: ItemKind| {
            let instances = resolved.instances.iter();
            instances
                .filter(|instance| {
                    instance.report.attributes.get(ItemKind::ATTRIBUTE) == Some(kind.word())
                })
                .count()
        };
        let mut node_list = self.node_list.lock();
        node_list.kind = match nodes_with(ItemKind::Files).cmp(&nodes_with(ItemKind::Git)) {
            Ordering::Greater => Some(ItemKind::Files),
            Ordering::Equal => None,
            Ordering::Less => Some(ItemKind::Git),
        };
        node_list.write_min = usize::try_from(policy.write_min).unwrap_or(usize::MAX);
        let serving = resolved
            .instances
            .iter()
            .filter(|instance| instance.report.health.serves());
        node_list.serving = serving.map(|instance| instance.node).collect();
        node_list.hooks.clear();
        for instance in &resolved.instances {
            let hooks = instance.report.attributes.get(HOOKS_ATTRIBUTE);
            for hook in hooks.unwrap_or_default().split_whitespace() {
                let has_it = peer(instance).map(|peer| (hook.to_owned(), peer.name));
                node_list.hooks.extend(has_it);
            }
        }
        node_list.peers = resolved.instances.iter().filter_map(peer).collect();
        Ok(())
    }

    /// What most of the service's storage nodes store. None if they have other drivers, or are
    /// evenly split.
    #[must_use]
    pub fn kind(&self) -> Option<ItemKind> {
        self.node_list.lock().kind
    }

    /// All storage nodes of the service.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.node_list.lock().peers.clone()
    }

    /// The storage node in this process.
    pub(crate) fn own_node(&self) -> Option<NodeId> {
        self.node_list.lock().own
    }

    /// The healthy storage node that follows this one in the ring of their ids.
    pub(crate) fn neighbour(&self) -> Option<Peer> {
        let list = self.node_list.lock();
        let own = list.own?;
        let others = list
            .peers
            .iter()
            .filter(|peer| peer.node != own && list.serving.contains(&peer.node));
        others
            .min_by_key(|peer| (peer.node < own, peer.node))
            .cloned()
    }

    /// Who runs this command line, for the log of a repository.
    pub(crate) fn user(&self) -> String {
        match self.client.credentials() {
            Some(credentials) => credentials.principal().to_string(),
            None => format!(
                "an operator ({})",
                std::env::var("USER").unwrap_or_else(|_| "unnamed".to_owned())
            ),
        }
    }

    fn ensure_kind(&self, kind: ItemKind) -> Result<(), Error> {
        if self.kind() == Some(kind) {
            return Ok(());
        }
        Err(ErrorKind::Invalid.error(format!(
            "{} does not store {}, or its storage nodes have not started. Check the name of the service, and `driver` \
             in the configuration files of its agents",
            self.copies.service(), kind.word()
        )))
    }

    /// Checks that the service stores this kind of item, and that the text is a name of one.
    pub(crate) fn name(&self, kind: ItemKind, text: &str) -> Result<ItemName, Error> {
        self.ensure_kind(kind)?;
        kind.name(text)
    }

    pub(crate) async fn locate(&self, name: &ItemName) -> Result<Option<Placement>, Error> {
        let names = std::slice::from_ref(name);
        let found = self
            .copies
            .locate(names, None, Consistency::Linearizable)
            .await?;
        Placement::of_first(&found)
    }

    /// The catalog's version of an item. None if the item does not exist, or has no data.
    pub(crate) async fn current_id(&self, name: &ItemName) -> Result<Option<VersionId>, Error> {
        Ok(self.locate(name).await?.and_then(|placement| placement.id))
    }

    /// Locates an item, and creates it if it has no data.
    pub(crate) async fn place(&self, name: &ItemName) -> Result<Placement, Error> {
        if let Some(placement) = self.locate(name).await?
            && placement.has_data()
        {
            return Ok(placement);
        }
        let placed = self.copies.place(&[PlaceItem::new(name.clone())]).await?;
        Placement::of_first(&placed)?.ok_or_else(|| {
            ErrorKind::Raced.error(format!(
                "{name} was removed while it was being written. Try again"
            ))
        })
    }

    /// Takes back the placement of an item whose first write has failed.
    pub(crate) async fn unplace(&self, name: &ItemName, placement: &Placement) {
        if !placement.has_data() {
            // A write that has taken effect has changed the version. Otherwise an empty record
            // stays, which is harmless.
            let _stays = self
                .copies
                .remove(&[(name.clone(), placement.located.version)])
                .await;
        }
    }

    pub(crate) fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        peers: &[Peer],
        request: &PeerRequest,
        body: &Bytes,
    ) -> PendingReplies<T> {
        peers
            .iter()
            .map(|peer| self.ask_one(peer, request, body.clone().into()))
            .collect()
    }

    fn ask_one<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        request: &PeerRequest,
        body: Body,
    ) -> impl Future<Output = Result<Reply<T>, Error>> + use<T> {
        let peer_client = self.peer_client.clone();
        let peer = peer.clone();
        let request = request.clone();
        async move {
            let value = peer_client.call(&peer, &request, body).await?;
            Ok(Reply { peer, value })
        }
    }
}

fn no_such_item(kind: ErrorKind, name: &ItemName) -> Error {
    kind.error(format!("there is no item {name}"))
}

/// Collects the replies of storage nodes. Once `needed` have answered, the others get as long
/// again.
pub(crate) async fn gather<T: 'static>(
    pending: PendingReplies<T>,
    needed: usize,
    within: Duration,
) -> Gathered<T> {
    let extra_time = |_: &[Reply<T>], taken: Duration| taken.max(STRAGGLERS_WITHIN);
    gather_with(pending, needed, within, extra_time).await
}

/// As [`gather`]. `extra_time` gets the replies so far and the time that they have taken, and says
/// how long the others get.
async fn gather_with<T: 'static>(
    mut pending: PendingReplies<T>,
    needed: usize,
    within: Duration,
    extra_time: impl Fn(&[Reply<T>], Duration) -> Duration,
) -> Gathered<T> {
    let began = Instant::now();
    let mut deadline = began + within;
    let mut replies = Vec::new();
    let mut errors: Vec<Error> = Vec::new();
    while let Ok(Some(ended)) = timeout_at(deadline, pending.join_next()).await {
        match ended {
            Ok(Ok(reply)) => replies.push(reply),
            Ok(Err(error)) => errors.push(error),
            Err(source) => errors.push(ErrorKind::Unavailable.caused_by(source)),
        }
        let raced = errors
            .iter()
            .filter(|error| error.kind == ErrorKind::Raced)
            .count();
        if replies.len() + raced >= needed {
            deadline = deadline.min(Instant::now() + extra_time(&replies, began.elapsed()));
        }
    }
    if !pending.is_empty() {
        errors.push(ErrorKind::Unavailable.error("a storage node did not answer in time"));
    }
    Gathered {
        replies,
        error: errors.into_iter().min_by_key(|error| error.kind),
        timed_out: !pending.is_empty(),
    }
}
