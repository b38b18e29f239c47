//! Answers the requests of gateways and of other storage nodes.

use super::{Port, json};
use crate::disk::PastBadBlocks;
use crate::error::is_damage;
use crate::git::{self, Exchange, Push};
use crate::item::{StoredVersion, VersionId};
use crate::local_store::{ByteRange, VersionState};
use crate::peer::{
    Effort, ID_HEADER, Inventory, InventoryEntry, ItemRequest, MESSAGE_BYTES_MAX, PeerRequest,
    WriteAttempt,
};
use crate::storage_node::{Access, Binding, DirectoryState, StorageServer};
use crate::stream::{self, Pipe, Reader};
use crate::{Error, ErrorKind, ItemKind, blocking};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use hyper::{Response, header};
use std::{
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tenure_core::copies::ItemName;
use tokio::time::{Instant, sleep};

const BIND_WITHIN: Duration = Duration::from_secs(30);
const CHECKED_AHEAD_MAX: u64 = 64 << 20;

type NextChunk = Box<dyn FnMut() -> Result<Vec<u8>, Error> + Send>;

/// When a call of `git` is followed by a [spot check](StorageServer::spot_check).
#[derive(Clone, Copy, PartialEq, Eq)]
enum SpotCheck {
    Always,
    AfterFailure,
}

impl From<Exchange> for SpotCheck {
    fn from(exchange: Exchange) -> Self {
        match exchange {
            Exchange::Advertise => Self::AfterFailure,
            Exchange::Request(_) | Exchange::Session => Self::Always,
        }
    }
}

fn done((): ()) -> Result<Response<Body>, Error> {
    json(&())
}

impl Port {
    pub(super) async fn answer_peer(
        &self,
        request: PeerRequest,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        match request {
            PeerRequest::Item(name, request) => {
                let only_reads = matches!(
                    request,
                    ItemRequest::CurrentVersion
                        | ItemRequest::Read(_)
                        | ItemRequest::ReadRange { .. }
                        | ItemRequest::Pack(_)
                        | ItemRequest::UploadPack { .. }
                );
                self.server.ensure_usable(if only_reads {
                    Access::Read
                } else {
                    Access::Write
                })?;
                self.answer_item_request(&name, request, Reader::new(body))
                    .await
            }
            PeerRequest::Inventory => json(&self.inventory().await?),
            PeerRequest::Bind => json(&self.bind_directory().await?),
            PeerRequest::Trash => json(
                &self
                    .server
                    .in_local_store(|local_store| local_store.trash())
                    .await?,
            ),
            PeerRequest::EmptyTrash(only) => json(
                &self
                    .server
                    .in_local_store(move |local_store| local_store.empty_trash(only.as_ref()))
                    .await?,
            ),
        }
    }

    async fn answer_item_request(
        &self,
        name: &ItemName,
        request: ItemRequest,
        body: Reader,
    ) -> Result<Response<Body>, Error> {
        let server = &self.server;
        // An arm that returns early, also by `?`, makes no suspect of the copy.
        let answer = match request {
            ItemRequest::CurrentVersion => {
                let version = server.with_item(name, |item| item.current(None)).await?;
                return json(&version.id);
            }
            ItemRequest::Relabel { version, loss } => {
                return json(&server.relabel(name, version, loss).await?);
            }
            ItemRequest::Restore { id, version } => {
                let restored = server.with_item(name, move |item| item.restore(id, version));
                return json(&restored.await?);
            }
            ItemRequest::Prune(version) => return json(&self.prune(name, version).await?),
            ItemRequest::Remains => return self.remains(name).await,
            ItemRequest::Upload(attempt) => {
                server.catch_up(name, &attempt).await?;
                let uploaded = self.upload(name.clone(), attempt, body).await;
                uploaded.and_then(done)
            }
            ItemRequest::Stage(attempt) => {
                let staged = self.stage(name, attempt, body.into_body()).await;
                staged.and_then(|stored| json(&stored))
            }
            ItemRequest::Commit { write_id, id } => {
                self.commit(name, write_id, id).await.and_then(done)
            }
            ItemRequest::Check(id) => self.check(name.clone(), id).await,
            ItemRequest::Read(id) => self.read(name.clone(), id, |_| None).await,
            ItemRequest::ReadRange { at, range, only_of } => {
                let is_wanted = move |version| only_of.is_none_or(|wanted| wanted == version);
                let range_of = move |version| is_wanted(version).then_some(range);
                self.read(name.clone(), at, range_of).await
            }
            ItemRequest::Pack(id) => self.pack(name, id, body).await,
            ItemRequest::UploadPack {
                at,
                effort,
                exchange,
                protocol,
            } => {
                let run = move |root: &Path, pipe: &mut Pipe| {
                    git::upload_pack(root, exchange, protocol, body, pipe)
                };
                self.run_git(name, at, effort, exchange.into(), run).await
            }
            ItemRequest::ReceivePack {
                at,
                effort,
                exchange,
                by,
            } => {
                let push = server.expect_push(name, at, effort, by).await;
                push.map(|push| {
                    Response::new(stream::produce(move |pipe| {
                        push.serve(exchange, body, pipe)
                    }))
                })
            }
        };
        // The caller has the catalog's word that this storage node has the copy.
        if let Err(error) = &answer
            && matches!(error.kind, ErrorKind::Damaged | ErrorKind::Absent)
        {
            server.suspect(name.clone());
        }
        answer
    }

    async fn upload(
        &self,
        name: ItemName,
        attempt: WriteAttempt,
        mut body: Reader,
    ) -> Result<(), Error> {
        let write_id = attempt.write_id;
        self.server
            .in_local_store(move |local_store| {
                let received = match local_store.kind {
                    ItemKind::Git => local_store.receive_pack(&name, write_id, attempt.base, body),
                    ItemKind::Files => local_store.receive(write_id, &mut body).map(drop),
                };
                if received.is_err() {
                    local_store.lock(&name)?.end_write(write_id)?;
                }
                received
            })
            .await
    }

    async fn stage(
        &self,
        name: &ItemName,
        attempt: WriteAttempt,
        body: Body,
    ) -> Result<StoredVersion, Error> {
        let server = &self.server;
        let body = stream::read_all(body, MESSAGE_BYTES_MAX).await?;
        let push: Option<Push> = serde_json::from_slice(&body)?;
        if push.is_some() != (server.local_store.kind == ItemKind::Git) {
            return Err(ErrorKind::Invalid
                .error("the agent's `driver` differs from that of the other storage nodes. Set the same `driver` in \
                    the configuration files of all of them"));
        }
        server.catch_up(name, &attempt).await?;
        let has_base = attempt.base.is_some();
        let staged = server
            .with_item(name, move |item| item.stage(&attempt, push.as_ref()))
            .await;
        // The missing objects may be the storage node's own.
        let is_invalid = staged
            .as_ref()
            .is_err_and(|error| error.kind == ErrorKind::Invalid);
        if is_invalid && has_base {
            server.spot_check(name.clone());
        }
        staged
    }

    async fn commit(
        &self,
        name: &ItemName,
        write_id: u64,
        id: Option<VersionId>,
    ) -> Result<(), Error> {
        let root = self
            .server
            .with_item(name, move |item| {
                item.end_write(write_id)?;
                if id.is_some() {
                    item.current(id)?;
                }
                Ok(item.root.clone())
            })
            .await?;
        if id.is_some() && self.server.local_store.kind == ItemKind::Git {
            repack_in_background(self.server.clone(), root);
        }
        Ok(())
    }

    async fn check(&self, name: ItemName, id: VersionId) -> Result<Response<Body>, Error> {
        let sound = self.server.in_local_store(move |local_store| {
            match local_store.verify(&name, id.version, Some(id))? {
                Some(_) => Ok(()),
                None => Err(ErrorKind::Damaged.error(format!(
                    "the copy of {name} is missing, out of date or damaged"
                ))),
            }
        });
        sound.await.and_then(done)
    }

    async fn pack(
        &self,
        name: &ItemName,
        id: VersionId,
        tips: Reader,
    ) -> Result<Response<Body>, Error> {
        let tips = stream::read_all(tips.into_body(), MESSAGE_BYTES_MAX).await?;
        let run = move |root: &Path, pipe: &mut Pipe| {
            git::pack(root, &String::from_utf8_lossy(&tips), pipe)
        };
        self.run_git(name, id, Effort::Usual, SpotCheck::AfterFailure, run)
            .await
    }

    async fn remains(&self, name: &ItemName) -> Result<Response<Body>, Error> {
        let files = self
            .server
            .with_item(name, |item| crate::disk::files_below(&item.root))
            .await?;
        Ok(Response::new(stream::produce(move |pipe| {
            let mut archive =
                tar::Builder::new(std::io::BufWriter::with_capacity(stream::CHUNK, pipe));
            for found in files {
                let file = match std::fs::File::open(&found.source) {
                    Err(error) if is_damage(&error) => continue,
                    // An error of this machine must not make a file look lost.
                    opened => opened?,
                };
                let (metadata, mut header) = (file.metadata()?, tar::Header::new_gnu());
                header.set_metadata(&metadata);
                let data = PastBadBlocks::new(file).take(metadata.len());
                archive.append_data(&mut header, &found.relative_path, data)?;
            }
            Ok(std::io::Write::flush(&mut archive.into_inner()?)?)
        })))
    }

    async fn prune(&self, name: &ItemName, version: u64) -> Result<(), Error> {
        let prune = move |item: &crate::local_store::LockedItem<'_>| {
            if item.root.exists()
                && item
                    .latest()?
                    .is_none_or(|latest| latest.id.version < version)
            {
                return Err(ErrorKind::Unavailable.error("the copy is not up to date yet"));
            }
            item.prune_if_due()
        };
        self.server.with_item(name, prune).await
    }

    /// `range_of` chooses the part to send of the version that this node has.
    async fn read(
        &self,
        name: ItemName,
        wanted: VersionId,
        range_of: impl FnOnce(u64) -> Option<ByteRange>,
    ) -> Result<Response<Body>, Error> {
        let item = name.clone();
        let mut reader = self
            .server
            .in_local_store(move |local_store| local_store.open(&item, wanted))
            .await?;
        let (id, size) = (reader.id, reader.size);
        let mut head = Response::builder()
            .header(ID_HEADER, id.to_string())
            .header(header::CONTENT_TYPE, "application/octet-stream");
        let part = range_of(id.version).map(|range| range.within(size));
        // The first chunk is checked before the answer begins, so that the gateway can still ask
        // another storage node. That of a range may need the whole file read.
        let is_checked_first =
            part.as_ref().is_none_or(|part| part.is_empty()) || size <= CHECKED_AHEAD_MAX;
        let (length, mut next): (u64, NextChunk) = match part {
            Some(part) => {
                let sent = if part.is_empty() {
                    "*".to_owned()
                } else {
                    format!("{}-{}", part.start, part.end - 1)
                };
                head = head.header(header::CONTENT_RANGE, format!("bytes {sent}/{size}"));
                (
                    part.end.saturating_sub(part.start),
                    Box::new(self.server.local_store.chunk_hashes.read(reader, part)),
                )
            }
            None => (size, Box::new(move || reader.next_chunk())),
        };
        let server = self.server.clone();
        let mut next =
            move || next().inspect_err(|error| quarantine_if_damaged(&server, &name, id, error));
        let (first, next) = blocking(move || {
            Ok((
                if is_checked_first {
                    next()?
                } else {
                    Vec::new()
                },
                next,
            ))
        })
        .await?;
        let body = if first.len() as u64 == length {
            Body::from(first)
        } else {
            Body::from_stream(
                futures::stream::iter([Ok(Bytes::from(first))])
                    .chain(stream::chunks(next).into_data_stream()),
            )
        };
        head.header(header::CONTENT_LENGTH, length)
            .body(body)
            .map_err(|source| ErrorKind::Invalid.caused_by(source))
    }

    async fn run_git(
        &self,
        name: &ItemName,
        wanted: VersionId,
        effort: Effort,
        spot_check: SpotCheck,
        run: impl FnOnce(&Path, &mut Pipe) -> Result<(), Error> + Send + 'static,
    ) -> Result<Response<Body>, Error> {
        let root = self
            .server
            .with_item(name, move |item| {
                match item.current(Some(wanted)) {
                    Err(error) if effort == Effort::LastResort => {
                        item.serve_damaged(wanted).map_err(|_| error)?
                    }
                    Err(error) => return Err(error),
                    Ok(_) => {}
                }
                Ok(item.root.clone())
            })
            .await?;
        let server = self.server.clone();
        let name = name.clone();
        Ok(Response::new(stream::produce(move |pipe| {
            let outcome = run(&root, pipe);
            if outcome
                .as_ref()
                .is_err_and(|error| error.kind == ErrorKind::Damaged)
            {
                server.suspect(name);
            } else if spot_check == SpotCheck::Always || outcome.is_err() {
                server.spot_check(name);
            }
            outcome
        })))
    }

    async fn inventory(&self) -> Result<Inventory, Error> {
        self.server.check_directory(Binding::IfEmpty).await;
        let is_bound = match self.server.directory_state() {
            DirectoryState::Bound(_) | DirectoryState::Claimed(_) => true,
            DirectoryState::Foreign => false,
            DirectoryState::Unknown | DirectoryState::Broken(_) => {
                self.server.ensure_usable(Access::Write)?;
                return Err(
                    ErrorKind::Unavailable.error("the data directory has only just become usable")
                );
            }
        };
        self.server
            .in_local_store(move |local_store| {
                let mut items = Vec::new();
                for name in local_store.items()? {
                    let item = local_store.lock(&name)?;
                    for version in item.versions()? {
                        if version.state == VersionState::Damaged {
                            continue;
                        }
                        items.push(InventoryEntry {
                            name: name.clone(),
                            id: version.id,
                            size: item.size(version)?,
                            is_current: version.state == VersionState::Current,
                        });
                    }
                }
                Ok(Inventory { is_bound, items })
            })
            .await
    }

    async fn bind_directory(&self) -> Result<(), Error> {
        let began = Instant::now();
        while self.server.ensure_usable(Access::Write).is_err() && began.elapsed() < BIND_WITHIN {
            self.server.check_directory(Binding::EvenWithData).await;
            sleep(Duration::from_millis(100)).await;
        }
        self.server.ensure_usable(Access::Write)
    }
}

/// Quarantines a copy in which a reader has met damage, and has it verified. Blocks.
fn quarantine_if_damaged(server: &StorageServer, name: &ItemName, id: VersionId, error: &Error) {
    if error.kind == ErrorKind::Damaged {
        server.suspect(name.clone());
        let _verified_soon = server
            .local_store
            .lock(name)
            .and_then(|item| item.quarantine(id, error));
    }
}

/// Does nothing while another repack runs.
fn repack_in_background(server: Arc<StorageServer>, repository: PathBuf) {
    tokio::task::spawn_blocking(move || {
        let Some(_alone) = server.local_store.repacking.try_lock() else {
            return;
        };
        if let Err(why) = git::repack(&repository) {
            tracing::warn!(repository = %repository.display(), %why, "`git repack` failed; Tenure will try again after the next push");
        }
    });
}
