//! Puts a job back into its queue. A worker whose timeout is shorter than a stall of the replicas
//! leaves it in the proxy.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{AGAIN_AFTER, Proxy};
use crate::driver::SessionActivity;
use crate::driver::net::host_and_port;
use crate::proxy::relay::{Downstream, Upstream};

/// How often the proxy tries once the replicas have caught up.
const ATTEMPTS: usize = 30;
/// How long it waits for the next part of a large job.
const NEXT_PART_WITHIN: Duration = Duration::from_secs(1);

impl Proxy {
    /// After a failover the job may still be in its queue, so it is put back only at the same
    /// primary.
    pub(super) async fn put_job_back(&self, client: &mut Downstream, upstream: &mut Upstream) {
        let Some(undo) = undoing_request(client, upstream).await else {
            return;
        };
        let target = upstream.target.clone();
        let sent = tokio::select! {
            sent = send(&undo, client, upstream) => sent,
            () = self.dropped(&target, true) => None,
        };
        if sent.is_none() {
            let why = format!(
                "a worker left before it got its job, and {target} did not take the job back"
            );
            self.note_failure(&mut self.counters.lock().unconfirmed, &why);
        }
    }
}

/// None if the client has left no job behind. The relay has read only the first part of a large
/// one.
async fn undoing_request(client: &mut Downstream, upstream: &mut Upstream) -> Option<Vec<u8>> {
    let mut reply = upstream.undelivered().to_vec();
    if reply.is_empty() || client.session.activity() != SessionActivity::Blocked {
        return None;
    }
    loop {
        if let Some(request) = client.session.undo(&reply) {
            return Some(request);
        }
        let Ok(Ok(1..)) = timeout(NEXT_PART_WITHIN, upstream.stream.read_buf(&mut reply)).await
        else {
            return None;
        };
    }
}

/// Uses a new connection, because the client's own may have been shut down.
async fn send(undo: &[u8], client: &mut Downstream, upstream: &mut Upstream) -> Option<()> {
    let participant = upstream.participant.as_mut()?;
    for _ in 0..ATTEMPTS {
        participant.commit.pass().await?;
        participant.set_busy(true);
        let mut stream = TcpStream::connect(host_and_port(&upstream.target))
            .await
            .ok()?;
        client.session.restore(&mut stream).await.ok()?;
        stream.write_all(undo).await.ok()?;
        let reply_type = stream.read_u8().await.ok()?;
        participant.set_busy(false);
        if client.session.is_undone(reply_type) {
            return Some(());
        }
        sleep(AGAIN_AFTER).await;
    }
    None
}
