//! The ways back from a mistake: the log of a repository's refs, and the trash.

use crate::{
    Condition, Error, ErrorKind, Gateway, ItemKind, LoggedPush, RefChange, Written,
    gateway::{Gathered, NEEDED_WITHIN, Reply, gather},
    git::{BRANCHES, HEAD, Push, ZERO},
    item::VersionId,
    peer::{ItemRequest, Peer, PeerRequest, TrashEntry},
    stream::IDLE_MAX,
};
use axum::body::Body;
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, time::Duration};
use tenure_core::copies::ItemName;
use tenure_core::values::Timestamp;
use tokio::time::{Instant, sleep};

/// A version of an item that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TrashedItem {
    /// The name that it had.
    pub item: ItemName,
    /// Its last version.
    pub version: u64,
    /// The size of one copy.
    pub bytes: u64,
    /// When it went to the trash.
    #[serde(rename = "since_ms")]
    pub since: Timestamp,
    /// The storage nodes that have it.
    pub storage_nodes: Vec<String>,
}

/// What the storage nodes have in their trash.
#[derive(Debug)]
pub struct Trash {
    /// In the order of their names and versions.
    pub items: Vec<TrashedItem>,
    /// Why a storage node was left out. None if all have answered.
    pub incomplete: Option<Error>,
}

/// The result of [`Gateway::undo`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Undone {
    /// The version that has set the refs back.
    #[serde(flatten)]
    pub written: Written,
    /// How many refs were set back.
    pub restored: usize,
    /// The refs that were not set back, because they had changed again.
    pub left: Vec<LeftRef>,
}

/// A ref that an undo has left as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeftRef {
    /// Its full name.
    pub name: String,
    /// The new ref that has its value from before the push. None if it had none.
    pub saved_as: Option<String>,
}

/// Creates a ref with the value that `change` has replaced, such as `refs/heads/before-7/main`.
fn saved_beside(change: &RefChange, version: u64) -> Option<RefChange> {
    let (namespace, rest) = change.name.strip_prefix("refs/")?.split_once('/')?;
    (change.old != ZERO).then(|| RefChange {
        name: format!("refs/{namespace}/before-{version}/{rest}"),
        old: ZERO.to_owned(),
        new: change.old.clone(),
    })
}

impl Gateway {
    /// The latest changes to the refs of a repository, the oldest first.
    ///
    /// # Errors
    /// See [`ErrorKind`]. A retry is safe.
    pub async fn log(&self, repository: &str) -> Result<Vec<LoggedPush>, Error> {
        Ok(self.refs(&self.name(ItemKind::Git, repository)?).await?.log)
    }

    /// Sets the refs that the push of this version has changed back to what they were. A ref that
    /// has changed again since stays as it is, so that nobody's later work is dropped. This is for
    /// operators.
    ///
    /// # Errors
    /// [`ErrorKind::Unexpected`] if nothing is left to undo. A retry is safe.
    pub async fn undo(&self, repository: &str, version: u64) -> Result<Undone, Error> {
        let name = self.name(ItemKind::Git, repository)?;
        let refs = self.refs(&name).await?;
        let Some(logged) = refs.log.iter().find(|push| push.version == version) else {
            return Err(ErrorKind::Absent.error(format!("the log of {name} has no version {version}. `tenure copies log {name}` lists the versions")));
        };
        let (mut changes, mut left) = (Vec::new(), Vec::new());
        for change in &logged.changes {
            if [change.new.as_str(), &change.old].contains(&refs.value(&change.name)) {
                changes.push(change.reversed());
                continue;
            }
            let saved = saved_beside(change, version);
            left.push(LeftRef {
                name: change.name.clone(),
                saved_as: saved.as_ref().map(|saved| saved.name.clone()),
            });
            changes.extend(saved);
        }
        if let Some(moved) = left.first().filter(|_| changes.is_empty()) {
            return Err(ErrorKind::Unexpected.error(format!(
                "{} has changed again since version {version}, so nothing was undone. Set it with a push of your own",
                moved.name
            )));
        }
        let written = self.amend(&name, Push::new(self.user(), changes)).await?;
        Ok(Undone {
            written,
            restored: logged.changes.len() - left.len(),
            left,
        })
    }

    /// The branch that a clone checks out.
    ///
    /// # Errors
    /// See [`ErrorKind`]. A retry is safe.
    pub async fn default_branch(&self, repository: &str) -> Result<String, Error> {
        let head = self
            .refs(&self.name(ItemKind::Git, repository)?)
            .await?
            .head;
        Ok(head.strip_prefix(BRANCHES).unwrap_or(&head).to_owned())
    }

    /// Sets the branch that a clone checks out, and that no push may delete. This is for operators.
    ///
    /// # Errors
    /// [`ErrorKind::Absent`] if there is no such branch. A retry is safe.
    pub async fn set_default_branch(
        &self,
        repository: &str,
        branch: &str,
    ) -> Result<Written, Error> {
        let name = self.name(ItemKind::Git, repository)?;
        let refs = self.refs(&name).await?;
        let new = format!(
            "{BRANCHES}{}",
            branch.strip_prefix(BRANCHES).unwrap_or(branch)
        );
        if !refs.all.contains_key(&new) {
            return Err(
                ErrorKind::Absent.error(format!("{name} has no branch {branch}. Push it first"))
            );
        }
        let change = RefChange {
            name: HEAD.to_owned(),
            old: refs.head,
            new,
        };
        self.amend(&name, Push::new(self.user(), vec![change]))
            .await
    }

    /// Clears the log of a repository, and deletes every object that no ref leads to. This is for
    /// operators.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if a storage node has not confirmed it. That node deletes the
    /// objects when it catches up. A retry is safe.
    pub async fn prune(&self, repository: &str) -> Result<Written, Error> {
        let name = self.name(ItemKind::Git, repository)?;
        self.refs(&name).await?;
        let written = self
            .amend(
                &name,
                Push {
                    prunes: true,
                    ..Push::new(self.user(), Vec::new())
                },
            )
            .await?;
        let request = PeerRequest::Item(name, ItemRequest::Prune(written.version));
        match self.ask_every_node::<()>(&request, IDLE_MAX).await.error {
            None => Ok(written),
            Some(error) => Err(error.reword(|why| {
                format!(
                    "the log is cleared, but a copy may still have the objects; {why}. Try again"
                )
            })),
        }
    }

    async fn amend(&self, name: &ItemName, push: Push) -> Result<Written, Error> {
        self.write(
            name,
            &mut Body::empty().into_data_stream(),
            Some(&push),
            Condition::Present,
        )
        .await
    }

    async fn ask_every_node<T: DeserializeOwned + Send + 'static>(
        &self,
        request: &PeerRequest,
        within: Duration,
    ) -> Gathered<T> {
        let peers = self.peers();
        gather(
            self.ask_all(&peers, request, &Bytes::new()),
            peers.len(),
            within,
        )
        .await
    }

    async fn trash_entries(&self) -> Result<(Vec<(Peer, TrashEntry)>, Option<Error>), Error> {
        let Gathered { replies, error, .. } = self
            .ask_every_node::<Vec<TrashEntry>>(&PeerRequest::Trash, NEEDED_WITHIN)
            .await;
        if let Some(error) = error.clone().filter(|_| replies.is_empty()) {
            return Err(error);
        }
        let mut entries = Vec::new();
        for reply in replies {
            entries.extend(
                reply
                    .value
                    .into_iter()
                    .map(|entry| (reply.peer.clone(), entry)),
            );
        }
        Ok((entries, error))
    }

    /// Lists the trash. This is for operators.
    ///
    /// # Errors
    /// No storage node answers. A retry is safe.
    pub async fn trash(&self) -> Result<Trash, Error> {
        let (mut entries, incomplete) = self.trash_entries().await?;
        entries.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        let mut items = BTreeMap::<(ItemName, VersionId), TrashedItem>::new();
        for (
            peer,
            TrashEntry {
                name,
                id,
                size,
                since,
            },
        ) in entries
        {
            let new = TrashedItem {
                item: name.clone(),
                version: id.version,
                bytes: size,
                since,
                storage_nodes: Vec::new(),
            };
            let nodes = &mut items.entry((name, id)).or_insert(new).storage_nodes;
            nodes.push(peer.name);
            nodes.dedup();
        }
        Ok(Trash {
            items: items.into_values().collect(),
            incomplete,
        })
    }

    /// Deletes one item's copies in the trash, or all, for good. This is for operators.
    ///
    /// # Errors
    /// A storage node has not confirmed it. A retry is safe.
    pub async fn empty_trash(&self, only: Option<ItemName>) -> Result<(), Error> {
        self.ask_every_node::<()>(&PeerRequest::EmptyTrash(only), IDLE_MAX)
            .await
            .error
            .map_or(Ok(()), Err)
    }

    /// Brings a removed item back from the trash, in its latest version or in the given one. This
    /// is for operators.
    ///
    /// # Errors
    /// [`ErrorKind::Unexpected`] if the name is in use. [`ErrorKind::Absent`] if the trash does not
    /// have it. A retry is safe.
    pub async fn restore(&self, name: &ItemName, version: Option<u64>) -> Result<Written, Error> {
        // A storage node that was left out may have a later version than all others.
        let ensure_latest_is_known = |left_out: Option<Error>| match left_out {
            Some(error) if version.is_none() => Err(error.reword(|why| {
                format!(
                    "the latest version of {name} is unknown; {why}. Choose a version from \
                     `tenure copies trash`, and give it with --version"
                )
            })),
            Some(_) | None => Ok(()),
        };
        ensure_latest_is_known(self.until_dropped(name).await?)?;
        let (mut entries, left_out) = self.trash_entries().await?;
        ensure_latest_is_known(left_out)?;
        entries.retain(|(_, entry)| entry.name == *name);
        let wanted = version.or(entries.iter().map(|(_, entry)| entry.id.version).max());
        let Some(id) = entries
            .iter()
            .map(|(_, entry)| entry.id)
            .find(|id| Some(id.version) == wanted)
        else {
            return Err(ErrorKind::Absent.error(format!("{name} is not in the trash, or not in that version. `tenure copies trash` lists what is")));
        };
        let mut peers = Vec::from_iter(
            entries
                .into_iter()
                .filter(|(_, entry)| entry.id == id)
                .map(|(peer, _)| peer),
        );
        peers.dedup();
        let placement = self.place(name).await?;
        Condition::Absent.check(name, Some(&placement))?;
        let version = placement.next_version.max(id.version.saturating_add(1));
        let outcome = self
            .enter_staged(name, &peers, ItemRequest::Restore { id, version }, None)
            .await;
        if outcome.is_err() {
            self.unplace(name, &placement).await;
        }
        outcome
    }

    /// Waits until the copies of a removed item have reached the trash. An older item of that name
    /// would be restored otherwise, and would replace them. Returns why a storage node was left
    /// out, if one was.
    async fn until_dropped(&self, name: &ItemName) -> Result<Option<Error>, Error> {
        let request = PeerRequest::Item(name.clone(), ItemRequest::CurrentVersion);
        let deadline = Instant::now() + NEEDED_WITHIN;
        let mut awaited = self.peers();
        let mut left_out = None;
        loop {
            Condition::Absent.check(name, self.locate(name).await?.as_ref())?;
            // A silent node delays the round, and the others' answers may be out of date by its
            // end.
            let is_last_round = Instant::now() >= deadline;
            let asked = self.ask_all::<VersionId>(&awaited, &request, &Bytes::new());
            let Gathered { replies, error, .. } = gather(asked, awaited.len(), NEEDED_WITHIN).await;
            left_out = left_out.or(error.filter(|error| error.kind != ErrorKind::Absent));
            let Some(Reply { peer, value }) = replies.iter().max_by_key(|reply| reply.value) else {
                return Ok(left_out);
            };
            if is_last_round {
                let (node, version) = (&peer.name, value.version);
                return Err(ErrorKind::Unexpected.error(format!(
                    "{node} has not moved version {version} of {name} to its trash. To bring that copy \
                     back, run `tenure copies accept {name} --from {node}`"
                )));
            }
            awaited = replies.into_iter().map(|reply| reply.peer).collect();
            sleep(Duration::from_millis(100)).await;
        }
    }
}
