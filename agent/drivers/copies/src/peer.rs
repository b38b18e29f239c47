//! The requests that storage nodes answer, and the connections that carry them.
//!
//! A request is a `POST /` whose header has a [`PeerRequest`] as JSON. No web page can make a
//! browser send that header.

use crate::git::{Exchange, ProtocolVersion};
use crate::item::VersionId;
use crate::local_store::ByteRange;
use crate::{Error, ErrorKind, stream};
use axum::body::Body;
use futures::future::BoxFuture;
use hyper::{Request, Response, Uri, http::request::Builder};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    error::Error as _,
    io,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
    time::Duration,
};
use tenure_client::Credentials;
use tenure_core::access::{Fingerprint, ItemRight, Principal};
use tenure_core::copies::ItemName;
use tenure_core::values::{Endpoint, Millis, NodeId};
use tenure_identity::Presented;
use tenure_proto::net::{Security, Wire};
use tokio::time::timeout;
use tower_service::Service;

pub(crate) const REQUEST_HEADER: &str = "tenure-ask";
/// The header with the [`VersionId`] of the data in an answer.
pub(crate) const ID_HEADER: &str = "tenure-id";
/// The largest list of refs, or of changes to them.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
const ERROR_BYTES_MAX: usize = 16 << 10;
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// A storage node closes an idle connection. A request must not meet that moment.
const REUSE_WITHIN: Duration = Duration::from_secs(10);
const KEPT_PER_STORAGE_NODE: usize = 16;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum PeerRequest {
    Item(ItemName, ItemRequest),
    /// Answers with an [`Inventory`].
    Inventory,
    /// The operator has entered the directory's items into the catalog.
    Bind,
    /// Answers with a list of [`TrashEntry`].
    Trash,
    /// Deletes the trashed copies of one item, or of all.
    EmptyTrash(Option<ItemName>),
}

impl PeerRequest {
    /// The right that the sender needs. No application has any of these.
    pub(crate) fn needs(&self) -> ItemRight {
        let Self::Item(_, request) = self else {
            return ItemRight::Operate;
        };
        match request {
            ItemRequest::Relabel { .. } | ItemRequest::Restore { .. } | ItemRequest::Prune(_) => {
                ItemRight::Operate
            }
            ItemRequest::Upload(_)
            | ItemRequest::Stage(_)
            | ItemRequest::Commit { .. }
            | ItemRequest::CurrentVersion
            | ItemRequest::Check(_)
            | ItemRequest::Read(_)
            | ItemRequest::ReadRange { .. }
            | ItemRequest::Pack(_)
            | ItemRequest::Remains
            | ItemRequest::UploadPack { .. }
            | ItemRequest::ReceivePack { .. } => ItemRight::Replicate,
        }
    }
}

/// Whether another storage node might do better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effort {
    Usual,
    /// All have been asked. So a damaged repository is served, and a nearly full disk tries to take
    /// a push.
    LastResort,
}

/// Whether the operator has agreed that a repair may lose writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossConsent {
    /// The repair fails if it might lose a write.
    Withheld,
    /// The operator has given `--accept-loss`.
    Given,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ItemRequest {
    /// The body is a file or a pack.
    Upload(WriteAttempt),
    /// The body is a push, for a repository. Answers with
    /// [`StoredVersion`](crate::item::StoredVersion).
    Stage(WriteAttempt),
    /// Ends a write. It has taken effect if it has an id.
    Commit {
        #[serde(rename = "write")]
        write_id: u64,
        id: Option<VersionId>,
    },
    /// Answers with the storage node's current [`VersionId`].
    #[serde(rename = "Look")]
    CurrentVersion,
    /// Reads the whole copy of this version, or of a later one. Answers only if it is sound.
    Check(VersionId),
    /// Answers with this version of the file or of the refs, or with a later one.
    Read(VersionId),
    /// Answers with a pack. The body has the wanted tips, and those that the caller has.
    Pack(VersionId),
    /// Runs `git upload-pack`.
    UploadPack {
        at: VersionId,
        effort: Effort,
        exchange: Exchange,
        protocol: ProtocolVersion,
    },
    /// Runs `git receive-pack`, and makes a write of the push. `at` is None for a new repository.
    ReceivePack {
        at: Option<VersionId>,
        effort: Effort,
        exchange: Exchange,
        by: String,
    },
    /// Like [`Self::Read`], for a part of the file. If the version is not `only_of`, the answer is
    /// the whole file.
    ReadRange {
        at: VersionId,
        range: ByteRange,
        only_of: Option<u64>,
    },
    /// Answers with a tar archive of a repository's files, in whatever state they are.
    Remains,
    /// Stages whatever the disk has under this version. Answers with
    /// [`StoredVersion`](crate::item::StoredVersion).
    Relabel { version: u64, loss: LossConsent },
    /// Takes a copy from the trash, and stages it under a new version. Answers with
    /// [`StoredVersion`](crate::item::StoredVersion).
    Restore { id: VersionId, version: u64 },
    /// Answers once the disk has none of the objects that this version has pruned.
    Prune(u64),
}

/// One attempt at a write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WriteAttempt {
    /// A random number that names the upload.
    #[serde(rename = "write")]
    pub(crate) write_id: u64,
    /// The catalog's version and checksum. None if the item has no data.
    pub(crate) base: Option<VersionId>,
    /// The storage nodes whose copies of `base` count, the best source first.
    #[serde(default)]
    pub(crate) fresh: Vec<NodeId>,
    pub(crate) version: u64,
}

/// A copy in a storage node's trash.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TrashEntry {
    pub(crate) name: ItemName,
    pub(crate) id: VersionId,
    pub(crate) size: u64,
    pub(crate) since: tenure_core::values::Timestamp,
}

/// All that a storage node has, except damaged copies.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// Whether the directory belongs to the present catalog.
    pub(crate) is_bound: bool,
    pub(crate) items: Vec<InventoryEntry>,
}

/// One version of an item in an [`Inventory`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "EntryOnWire", into = "EntryOnWire")]
pub(crate) struct InventoryEntry {
    pub(crate) name: ItemName,
    pub(crate) id: VersionId,
    pub(crate) size: u64,
    /// Whether the storage node has seen this version take effect.
    pub(crate) is_current: bool,
}

/// An entry is sent as an array.
type EntryOnWire = (ItemName, VersionId, u64, bool);

impl From<EntryOnWire> for InventoryEntry {
    fn from((name, id, size, is_current): EntryOnWire) -> Self {
        Self {
            name,
            id,
            size,
            is_current,
        }
    }
}

impl From<InventoryEntry> for EntryOnWire {
    fn from(entry: InventoryEntry) -> Self {
        (entry.name, entry.id, entry.size, entry.is_current)
    }
}

/// A storage node, as others reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
}

impl Peer {
    /// The error for a request that has timed out.
    pub(crate) fn does_not_answer(&self) -> Error {
        ErrorKind::Unavailable.error(format!("storage node {} does not answer", self.name))
    }

    /// Adds the storage node's name to the error of a request.
    pub(crate) fn failed(&self, error: Error) -> Error {
        error.reword(|why| format!("on storage node {}, {why}", self.name))
    }

    fn connection_failed(&self, source: legacy::Error) -> Error {
        // The client's own text names only the stage that has failed.
        let why = match source.source() {
            Some(cause) => cause.to_string(),
            None => source.to_string(),
        };
        let message = if source.is_connect() {
            format!(
                "storage node {} cannot be reached at {}: {why}",
                self.name, self.endpoint
            )
        } else {
            format!("the request to storage node {} failed: {why}", self.name)
        };
        ErrorKind::Unavailable.error(message).with_source(source)
    }
}

/// Opens connections to one storage node.
#[derive(Clone)]
struct Connector {
    endpoint: Endpoint,
    security: Security,
}

impl Connector {
    /// With credentials, the process at the endpoint must prove that it is this node.
    fn new(to: &Peer, credentials: Option<&Credentials>) -> Self {
        let expected = Principal::Node(to.node);
        let check_identity = move |presented: &Presented| {
            if presented.vouched && presented.principal == expected {
                Ok(())
            } else {
                Err(format!(
                    "the process there identifies as {}, but a valid certificate of {expected} is required",
                    presented.principal
                ))
            }
        };
        let security = match credentials {
            Some(credentials) => {
                Security::Mutual(credentials.tls_identity().clone(), Arc::new(check_identity))
            }
            None => Security::Plain,
        };
        Self {
            endpoint: to.endpoint.clone(),
            security,
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Wire>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let opening = self.security.open(self.endpoint.as_str());
        Box::pin(async move {
            let Ok(opened) = timeout(CONNECT_WITHIN, opening).await else {
                let why = format!("no answer within {}", Millis::from(CONNECT_WITHIN));
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            };
            opened.map(TokioIo::new)
        })
    }
}

type HttpClient = legacy::Client<Connector, Body>;

/// The storage node in this process. Its own requests need not pass through the network.
pub(crate) trait OwnPort: Send + Sync {
    fn node(&self) -> Option<NodeId>;

    fn answer(
        self: Arc<Self>,
        request: PeerRequest,
        body: Body,
    ) -> BoxFuture<'static, Result<Response<Body>, Error>>;
}

/// Sends requests to storage nodes, and keeps the connections for later ones.
pub(crate) struct PeerClient {
    credentials: Option<Credentials>,
    pub(crate) own_port: OnceLock<Weak<dyn OwnPort>>,
    pools: Mutex<Pools>,
}

#[derive(Default)]
struct Pools {
    /// The key with which these connections were opened. None in an open cluster.
    own_key: Option<Fingerprint>,
    /// A client pools its connections by address alone. With one client for all, a node that has
    /// taken over an address could get the requests for the earlier node, whose identity is then
    /// never checked.
    clients: BTreeMap<(NodeId, Endpoint), HttpClient>,
}

impl PeerClient {
    pub(crate) fn new(credentials: Option<Credentials>) -> Self {
        Self {
            credentials,
            own_port: OnceLock::new(),
            pools: Mutex::default(),
        }
    }

    /// Sends a request, and waits for the head of the answer. Only the connect has a time limit.
    ///
    /// A request is sent at most once. It moves to another connection only if none of it has been
    /// written.
    pub(crate) async fn send(
        &self,
        to: &Peer,
        request: &PeerRequest,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        if let Some(own) = self
            .own_port
            .get()
            .and_then(Weak::upgrade)
            .filter(|port| port.node() == Some(to.node))
        {
            return own
                .answer(request.clone(), body)
                .await
                .map_err(|error| to.failed(error));
        }
        // The client needs an absolute URI, but sends only its path. The connector knows the
        // address.
        let head = Request::post("http://storage-node/")
            .header(REQUEST_HEADER, serde_json::to_vec(request)?);
        let answer = self.exchange(to, head, body).await?;
        successful(answer).await.map_err(|error| to.failed(error))
    }

    /// Like [`PeerClient::send`], for the request of an ordinary client.
    pub(crate) async fn send_http(
        &self,
        to: &Peer,
        head: Builder,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        successful(self.exchange(to, head, body).await?).await
    }

    async fn exchange(
        &self,
        to: &Peer,
        head: Builder,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        let request = head
            .header("host", to.endpoint.as_str())
            .body(body)
            .map_err(|source| ErrorKind::Invalid.caused_by(source))?;
        let answer = self.client_for(to).request(request).await;
        Ok(answer
            .map_err(|source| to.connection_failed(source))?
            .map(Body::new))
    }

    /// Like [`PeerClient::send`], for an answer in JSON.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        to: &Peer,
        request: &PeerRequest,
        body: Body,
    ) -> Result<T, Error> {
        let answer = self.send(to, request, body).await?;
        let json = stream::read_all(answer.into_body(), usize::MAX).await?;
        Ok(serde_json::from_slice(&json)?)
    }

    fn client_for(&self, to: &Peer) -> HttpClient {
        let own_key = self
            .credentials
            .as_ref()
            .map(|own| own.tls_identity().own().key);
        let mut pools = self.pools.lock();
        // After a renewal, the other nodes would refuse the requests on a connection of the old
        // key.
        if std::mem::replace(&mut pools.own_key, own_key) != own_key {
            pools.clients.clear();
        }
        let client = pools
            .clients
            .entry((to.node, to.endpoint.clone()))
            .or_insert_with(|| {
                legacy::Client::builder(TokioExecutor::new())
                    .pool_timer(TokioTimer::new())
                    .pool_idle_timeout(REUSE_WITHIN)
                    .pool_max_idle_per_host(KEPT_PER_STORAGE_NODE)
                    .build(Connector::new(to, self.credentials.as_ref()))
            });
        client.clone()
    }
}

/// The answer, or the error that it has.
async fn successful(answer: Response<Body>) -> Result<Response<Body>, Error> {
    if answer.status().is_success() {
        return Ok(answer);
    }
    let kind = ErrorKind::from_status(answer.status());
    let text = stream::read_all(answer.into_body(), ERROR_BYTES_MAX).await?;
    Err(kind.error(String::from_utf8_lossy(&text).trim_end()))
}

/// The id of the data in an answer.
pub(crate) fn id_of(answer: &Response<Body>) -> Result<VersionId, Error> {
    let header = answer
        .headers()
        .get(ID_HEADER)
        .and_then(|header| header.to_str().ok());
    header.unwrap_or_default().parse()
}
