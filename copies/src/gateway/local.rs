//! Moves files and repositories between this machine and the storage nodes.

use super::{Condition, Gateway, NEEDED_WITHIN, Written, read::UNCONFIRMED_HEADER};
use crate::{
    Error, ErrorKind, ItemKind, blocking,
    disk::{FoundPath, files_below},
    error::at,
    git::{self, Change, Push, Refs},
    item::{self, VersionId},
    peer::id_of,
    random,
    stream::{self, CHUNK},
};
use axum::body::Body;
use futures::{Stream, StreamExt, TryStreamExt};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tenure_core::copies::ItemName;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// How many items `adopt` writes at the same time.
const AT_A_TIME: usize = 8;
/// How often a download into a file may begin.
const DOWNLOADS_MAX: u32 = 3;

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

impl Gateway {
    /// Stores all that `data` has as a file. `sent` counts the bytes.
    ///
    /// # Errors
    /// See [`ErrorKind`]. After any but [`ErrorKind::Unavailable`], the item is as it was.
    pub async fn put(
        &self,
        name: &str,
        mut data: impl Read + Send + 'static,
        condition: Condition,
        sent: Arc<AtomicU64>,
    ) -> Result<Written, Error> {
        let name = self.name(ItemKind::Files, name)?;
        let body = stream::chunks(move || {
            let mut chunk = Vec::with_capacity(CHUNK);
            data.by_ref().take(CHUNK as u64).read_to_end(&mut chunk)?;
            sent.fetch_add(chunk.len() as u64, Relaxed);
            Ok(chunk)
        });
        self.write(&name, &mut body.into_data_stream(), None, condition)
            .await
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
        let answer = self.read(&name).await?;
        let id = id_of(&answer)?;
        let is_confirmed = !answer.headers().contains_key(UNCONFIRMED_HEADER);
        let content_length = answer.headers().get("content-length");
        let size: Option<u64> = content_length.and_then(|it| it.to_str().ok()?.parse().ok());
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

    /// Like [`Gateway::get`], into a file. A regular file is replaced only by the whole item. If a transfer breaks, another storage node
    /// is asked.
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
        if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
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
            let has_begun = file.metadata().await.is_ok_and(|it| it.len() > 0);
            if outcome.is_ok() || !has_begun || downloads >= DOWNLOADS_MAX {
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

    /// Stores each file, or each repository, below a directory. It changes nothing in the directory and replaces no item, so
    /// it may be repeated.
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
        if source.is_symlink() || !source.is_file() {
            return Err(ErrorKind::Invalid.error(
                "only regular files can be stored, and this is a symbolic link or a special file. \
                 It was skipped; to store its content, put a regular file in its place",
            ));
        }
        let file = File::open(source).map_err(at(source))?;
        if let Some(existing) = existing {
            let hash =
                blocking(move || Ok(blake3::Hasher::new().update_reader(file)?.finalize())).await?;
            ensure_same_content(name, existing, hash)?;
            return Ok(None);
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
        let repository = source.to_owned();
        let refs = blocking(move || git::read_refs(&repository)).await?;
        if let Some(existing) = existing {
            ensure_same_content(name, existing, blake3::hash(&refs.text()))?;
            return Ok(None);
        }
        let create = |(name, id): (&String, &String)| Change {
            name: name.clone(),
            old: git::ZERO.to_owned(),
            new: id.clone(),
        };
        let push = Push {
            changes: refs.all.iter().map(create).collect(),
            head: Some(refs.head.clone()),
        };
        let mut pack = lazy_pack(source.to_owned(), &refs).into_data_stream();
        let written = self
            .write(name, &mut pack, Some(&push), Condition::Absent)
            .await?;
        Ok(Some(written))
    }
}

/// A pack with all that the refs lead to. It is made only if somebody reads it.
fn lazy_pack(repository: PathBuf, refs: &Refs) -> Body {
    let tips: String = refs.all.values().map(|id| format!("{id}\n")).collect();
    let pack = futures::stream::once(async move {
        let body = stream::produce(move |pipe| git::pack(&repository, &tips, pipe));
        Ok::<_, axum::Error>(body.into_data_stream())
    });
    Body::from_stream(pack.try_flatten())
}

fn ensure_same_content(
    name: &ItemName,
    existing: VersionId,
    hash: blake3::Hash,
) -> Result<(), Error> {
    if item::sum(hash) == existing.sum {
        return Ok(());
    }
    Err(ErrorKind::Unexpected.error(format!(
        "{name} already exists with different content (version {}), and was not replaced. \
         Compare the two, and use another name to keep both",
        existing.version
    )))
}
