//! Exchanges log positions with the other servers: see [`RollbackGuard`](super::RollbackGuard).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tenure_storage::types::ServerAddr;
use tokio::time::{Instant, sleep};

use super::Raft;
use super::error::LinkError;
use super::links::Links;

/// How often servers send each other their positions.
const EVERY: Duration = Duration::from_secs(1);
/// Time limit for an answer.
const WITHIN: Duration = Duration::from_secs(1);
/// How often positions are written to disk while logs grow. A restart of a server is written at
/// once.
const KEPT_EVERY: Duration = Duration::from_secs(10);

/// Exchanges positions with all other servers until this server stops.
pub(crate) async fn run(links: Arc<Links>, raft: Raft) {
    let peers = &links.peers;
    let mut kept = Instant::now();
    loop {
        // Ask the core itself: its published metrics are empty until it has begun.
        let members = raft.with_raft_state(|state| {
            let members = state.membership_state.effective().nodes();
            let address = |(id, node): (&u64, &ServerAddr)| (*id, node.raft.clone());
            members.map(address).collect::<Vec<_>>()
        });
        // The core has stopped.
        let Ok(members) = members.await else { return };
        let others = members.iter().filter(|(id, _)| *id != peers.id());
        join_all(others.map(|(id, address)| swap_positions(&links, *id, address))).await;
        peers.has_asked();
        let rollback = &peers.rollback;
        if rollback.lacks_a_start() || kept.elapsed() >= KEPT_EVERY {
            kept = Instant::now();
            rollback.keep().await;
        }
        tokio::select! {
            biased;
            () = peers.closing.cancelled() => return,
            () = sleep(EVERY) => {}
        }
    }
}

async fn swap_positions(links: &Links, id: u64, address: &str) {
    let peers = &links.peers;
    let ask = Ask::Reached(true);
    match links.link(id, address).call(ask, WITHIN).await {
        Ok(Answer::Reached(answer)) => {
            if let Some(directory_id) = peers.seen_directory_id(id) {
                peers.rollback.sees(id, directory_id, Some(&answer));
            }
        }
        Ok(other) => {
            let error = LinkError::unexpected(&other);
            tracing::debug!(server = peers.id(), peer = id, %error, "the other server did not report its log position");
        }
        // The link has logged the reason.
        Err(_) => {}
    }
}
