//! Brings back a repository whose copies are all damaged, if each object is sound in one of them.

use super::StorageServer;
use crate::disk::DeleteOnDrop;
use crate::git::{Refs, Salvage};
use crate::item::{StoredVersion, VersionId};
use crate::local_store::{Remains, read_list_of_refs};
use crate::peer::{ItemRequest, Peer, PeerRequest};
use crate::stream::Reader;
use crate::{Error, ErrorKind, LossConsent, blocking, random};
use axum::body::Body;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tenure_core::copies::ItemName;
use tokio::time::{Instant, timeout};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

impl StorageServer {
    /// Rebuilds the version `id` from what all storage nodes have. None if that fails, or is not
    /// needed.
    ///
    /// A hopeless repository takes at most a twentieth of the time.
    pub(super) async fn salvage(
        self: &Arc<Self>,
        name: &ItemName,
        id: VersionId,
    ) -> Option<StoredVersion> {
        let began = Instant::now();
        self.next_salvage.lock().retain(|_, at| began < *at);
        if self.next_salvage.lock().contains_key(name) {
            return None;
        }
        let placement = self.gateway.locate(name).await.ok()??;
        if placement.id != Some(id) || !placement.fresh.is_empty() {
            return None;
        }
        let outcome = self.join_copies(name, id).await;
        match &outcome {
            Ok(_) => {
                tracing::warn!(repository = %name, "rebuilt a repository from the sound objects of its damaged copies")
            }
            Err(why) => {
                tracing::warn!(repository = %name, %why, "the damaged copies do not add up to a whole repository");
                self.next_salvage
                    .lock()
                    .insert(name.clone(), began + 20 * began.elapsed());
            }
        }
        outcome.ok()
    }

    /// Stages what this node has of an item under a new version. A repository gets what it lacks
    /// from the other copies.
    pub(crate) async fn relabel(
        self: &Arc<Self>,
        name: &ItemName,
        version: u64,
        loss: LossConsent,
    ) -> Result<StoredVersion, Error> {
        let write_id = random()?;
        let work = DeleteOnDrop(self.local_store.work_directory(write_id));
        match self
            .with_item(name, move |item| item.relabel(version, write_id, None))
            .await
        {
            Err(error) if error.kind == ErrorKind::Damaged => {
                let mut remains = self.collect_remains(name, &work).await?;
                if loss != LossConsent::Withheld {
                    remains.left_out = None;
                }
                self.with_item(name, move |item| {
                    item.relabel(version, write_id, Some(&remains))
                })
                .await
            }
            outcome => outcome,
        }
    }

    /// Downloads the other copies of a repository.
    async fn collect_remains(
        self: &Arc<Self>,
        name: &ItemName,
        work: &DeleteOnDrop,
    ) -> Result<Remains, Error> {
        let mut copies = vec![self.with_item(name, |item| Ok(item.root.clone())).await?];
        let mut left_out = None;
        let peers = self.gateway.peers().into_iter();
        for peer in peers.filter(|peer| Some(peer.node) != self.gateway.own_node()) {
            let directory = work.0.join(format!("node-{}", peer.node));
            // A disk that fails half way may still have sent what is needed.
            copies.push(directory.clone());
            left_out = left_out.or(self.download_remains(name, &peer, directory).await.err());
        }
        Ok(Remains { copies, left_out })
    }

    async fn download_remains(
        &self,
        name: &ItemName,
        peer: &Peer,
        directory: PathBuf,
    ) -> Result<(), Error> {
        let request = PeerRequest::Item(name.clone(), ItemRequest::Remains);
        let asked = self.gateway.peer_client.send(peer, &request, Body::empty());
        let answer = timeout(ANSWER_WITHIN, asked)
            .await
            .map_err(|_| peer.does_not_answer())??;
        let archive = Reader::new(answer.into_body());
        let unpacked = blocking(move || unpack(archive, &directory)).await;
        unpacked.map_err(|error| {
            error.reword(|why| format!("the copy of {} cannot be downloaded ({why})", peer.name))
        })
    }

    async fn join_copies(
        self: &Arc<Self>,
        name: &ItemName,
        id: VersionId,
    ) -> Result<StoredVersion, Error> {
        let write_id = random()?;
        let work = DeleteOnDrop(self.local_store.work_directory(write_id));
        let copies = self.collect_remains(name, &work).await?.copies;
        let name = name.clone();
        self.in_local_store(move |local_store| {
            let text = copies.iter().find_map(|copy| read_list_of_refs(copy, id));
            let text = text.ok_or_else(|| {
                ErrorKind::Damaged.error("no storage node has an intact list of its refs")
            })?;
            let pool: PathBuf = work.0.join("pool");
            Salvage::of(&copies, pool)?.extract(&Refs::parse(&text)?, &work.0)?;
            local_store.receive(write_id, &mut text.as_slice())?;
            local_store.lock(&name)?.install(write_id, id, None)
        })
        .await
    }
}

fn unpack(archive: Reader, directory: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(directory)?;
    let mut archive = tar::Archive::new(archive);
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            entry.unpack_in(directory)?;
        }
    }
    // A sender that fails still closes its archive. Only the end of the stream shows its error.
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink())?;
    Ok(())
}
