//! Read rounds: one confirmation by the quorum answers every reader that waited when the round
//! began.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::values::LogIndex;
use tokio::sync::{mpsc, oneshot};

use crate::error::ReadError;
use crate::raft::{Links, Raft, Unconfirmed, confirm};

/// A reader that waits for an index.
pub(super) type Waiter = oneshot::Sender<Result<LogIndex, ReadError>>;

/// Readers that one round answers, at most.
const ROUND_MAX: usize = 4_096;

/// Runs one round after the other until every sender is dropped.
///
/// A round takes its readers from the queue before it asks the quorum, and no reader joins later.
/// So its index covers every write that was acknowledged before one of its readers began.
pub(super) async fn serve(mut waiters: mpsc::Receiver<Waiter>, raft: Raft, links: Arc<Links>) {
    let mut round = Vec::new();
    while waiters.recv_many(&mut round, ROUND_MAX).await > 0 {
        let result = ask(&raft, &links).await;
        for waiter in round.drain(..) {
            // The reader may have gone away.
            let _gone = waiter.send(result.clone());
        }
    }
}

async fn ask(raft: &Raft, links: &Arc<Links>) -> Result<LogIndex, ReadError> {
    match confirm(raft).await {
        Ok(index) => Ok(LogIndex(index)),
        Err(Unconfirmed::Elsewhere(Some(leader))) => tokio::select! {
            index = links.read_index(leader) => index.map(LogIndex).map_err(|_| ReadError::NoLeader),
            // A leader whose machine is lost never answers. All later rounds would wait for that
            // timeout, and a new leader needs one of them before it can begin a failover.
            () = is_replaced(raft, leader) => Err(ReadError::NoLeader),
        },
        Err(Unconfirmed::Elsewhere(None)) => Err(ReadError::NoLeader),
        Err(Unconfirmed::NoQuorum(why)) => Err(ReadError::NoQuorum(why)),
        Err(Unconfirmed::Fatal(why)) => Err(ReadError::Fatal(why)),
    }
}

/// Waits until this server knows another leader.
async fn is_replaced(raft: &Raft, leader: u64) {
    let mut metrics = raft.server_metrics();
    while metrics
        .borrow_and_update()
        .current_leader
        .is_none_or(|current| current == leader)
    {
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
