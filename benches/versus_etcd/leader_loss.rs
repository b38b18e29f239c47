//! Measures the time from SIGKILL of the leader to the next acknowledged write, then restarts the
//! member.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::error::{BenchError, CallError};
use crate::system::{Cluster, Connection};
use crate::wire::key_of;

/// The interval between writes to each member until one is acknowledged. It limits the figure's
/// resolution.
pub const RETRY: Duration = Duration::from_millis(5);
const ATTEMPT_BOUND: Duration = Duration::from_secs(2);
const LOSS_BOUND: Duration = Duration::from_secs(30);

/// Kills the leader once; returns the time until a write that was sent afterwards is acknowledged.
/// The member is back and has caught up when this returns.
pub async fn once(cluster: &mut Cluster) -> Result<Duration, BenchError> {
    let leader = cluster.settled().await?;
    let mut connections = Vec::new();
    for address in cluster.addresses() {
        connections.push(cluster.connect(&address).await?);
    }
    acknowledged(&connections).await?;
    let killed = Instant::now();
    cluster.kill(leader)?;
    let acknowledged = acknowledged(&connections).await?;
    cluster.restart(leader)?;
    cluster.settled().await?;
    Ok(acknowledged - killed)
}

/// Keeps sending writes to all members, and returns the time of the first acknowledgement. The
/// writes run independently, so that a stuck write cannot hide the recovery.
async fn acknowledged(connections: &[Connection]) -> Result<Instant, BenchError> {
    let deadline = tokio::time::Instant::now() + LOSS_BOUND;
    let mut attempts = JoinSet::new();
    let mut next = tokio::time::interval(RETRY);
    let mut number = 0;
    let mut last = "no write was answered".to_owned();
    loop {
        tokio::select! {
            _tick = next.tick() => {
                for (member, connection) in connections.iter().enumerate() {
                    number += 1;
                    attempts.spawn(attempt(connection.clone(), key_of(member), number));
                }
            }
            Some(ended) = attempts.join_next() => match ended {
                Ok(Ok(at)) => return Ok(at),
                Ok(Err(refused)) => last = refused.to_string(),
                Err(broken) => last = broken.to_string(),
            },
            () = tokio::time::sleep_until(deadline) => {
                return Err(BenchError::TooLate {
                    what: "an acknowledged write after the leader was killed".to_owned(),
                    bound: LOSS_BOUND,
                    last,
                });
            }
        }
    }
}

async fn attempt(
    mut connection: Connection,
    key: String,
    number: u64,
) -> Result<Instant, CallError> {
    match tokio::time::timeout(ATTEMPT_BOUND, connection.write(&key, number)).await {
        Ok(answer) => answer.map(|()| Instant::now()),
        Err(_elapsed) => Err(CallError::NoAnswer(ATTEMPT_BOUND)),
    }
}
