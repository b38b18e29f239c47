//! The first formation of a cluster. All its servers have the same list of servers and may start in
//! any order.
//!
//! Before a server forms a cluster, it asks the others what they know, so that a server which has
//! lost its disk cannot help to form a second cluster with a different history.
//!
//! | If | Then the server |
//! |---|---|
//! | one of the others already belongs to a formed cluster | waits for the leader to contact it |
//! | another server knows its id with a different data directory, or as removed | stops |
//! | a majority, including itself, has no log and has not voted | proposes the first membership, which is the same on all servers |
//!
//! A server with `join = true` waits until the leader adds it, and uses a list only to find servers
//! that have moved. The server that `tenure init` sets up has only itself on its list, so it has
//! nobody to ask. For this reason each secure server with a list leaves a marker next to its keys,
//! and does not form a cluster while that marker exists.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use tenure_host::secret;
use tenure_storage::{types::ServerAddr, work};
use tokio::time::sleep;

use crate::error::Peer;
use crate::raft::{Hello, Links, Raft};

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs [`form`], but never for a second time with the same keys.
///
/// A server that lists only itself has nobody to ask. After the loss of its log, it would found a
/// second cluster with the same name and CA. So it leaves the file `mark` beside its keys once it
/// has a log.
///
/// # Errors
/// The reason why this server must not take part, and what to do.
pub(crate) async fn form_once(
    own: u64,
    directory_id: u128,
    servers: &[Peer],
    raft: &Raft,
    links: &Arc<Links>,
    mark: Option<PathBuf>,
) -> Result<(), String> {
    let Some(mark) = mark.filter(|_| !servers.is_empty()) else {
        return form(own, directory_id, servers, raft, links).await;
    };
    if mark.exists() {
        return match raft.is_initialized().await {
            Ok(false) => Err(format!(
                "server {own} has lost its Raft log. The file {} shows that it belonged to a cluster, so it \
                 will not create a second one. Put its data directory back. If that is lost, run `tenure raft \
                 remove {own}` against the remaining servers, and join again with an empty directory. If no \
                 other server is left, run `tenure recover` (see docs/guides/disaster-recovery.md)",
                mark.display()
            )),
            Ok(true) | Err(_) => Ok(()),
        };
    }
    form(own, directory_id, servers, raft, links).await?;
    // The Raft core answers before its first entry is durable.
    let mut metrics = raft.data_metrics();
    while metrics.borrow_and_update().last_applied.is_none() {
        if metrics.changed().await.is_err() {
            return Ok(());
        }
    }
    let written = work::blocking(move || secret::write(&mark, b"")).await;
    if let Ok(Err(why)) = written {
        tracing::warn!(server = own, %why, "cannot write the file that marks this server as a member of a cluster. The \
            server keeps running, and tries again at its next start");
    }
    Ok(())
}

/// Forms the cluster, unless this server or another one already belongs to a cluster.
///
/// A server that lost its data directory could begin a second history. So no server forms a cluster
/// alone: a majority of the list, this server included, must report neither log nor vote. A single
/// answer from a server with a history prevents the formation.
///
/// All servers of the list may do this at once, because all begin with the same first entry.
///
/// # Errors
/// The reason why this server must not take part, and what to do.
async fn form(
    own: u64,
    directory_id: u128,
    servers: &[Peer],
    raft: &Raft,
    links: &Arc<Links>,
) -> Result<(), String> {
    if servers.is_empty() && matches!(raft.is_initialized().await, Ok(false)) {
        tracing::info!(
            server = own,
            "this server is not a member of a cluster yet; waiting for the leader to add it. Unless it joined with a \
             join token, add it with `tenure raft add`"
        );
        return Ok(());
    }
    let mut waiting = false;
    loop {
        match raft.is_initialized().await {
            Ok(false) => {}
            Ok(true) | Err(_) => return Ok(()),
        }
        let answers = ask(own, servers, links).await;
        check_welcome(own, directory_id, &answers)?;
        let formed = answers.iter().any(|(_, hello)| hello.formed);
        let unformed = answers.iter().filter(|(_, hello)| !hello.formed).count() + 1;
        if formed && !waiting {
            waiting = true;
            tracing::info!(
                server = own,
                "the cluster already exists; waiting for its leader to connect"
            );
        } else if !formed && unformed * 2 > servers.len() {
            return initialize(servers, raft).await;
        }
        sleep(PAUSE).await;
    }
}

async fn ask(own: u64, servers: &[Peer], links: &Arc<Links>) -> Vec<(u64, Hello)> {
    let others = servers.iter().filter(|peer| peer.id.0 != own);
    let asked = others.map(|peer| async move {
        match links.hello(peer.id.0, &peer.raft).await {
            Ok(hello) => Some((peer.id.0, hello)),
            Err(error) => {
                links.peers.log_error(peer.id.0, &error.to_string());
                None
            }
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Checks what the others know of this server. Fails when this server was removed, or has lost its
/// data directory.
fn check_welcome(own: u64, directory_id: u128, answers: &[(u64, Hello)]) -> Result<(), String> {
    for (peer, hello) in answers {
        if hello.retired {
            return Err(format!(
                "server {peer} says that server {own} was removed from the cluster. That id is never used \
                 again, so give this server a new id, set `join = true` instead of the list of [[servers]], \
                 and add it with `tenure raft add`"
            ));
        }
        if hello
            .known_directory_id
            .is_some_and(|known| known != directory_id)
        {
            return Err(format!(
                "server {peer} knows server {own} by another data directory. This directory is new, so it \
                 lacks the Raft votes that server {own} has cast. Put the right directory back. If it is \
                 lost, run `tenure raft remove {own}`. Then add this server under an id that was never used, \
                 with `join = true` instead of the list of [[servers]]"
            ));
        }
    }
    Ok(())
}

async fn initialize(servers: &[Peer], raft: &Raft) -> Result<(), String> {
    let members: BTreeMap<u64, ServerAddr> = servers
        .iter()
        .map(|peer| {
            let address = ServerAddr {
                raft: peer.raft.clone(),
                api: peer.api.clone(),
            };
            (peer.id.0, address)
        })
        .collect();
    let ids: Vec<u64> = members.keys().copied().collect();
    match raft.initialize(members).await {
        Ok(()) => {
            tracing::info!(
                servers = tenure_core::values::grammar::join(&ids, ", "),
                "formed a new cluster"
            );
            Ok(())
        }
        // Another server was faster: its vote or its first entry is already here.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(format!("the cluster could not be formed: {error}")),
    }
}
