//! Puts a job back into its queue. A worker whose timeout is shorter than a stall of the replicas
//! leaves it in the proxy.

use std::future::poll_fn;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{AGAIN_AFTER, DELIVERED_WITHIN, Proxy, Stage};
use crate::driver::{Leftover, PutBackError, Session};
use crate::proxy::output_commit::Condition;
use crate::proxy::relay::Upstream;

/// The pause after a refusal doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long the proxy waits for the next part of a large job.
const NEXT_PART_WITHIN: Duration = Duration::from_secs(1);

/// Why the proxy has given up a job.
#[derive(Debug, thiserror::Error)]
enum JobLoss {
    #[error("the proxy cannot undo the command that took it")]
    Irreversible,
    #[error("the primary did not send all of it")]
    CutShort,
    #[error("the primary changed before its replicas showed whether the job is in its queue")]
    PrimaryChanged,
    #[error("{0}")]
    Unanswered(#[source] PutBackError),
    #[error("the proxy is stopping")]
    Stopping,
}

impl Proxy {
    /// Keeps the job that a client has left behind, if any, until a primary has taken it back.
    pub(super) async fn put_job_back(
        &self,
        session: &dyn Session,
        upstream: Upstream,
        stage: &mut watch::Receiver<Stage>,
    ) {
        // The loss must be in the log before the process exits.
        let last_moment = async {
            drop(stage.wait_for(|stage| *stage == Stage::Closing).await);
            sleep(DELIVERED_WITHIN - PAUSE_MAX).await;
        };
        let result = tokio::select! {
            result = self.keep_job(session, upstream) => result,
            () = last_moment => Err(JobLoss::Stopping),
        };
        if let Err(why) = result {
            self.counters.lock().unconfirmed += 1;
            tracing::error!(listen = self.config.listen, service = %self.config.service, "a worker left before it got \
                its job, and the job may be lost, because {why}");
        }
    }

    async fn keep_job(&self, session: &dyn Session, mut upstream: Upstream) -> Result<(), JobLoss> {
        let Some(job) = read_job(session, &mut upstream).await? else {
            return Ok(());
        };
        // Until then a failover could bring the job back by itself, and it would run twice.
        // Afterwards every successor lacks the job too.
        self.until_confirmed(upstream).await?;
        let mut pause = AGAIN_AFTER;
        loop {
            let upstream = self.connect(0, &mut None).await;
            if self.offer(session, &job, upstream).await? == Offer::Taken {
                return Ok(());
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn offer(
        &self,
        session: &dyn Session,
        job: &[u8],
        mut upstream: Upstream,
    ) -> Result<Offer, JobLoss> {
        if let Some(participant) = &mut upstream.participant {
            participant.set_busy(true);
            // In the pause of a switchover the request would get no reply.
            if *participant.commit.condition().borrow() != Condition::default() {
                return Ok(Offer::Declined);
            }
        }
        let result = tokio::select! {
            result = session.put_back(job, &mut upstream.stream) => result,
            () = self.dropped(&upstream.target, true) => return Err(JobLoss::PrimaryChanged),
        };
        match result {
            Ok(()) => {
                upstream.hold(Vec::new());
                self.until_confirmed(upstream).await?;
                Ok(Offer::Taken)
            }
            Err(PutBackError::Refused(why)) => {
                tracing::warn!(listen = self.config.listen, service = %self.config.service, "a worker left before it \
                    got its job, and the primary does not take the job back ({why}). The proxy keeps the job and \
                    tries again, so do not stop the proxy. Free memory in the database, or check the worker's rights");
                Ok(Offer::Declined)
            }
            Err(why @ PutBackError::Unanswered(_)) => Err(JobLoss::Unanswered(why)),
        }
    }

    /// Waits for the barrier that covers the held reply, and ends the connection.
    async fn until_confirmed(&self, mut upstream: Upstream) -> Result<(), JobLoss> {
        let Some(participant) = &upstream.participant else {
            return Ok(());
        };
        let (commit, target) = (participant.commit.clone(), upstream.target.clone());
        tokio::select! {
            biased;
            () = poll_fn(|context| upstream.poll_released(context)) => Ok(()),
            () = commit.ended() => Err(JobLoss::PrimaryChanged),
            () = self.dropped(&target, true) => Err(JobLoss::PrimaryChanged),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Offer {
    Taken,
    /// The job is certainly not in its queue.
    Declined,
}

/// The reply with the job, if the client has left one behind. The relay has read only the first
/// part of a large one.
async fn read_job(
    session: &dyn Session,
    upstream: &mut Upstream,
) -> Result<Option<Vec<u8>>, JobLoss> {
    let mut reply = upstream.undelivered().to_vec();
    loop {
        match session.leftover(&reply) {
            Leftover::Nothing => return Ok(None),
            Leftover::Job => return Ok(Some(reply)),
            Leftover::Irreversible => return Err(JobLoss::Irreversible),
            Leftover::Incomplete => {}
        }
        let Ok(Ok(1..)) = timeout(NEXT_PART_WITHIN, upstream.stream.read_buf(&mut reply)).await
        else {
            return Err(JobLoss::CutShort);
        };
    }
}
