//! Answers the requests of gateways and of other storage nodes.

use super::{Port, json};
use crate::{
    Error, ErrorKind, ItemKind, blocking,
    git::{self, Push, UploadPackMode},
    item::VersionId,
    local_store::{VersionReader, VersionState},
    peer::{
        ID_HEADER, Inventory, InventoryEntry, ItemRequest, MESSAGE_BYTES_MAX, StoredVersion,
        WriteAttempt,
    },
    random,
    storage_node::{Access, Binding, DirectoryState, StorageServer},
    stream::{self, Pipe, Reader},
};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use hyper::{Response, header};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tenure_core::copies::ItemName;
use tokio::time::{Instant, sleep};

const BIND_WITHIN: Duration = Duration::from_secs(30);

/// When a call of `git` is followed by a [spot check](StorageServer::spot_check).
#[derive(Clone, Copy, PartialEq, Eq)]
enum SpotCheck {
    Always,
    AfterFailure,
}

impl Port {
    pub(super) async fn answer_item_request(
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
            ItemRequest::Relabel(version) => return json(&self.relabel(name, version).await?),
            ItemRequest::Upload(attempt) => {
                server.catch_up(name, attempt).await?;
                self.upload(name.clone(), attempt, body)
                    .await
                    .and_then(|()| json(&()))
            }
            ItemRequest::Stage(attempt) => {
                let staged = self.stage(name, attempt, body.into_body()).await;
                staged.and_then(|stored| json(&stored))
            }
            ItemRequest::Commit { write_id, id } => self
                .commit(name, write_id, id)
                .await
                .and_then(|()| json(&())),
            ItemRequest::Check(id) => {
                let item = name.clone();
                let sound = server.in_local_store(move |local_store| {
                    local_store.verify(&item, id.version, Some(id))
                });
                match sound.await? {
                    Some(_) => json(&()),
                    None => Err(ErrorKind::Damaged.error(format!(
                        "the copy of {name} is missing, out of date or damaged"
                    ))),
                }
            }
            ItemRequest::Read(id) => self.read(name.clone(), id).await,
            ItemRequest::Pack(id) => {
                let tips = stream::read_all(body.into_body(), MESSAGE_BYTES_MAX).await?;
                let tips = String::from_utf8_lossy(&tips).into_owned();
                self.run_git(name, id, SpotCheck::AfterFailure, move |root, pipe| {
                    git::pack(root, &tips, pipe)
                })
                .await
            }
            ItemRequest::UploadPack { at, mode, protocol } => {
                let spot_check = match mode {
                    UploadPackMode::Advertise => SpotCheck::AfterFailure,
                    UploadPackMode::Request | UploadPackMode::Session => SpotCheck::Always,
                };
                self.run_git(name, at, spot_check, move |root, pipe| {
                    git::upload_pack(root, mode, protocol, body, pipe)
                })
                .await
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
        server.catch_up(name, attempt).await?;
        let staged = server
            .with_item(name, move |item| item.stage(attempt, push.as_ref()))
            .await;
        // The missing objects may be the storage node's own.
        let is_invalid = staged
            .as_ref()
            .is_err_and(|it| it.kind == ErrorKind::Invalid);
        if is_invalid && attempt.base.is_some() {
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

    async fn relabel(&self, name: &ItemName, version: u64) -> Result<StoredVersion, Error> {
        self.server
            .with_item(name, move |item| {
                let write_id = random()?;
                let stored = item.relabel(version, write_id);
                item.end_write(write_id)?;
                stored
            })
            .await
    }

    async fn read(&self, name: ItemName, wanted: VersionId) -> Result<Response<Body>, Error> {
        let server = self.server.clone();
        let (first_chunk, mut download) = blocking(move || {
            let reader = server.local_store.open(&name, wanted)?;
            let mut download = QuarantiningReader {
                server,
                name,
                reader,
            };
            // A small file is checked before the answer begins, so that the gateway can still ask another storage node.
            Ok((Bytes::from(download.next_chunk()?), download))
        })
        .await?;
        let id = download.reader.id;
        let size = download.reader.size;
        let body = if first_chunk.len() as u64 == size {
            Body::from(first_chunk)
        } else {
            let rest = stream::chunks(move || download.next_chunk()).into_data_stream();
            Body::from_stream(futures::stream::iter([Ok(first_chunk)]).chain(rest))
        };
        Response::builder()
            .header(ID_HEADER, id.to_string())
            .header(header::CONTENT_LENGTH, size)
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .body(body)
            .map_err(|source| ErrorKind::Invalid.caused_by(source))
    }

    async fn run_git(
        &self,
        name: &ItemName,
        wanted: VersionId,
        spot_check: SpotCheck,
        run: impl FnOnce(&Path, &mut Pipe) -> Result<(), Error> + Send + 'static,
    ) -> Result<Response<Body>, Error> {
        let root = self
            .server
            .with_item(name, move |item| {
                item.current(Some(wanted))?;
                Ok(item.root.clone())
            })
            .await?;
        let server = self.server.clone();
        let name = name.clone();
        Ok(Response::new(stream::produce(move |pipe| {
            let outcome = run(&root, pipe);
            if outcome
                .as_ref()
                .is_err_and(|it| it.kind == ErrorKind::Damaged)
            {
                server.suspect(name);
            } else if spot_check == SpotCheck::Always || outcome.is_err() {
                server.spot_check(name);
            }
            outcome
        })))
    }

    pub(super) async fn inventory(&self) -> Result<Inventory, Error> {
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

    pub(super) async fn bind_directory(&self) -> Result<(), Error> {
        let began = Instant::now();
        while self.server.ensure_usable(Access::Write).is_err() && began.elapsed() < BIND_WITHIN {
            self.server.check_directory(Binding::EvenWithData).await;
            sleep(Duration::from_millis(100)).await;
        }
        self.server.ensure_usable(Access::Write)
    }
}

/// Reads a version for a caller. If that fails, the copy is quarantined and becomes a suspect.
struct QuarantiningReader {
    server: Arc<StorageServer>,
    name: ItemName,
    reader: VersionReader,
}

impl QuarantiningReader {
    fn next_chunk(&mut self) -> Result<Vec<u8>, Error> {
        let chunk = self.reader.next_chunk();
        if let Err(error) = &chunk {
            self.server.suspect(self.name.clone());
            let item = self.server.local_store.lock(&self.name)?;
            item.quarantine(self.reader.id, error)?;
        }
        chunk
    }
}

/// Does nothing while another repack runs.
fn repack_in_background(server: Arc<StorageServer>, repository: PathBuf) {
    tokio::task::spawn_blocking(move || {
        let Some(_alone) = server.repacking.try_lock() else {
            return;
        };
        if let Err(why) = git::repack(&repository) {
            tracing::warn!(repository = %repository.display(), %why, "`git repack` failed; Tenure will try again after the next push");
        }
    });
}
