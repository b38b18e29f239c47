//! The requests that storage nodes answer, and the connections that carry them.
//!
//! A request is a `POST /` whose header holds an [`Ask`] as JSON. No web page can make a browser send that header.

use crate::{Error, ErrorKind, item::Id, lock, stream};
use axum::body::Body;
use hyper::{Request, Response, client::conn::http1, header::HeaderValue};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tenure_client::Credentials;
use tenure_core::{Endpoint, NodeId, access::Principal, copies::ItemName};
use tenure_proto::{identity::Presented, net::Security};
use tokio::time::{Instant, timeout};

pub(crate) const ASK: &str = "tenure-ask";
/// The header with the [`Id`] of the data in an answer.
pub(crate) const ID: &str = "tenure-id";
/// The largest list of refs, or of changes to them.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// A storage node closes an idle connection. A request must not meet that moment.
const REUSE_WITHIN: Duration = Duration::from_secs(10);
const KEPT_PER_STORAGE_NODE: usize = 16;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Ask {
    Item(ItemName, Step),
    /// Answers with an [`Inventory`].
    Inventory,
    /// The operator has entered the directory's items into the catalog.
    Bind,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    /// The body is a file or a pack.
    Upload(Write),
    /// The body is a push, for a repository. Answers with [`StoredVersion`].
    Stage(Write),
    /// Ends a write. It has taken effect if it has an id.
    Commit { write: u64, id: Option<Id> },
    /// Answers with the storage node's current [`Id`].
    Look,
    /// Reads the whole copy of this version, or of a later one. Answers only if it is sound.
    Check(Id),
    /// Answers with this version of the file or of the refs, or with a later one.
    Read(Id),
    /// Answers with a pack. The body has the wanted tips, and those that the caller has.
    Pack(Id),
    /// Runs `git upload-pack`.
    UploadPack {
        at: Id,
        mode: crate::git::Mode,
        v2: bool,
    },
    /// Stages whatever the disk has under this version. Answers with [`StoredVersion`].
    Relabel(u64),
}

/// One attempt at a write.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Write {
    /// A random number that names the upload.
    pub(crate) write: u64,
    /// The catalog's version and checksum. None if the item has no data.
    pub(crate) base: Option<Id>,
    /// A storage node that has `base`.
    pub(crate) source: Option<NodeId>,
    pub(crate) version: u64,
}

/// A version on a disk.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    pub(crate) id: Id,
    pub(crate) size: u64,
    pub(crate) directory: u64,
}

/// All that a storage node has, except damaged copies.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// Whether the directory belongs to the present catalog.
    pub(crate) is_bound: bool,
    /// Each version with its size, and whether the storage node has seen it take effect.
    pub(crate) items: Vec<(ItemName, Id, u64, bool)>,
}

/// A storage node, as others reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
}

type Sender = http1::SendRequest<Body>;
/// The open connections to one storage node, each with the time of its last request.
type Kept = Vec<(Instant, Sender)>;

pub(crate) struct Link {
    credentials: Option<Credentials>,
    kept: Mutex<BTreeMap<(NodeId, Endpoint), Kept>>,
}

impl Link {
    pub(crate) fn new(credentials: Option<Credentials>) -> Self {
        let kept = Mutex::default();
        Self { credentials, kept }
    }

    /// Sends a request, and waits for the head of the answer. Only the connect has a time limit.
    pub(crate) async fn ask(
        &self,
        to: &Peer,
        ask: &Ask,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        let answer = self.send(to, ask, body).await;
        answer.map_err(|why| why.cause.of(format!("storage node {}: {why}", to.name)))
    }

    /// Like [`Link::ask`], for an answer in JSON.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        to: &Peer,
        ask: &Ask,
        body: Body,
    ) -> Result<T, Error> {
        let answer = self.ask(to, ask, body).await?.into_body();
        Ok(serde_json::from_slice(
            &stream::whole(answer, usize::MAX).await?,
        )?)
    }

    async fn send(&self, to: &Peer, ask: &Ask, body: Body) -> Result<Response<Body>, Error> {
        let ask = HeaderValue::from_bytes(&serde_json::to_vec(ask)?);
        let request = Request::post("/")
            .header("host", to.endpoint.as_str())
            .header(ASK, ask.map_err(|why| ErrorKind::Invalid.of(why))?)
            .body(body)
            .map_err(|why| ErrorKind::Invalid.of(why))?;
        let key = (to.node, to.endpoint.clone());
        let idle = lock(&self.kept).get_mut(&key).and_then(|all| {
            all.retain(|(at, it)| at.elapsed() < REUSE_WITHIN && !it.is_closed());
            let ready = all.iter().rposition(|(_, it)| it.is_ready())?;
            Some(all.swap_remove(ready).1)
        });
        let mut sender = match idle {
            Some(sender) => sender,
            None => self.connect(to).await?,
        };
        let answer = sender.send_request(request).await;
        let answer = answer
            .map_err(|why| ErrorKind::Unavailable.of(why))?
            .map(Body::new);
        if answer.status().is_success() {
            let mut kept = lock(&self.kept);
            let kept = kept.entry(key).or_default();
            kept.extend((kept.len() < KEPT_PER_STORAGE_NODE).then(|| (Instant::now(), sender)));
            return Ok(answer);
        }
        let cause = ErrorKind::from_status(answer.status());
        let text = stream::whole(answer.into_body(), 16 << 10).await?;
        Err(cause.of(String::from_utf8_lossy(&text).trim_end()))
    }

    async fn connect(&self, to: &Peer) -> Result<Sender, Error> {
        let node = Principal::Node(to.node);
        let is_it = move |other: &Presented| match other.vouched && other.principal == node {
            true => Ok(()),
            false => Err(format!("{} answers there, not {node}", other.principal)),
        };
        let security = match &self.credentials {
            Some(credentials) => {
                Security::Mutual(credentials.tls_identity().clone(), Arc::new(is_it))
            }
            None => Security::Plain,
        };
        let failed = |why: String| ErrorKind::Unavailable.of(format!("{}: {why}", to.endpoint));
        let wire = timeout(CONNECT_WITHIN, security.open(to.endpoint.as_str())).await;
        let wire = wire.map_err(|_| failed("no answer".to_owned()))?;
        let wire = TokioIo::new(wire.map_err(|why| failed(why.to_string()))?);
        let (sender, connection) = http1::handshake(wire)
            .await
            .map_err(|why| failed(why.to_string()))?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// The id of the data in an answer.
pub(crate) fn id_of(answer: &Response<Body>) -> Result<Id, Error> {
    let header = answer.headers().get(ID).and_then(|it| it.to_str().ok());
    header.unwrap_or_default().parse()
}
