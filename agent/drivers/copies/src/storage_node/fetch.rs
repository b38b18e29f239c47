//! Gets a copy from another storage node.

use super::{StorageServer, base::Base};
use crate::disk::DeleteOnDrop;
use crate::git::{self, Refs};
use crate::item::{StoredVersion, VersionId};
use crate::local_store::LockedItem;
use crate::peer::{ItemRequest, MESSAGE_BYTES_MAX, Peer, PeerRequest, WriteAttempt, id_of};
use crate::stream::{self, IDLE_MAX, Reader};
use crate::{Error, ErrorKind, ItemKind, random};
use axum::body::Body;
use futures::StreamExt;
use hyper::Response;
use std::{
    io::{BufRead, Cursor},
    sync::Arc,
};
use tenure_core::copies::ItemName;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// What the source sends.
struct Download {
    /// The file, or the list of refs.
    data: Box<dyn BufRead + Send>,
    /// The objects of a repository.
    pack: Option<Reader>,
    /// The local version whose objects the pack leaves out.
    base: Option<VersionId>,
}

/// The current version of a repository on this node.
struct LocalRefs {
    id: VersionId,
    refs: Refs,
}

impl StorageServer {
    /// Brings a repository that is behind up to a write's base. Without this, a busy one might
    /// never be fresh again.
    pub(crate) async fn catch_up(
        self: &Arc<Self>,
        name: &ItemName,
        attempt: &WriteAttempt,
    ) -> Result<(), Error> {
        if self.local_store.kind != ItemKind::Git {
            return Ok(());
        }
        let Some(base) = attempt.base else {
            return Ok(());
        };
        let latest = self
            .with_item(name, move |item| {
                item.commit(base)?;
                item.latest()
            })
            .await?;
        let Some(latest) = latest else {
            return Ok(());
        };
        let own_node = self.gateway.own_node();
        let is_fresh = own_node.is_some_and(|node| attempt.fresh.contains(&node));
        if !is_fresh
            && self.may_be_new_copy(name, attempt.fresh.len()).await
            && self.verify_base(name).await? == Base::Nothing
        {
            return Err(ErrorKind::Damaged.error(format!(
                "the copy of {name} is damaged, and awaits its repair"
            )));
        }
        let peers = self.gateway.peers();
        let source = peers
            .iter()
            .find(|peer| Some(&peer.node) == attempt.fresh.first());
        if !latest.id.covers(base)
            && let Some(source) = source
        {
            self.fetch(name, base, source, Base::LocalCopy).await?;
        }
        Ok(())
    }

    /// Gets the version `wanted`, or a later one, from another storage node.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        name: &ItemName,
        wanted: VersionId,
        source: &Peer,
        base: Base,
    ) -> Result<StoredVersion, Error> {
        // A thread that reads a body goes on when its task is dropped. This ends the body then.
        let cancelled = CancellationToken::new();
        let _cancel_on_drop = cancelled.clone().drop_guard();
        let write_id = random()?;
        let answer = self
            .ask_source(source, name, ItemRequest::Read(wanted), Body::empty())
            .await?;
        let id = id_of(&answer)?;
        let work = DeleteOnDrop(self.local_store.work_directory(write_id));
        let mut download = match self.local_store.kind {
            ItemKind::Files => Download {
                data: Box::new(read_until(answer, &cancelled)),
                pack: None,
                base: None,
            },
            ItemKind::Git => {
                let refs_text = stream::read_all(answer.into_body(), MESSAGE_BYTES_MAX).await?;
                let local = match base {
                    Base::LocalCopy => self.with_item(name, |item| Ok(local_refs(item))).await?,
                    Base::Nothing => None,
                };
                let refs = Refs::parse(&refs_text)?;
                // The objects of a removed repository must not live on in its namesake.
                let local = local.filter(|local| local.refs.created_at == refs.created_at);
                let tips = git::tips(&refs, local.as_ref().map(|local| &local.refs));
                let pack = self
                    .ask_source(source, name, ItemRequest::Pack(id), tips.into())
                    .await?;
                Download {
                    data: Box::new(Cursor::new(refs_text)),
                    pack: Some(read_until(pack, &cancelled)),
                    base: local.map(|local| local.id),
                }
            }
        };
        let name = name.clone();
        self.in_local_store(move |local_store| {
            // The directory must outlive this thread's work, also if the task is dropped.
            let _work = work;
            if local_store.receive(write_id, &mut download.data)? != id.sum {
                return Err(ErrorKind::Damaged
                    .error("the data from the other storage node do not match their checksum, so this node did not \
                     store them. If this repeats, check the disk of the other node"));
            }
            if let Some(pack) = download.pack {
                local_store.receive_pack(&name, write_id, download.base, pack)?;
            }
            let item = local_store.lock(&name)?;
            let stored = item.install(write_id, id, download.base)?;
            // The next sweep tries again, and reports a failure.
            let _stays_due = item.prune_if_due();
            Ok(stored)
        })
        .await
    }

    async fn ask_source(
        &self,
        source: &Peer,
        name: &ItemName,
        request: ItemRequest,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        let request = PeerRequest::Item(name.clone(), request);
        // The agent reports progress while an order runs. So the leader would never end a fetch
        // from a source that hangs.
        let answer = timeout(
            IDLE_MAX,
            self.gateway.peer_client.send(source, &request, body),
        )
        .await;
        answer.map_err(|_| source.does_not_answer())?
    }
}

/// None if this node has no usable copy.
fn local_refs(item: &LockedItem<'_>) -> Option<LocalRefs> {
    let version = item.current(None).ok()?;
    let refs = item.refs(version).ok()?;
    Some(LocalRefs {
        id: version.id,
        refs,
    })
}

/// Reads the body of an answer, which ends early if the token is cancelled.
fn read_until(answer: Response<Body>, cancelled: &CancellationToken) -> Reader {
    let chunks = answer.into_body().into_data_stream();
    Reader::new(Body::from_stream(
        chunks.take_until(cancelled.clone().cancelled_owned()),
    ))
}
