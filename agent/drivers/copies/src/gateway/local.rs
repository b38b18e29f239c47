//! Moves files and repositories between this machine and the storage nodes.

use super::{
    Condition, Gateway, NEEDED_WITHIN, Written,
    front::{FRONT_WITHIN, request},
    read::UNCONFIRMED_HEADER,
};
use crate::{
    Error, ErrorKind, ItemKind, blocking,
    disk::{FoundPath, files_below, open_without_links},
    error::at,
    git::{self, ForeignRepository, Push, RefChange, Refs},
    item::{self, VersionId},
    peer::id_of,
    random,
    stream::{self, IDLE_MAX},
};
use axum::body::Body;
use futures::{Stream, StreamExt, TryStreamExt};
use hyper::{Method, header, http::request::Builder};
use std::{
    fs::File,
    io::Seek,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tenure_core::copies::ItemName;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// How many items `adopt` writes at the same time.
const AT_A_TIME: usize = 8;
/// How often the transfer of a regular file may begin.
const TRANSFERS_MAX: u32 = 3;

/// The files or repositories of a directory, on their way to the storage nodes.
#[derive(Debug)]
pub struct Adoption<S> {
    /// How many there are.
    pub total: usize,
    /// A stream of [`Adopted`], one for each.
    pub outcomes: S,
}

/// What became of one file or repository of a directory.
#[derive(Debug)]
pub struct Adopted {
    /// Its path below the directory.
    pub path: String,
    /// The item. None if it was there already, with the same content.
    pub outcome: Result<Option<Written>, Error>,
}

/// A file that was read.
#[derive(Debug)]
pub struct Fetched {
    /// Its version.
    pub written: Written,
    /// Whether a quorum of servers has confirmed that this is the latest version.
    pub is_confirmed: bool,
}

/// How much of a file a storage node may have got. Only a complete file can have been stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Partial,
    Complete,
}

fn with_condition(head: Builder, condition: Condition) -> Builder {
    match condition {
        Condition::Any => head,
        Condition::Absent => head.header(header::IF_NONE_MATCH, "*"),
        Condition::Present => head.header(header::IF_MATCH, "*"),
        Condition::Version(version) => head.header(header::IF_MATCH, format!("\"{version}\"")),
    }
}

impl Gateway {
    /// Stores all that `data` has as a file. `sent` counts the bytes. If the transfer of a regular
    /// file breaks, another storage node is asked.
    ///
    /// # Errors
    /// See [`ErrorKind`]. After any but [`ErrorKind::Unavailable`], the item is as it was.
    pub async fn put(
        &self,
        name: &str,
        mut data: File,
        condition: Condition,
        sent: Arc<AtomicU64>,
    ) -> Result<Written, Error> {
        let name = self.name(ItemKind::Files, name)?;
        let start = data.stream_position().ok();
        let mut transfers = 0;
        loop {
            transfers += 1;
            sent.store(0, Relaxed);
            let head = with_condition(request(Method::PUT, name.as_str()), condition)
                .header(super::SESSION_HEADER, "put");
            let (outcome, progress) = self.upload_once(head, data.try_clone()?, &sent).await?;
            let may_repeat = progress == Progress::Partial && transfers < TRANSFERS_MAX;
            match (outcome, start) {
                (Err(error), Some(start)) if may_repeat && error.kind == ErrorKind::Unavailable => {
                    data.seek(std::io::SeekFrom::Start(start))?;
                }
                (outcome, _) => return outcome,
            }
        }
    }

    /// Fails itself only if no storage node answers, or the file cannot be read.
    async fn upload_once(
        &self,
        head: Builder,
        data: File,
        sent: &AtomicU64,
    ) -> Result<(Result<Written, Error>, Progress), Error> {
        let peer = self.front().await?;
        let (pipe, body) = stream::pipe();
        let mut answering = tokio::task::JoinSet::new();
        let (client, to) = (self.peer_client.clone(), peer.clone());
        answering.spawn(async move {
            let answer = client.send_http(&to, head, body).await?;
            Ok(serde_json::from_slice(
                &stream::read_all(answer.into_body(), stream::CHUNK).await?,
            )?)
        });
        let mut data = stream::read_from(data).into_data_stream();
        let (progress, within) = loop {
            let Some(chunk) = stream::next(&mut data, IDLE_MAX).await? else {
                pipe.finish(FRONT_WITHIN).await;
                // A disk syncs at least a megabyte a second.
                break (
                    Progress::Complete,
                    FRONT_WITHIN + std::time::Duration::from_micros(sent.load(Relaxed)),
                );
            };
            if let Some(Ok(refusal)) = answering.try_join_next() {
                return Ok((refusal, Progress::Partial));
            }
            sent.fetch_add(chunk.len() as u64, Relaxed);
            if !pipe.send(chunk, 2 * NEEDED_WITHIN).await {
                break (Progress::Partial, super::SPARE_WITHIN);
            }
        };
        match tokio::time::timeout(within, answering.join_next()).await {
            Ok(Some(Ok(outcome))) => Ok((outcome, progress)),
            Ok(_) | Err(_) => Ok((Err(peer.does_not_answer()), progress)),
        }
    }

    /// Removes an item. Tenure's own storage nodes keep it in their trash.
    ///
    /// # Errors
    /// [`ErrorKind::Absent`], [`ErrorKind::Unexpected`], or [`ErrorKind::Raced`] if a write came in
    /// between. A retry is safe.
    pub async fn remove(&self, name: &ItemName, condition: Condition) -> Result<(), Error> {
        // An operator needs no storage node for this, but an application may not change the catalog
        // itself.
        match self.remove_from_catalog(name, condition).await {
            Err(error) if error.kind == ErrorKind::Denied && self.kind().is_some() => {
                let head = with_condition(request(Method::DELETE, name.as_str()), condition);
                self.ask_front(head, Body::empty()).await.map(drop)
            }
            outcome => outcome,
        }
    }

    /// Writes a file to `output`. `progress` gets the bytes so far and in all.
    ///
    /// # Errors
    /// See [`ErrorKind`]. `output` may have a part of the file then. A retry is safe.
    pub async fn get(
        &self,
        name: &str,
        output: &mut (impl AsyncWrite + Unpin),
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Fetched, Error> {
        let name = self.name(ItemKind::Files, name)?;
        let answer = self
            .ask_front(request(Method::GET, name.as_str()), Body::empty())
            .await?;
        let id = id_of(&answer)?;
        let is_confirmed = !answer.headers().contains_key(UNCONFIRMED_HEADER);
        let content_length = answer.headers().get("content-length");
        let size: Option<u64> =
            content_length.and_then(|length| length.to_str().ok()?.parse().ok());
        let mut body = answer.into_body().into_data_stream();
        let mut hasher = blake3::Hasher::new();
        while let Some(chunk) = stream::next(&mut body, NEEDED_WITHIN).await? {
            output.write_all(&chunk).await?;
            hasher.update(&chunk);
            progress(hasher.count(), size.unwrap_or_default());
        }
        output.flush().await?;
        if item::sum(hasher.finalize()) != id.sum {
            return Err(ErrorKind::Damaged.error(format!(
                "the downloaded data of {name} do not match their checksum. Try again"
            )));
        }
        Ok(Fetched {
            written: Written::new(&name, id, hasher.count(), 1),
            is_confirmed,
        })
    }

    /// Like [`Gateway::get`], into a file. A regular file is replaced only by the whole item. If a
    /// transfer breaks, another storage node is asked.
    ///
    /// # Errors
    /// See [`ErrorKind`]. The file is as it was. A retry is safe.
    pub async fn get_file(
        &self,
        name: &str,
        path: &Path,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Fetched, Error> {
        // A rename would replace a device, such as /dev/null, or a link.
        if path
            .symlink_metadata()
            .is_ok_and(|metadata| !metadata.is_file())
        {
            let mut file = tokio::fs::File::create(path).await.map_err(at(path))?;
            return self.get(name, &mut file, progress).await;
        }
        let temporary = path.with_file_name(format!(".tenure-{:016x}", random()?));
        let mut downloads = 0;
        let mut outcome = loop {
            let mut file = tokio::fs::File::create(&temporary)
                .await
                .map_err(at(path))?;
            let outcome = self.get(name, &mut file, &mut progress).await;
            downloads += 1;
            let has_begun = file
                .metadata()
                .await
                .is_ok_and(|metadata| metadata.len() > 0);
            if outcome.is_ok() || !has_begun || downloads >= TRANSFERS_MAX {
                break outcome;
            }
        };
        if outcome.is_ok()
            && let Err(error) = std::fs::rename(&temporary, path)
        {
            outcome = Err(at(path)(error));
        }
        if outcome.is_err() {
            let _stays = std::fs::remove_file(&temporary);
        }
        outcome
    }

    /// Stores each file, or each repository, below a directory. It changes nothing in the directory
    /// and replaces no item, so it may be repeated.
    ///
    /// # Errors
    /// The directory cannot be listed, or the service has no storage node yet.
    pub async fn adopt(
        &self,
        directory: &Path,
    ) -> Result<Adoption<impl Stream<Item = Adopted>>, Error> {
        let kind = self.kind().unwrap_or(ItemKind::Files);
        self.ensure_kind(kind)?;
        let top = directory.canonicalize().map_err(at(directory))?;
        let all = blocking(move || match kind {
            ItemKind::Git => git::repositories(&top, git::Nested::Include),
            ItemKind::Files => files_below(&top),
        })
        .await?;
        let adopt = move |found: FoundPath| async move {
            let outcome = self.adopt_one(kind, &found).await;
            Adopted {
                path: found.relative_path,
                outcome,
            }
        };
        Ok(Adoption {
            total: all.len(),
            outcomes: futures::stream::iter(all)
                .map(adopt)
                .buffer_unordered(AT_A_TIME),
        })
    }

    async fn adopt_one(&self, kind: ItemKind, found: &FoundPath) -> Result<Option<Written>, Error> {
        let name = kind.name(&found.relative_path)?;
        let existing = self.current_id(&name).await?;
        match kind {
            ItemKind::Files => self.adopt_file(&name, &found.source, existing).await,
            ItemKind::Git => self.adopt_repository(&name, &found.source, existing).await,
        }
    }

    async fn adopt_file(
        &self,
        name: &ItemName,
        source: &Path,
        existing: Option<VersionId>,
    ) -> Result<Option<Written>, Error> {
        let is_regular = |file: &File| file.metadata().is_ok_and(|metadata| metadata.is_file());
        let Some(file) = open_without_links(source)?.filter(is_regular) else {
            return Err(ErrorKind::Invalid.error(
                "only regular files can be stored, and this is a symbolic link or a special file. \
                 It was skipped; to store its content, put a regular file in its place",
            ));
        };
        if let Some(existing) = existing {
            let hash =
                blocking(move || Ok(blake3::Hasher::new().update_reader(file)?.finalize())).await?;
            return unless_other(name, existing, item::sum(hash) == existing.sum);
        }
        let written = self
            .put(name.as_str(), file, Condition::Absent, Arc::default())
            .await?;
        Ok(Some(written))
    }

    async fn adopt_repository(
        &self,
        name: &ItemName,
        source: &Path,
        existing: Option<VersionId>,
    ) -> Result<Option<Written>, Error> {
        let repository = ForeignRepository::open(source)?;
        let (refs, repository) = blocking(move || Ok((repository.refs()?, repository))).await?;
        if let Some(existing) = existing {
            return unless_other(name, existing, self.refs(name).await?.all == refs.all);
        }
        let empty = Refs::default();
        let values = refs
            .all
            .iter()
            .map(|(name, id)| (name.as_str(), id))
            .chain([(git::HEAD, &refs.head)]);
        let changes = values.map(|(name, new)| RefChange {
            name: name.to_owned(),
            old: empty.value(name).to_owned(),
            new: new.clone(),
        });
        let push = Push::new(self.user(), changes.collect());
        let mut pack = lazy_pack(repository, refs).into_data_stream();
        let written = self
            .write(name, &mut pack, Some(&push), Condition::Absent)
            .await?;
        Ok(Some(written))
    }
}

/// A pack with all that the refs lead to. It is made only if somebody reads it.
fn lazy_pack(repository: ForeignRepository, refs: Refs) -> Body {
    let pack = futures::stream::once(async move {
        let body = stream::produce(move |pipe| repository.pack(&refs, pipe));
        Ok::<_, axum::Error>(body.into_data_stream())
    });
    Body::from_stream(pack.try_flatten())
}

/// The outcome for an item that exists already.
fn unless_other(
    name: &ItemName,
    existing: VersionId,
    is_same: bool,
) -> Result<Option<Written>, Error> {
    if is_same {
        return Ok(None);
    }
    Err(ErrorKind::Unexpected.error(format!(
        "{name} already exists with different content (version {}), and was not replaced. \
         Compare the two, and use another name to keep both",
        existing.version
    )))
}
