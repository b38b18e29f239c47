//! Finds the version to read, and a storage node that sends it.

use super::{Gateway, NEEDED_WITHIN, Placement, SPARE_WITHIN, gather, no_such_item};
use crate::{
    Error, ErrorKind, ItemKind,
    item::VersionId,
    peer::{Effort, ItemRequest, Peer, PeerRequest},
};
use axum::body::Body;
use bytes::Bytes;
use hyper::{Response, header::HeaderValue};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tenure_client::Consistency;
use tenure_core::copies::ItemName;
use tokio::time::timeout;

/// How long a read waits for a leader. Several elections fit in.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// The same wait, if the read before found no leader.
const LEADER_AGAIN_WITHIN: Duration = Duration::from_millis(100);
/// The header of an answer that no quorum of servers has confirmed.
pub(super) const UNCONFIRMED_HEADER: &str = "tenure-unconfirmed";

/// The version to read, and the storage nodes that have it.
struct ReadTarget {
    id: VersionId,
    peers: Vec<Peer>,
    /// Whether a quorum of servers has confirmed that this is the latest version.
    is_confirmed: bool,
}

fn none_available() -> Error {
    ErrorKind::Unavailable.error("the catalog lists none on a storage node that is available")
}

impl Gateway {
    /// The current file, or list of refs.
    pub(crate) async fn read(&self, name: &ItemName) -> Result<Response<Body>, Error> {
        self.ask_fresh(name, |id, _| ItemRequest::Read(id), Body::empty)
            .await
    }

    /// Sends a request to one fresh copy after another, until one answers.
    pub(crate) async fn ask_fresh(
        &self,
        name: &ItemName,
        request: impl Fn(VersionId, Effort) -> ItemRequest,
        mut body: impl FnMut() -> Body,
    ) -> Result<Response<Body>, Error> {
        let mut last_error = none_available();
        // The copies may have moved since the first round.
        for effort in [Effort::Usual, Effort::LastResort] {
            let mut target = self.read_target(name).await?;
            // Damaged repositories are still served. The kind is unknown until the storage nodes
            // have reported it.
            if effort == Effort::LastResort
                && target.peers.is_empty()
                && self.kind() != Some(ItemKind::Files)
            {
                target.peers = self.peers();
            }
            let request = PeerRequest::Item(name.clone(), request(target.id, effort));
            match self
                .ask_in_turn(target.peers, &request, effort, &mut body)
                .await
            {
                Ok(mut answer) => {
                    if !target.is_confirmed {
                        answer
                            .headers_mut()
                            .insert(UNCONFIRMED_HEADER, HeaderValue::from_static("no quorum"));
                    }
                    return Ok(answer);
                }
                Err(error) => last_error = error,
            }
        }
        if last_error.kind == ErrorKind::Full {
            return Err(last_error);
        }
        Err(last_error
            .with_kind(ErrorKind::Unavailable)
            .reword(|why| format!("no up-to-date copy of {name} can be read; {why}")))
    }

    /// Like [`Self::ask_fresh`]. If the item does not exist, any storage node gets the request,
    /// without a version.
    pub(crate) async fn ask_fresh_or_any(
        &self,
        name: &ItemName,
        request: impl Fn(Option<VersionId>, Effort) -> ItemRequest,
        mut body: impl FnMut() -> Body,
    ) -> Result<Response<Body>, Error> {
        let mut answer = self
            .ask_fresh(name, |id, effort| request(Some(id), effort), &mut body)
            .await;
        if answer
            .as_ref()
            .is_err_and(|error| error.kind == ErrorKind::Absent)
        {
            for effort in [Effort::Usual, Effort::LastResort] {
                let request = PeerRequest::Item(name.clone(), request(None, effort));
                answer = self
                    .ask_in_turn(self.peers(), &request, effort, &mut body)
                    .await;
                if answer.is_ok() {
                    break;
                }
            }
        }
        answer
    }

    /// The first answer, or the last error.
    async fn ask_in_turn(
        &self,
        mut peers: Vec<Peer>,
        request: &PeerRequest,
        effort: Effort,
        mut body: impl FnMut() -> Body,
    ) -> Result<Response<Body>, Error> {
        let within = match effort {
            Effort::Usual => SPARE_WITHIN,
            Effort::LastResort => NEEDED_WITHIN,
        };
        let own_node = self.own_node();
        // The copy in this process comes first.
        peers.sort_by_key(|peer| Some(peer.node) != own_node);
        let mut last_error = none_available();
        for peer in &peers {
            match timeout(within, self.peer_client.send(peer, request, body())).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => last_error = error,
                Err(_) => last_error = peer.does_not_answer(),
            }
        }
        Err(last_error)
    }

    async fn read_target(&self, name: &ItemName) -> Result<ReadTarget, Error> {
        let within = if self.lacks_leader.load(Relaxed) {
            LEADER_AGAIN_WITHIN
        } else {
            LEADER_WITHIN
        };
        let locate =
            self.copies
                .locate(std::slice::from_ref(name), None, Consistency::Linearizable);
        let answer = match timeout(within, locate).await {
            Ok(Err(error)) if error.is_retryable() => None,
            Ok(answer) => Some(answer),
            Err(_) => None,
        };
        self.lacks_leader.store(answer.is_none(), Relaxed);
        let Some(answer) = answer else {
            return self.read_target_without_quorum(name).await;
        };
        let Some(Placement {
            id: Some(id),
            fresh,
            ..
        }) = Placement::of_first(&answer?)?
        else {
            return Err(no_such_item(ErrorKind::Absent, name));
        };
        Ok(ReadTarget {
            id,
            peers: fresh,
            is_confirmed: true,
        })
    }

    /// Promise 7. Storage nodes commit before a write is answered, so the highest version among
    /// them is the best guess.
    async fn read_target_without_quorum(&self, name: &ItemName) -> Result<ReadTarget, Error> {
        let request = PeerRequest::Item(name.clone(), ItemRequest::CurrentVersion);
        let pending = self.ask_all::<VersionId>(&self.peers(), &request, &Bytes::new());
        let replies = gather(pending, 1, SPARE_WITHIN).await.replies;
        let Some(id) = replies.iter().map(|reply| reply.value).max() else {
            return Err(ErrorKind::Unavailable.error(format!("{name} cannot be read, because no quorum of Tenure's \
                servers is reachable, and no reachable storage node has a copy. Check the servers with `tenure \
                status`")));
        };
        let with_highest = replies.into_iter().filter(|reply| reply.value == id);
        Ok(ReadTarget {
            id,
            peers: with_highest.map(|reply| reply.peer).collect(),
            is_confirmed: false,
        })
    }
}
