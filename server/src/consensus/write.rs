//! Proposals: each batch takes every proposal that waits. A single writer never waits.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tenure_core::state::Outcome;
use tenure_storage::types::Payload;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::write_error;
use crate::error::ProposeError;
use crate::raft::{Raft, fatal};

/// How long a caller waits for the commit. After that, the outcome is unknown.
pub(super) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Proposals in one message to the Raft core, at most.
const BATCH_MAX: usize = 512;

/// Maximum number of batches in flight. Each batch costs a sync and two messages on every server.
/// At this limit, further proposals wait and share the next batch.
const UNDER_WAY_MAX: usize = 2;
/// A batch without a quorum may never finish. So the next batch waits at most this long for its
/// turn.
const TURN_WITHIN: Duration = Duration::from_millis(5);

/// A proposal, and the channel for its outcome.
pub(super) struct Write {
    pub(super) payload: Payload,
    pub(super) answer: oneshot::Sender<Result<Outcome, ProposeError>>,
}

/// The result of a proposal, as the metrics name it.
pub(super) fn label(result: &Result<Outcome, ProposeError>) -> &'static str {
    match result {
        Ok(Outcome::Done(_) | Outcome::Answered { .. }) => "done",
        Ok(Outcome::Rejected(_)) => "rejected",
        Err(ProposeError::Unknown(_) | ProposeError::Fatal(_)) => "unknown",
        Err(_) => "refused",
    }
}

/// Hands proposals to the Raft core until every sender is dropped.
pub(super) async fn serve(mut proposed: mpsc::Receiver<Write>, raft: Raft) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    let turns = Arc::new(Semaphore::new(UNDER_WAY_MAX));
    loop {
        let turn = timeout(TURN_WITHIN, turns.clone().acquire_owned()).await;
        if proposed.recv_many(&mut batch, BATCH_MAX).await == 0 {
            return;
        }
        let (payloads, answers): (Vec<_>, Vec<_>) = batch
            .drain(..)
            .map(|write| (write.payload, write.answer))
            .unzip();
        match raft
            .client_write_many(payloads, openraft::raft::WriteOption::default())
            .await
        {
            Ok(outcomes) => drop(tokio::spawn(
                deliver(outcomes, answers).map(|()| drop(turn)),
            )),
            Err(error) => {
                let why = fatal(&error);
                for answer in answers {
                    // The caller may have gone away.
                    let _gone = answer.send(Err(ProposeError::Fatal(why.clone())));
                }
            }
        }
    }
}

type Outcomes = futures::stream::BoxStream<
    'static,
    Result<
        openraft::raft::WriteResult<tenure_storage::types::TypeConfig>,
        openraft::errors::Fatal<tenure_storage::types::TypeConfig>,
    >,
>;

/// Delivers outcomes in the order of the batch. When consensus stops, the stream ends with one
/// error for all callers that are left.
async fn deliver(outcomes: Outcomes, answers: Vec<oneshot::Sender<Result<Outcome, ProposeError>>>) {
    // The stream must not be polled again after its end.
    let mut outcomes = outcomes.fuse();
    for answer in answers {
        let result = match outcomes.next().await {
            Some(Ok(Ok(done))) => Ok(done.response),
            Some(Ok(Err(error))) => Err(write_error(error)),
            Some(Err(error)) => Err(ProposeError::Unknown(fatal(&error))),
            None => Err(ProposeError::Unknown("Raft stopped".into())),
        };
        let _gone = answer.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    #[tokio::test]
    async fn all_waiting_callers_get_an_error_when_consensus_stops() {
        let stopped = stream::unfold(Some(()), |left| async move {
            left.map(|()| (Err(openraft::errors::Fatal::Stopped), None))
        });
        let (answers, waiting): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        deliver(stopped.boxed(), answers).await;
        for outcome in waiting {
            let outcome = outcome.await.expect("an answer");
            assert!(
                matches!(outcome, Err(ProposeError::Unknown(_))),
                "{outcome:?}"
            );
        }
    }
}
