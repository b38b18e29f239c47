//! Moves files and repositories between this machine and the storage nodes.

use super::{Condition, Gateway, NEEDED_WITHIN, Written};
use crate::{
    Error, ErrorKind, ItemKind, blocking,
    error::at,
    git::{self, Change, Push},
    item,
    link::id_of,
    local_store::names,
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

/// What became of one file or repository of a directory.
#[derive(Debug)]
pub struct Adopted {
    /// Its path below the directory.
    pub path: String,
    /// The item. None if it was there already, with the same content.
    pub outcome: Result<Option<Written>, Error>,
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

    /// Writes a file to `output`. `progress` gets the bytes so far and in all. Returns whether a quorum of servers has
    /// confirmed that this is the latest version.
    ///
    /// # Errors
    /// See [`ErrorKind`]. `output` may have a part of the file then. A retry is safe.
    pub async fn get(
        &self,
        name: &str,
        output: &mut (impl AsyncWrite + Unpin),
        mut progress: impl FnMut(u64, u64),
    ) -> Result<(Written, bool), Error> {
        let name = self.name(ItemKind::Files, name)?;
        let answer = self.read(&name).await?;
        let (id, is_confirmed) = (
            id_of(&answer)?,
            !answer.headers().contains_key(super::UNCONFIRMED),
        );
        let size = answer
            .headers()
            .get("content-length")
            .and_then(|it| it.to_str().ok()?.parse().ok());
        let (mut body, mut hasher) = (answer.into_body().into_data_stream(), blake3::Hasher::new());
        while let Some(chunk) = stream::next(&mut body, NEEDED_WITHIN).await? {
            output.write_all(&chunk).await?;
            progress(hasher.update(&chunk).count(), size.unwrap_or_default());
        }
        output.flush().await?;
        match item::sum(hasher.finalize()) == id.sum {
            true => Ok((Written::new(&name, id, hasher.count(), 1), is_confirmed)),
            false => {
                Err(ErrorKind::Damaged.of(format!("{name} was damaged on its way: try again")))
            }
        }
    }

    /// Stores each file, or each repository, below a directory. Returns their number, and the outcomes as they come. It
    /// changes nothing in the directory and replaces no item, so it may be repeated.
    ///
    /// # Errors
    /// The directory cannot be listed, or the service has no storage node yet.
    pub async fn adopt(
        &self,
        directory: &Path,
    ) -> Result<(usize, impl Stream<Item = Adopted>), Error> {
        let kind = self.kind().unwrap_or(ItemKind::Files);
        self.name(kind, "any")?;
        let top = directory.canonicalize().map_err(at(directory))?;
        let all = blocking(move || {
            if kind == ItemKind::Git {
                git::repositories(&top, true)
            } else {
                files(&top)
            }
        })
        .await?;
        let one = move |(path, source): (String, PathBuf)| async move {
            let outcome = async { self.adopt_one(kind, &kind.name(&path)?, source).await }.await;
            Adopted { path, outcome }
        };
        Ok((
            all.len(),
            futures::stream::iter(all)
                .map(one)
                .buffer_unordered(AT_A_TIME),
        ))
    }

    async fn adopt_one(
        &self,
        kind: ItemKind,
        name: &ItemName,
        source: PathBuf,
    ) -> Result<Option<Written>, Error> {
        let known = self.locate(name).await?.and_then(|it| it.id);
        let (sum, push, data) = if kind == ItemKind::Git {
            let repository = source.clone();
            let refs = blocking(move || git::read_refs(&repository)).await?;
            let change = |(name, id): (&String, &String)| Change {
                name: name.clone(),
                old: git::ZERO.to_owned(),
                new: id.clone(),
            };
            let push = Push {
                changes: refs.all.iter().map(change).collect(),
                head: Some(refs.head.clone()),
            };
            let tips: String = refs.all.values().flat_map(|it| [it, "\n"]).collect();
            // The pack is made only if somebody reads it.
            let pack = futures::stream::once(async move {
                Ok::<_, axum::Error>(
                    stream::produce(move |to| git::pack(&source, &tips, to)).into_data_stream(),
                )
            });
            (
                blake3::hash(&refs.text()),
                Some(push),
                Body::from_stream(pack.try_flatten()),
            )
        } else {
            if source.is_symlink() || !source.is_file() {
                return Err(ErrorKind::Invalid.of("it is a link or a special file"));
            }
            let file = File::open(&source).map_err(at(&source))?;
            if known.is_none() {
                return self
                    .put(name.as_str(), file, Condition::Absent, Arc::default())
                    .await
                    .map(Some);
            }
            (
                blocking(move || Ok(blake3::Hasher::new().update_reader(file)?.finalize())).await?,
                None,
                Body::empty(),
            )
        };
        match known {
            Some(id) if item::sum(sum) == id.sum => Ok(None),
            Some(id) => Err(ErrorKind::Unexpected.of(format!(
                "{name} exists with other content, at version {}",
                id.version
            ))),
            None => self
                .write(
                    name,
                    &mut data.into_data_stream(),
                    push.as_ref(),
                    Condition::Absent,
                )
                .await
                .map(Some),
        }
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
    ) -> Result<(Written, bool), Error> {
        // A rename would replace a device, such as /dev/null, or a link.
        if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            let mut file = tokio::fs::File::create(path).await.map_err(at(path))?;
            return self.get(name, &mut file, progress).await;
        }
        let part = path.with_file_name(format!(".tenure-{:016x}", random()?));
        let mut attempts = 0;
        let got = loop {
            let mut file = tokio::fs::File::create(&part).await.map_err(at(path))?;
            let got = self.get(name, &mut file, &mut progress).await;
            attempts += 1;
            let has_begun = file.metadata().await.is_ok_and(|it| it.len() > 0);
            if !(got.is_err() && has_begun && attempts < 3) {
                break got;
            }
        };
        let got = got.and_then(|it| std::fs::rename(&part, path).map(|()| it).map_err(at(path)));
        got.inspect_err(|_| drop(std::fs::remove_file(&part)))
    }
}

/// All that is below a directory and is no directory. Each has its path from there.
fn files(top: &Path) -> Result<Vec<(String, PathBuf)>, Error> {
    let (mut found, mut left) = (Vec::new(), names(top)?);
    while let Some(name) = left.pop() {
        let path = top.join(&name);
        match path.is_dir() && !path.is_symlink() {
            true => left.extend(names(&path)?.iter().map(|it| format!("{name}/{it}"))),
            false => found.push((name, path)),
        }
    }
    Ok(found)
}
